//! The request decoder for the fuzzer, which lies in another crate.

use bytes::BytesMut;

use crate::codec::{ReceivedBody, RequestDecoder};
use crate::message;

/// Bounds small enough to be reached.
const HEADER_BYTES_MAX: usize = 4096;
const BODY_BYTES_MAX: usize = 2048;

/// What a connection would see of bytes that come in these pieces: each request in words, and why it ended.
pub fn requests<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<String> {
    let mut decoder = RequestDecoder::new(HEADER_BYTES_MAX, BODY_BYTES_MAX);
    let mut buffer = BytesMut::new();
    let mut seen = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(request)) => {
                    let head = &request.head;
                    let target =
                        message::is_message(head).then(|| (message::sender(head), message::target(&head.path)));
                    seen.push(format!("{} {} {target:?} {:?}", head.method, head.path, request.body));
                    if matches!(request.body, ReceivedBody::TooLarge { .. }) {
                        return seen;
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    // Which of several mistakes is seen first depends on the pieces.
                    seen.push("refused".to_owned());
                    return seen;
                }
            }
        }
    }
    seen
}
