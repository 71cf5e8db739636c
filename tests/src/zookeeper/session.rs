//! A blocking ZooKeeper session on one connection. It never pings, retries or reconnects by itself.

use std::collections::VecDeque;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::wire::{Body, Event, Handshake, Incoming, Reply, Request, Stat, code};
use crate::cluster::PATIENCE;
use crate::http;

/// A session. Dropping it closes only the connection; [`Request::Close`] ends the session.
pub struct Session {
    stream: BufReader<TcpStream>,
    /// The id, the password and the negotiated timeout.
    pub handshake: Handshake,
    /// The highest zxid of any reply.
    pub last_zxid: i64,
    /// The events that have arrived before replies.
    pub events: VecDeque<Event>,
    /// The xid and opcode of each request in flight.
    pending: VecDeque<(i32, i32)>,
    xid: i32,
}

impl Session {
    /// Opens a session with a timeout of 40 s.
    pub fn open(port: u16) -> Result<Self> {
        Self::connect(port, &Handshake::new(40_000), 0)
    }

    /// Continues this session on a new connection, without its watches and credentials.
    pub fn resume(&self, port: u16) -> Result<Self> {
        Self::connect(port, &self.handshake, self.last_zxid)
    }

    /// Opens or resumes a session.
    pub fn connect(port: u16, handshake: &Handshake, last_zxid: i64) -> Result<Self> {
        let mut stream = BufReader::new(connect(port, PATIENCE)?);
        stream.get_mut().write_all(&handshake.frame(last_zxid))?;
        let handshake = Handshake::decode(&read_frame(&mut stream)?)?;
        Ok(Session {
            stream,
            handshake,
            last_zxid,
            events: VecDeque::new(),
            pending: VecDeque::new(),
            xid: 0,
        })
    }

    /// Sends a request without waiting for its reply.
    pub fn send(&mut self, request: &Request) -> Result<()> {
        self.xid += 1;
        let xid = request.reserved_xid().unwrap_or(self.xid);
        self.pending.push_back((xid, request.opcode()));
        Ok(self.stream.get_mut().write_all(&request.frame(xid))?)
    }

    /// Reads the reply to the oldest request in flight, and fails if another comes first.
    pub fn receive(&mut self) -> Result<Reply> {
        let (xid, opcode) = self.pending.pop_front().context("no request is in flight")?;
        loop {
            match Incoming::decode(&read_frame(&mut self.stream)?, opcode)? {
                Incoming::Event(event) => self.events.push_back(event),
                Incoming::Reply(reply) => {
                    ensure!(reply.xid == xid, "expected xid {xid}, got {reply:?}");
                    self.last_zxid = self.last_zxid.max(reply.zxid);
                    return Ok(*reply);
                }
            }
        }
    }

    /// Sends a request and reads its reply, which may carry an error code.
    pub fn call(&mut self, request: &Request) -> Result<Reply> {
        self.send(request)?;
        self.receive()
    }

    /// The same for a request that has to succeed.
    pub fn must(&mut self, request: &Request) -> Result<Body> {
        let Reply { error, body, .. } = self.call(request)?;
        let error = body.parts.iter().map(|part| part.1).fold(error, i32::min);
        ensure!(error == 0, "error {error} for {:.300}", format!("{request:?}"));
        Ok(body)
    }

    /// Waits for the next event. No request may be in flight.
    pub fn next_event(&mut self) -> Result<Event> {
        if let Some(event) = self.events.pop_front() {
            return Ok(event);
        }
        match Incoming::decode(&read_frame(&mut self.stream)?, Request::Ping.opcode())? {
            Incoming::Event(event) => Ok(event),
            Incoming::Reply(reply) => bail!("expected an event, got {reply:?}"),
        }
    }

    /// Adds the `digest` credential `user:password`.
    pub fn authenticate(&mut self, credential: &str) -> Result<()> {
        let (scheme, credential) = ("digest".to_owned(), credential.to_owned());
        self.must(&Request::Auth { scheme, credential }).map(drop)
    }

    /// Creates a node that is open to everyone, and returns its path.
    pub fn create(&mut self, path: &str, data: &[u8], mode: i32) -> Result<String> {
        Ok(self.must(&Request::create(path, data, mode))?.path)
    }

    /// Replaces the data of a node, whatever its version.
    pub fn set(&mut self, path: &str, data: &[u8]) -> Result<()> {
        self.must(&Request::SetData(path.to_owned(), Some(data.to_vec()), -1))
            .map(drop)
    }

    /// The data of a node.
    pub fn get(&mut self, path: &str) -> Result<Vec<u8>> {
        Ok(self
            .must(&Request::GetData(path.to_owned(), false))?
            .data
            .unwrap_or_default())
    }

    /// The Stat of a node, if it exists.
    pub fn stat(&mut self, path: &str) -> Result<Option<Stat>> {
        let reply = self.call(&Request::Exists(path.to_owned(), false))?;
        ensure!(
            [0, code::NO_NODE].contains(&reply.error),
            "error {} for exists {path}",
            reply.error
        );
        Ok(reply.body.stat)
    }

    /// The sorted names of a node's children.
    pub fn children(&mut self, path: &str) -> Result<Vec<String>> {
        Ok(self.must(&Request::GetChildren(path.to_owned(), false))?.names)
    }

    /// Waits until this server has every committed write.
    pub fn sync(&mut self) -> Result<()> {
        self.must(&Request::Sync("/".to_owned())).map(drop)
    }
}

/// The response to a four-letter word.
pub fn word(port: u16, word: &str) -> Result<String> {
    let mut stream = connect(port, Duration::from_secs(10))?;
    stream.write_all(word.as_bytes())?;
    Ok(std::io::read_to_string(stream)?)
}

fn connect(port: u16, timeout: Duration) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&http::address(port), timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

fn read_frame(stream: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).context("no frame from the server")?;
    let mut frame = vec![0; usize::try_from(i32::from_be_bytes(length))?];
    stream.read_exact(&mut frame).context("an incomplete frame")?;
    Ok(frame)
}
