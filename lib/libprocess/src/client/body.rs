//! The body of an answer, piece by piece.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::OwnedMutexGuard;

use super::ClientError;
use super::connection::ClientConnection;
use super::pool::Pool;
use crate::codec::{BodyPieces, ChunkedDecoder, Framing, Taken};

/// Reads a body. Read to its end, its connection goes back to the pool; dropped before, the connection is closed.
#[derive(Debug)]
pub struct BodyReader {
    /// `None` once the body is over or has failed.
    connection: Option<ClientConnection>,
    state: State,
    pool: Option<Arc<Pool>>,
    idle_timeout: Option<Duration>,
    /// Held until the connection is back in the pool, where the next user looks for it.
    pub(super) turn: Option<OwnedMutexGuard<()>>,
}

#[derive(Debug)]
pub(super) enum State {
    Framed(BodyPieces),
    UntilClose,
}

impl BodyReader {
    pub(super) fn new(connection: ClientConnection, framing: Framing, pool: Option<Arc<Pool>>) -> Self {
        BodyReader {
            connection: Some(connection),
            state: State::of(framing),
            pool,
            idle_timeout: None,
            turn: None,
        }
    }

    /// Makes reading fail with [`ClientError::Lost`], caused by `TimedOut`, when not a byte arrives for this long. Unlike a
    /// timeout around [`BodyReader::chunk`], it lets a body of any size through a link of any speed.
    pub fn set_idle_timeout(&mut self, timeout: Duration) {
        self.idle_timeout = Some(timeout);
    }

    /// The next piece as soon as it is there: one HTTP chunk of a chunked body (parts of one above 16 MiB), else whatever
    /// has arrived. `None` at the clean end, and ever after.
    ///
    /// Errors: an end without the final chunk is `ClosedEarly`, not `None`; after an error there is nothing more.
    ///
    /// Cancel safety: a dropped future loses nothing.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(connection) = &mut self.connection else {
            return Ok(None);
        };
        let next = match self.state.next(connection, self.idle_timeout).await {
            Ok(Some(piece)) => return Ok(Some(piece)),
            Ok(None) => Ok(None),
            Err(error) => {
                self.pool = None;
                Err(error)
            }
        };
        if let (Some(connection), Some(pool)) = (self.connection.take(), self.pool.take()) {
            pool.put(connection);
        }
        self.turn = None;
        next
    }

    /// The rest of the body, if it is at most `bytes_max` long.
    pub async fn collect(mut self, bytes_max: usize) -> Result<Bytes, ClientError> {
        let mut first = Bytes::new();
        let mut joined = BytesMut::new();
        let address = self
            .connection
            .as_ref()
            .map(|connection| connection.address.clone())
            .unwrap_or_default();
        while let Some(piece) = self.chunk().await? {
            if first.len() + joined.len() + piece.len() > bytes_max {
                return Err(ClientError::TooLarge {
                    address,
                    limit: bytes_max,
                });
            }
            if first.is_empty() && joined.is_empty() {
                first = piece;
                continue;
            }
            joined.extend_from_slice(&std::mem::take(&mut first));
            joined.extend_from_slice(&piece);
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }
}

impl State {
    pub(super) fn of(framing: Framing) -> State {
        match framing {
            Framing::Length(length) => State::Framed(BodyPieces::Length(length)),
            Framing::Chunked => State::Framed(BodyPieces::Chunked(ChunkedDecoder::default())),
            Framing::UntilClose => State::UntilClose,
        }
    }

    pub(super) async fn next(
        &mut self,
        connection: &mut ClientConnection,
        idle_timeout: Option<Duration>,
    ) -> Result<Option<Bytes>, ClientError> {
        loop {
            match self.take(connection)? {
                Taken::Piece(piece) => return Ok(Some(piece)),
                Taken::End => return Ok(None),
                Taken::Nothing => {}
            }
            if connection.read_within(idle_timeout).await? == 0 {
                return if matches!(self, State::UntilClose) {
                    Ok(None)
                } else {
                    Err(connection.closed_early())
                };
            }
        }
    }

    fn take(&mut self, connection: &mut ClientConnection) -> Result<Taken, ClientError> {
        match self {
            State::UntilClose if connection.input.is_empty() => Ok(Taken::Nothing),
            State::UntilClose => Ok(Taken::Piece(connection.input.split().freeze())),
            State::Framed(pieces) => pieces
                .take(&mut connection.input)
                .map_err(|error| connection.malformed(&error)),
        }
    }
}
