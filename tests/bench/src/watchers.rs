//! Tens of thousands of detection clients in one process, each as an agent behaves: it finds the leader, watches for the next, and pings.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use zookeeper_protocol::codec::{
    ConnectReply, ConnectRequest, Reply, decode_children, decode_data, error_code, take_frame, xid,
};
use zookeeper_protocol::protocol::Request;

/// The directory, of the masters' default.
const DIRECTORY: &str = "/mesos";
/// Session timeout of agents.
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// Between two pings of an idle client, as of Mesos's own.
const PING_INTERVAL: Duration = Duration::from_millis(3_333);
/// Clients behind one source address: there are fewer ports than clients.
const CLIENTS_PER_ADDRESS: usize = 20_000;
/// Largest frame expected.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// What all clients together know.
#[derive(Debug, Default)]
pub struct Progress {
    /// The newest state of the tree that any client has the leader's data of, and how many clients have them.
    newest: Mutex<(i64, usize)>,
    /// Clients whose connection ended.
    lost: AtomicUsize,
}

impl Progress {
    /// The newest state of the tree that any client has the leader's data of, and how many clients have them.
    pub fn newest(&self) -> (i64, usize) {
        *self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Clients whose connection ended.
    pub fn lost(&self) -> usize {
        self.lost.load(Ordering::Acquire)
    }

    fn informed(&self, zxid: i64) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        match zxid.cmp(&newest.0) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal => newest.1 += 1,
            std::cmp::Ordering::Greater => *newest = (zxid, 1),
        }
    }
}

/// Connects a client to the port and leaves it watching; `number` decides its source address.
pub async fn start(number: usize, port: u16, progress: Arc<Progress>) -> Result<()> {
    let host = u8::try_from(number / CLIENTS_PER_ADDRESS + 1).context("too many clients")?;
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, host], 0)))?;
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let stream = socket.connect(server).await.context("cannot connect")?;
    let mut client = Client {
        stream,
        input: BytesMut::new(),
        has_changed: false,
    };
    client.open().await?;
    let zxid = client.look().await?;
    progress.informed(zxid);
    tokio::spawn(async move {
        if client.follow(&progress).await.is_err() {
            progress.lost.fetch_add(1, Ordering::AcqRel);
        }
    });
    Ok(())
}

struct Client {
    stream: TcpStream,
    input: BytesMut,
    has_changed: bool,
}

impl Client {
    async fn open(&mut self) -> Result<()> {
        let mut out = BytesMut::new();
        ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: SESSION_TIMEOUT_MS,
            session_id: 0,
            password: vec![0; 16],
            read_only: Some(false),
        }
        .encode(&mut out);
        self.stream.write_all(&out).await?;
        let reply = ConnectReply::decode(&self.frame().await?)?;
        ensure!(reply.timeout_ms > 0, "no session");
        Ok(())
    }

    /// Looks again after each event; ends with the connection.
    async fn follow(&mut self, progress: &Progress) -> Result<()> {
        loop {
            match timeout(PING_INTERVAL, self.frame()).await {
                Err(_) => self.send(xid::PING, Request::Ping).await?,
                Ok(frame) => self.note(&frame?)?,
            }
            if std::mem::take(&mut self.has_changed) {
                let zxid = self.look().await?;
                progress.informed(zxid);
            }
        }
    }

    /// Reads the leader's data with a watch for the next one; returns the state of the tree they are of.
    async fn look(&mut self) -> Result<i64> {
        let children = Request::GetChildren {
            path: DIRECTORY.to_string(),
            watch: true,
            with_stat: false,
        };
        let (_, body) = self.ask(children).await?;
        let name = decode_children(&body)?.first().context("no leader")?.to_string();
        let path = format!("{DIRECTORY}/{name}");
        let (zxid, body) = self
            .ask(Request::GetData {
                path: path.to_string(),
                watch: false,
            })
            .await?;
        ensure!(!decode_data(&body)?.is_empty(), "the leader's node is empty");
        Ok(zxid)
    }

    async fn ask(&mut self, operation: Request) -> Result<(i64, Bytes)> {
        self.send(1, operation).await?;
        loop {
            let frame = self.frame().await?;
            match Reply::decode(&frame)? {
                Reply::Answer(header, body) if header.xid == 1 => {
                    ensure!(header.error == error_code::OK, "error {}", header.error);
                    return Ok((header.zxid, frame.slice_ref(body)));
                }
                _ => self.note(&frame)?,
            }
        }
    }

    fn note(&mut self, frame: &Bytes) -> Result<()> {
        self.has_changed |= matches!(Reply::decode(frame)?, Reply::Event(_));
        Ok(())
    }

    async fn send(&mut self, xid: i32, operation: Request) -> Result<()> {
        let mut out = BytesMut::new();
        operation.encode(xid, &mut out);
        Ok(self.stream.write_all(&out).await?)
    }

    async fn frame(&mut self) -> Result<Bytes> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX)? {
                return Ok(frame);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                bail!("closed");
            }
        }
    }
}
