//! Attaching to a task that has a terminal: its supervisor holds it.

use std::io;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use client::Encoding;
use proto::v1::agent::process_io::data;
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, watch};

use super::output::{Listener, PIECE_BYTES, data_message};
use super::{End, Input, PIECES_MAX};
use crate::supervisor::terminal::{self, INPUT, OUTPUT};

/// Listens to the task of a process directory, from now on. Fails if it has no terminal.
pub(crate) async fn listen(directory: &Path, encoding: Encoding) -> io::Result<mpsc::Receiver<Bytes>> {
    let mut supervisor = terminal::connect(directory, OUTPUT).await?;
    let (sender, records) = mpsc::channel(PIECES_MAX);
    let listener = Listener::new(encoding, sender);
    seams::spawn(async move {
        loop {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            let read = tokio::select! {
                read = supervisor.read_buf(&mut piece) => read,
                () = listener.closed() => return,
            };
            let is_over = !matches!(read, Ok(length) if length > 0);
            if is_over || !listener.tell(&data_message(data::Type::Stdout, piece.freeze())).await {
                return;
            }
        }
    });
    Ok(records)
}

/// A way to type at such a task, and to learn of its end.
pub(crate) async fn input(directory: &Path) -> io::Result<(Input, watch::Receiver<Option<End>>)> {
    let (mut ending, typing) = terminal::connect(directory, INPUT).await?.into_split();
    let (ended, end) = watch::channel(None);
    seams::spawn(async move {
        // Nothing is ever said here: the connection ends with the task, or with whoever types.
        let mut nothing = [0];
        tokio::select! {
            _ = ending.read(&mut nothing) => {}
            () = ended.closed() => {}
        }
        ended.send_replace(Some(End { exit_status: None }));
    });
    Ok((Input::task(typing), end))
}
