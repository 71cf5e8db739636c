//! JSON text in which parts that serde writes stand beside lists of tasks, which are written by hand: they are nine tenths of a
//! large answer, and mostly the same text over and over.

use std::io::{self, Write};

use serde::ser::{Serialize, SerializeMap};
use serde_json::{Error, Result};

/// Text is handed on in pieces of about so many bytes.
const PIECE_BYTES: usize = 64 * 1024;

/// Collects text and hands it on.
pub(super) struct Writer<'a> {
    text: Vec<u8>,
    sink: &'a mut dyn Write,
}

impl<'a> Writer<'a> {
    pub(super) fn new(sink: &'a mut dyn Write) -> Self {
        Writer { text: Vec::new(), sink }
    }

    /// Text that is JSON already.
    #[inline]
    pub(super) fn raw(&mut self, text: &str) {
        self.text.extend_from_slice(text.as_bytes());
    }

    pub(super) fn string(&mut self, text: &str) -> Result<()> {
        // Without an early exit, so that the compiler looks at many bytes at once.
        let needs_escape = text.bytes().fold(false, |found, byte| {
            found | (byte < 0x20) | (byte == b'"') | (byte == b'\\')
        });
        if needs_escape {
            return self.value(text);
        }
        self.text.push(b'"');
        self.raw(text);
        self.text.push(b'"');
        Ok(())
    }

    pub(super) fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        serde_json::to_writer(self, value)
    }

    pub(super) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<()>,
    ) -> Result<()> {
        self.raw("[");
        for (place, item) in items.into_iter().enumerate() {
            if place > 0 {
                self.raw(",");
            }
            write(self, item)?;
            self.hand_on_if_full().map_err(Error::io)?;
        }
        self.raw("]");
        Ok(())
    }

    pub(super) fn object(&mut self) -> Object<'_, 'a> {
        self.raw("{");
        Object {
            out: self,
            is_empty: true,
        }
    }

    /// Goes on with an object whose first members were written as raw text.
    pub(super) fn rest_of_object(&mut self) -> Object<'_, 'a> {
        Object {
            out: self,
            is_empty: false,
        }
    }

    fn hand_on_if_full(&mut self) -> io::Result<()> {
        if self.text.len() < PIECE_BYTES {
            Ok(())
        } else {
            self.flush()
        }
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.text.extend_from_slice(bytes);
        self.hand_on_if_full()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.write_all(&self.text)?;
        self.text.clear();
        Ok(())
    }
}

/// An object that is being written.
pub(super) struct Object<'w, 'a> {
    out: &'w mut Writer<'a>,
    is_empty: bool,
}

impl<'a> Object<'_, 'a> {
    /// Begins a member whose value the caller writes.
    pub(super) fn member(&mut self, key: &str) -> Result<&mut Writer<'a>> {
        self.serialize_key(key)?;
        Ok(self.out)
    }
}

impl SerializeMap for Object<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        if !std::mem::take(&mut self.is_empty) {
            self.out.raw(",");
        }
        self.out.value(key)?;
        self.out.raw(":");
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.out.value(value)
    }

    fn end(self) -> Result<()> {
        self.out.raw("}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_written_as_serde_writes_them() {
        let texts: Vec<String> = ('\0'..='\u{2fff}')
            .map(|character| format!("task {character} 1"))
            .collect();
        let mut written = Vec::new();
        let mut out = Writer::new(&mut written);
        out.list(&texts, |out, text| out.string(text)).unwrap();
        out.flush().unwrap();
        assert!(written.len() > PIECE_BYTES);
        assert!(written == serde_json::to_vec(&texts).unwrap());
    }
}
