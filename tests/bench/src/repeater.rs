//! The client that loads ZooKeeper and the masters' store.

use anyhow::{Result, ensure};
use cluster_tests::zookeeper::Request;
use cluster_tests::zookeeper::wire::Handshake;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::load::Client;

/// A session that repeats one request, encoded in advance so that the client takes little CPU from the servers.
pub struct Repeater {
    stream: BufReader<TcpStream>,
    frames: Vec<u8>,
    pipelined: usize,
    reply: Vec<u8>,
}

impl Repeater {
    /// Each call sends the request `pipelined` times, then reads the replies.
    pub async fn open(port: u16, request: &Request, pipelined: usize) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        stream.write_all(&Handshake::new(40_000).frame(0)).await?;
        let mut repeater = Repeater {
            stream: BufReader::new(stream),
            frames: request.frame(0).repeat(pipelined),
            pipelined,
            reply: Vec::new(),
        };
        Handshake::decode(repeater.read_frame().await?)?;
        Ok(repeater)
    }

    async fn read_frame(&mut self) -> Result<&[u8]> {
        let length = self.stream.read_u32().await?;
        self.reply.resize(length as usize, 0);
        self.stream.read_exact(&mut self.reply).await?;
        Ok(&self.reply)
    }
}

impl Client for Repeater {
    async fn call(&mut self) -> Result<()> {
        let length = self.frames.len() / self.pipelined;
        let mut xid = i32::from_be_bytes(self.frames[self.frames.len() - length..][4..8].try_into()?);
        for frame in self.frames.chunks_mut(length) {
            xid += 1;
            frame[4..8].copy_from_slice(&xid.to_be_bytes());
        }
        self.stream.write_all(&self.frames).await?;
        for _ in 0..self.pipelined {
            // It follows the xid and the zxid.
            let error = self.read_frame().await?.get(12..16);
            ensure!(error == Some(&[0; 4]), "a reply has the error code {error:?}");
        }
        Ok(())
    }
}
