//! One end of a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use xxhash_rust::xxh3::xxh3_64;

use super::{End, Net, Packet, REPLAY_BYTES_MAX, State};
use crate::time::now_micros;

/// Unread bytes at which a sender blocks.
const WINDOW_BYTES: usize = 1 << 20;

/// A connected stream. The id of its peer differs in the last bit.
#[derive(Debug)]
pub(super) struct Wire {
    pub(super) net: Net,
    pub(super) id: u64,
}

impl End {
    fn failure(&self) -> io::Error {
        match self.has_timed_out {
            true => io::ErrorKind::TimedOut.into(),
            false => io::ErrorKind::ConnectionReset.into(),
        }
    }
}

impl State {
    pub(super) fn end(&mut self, id: u64) -> &mut End {
        self.ends.get_mut(&id).expect("an end lives as long as its stream")
    }

    fn record(&mut self, id: u64, bytes: &[u8]) {
        if let Some(recording) = self.end(id).recording.map(|place| &mut self.recordings[place]) {
            recording.full |= recording.bytes.len() + bytes.len() > REPLAY_BYTES_MAX;
            if !recording.full {
                recording.bytes.extend_from_slice(bytes);
            }
        }
    }

    fn wake_writer(&mut self, id: u64) {
        if let Some(waker) = self.ends.get_mut(&id).and_then(|end| end.writer.take()) {
            waker.wake();
        }
    }

    /// Like Linux, it resets the connection if data has arrived and was not read.
    pub(super) fn close_end(&mut self, id: u64) {
        let is_unread = |(due, packet): &(u64, Packet)| *due < now_micros() && matches!(packet, Packet::Data(_));
        let resets = self
            .ends
            .remove(&id)
            .is_some_and(|end| end.broken || end.inbox.front().is_some_and(is_unread));
        self.send(id ^ 1, if resets { Packet::Reset } else { Packet::Fin });
        self.wake_writer(id ^ 1);
    }
}

impl AsyncRead for Wire {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (mut state, now, space) = (self.net.state(), now_micros(), buffer.remaining());
        let is_deaf = state.is_deaf(self.id);
        let end = state.end(self.id);
        if end.broken {
            return Poll::Ready(Err(end.failure()));
        }
        while buffer.remaining() > 0 {
            match end.inbox.front_mut().filter(|(due, _)| *due <= now && !is_deaf) {
                Some((_, Packet::Data(bytes))) => {
                    let length = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes[..length]);
                    bytes.advance(length);
                    if bytes.is_empty() {
                        end.inbox.pop_front();
                    }
                }
                _ if buffer.remaining() < space => break,
                Some((_, Packet::Fin)) => break,
                Some((_, Packet::Reset)) => return Poll::Ready(Err(end.failure())),
                None => {
                    end.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }
            }
        }
        let was_full = end.unread >= WINDOW_BYTES;
        end.unread -= space - buffer.remaining();
        if was_full {
            state.wake_writer(self.id ^ 1);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (mut state, id, now) = (self.net.state(), self.id, now_micros());
        let (is_deaf, unread) = (state.is_deaf(id), state.ends.get(&(id ^ 1)).map(|peer| peer.unread));
        let end = state.end(id);
        let reset_at = end
            .inbox
            .back()
            .and_then(|(due, packet)| matches!(packet, Packet::Reset).then_some(*due));
        if end.broken || (!is_deaf && reset_at.is_some_and(|due| due <= now)) {
            return Poll::Ready(Err(end.failure()));
        }
        if unread >= Some(WINDOW_BYTES) {
            end.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let length = slices.iter().map(|slice| slice.len()).sum();
        let mut bytes = Vec::with_capacity(length);
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
        state.trace.numbers(now, "sent", &[id, length as u64, xxh3_64(&bytes)]);
        state.record(id, &bytes);
        state.sent(id, length);
        state.echo(&self.net, id, &bytes);
        match (unread, reset_at) {
            (None, None) => state.send(id, Packet::Reset),
            _ => state.send(id ^ 1, Packet::Data(Bytes::from(bytes))),
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.net.state().send(self.id ^ 1, Packet::Fin);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.net.state().close_end(self.id);
    }
}
