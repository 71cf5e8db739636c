//! The primitive types: integers, flags, texts, byte strings and lists of texts.

use bytes::{BufMut, BytesMut};

use super::Malformed;

/// Reads primitives off the front of a frame. Nothing is allocated by an announced length, only by what is there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'f> {
    rest: &'f [u8],
    /// Named in errors.
    what: &'static str,
}

impl<'f> Reader<'f> {
    pub(crate) fn new(frame: &'f [u8], what: &'static str) -> Self {
        Reader { rest: frame, what }
    }

    pub(crate) fn malformed(&self) -> Malformed {
        Malformed(self.what)
    }

    pub(crate) fn rest(&self) -> &'f [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    fn take(&mut self, count: usize) -> Result<&'f [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(Malformed(self.what))?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(crate) fn int(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        Ok(self.array::<1>()? != [0])
    }

    /// A byte string; the null one (length −1) is empty.
    pub(crate) fn buffer(&mut self) -> Result<&'f [u8], Malformed> {
        match self.int()? {
            -1 => Ok(&[]),
            length => {
                let length = usize::try_from(length).map_err(|_| self.malformed())?;
                self.take(length)
            }
        }
    }

    pub(crate) fn text(&mut self) -> Result<&'f str, Malformed> {
        std::str::from_utf8(self.buffer()?).map_err(|_| self.malformed())
    }

    /// A list of texts; the null one is empty.
    pub(crate) fn texts(&mut self) -> Result<Vec<&'f str>, Malformed> {
        let count = self.int()?;
        if count < -1 {
            return Err(self.malformed());
        }
        (0..count).map(|_| self.text()).collect()
    }
}

/// Writes a byte string. Nothing written here comes near 2 GiB; what would is cut to the null string.
pub(crate) fn put_buffer(out: &mut BytesMut, buffer: &[u8]) {
    match i32::try_from(buffer.len()) {
        Ok(length) => {
            out.put_i32(length);
            out.put_slice(buffer);
        }
        Err(_) => out.put_i32(-1),
    }
}
