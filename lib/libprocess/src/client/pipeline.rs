//! Many short requests on one connection, sent without waiting for their answers.

use bytes::{Bytes, BytesMut};

use super::body::State;
use super::connection::ClientConnection;
use super::{ClientError, HttpClient, Request};

/// Requests that are sent before their answers are read. So many bytes fit into the buffers of a connection: with more, each
/// side could wait for the other to read.
const AHEAD_BYTES: usize = 32 * 1024;

/// Most bytes of one answer's body.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// A whole answer to one of several requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Status code.
    pub status: u16,
    /// At most 64 KiB.
    pub body: Bytes,
}

impl HttpClient {
    /// Sends the requests in order (HTTP pipelining) and appends their answers to `answers`.
    ///
    /// Errors: why the rest is unanswered. Unless it is `Connect`, any of them may have been carried out.
    /// Cancel safety: a dropped future closes the connection; the answers that had come are kept.
    pub async fn pipeline(
        &self,
        address: &str,
        requests: &[Request],
        answers: &mut Vec<Answer>,
    ) -> Result<(), ClientError> {
        let mut connection = self.idle_or_new(address).await?;
        let (mut rest, mut keep_alive) = (requests, true);
        while !rest.is_empty() {
            let (mut output, mut count) = (BytesMut::new(), 0);
            while let Some(request) = rest.get(count).filter(|_| output.len() < AHEAD_BYTES) {
                output.extend_from_slice(&request.encode_head(address, false));
                output.extend_from_slice(&request.body);
                count += 1;
            }
            connection.send(output, Bytes::new()).await?;
            for request in &rest[..count] {
                let head = connection.receive_head(request.method == "HEAD").await?;
                let body = receive_body(&mut connection, State::of(head.framing)).await?;
                answers.push(Answer {
                    status: head.status,
                    body,
                });
                keep_alive &= head.keep_alive;
            }
            rest = &rest[count..];
        }
        if keep_alive {
            self.pool.put(connection);
        }
        Ok(())
    }
}

async fn receive_body(connection: &mut ClientConnection, mut state: State) -> Result<Bytes, ClientError> {
    let mut body = BytesMut::new();
    while let Some(piece) = state.next(connection, None).await? {
        if body.len() + piece.len() > BODY_BYTES_MAX {
            return Err(ClientError::TooLarge {
                address: connection.address.clone(),
                limit: BODY_BYTES_MAX,
            });
        }
        body.extend_from_slice(&piece);
    }
    Ok(body.freeze())
}
