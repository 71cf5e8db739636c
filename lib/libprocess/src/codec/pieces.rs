//! A body piece by piece, for those who do not wait for its end.

use bytes::{Bytes, BytesMut};

use super::request_head::BodyLength;
use super::{ChunkedDecoder, Malformed, Piece};

/// Largest piece of a request's body, in bytes; it is all that is held of the body beside what was read with it.
pub(crate) const PIECE_BYTES_MAX: u64 = 64 * 1024;

/// What is left of a body.
#[derive(Debug)]
pub(crate) enum BodyPieces {
    /// So many bytes.
    Length(u64),
    /// Chunks.
    Chunked(ChunkedDecoder),
}

/// What the front of a buffer holds of a body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    Piece(Bytes),
    End,
    /// More bytes are needed.
    Nothing,
}

impl BodyPieces {
    /// The body of a request.
    pub(crate) fn of_request(length: BodyLength) -> Self {
        match length {
            BodyLength::Known(length) => BodyPieces::Length(length),
            BodyLength::Chunked => BodyPieces::Chunked(ChunkedDecoder::pieces(PIECE_BYTES_MAX)),
        }
    }

    /// Takes a piece off the front of a buffer. Trailers are ignored.
    pub(crate) fn take(&mut self, buffer: &mut BytesMut) -> Result<Taken, Malformed> {
        match self {
            BodyPieces::Length(0) => Ok(Taken::End),
            BodyPieces::Length(_) if buffer.is_empty() => Ok(Taken::Nothing),
            BodyPieces::Length(remaining) => {
                let count = usize::try_from(*remaining).unwrap_or(usize::MAX).min(buffer.len());
                *remaining -= count as u64;
                Ok(Taken::Piece(buffer.split_to(count).freeze()))
            }
            BodyPieces::Chunked(decoder) => loop {
                match decoder.decode(buffer)? {
                    Some(Piece::Announced(_)) => {}
                    Some(Piece::Data(data)) => return Ok(Taken::Piece(data)),
                    Some(Piece::End { .. }) => return Ok(Taken::End),
                    None => return Ok(Taken::Nothing),
                }
            },
        }
    }
}
