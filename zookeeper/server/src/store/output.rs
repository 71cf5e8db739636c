//! The bytes that wait for a connection's socket.

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};

const CHUNK_BYTES: usize = 8 << 10;

/// A backlog is kept in chunks of one size, so that the memory of a disconnected client serves the others. Buffers that
/// double leave their earlier copies with the allocator, which took up to twice the limit besides.
#[derive(Default)]
pub(crate) struct Output {
    /// None is empty, and only the first can have another size.
    chunks: VecDeque<BytesMut>,
    len: usize,
}

impl Output {
    /// Copies only behind unsent bytes.
    pub(crate) fn append(&mut self, mut bytes: BytesMut) {
        self.len += bytes.len();
        while !bytes.is_empty() {
            match self.chunks.back_mut() {
                None => return self.chunks.push_back(bytes),
                Some(last) if last.len() == last.capacity() => {
                    self.chunks.push_back(BytesMut::with_capacity(CHUNK_BYTES));
                }
                Some(last) => {
                    let count = bytes.len().min(last.capacity() - last.len());
                    last.extend_from_slice(&bytes[..count]);
                    bytes.advance(count);
                }
            }
        }
    }

    pub(crate) fn append_all(&mut self, other: Output) {
        other.chunks.into_iter().for_each(|chunk| self.append(chunk));
    }

    pub(crate) fn capacity(&self) -> usize {
        let first = self.chunks.front();
        first.map_or(0, |first| first.capacity() + (self.chunks.len() - 1) * CHUNK_BYTES)
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |first| first)
    }

    fn advance(&mut self, mut count: usize) {
        self.len -= count;
        while let Some(sent) = self.chunks.pop_front_if(|first| first.len() <= count) {
            count -= sent.len();
        }
        if let Some(first) = self.chunks.front_mut() {
            first.advance(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bytes_leave_in_order_and_a_backlog_never_grows_a_buffer(
            steps in prop::collection::vec((0..3 * CHUNK_BYTES, 0..2 * CHUNK_BYTES), 0..20),
        ) {
            let (mut output, mut expected) = (Output::default(), Vec::new());
            for (step, (appended, sent)) in steps.into_iter().enumerate() {
                let bytes = Vec::from_iter((step..step + appended).map(|number| (number % 251) as u8));
                output.append(bytes[..].into());
                expected.extend(bytes);
                prop_assert!(output.chunks.iter().skip(1).all(|chunk| chunk.capacity() == CHUNK_BYTES));
                prop_assert_eq!(output.capacity(), output.chunks.iter().map(BytesMut::capacity).sum::<usize>());
                let sent = Vec::from_iter(expected.drain(..sent.min(expected.len())));
                prop_assert_eq!(output.copy_to_bytes(sent.len()), sent);
                prop_assert_eq!(output.remaining(), expected.len());
            }
        }
    }
}
