//! The body of an encrypted snapshot.
//!
//! ```text
//! frame: length u32 | crc32 u32 | bytes
//! ```
//! Each frame holds a chunk of the registry, encrypted with XChaCha20-Poly1305. The nonce is the head's salt and the chunk's
//! number, and the head is authenticated along. An empty chunk ends the registry. The last frame has the [`Contents`] as plain
//! JSON, which with the checksums lets a machine without the key verify a copy.

use std::io::{self, Cursor, Read, Write};

use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::{Aead, Payload};
use master_core::Registry;
use master_core::registry::Contents;
use serde::{Deserialize, Serialize};

use super::{SnapshotFileError, read_u32};

const CHUNK_BYTES: usize = 256 << 10;
const TAG_BYTES: usize = 16;

/// In the head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Encryption {
    /// The id of the key in `--secrets_key`.
    pub(crate) key: String,
    pub(crate) salt: [u8; 16],
}

pub(super) struct Cipher {
    cipher: XChaCha20Poly1305,
    salt: [u8; 16],
    head: Vec<u8>,
    chunks: u64,
}

impl Cipher {
    pub(super) fn new(cipher: XChaCha20Poly1305, salt: [u8; 16], head: Vec<u8>) -> Cipher {
        Cipher {
            cipher,
            salt,
            head,
            chunks: 0,
        }
    }

    fn next_nonce(&mut self) -> [u8; 24] {
        let mut nonce = [0; 24];
        self.chunks += 1;
        nonce[..16].copy_from_slice(&self.salt);
        nonce[16..].copy_from_slice(&self.chunks.to_le_bytes());
        nonce
    }

    fn encrypt(&mut self, msg: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = self.next_nonce();
        let encrypted = self.cipher.encrypt(&nonce.into(), Payload { msg, aad: &self.head });
        encrypted.map_err(|_| io::Error::other("cannot encrypt a chunk"))
    }

    fn decrypt(&mut self, msg: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = self.next_nonce();
        let plain = self.cipher.decrypt(&nonce.into(), Payload { msg, aad: &self.head });
        plain.map_err(|_| damage("it was changed after its encryption"))
    }
}

fn damage(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn write_frame(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(&crc32fast::hash(bytes).to_le_bytes())?;
    out.write_all(bytes)
}

fn read_frame(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let (length, checksum) = (read_u32(input)? as usize, read_u32(input)?);
    if length > CHUNK_BYTES + TAG_BYTES {
        return Err(damage("the length of a chunk is wrong"));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    match crc32fast::hash(&bytes) == checksum {
        true => Ok(bytes),
        false => Err(damage("the checksum of a chunk is wrong")),
    }
}

/// Encrypts what is written, and sends a plain copy to `check`.
struct Encrypting<'a> {
    cipher: Cipher,
    out: &'a mut dyn Write,
    check: io::PipeWriter,
}

impl Write for Encrypting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if !chunk.is_empty() {
            self.check.write_all(chunk)?;
            write_frame(self.out, &self.cipher.encrypt(chunk)?)?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Errors: also, the registry cannot be read back. A client without the key could not notice that.
pub(super) fn write(cipher: Cipher, registry: &Registry, out: &mut dyn Write) -> io::Result<()> {
    let (mut copy, check) = io::pipe()?;
    let (cipher, contents) = std::thread::scope(|scope| {
        let checking = scope.spawn(move || {
            let contents = Contents::read_from(&mut copy);
            io::copy(&mut copy, &mut io::sink()).and(contents.map_err(io::Error::other))
        });
        let mut encrypting = Encrypting { cipher, out, check };
        let written = registry.write_to(&mut encrypting);
        drop(encrypting.check);
        (written.map(|()| encrypting.cipher), checking.join())
    });
    let mut cipher = cipher?;
    let contents = contents.map_err(|_| io::Error::other("the check of the snapshot has panicked"))??;
    write_frame(out, &cipher.encrypt(&[])?)?;
    write_frame(out, &serde_json::to_vec(&contents)?)
}

/// Yields the registry.
pub(super) struct Decrypting<'a> {
    cipher: Cipher,
    input: &'a mut dyn Read,
    chunk: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<'a> Decrypting<'a> {
    pub(super) fn new(cipher: Cipher, input: &'a mut dyn Read) -> Self {
        Decrypting {
            cipher,
            input,
            chunk: Cursor::default(),
            has_ended: false,
        }
    }
}

impl Read for Decrypting<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.chunk.position() == self.chunk.get_ref().len() as u64 {
            self.chunk = Cursor::new(self.cipher.decrypt(&read_frame(self.input)?)?);
            if self.chunk.get_ref().is_empty() {
                read_frame(self.input)?;
                self.has_ended = true;
            }
        }
        self.chunk.read(out)
    }
}

/// Checks the checksums, and returns what the file says of itself.
pub(super) fn skim(input: &mut dyn Read) -> Result<Contents, SnapshotFileError> {
    while read_frame(input)?.len() != TAG_BYTES {}
    let contents = serde_json::from_slice(&read_frame(input)?);
    contents.map_err(|error| SnapshotFileError::Damaged(format!("its summary: {error}")))
}
