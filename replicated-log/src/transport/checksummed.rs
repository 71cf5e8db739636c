//! The gRPC codec: protobuf with a checksum, because TCP's own lets damage pass.
//!
//! A message starts with the `fixed32` field 2047, the CRC-32 of the rest. Releases up to 0.4.0 skip that field, and send none.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};

const KEY: [u8; 2] = [0xfd, 0x7f];

/// Encodes `E` and decodes `D`.
pub(crate) struct Codec<E, D> {
    /// Whether this stream has had a checksum, so that every further message needs one.
    is_sealed: bool,
    types: PhantomData<fn(E) -> D>,
}

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Codec {
            is_sealed: false,
            types: PhantomData,
        }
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
        open(input.copy_to_bytes(input.remaining()), &mut self.is_sealed).map(Some)
    }
}

fn seal(body: &[u8], out: &mut impl BufMut) {
    out.put_slice(&KEY);
    out.put_u32_le(crc32fast::hash(body));
    out.put_slice(body);
}

fn open<D: Message + Default>(mut bytes: Bytes, is_sealed: &mut bool) -> Result<D, Status> {
    let parts = bytes.get(KEY.len()..).and_then(<[u8]>::split_first_chunk);
    // The key itself may be damaged. No other field starts with its first byte.
    let has_key = bytes.iter().zip(KEY).any(|(found, expected)| *found == expected);
    if has_key && parts.is_some_and(|(checksum, body)| crc32fast::hash(body).to_le_bytes() == *checksum) {
        *is_sealed = true;
        bytes.advance(KEY.len() + size_of::<u32>());
    } else if *is_sealed || bytes.first() == KEY.first() {
        tracing::warn!("rejected a message from another member: its checksum is wrong");
        return Err(Status::data_loss("the checksum of a message is wrong"));
    }
    D::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::proto::RelayRequest;

    #[test]
    fn no_flipped_bit_changes_a_message_and_earlier_releases_interoperate() {
        let message = RelayRequest {
            command: Bytes::from_static(b"a command"),
        };
        let mut sealed = Vec::new();
        seal(&message.encode_to_vec(), &mut sealed);
        assert_eq!(
            open::<RelayRequest>(sealed.clone().into(), &mut false).unwrap(),
            message
        );
        assert_eq!(RelayRequest::decode(&sealed[..]).unwrap(), message);
        assert_eq!(
            open::<RelayRequest>(message.encode_to_vec().into(), &mut false).unwrap(),
            message
        );
        assert!(open::<RelayRequest>(Bytes::new(), &mut true).is_err());
        for bit in 0..8 * sealed.len() {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                open::<RelayRequest>(damaged.into(), &mut false)
                    .ok()
                    .is_none_or(|it| it == message),
                "bit {bit}"
            );
        }
    }
}
