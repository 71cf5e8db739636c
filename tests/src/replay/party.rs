//! An agent or a driver as masters see it: a port that takes libprocess messages, and answers pings.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, bail};

use crate::http;

/// A message of a master.
#[derive(Debug, Clone)]
pub struct Told {
    /// Sender, `actor@ip:port`.
    pub from: String,
    /// Full name.
    pub name: String,
    /// Protobuf.
    pub bytes: Vec<u8>,
}

/// Messages that wait to be looked at; masters that say more have to wait.
const WAITING_MAX: usize = 10_000;

/// The listening side of a peer.
pub struct Party {
    /// Its port.
    pub port: u16,
    told: Receiver<Told>,
    shared: Arc<Shared>,
}

struct Shared {
    port: u16,
    /// Does not answer pings: its process is stopped.
    is_silent: AtomicBool,
    is_over: AtomicBool,
    sockets: Mutex<Vec<TcpStream>>,
    told: Mutex<SyncSender<Told>>,
}

impl Party {
    /// Listens on a free port.
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).context("no free port")?;
        let port = listener.local_addr()?.port();
        let (sender, told) = sync_channel(WAITING_MAX);
        let shared = Arc::new(Shared {
            port,
            is_silent: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            sockets: Mutex::default(),
            told: Mutex::new(sender),
        });
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || accept(&listener, &accepting));
        Ok(Self { port, told, shared })
    }

    /// What masters have said.
    pub fn told(&self) -> &Receiver<Told> {
        &self.told
    }

    /// Stops or goes on answering pings.
    pub fn set_silent(&self, is_silent: bool) {
        self.shared.is_silent.store(is_silent, Ordering::SeqCst);
    }

    /// Breaks every connection of masters, as the death of the process does. It can be reached again at once.
    pub fn die(&self) {
        let mut sockets = self.shared.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        for socket in sockets.drain(..) {
            // The master may have closed it.
            socket.shutdown(Shutdown::Both).ok();
        }
    }
}

impl Drop for Party {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.die();
        // Wakes the listener up, which then ends.
        drop(http::connect(self.port, http::TIMEOUT));
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    while let Ok((socket, _)) = listener.accept() {
        if shared.is_over.load(Ordering::SeqCst) {
            return;
        }
        if let Ok(copy) = socket.try_clone() {
            let mut sockets = shared.sockets.lock().unwrap_or_else(PoisonError::into_inner);
            sockets.push(copy);
        }
        let shared = Arc::clone(shared);
        // A connection ends when either side closes it.
        std::thread::spawn(move || serve(socket, &shared).ok());
    }
}

fn serve(mut socket: TcpStream, shared: &Shared) -> Result<()> {
    let mut reader = BufReader::new(socket.try_clone()?);
    let mut pongs = None;
    loop {
        let (name, told) = read_message(&mut reader)?;
        socket.write_all(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")?;
        if told.name.ends_with("PingSlaveMessage") && !shared.is_silent.load(Ordering::SeqCst) {
            // A master that is gone needs no pong.
            pong(&mut pongs, shared.port, &name, &told.from).ok();
        }
        // They come every second, and are no part of any exchange.
        if told.from.starts_with("agent-prober(") {
            continue;
        }
        let sender = shared.told.lock().unwrap_or_else(PoisonError::into_inner);
        sender.send(told)?;
    }
}

/// Answers a ping as an unmodified agent does: without a body, on a connection of its own.
fn pong(connection: &mut Option<TcpStream>, port: u16, actor: &str, master: &str) -> Result<()> {
    let (id, address) = master.split_once('@').context("a sender without address")?;
    let socket = match connection {
        Some(socket) => socket,
        None => {
            let port = address.rsplit(':').next().unwrap_or_default().parse()?;
            connection.insert(http::connect(port, http::TIMEOUT)?)
        }
    };
    let from = format!("{actor}@127.0.0.1:{port}");
    write!(
        socket,
        "POST /{id}/mesos.internal.PongSlaveMessage HTTP/1.1\r\nUser-Agent: libprocess/{from}\r\n\
         Libprocess-From: {from}\r\nConnection: Keep-Alive\r\nHost: {address}\r\n\r\n"
    )?;
    Ok(())
}

/// The actor that is meant, and the message.
fn read_message(reader: &mut impl BufRead) -> Result<(String, Told)> {
    let start = line(reader)?;
    let path = start.split(' ').nth(1).context("no request line")?;
    let mut parts = path.trim_start_matches('/').splitn(2, '/');
    let (actor, name) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let mut from = String::new();
    let (mut length, mut is_chunked) = (0, false);
    loop {
        let line = line(reader)?;
        let Some((key, value)) = line.split_once(':') else {
            break;
        };
        match key.to_lowercase().as_str() {
            "libprocess-from" => from = value.trim().to_owned(),
            "content-length" => length = value.trim().parse()?,
            "transfer-encoding" => is_chunked = true,
            _ => {}
        }
    }
    let mut bytes = Vec::new();
    while is_chunked || length > 0 {
        let size = if is_chunked {
            usize::from_str_radix(&line(reader)?, 16)?
        } else {
            std::mem::take(&mut length)
        };
        let start = bytes.len();
        bytes.resize(start + size, 0);
        reader.read_exact(&mut bytes[start..])?;
        if is_chunked {
            line(reader)?;
            is_chunked = size > 0;
        }
    }
    let name = name.to_owned();
    Ok((actor.to_owned(), Told { from, name, bytes }))
}

fn line(reader: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        bail!("the connection was closed");
    }
    Ok(line.trim_end().to_owned())
}
