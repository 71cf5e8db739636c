//! Frames: four bytes of length, then that many bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::Malformed;

/// Longest frame taken from a peer, in bytes. A real server takes 1 MiB because nodes may be that large; the longest request of a
/// reader restores its watches, and of those a session may have few.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;

/// Bytes of the length.
const LENGTH_BYTES: usize = 4;

/// Takes the first frame off `input`, once it is complete; `None` until then.
///
/// Errors: a length that is negative or above `bytes_max`. The announced length allocates nothing.
pub fn take_frame(input: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>, Malformed> {
    let Some(length) = input.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| Malformed("length of a frame"))?;
    if length > bytes_max {
        return Err(Malformed("length of a frame"));
    }
    if input.len() - LENGTH_BYTES < length {
        return Ok(None);
    }
    input.advance(LENGTH_BYTES);
    Ok(Some(input.split_to(length).freeze()))
}

/// Appends a frame whose payload `write` appends.
pub fn put_frame(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let at = out.len();
    out.put_i32(0);
    write(out);
    // Written by ourselves: a node of a master, or a request; far below the limit of the type.
    let length = i32::try_from(out.len() - at - LENGTH_BYTES).unwrap_or(i32::MAX);
    out[at..at + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}
