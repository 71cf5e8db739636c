//! The gRPC codec: protobuf with a checksum, because TCP's own lets damage pass.
//!
//! A message starts with the `fixed32` field 2047, the CRC-32 of the rest.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};

const KEY: [u8; 2] = [0xfd, 0x7f];
/// Also what the reply of a release before 0.5.0 leads to.
pub(crate) const MISSING: &str = "a message has no checksum";

/// Encodes `E` and decodes `D`.
pub(crate) struct Codec<E, D> {
    types: PhantomData<fn(E) -> D>,
}

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Codec { types: PhantomData }
    }
}

impl<E: Message + 'static, D: Message + Default + 'static> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<E: Message, D> Encoder for Codec<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        seal(&message.encode_to_vec(), out);
        Ok(())
    }
}

impl<E, D: Message + Default> Decoder for Codec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        open(input.copy_to_bytes(input.remaining())).map(Some)
    }
}

fn seal(body: &[u8], out: &mut impl BufMut) {
    out.put_slice(&KEY);
    out.put_u32_le(crc32fast::hash(body));
    out.put_slice(body);
}

fn open<D: Message + Default>(mut bytes: Bytes) -> Result<D, Status> {
    let problem = match bytes.strip_prefix(&KEY).and_then(<[u8]>::split_first_chunk) {
        None => MISSING,
        Some((checksum, body)) if crc32fast::hash(body).to_le_bytes() != *checksum => {
            "the checksum of a message is wrong"
        }
        Some(_) => {
            bytes.advance(KEY.len() + size_of::<u32>());
            return D::decode(bytes).map_err(|error| Status::internal(error.to_string()));
        }
    };
    tracing::warn!(problem, "rejected a message from another member");
    Err(Status::data_loss(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::proto::RelayRequest;

    #[test]
    fn a_message_with_a_flipped_bit_or_without_a_checksum_is_rejected() {
        let message = RelayRequest {
            command: Bytes::from_static(b"a command"),
        };
        let mut sealed = Vec::new();
        seal(&message.encode_to_vec(), &mut sealed);
        assert_eq!(open::<RelayRequest>(sealed.clone().into()).unwrap(), message);
        assert_eq!(
            open::<RelayRequest>(message.encode_to_vec().into())
                .unwrap_err()
                .message(),
            MISSING
        );
        for bit in 0..8 * sealed.len() {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(open::<RelayRequest>(damaged.into()).is_err(), "bit {bit}");
        }
    }
}
