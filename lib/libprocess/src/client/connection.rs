//! One connection of the client.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use seams::BoxStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::sync::mpsc;

use super::ClientError;
use crate::codec::{HeadScan, Malformed, ResponseHead, decode_response_head, write_chunk};

/// Bytes asked for in one read.
const READ_BYTES: usize = 16 * 1024;

pub(super) struct ClientConnection {
    pub(super) address: String,
    pub(super) stream: BoxStream,
    /// Received, not yet taken.
    pub(super) input: BytesMut,
}

impl fmt::Debug for ClientConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ClientConnection")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl ClientConnection {
    pub(super) fn new(address: String, stream: BoxStream) -> Self {
        ClientConnection {
            address,
            stream,
            input: BytesMut::new(),
        }
    }

    pub(super) async fn send(&mut self, head: BytesMut, body: Bytes) -> Result<(), ClientError> {
        let mut bytes = head.chain(body);
        match self.stream.write_all_buf(&mut bytes).await {
            Ok(()) => self.stream.flush().await.map_err(|source| self.lost(source)),
            Err(source) => Err(self.lost(source)),
        }
    }

    pub(super) async fn receive_head(&mut self, answers_head: bool) -> Result<ResponseHead, ClientError> {
        let mut scan = HeadScan::default();
        loop {
            let decoded = decode_response_head(&mut scan, &mut self.input, answers_head);
            if let Some(head) = decoded.map_err(|error| self.malformed(&error))? {
                return Ok(head);
            }
            if self.read().await? == 0 {
                return Err(self.closed_early());
            }
        }
    }

    /// Sends a head and the chunks of `body` until the head of the answer is there.
    pub(super) async fn upload(
        &mut self,
        head: BytesMut,
        body: &mut mpsc::Receiver<Bytes>,
    ) -> Result<ResponseHead, ClientError> {
        let mut scan = HeadScan::default();
        let mut output = head;
        let mut is_open = true;
        loop {
            let decoded = decode_response_head(&mut scan, &mut self.input, false);
            if let Some(head) = decoded.map_err(|error| self.malformed(&error))? {
                return Ok(head);
            }
            self.input.reserve(READ_BYTES);
            let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
            let read = tokio::select! {
                read = reader.read_buf(&mut self.input) => read,
                written = writer.write_buf(&mut output), if !output.is_empty() => {
                    if written.is_err() {
                        // A peer that wants no more may have answered before it closed.
                        output.clear();
                        is_open = false;
                    }
                    continue;
                }
                chunk = body.recv(), if is_open && output.is_empty() => {
                    match chunk {
                        Some(chunk) if chunk.is_empty() => {}
                        Some(chunk) => write_chunk(&chunk, &mut output),
                        None => {
                            output.extend_from_slice(b"0\r\n\r\n");
                            is_open = false;
                        }
                    }
                    continue;
                }
            };
            match read {
                Ok(0) => return Err(self.closed_early()),
                Ok(_) => {}
                Err(source) => return Err(self.lost(source)),
            }
        }
    }

    /// Reads once; 0 at the end. Cancel safe.
    pub(super) async fn read(&mut self) -> Result<usize, ClientError> {
        self.input.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.input).await {
            Ok(count) => Ok(count),
            Err(source) => Err(self.lost(source)),
        }
    }

    /// [`ClientConnection::read`] with a timeout, if there is one.
    pub(super) async fn read_within(&mut self, timeout: Option<Duration>) -> Result<usize, ClientError> {
        let Some(timeout) = timeout else {
            return self.read().await;
        };
        tokio::time::timeout(timeout, self.read()).await.unwrap_or_else(|_| {
            let text = format!("no data received for {timeout:?}");
            Err(self.lost(io::Error::new(io::ErrorKind::TimedOut, text)))
        })
    }

    /// Whether an idle connection can take another request: it is open and nothing came unasked.
    pub(super) fn is_usable(&mut self) -> bool {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let mut context = Context::from_waker(Waker::noop());
        self.input.is_empty()
            && matches!(
                Pin::new(&mut self.stream).poll_read(&mut context, &mut buffer),
                Poll::Pending
            )
    }

    pub(super) fn lost(&self, source: io::Error) -> ClientError {
        ClientError::Lost {
            address: self.address.clone(),
            source,
        }
    }

    pub(super) fn closed_early(&self) -> ClientError {
        ClientError::ClosedEarly {
            address: self.address.clone(),
        }
    }

    pub(super) fn malformed(&self, error: &Malformed) -> ClientError {
        ClientError::Malformed {
            address: self.address.clone(),
            reason: error.to_string(),
        }
    }
}
