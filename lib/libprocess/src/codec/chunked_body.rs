//! A body that comes in several chunks, put together when it is complete.
//!
//! Must never hold much more memory than the body has bytes: whoever sends one without end is cut off at a limit, and until then has no
//! more than that. One buffer for all chunks would be copied into a larger one again and again, and need the room of both meanwhile.

use bytes::{Bytes, BytesMut};

/// Length in bytes from which on a piece is complete, and of what is to be pushed at most behind the first chunk.
pub(super) const PIECE_BYTES: usize = 64 * 1024;

/// The chunks so far.
#[derive(Debug, Default)]
pub(super) struct ChunkedBody {
    /// The first as it came: libprocess sends a body as a single chunk, which is not to be copied. The others are copied, because each would
    /// keep the whole buffer into which it was read.
    pieces: Vec<Bytes>,
    /// What follows the pieces.
    gathered: BytesMut,
    bytes: usize,
}

impl ChunkedBody {
    /// How many bytes have come.
    pub(super) fn len(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, chunk: Bytes) {
        let is_first = self.bytes == 0;
        self.bytes += chunk.len();
        if is_first {
            self.pieces.push(chunk);
            return;
        }
        self.gathered.extend_from_slice(&chunk);
        if self.gathered.len() >= PIECE_BYTES {
            self.end_piece();
        }
    }

    fn end_piece(&mut self) {
        if !self.gathered.is_empty() {
            self.pieces.push(std::mem::take(&mut self.gathered).freeze());
        }
    }

    /// The whole body; a single chunk is not copied.
    pub(super) fn finish(mut self) -> Bytes {
        self.end_piece();
        if self.pieces.len() <= 1 {
            return self.pieces.pop().unwrap_or_default();
        }
        let mut joined = BytesMut::with_capacity(self.bytes);
        // Each piece is freed as soon as it is copied.
        for piece in self.pieces {
            joined.extend_from_slice(&piece);
        }
        joined.freeze()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_body_is_its_chunks_in_order(
            lengths in vec(prop_oneof![3 => 1..9_usize, 1 => PIECE_BYTES - 2..PIECE_BYTES + 2], 0..40)
        ) {
            let mut chunked = ChunkedBody::default();
            let mut whole = Vec::new();
            for (index, length) in lengths.into_iter().enumerate() {
                let chunk = vec![index as u8; length];
                whole.extend_from_slice(&chunk);
                chunked.push(Bytes::from(chunk));
                prop_assert_eq!(chunked.len(), whole.len());
            }
            prop_assert_eq!(chunked.finish(), whole);
        }
    }

    #[test]
    fn short_chunks_share_pieces() {
        let mut chunked = ChunkedBody::default();
        for _ in 0..10 * PIECE_BYTES {
            chunked.push(Bytes::from_static(b"x"));
        }
        assert!(chunked.pieces.len() <= 11, "{} pieces", chunked.pieces.len());
    }
}
