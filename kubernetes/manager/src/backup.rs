//! Backup files: a cluster's record and an etcd snapshot, both encrypted.
//!
//! After [`MAGIC`] come frames, each preceded by its length as a big-endian u32: the encoded record, a random salt, the chunks of
//! the snapshot, and an empty chunk. The chunks' key is derived from the cluster's seed and the salt, and each is authenticated with
//! its number. An agent can thus decrypt the snapshot without `--secrets_key`.

use std::io::{self, Read, Write};

use anyhow::{Context, Result, ensure};

use crate::record::Record;
use crate::store::keys::{Key, Keys};

const MAGIC: &[u8; 29] = b"mesoraft kubernetes backup 1\n";
const CHUNK_BYTES: usize = 1 << 20;
const FRAME_BYTES_MAX: usize = 2 * CHUNK_BYTES;

fn chunk_key(record: &Record, salt: &str) -> Key {
    record.secrets.seed.derive(&format!("backup {salt}"))
}

fn write_frame(output: &mut impl Write, frame: &[u8]) -> Result<()> {
    output.write_all(&u32::try_from(frame.len())?.to_be_bytes())?;
    Ok(output.write_all(frame)?)
}

fn read_frame(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    input.read_exact(&mut length).context("it is truncated")?;
    let length = u32::from_be_bytes(length) as usize;
    ensure!(length <= FRAME_BYTES_MAX, "it is damaged");
    let mut frame = vec![0; length];
    input.read_exact(&mut frame).context("it is truncated")?;
    Ok(frame)
}

pub(crate) struct Writer<W> {
    output: W,
    key: Key,
    chunks: u64,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(mut output: W, record: &Record, keys: &Keys) -> Result<Self> {
        let salt = Key::random().hex();
        output.write_all(MAGIC)?;
        write_frame(&mut output, &record.encode(keys)?)?;
        write_frame(&mut output, salt.as_bytes())?;
        Ok(Writer {
            output,
            key: chunk_key(record, &salt),
            chunks: 0,
        })
    }

    fn chunk(&mut self, chunk: &[u8]) -> Result<()> {
        self.chunks += 1;
        write_frame(&mut self.output, &self.key.encrypt(chunk, &self.chunks.to_be_bytes())?)
    }

    pub(crate) fn append(&mut self, snapshot: &[u8]) -> Result<()> {
        snapshot.chunks(CHUNK_BYTES).try_for_each(|chunk| self.chunk(chunk))
    }

    pub(crate) fn finish(mut self) -> Result<W> {
        self.chunk(b"")?;
        Ok(self.output)
    }
}

/// The encoded record and the salt.
fn read_header(input: &mut impl Read) -> Result<(Vec<u8>, Vec<u8>)> {
    let mut magic = Vec::new();
    input.take(MAGIC.len() as u64).read_to_end(&mut magic)?;
    ensure!(magic == MAGIC, "it was not written by `mesoraft kubernetes backup`");
    Ok((read_frame(input)?, read_frame(input)?))
}

fn copy_chunks(mut input: impl Read, key: &Key, mut output: impl Write) -> Result<()> {
    for number in 1_u64.. {
        let chunk = key
            .decrypt(&read_frame(&mut input)?, &number.to_be_bytes())
            .context("it is damaged")?;
        if chunk.is_empty() {
            break;
        }
        output.write_all(&chunk)?;
    }
    Ok(())
}

/// Checks the whole file. Returns the record, and the key for [`extract`].
pub(crate) fn verify(mut input: impl Read, keys: &Keys) -> Result<(Record, Key)> {
    let (record, salt) = read_header(&mut input)?;
    let record = Record::decode(&record, keys)?;
    let key = chunk_key(&record, &String::from_utf8_lossy(&salt));
    copy_chunks(input, &key, io::sink())?;
    Ok((record, key))
}

pub(crate) fn extract(mut input: impl Read, key: &Key, snapshot: impl Write) -> Result<()> {
    read_header(&mut input)?;
    copy_chunks(input, key, snapshot)
}

#[cfg(test)]
mod tests {
    use kubernetes_api::{Spec, Version};

    use super::*;
    use crate::pki::Secrets;
    use crate::programs::Release;

    #[test]
    fn a_backup_is_unreadable_without_its_key_and_any_damage_is_detected() {
        let release = Release {
            version: Version::DEFAULT,
            files: [].into(),
            sources: [].into(),
        };
        let record = Record::new("request", Spec::default(), Secrets::generate().unwrap(), release);
        let (old, new) = (Key::random(), Key::random());
        let mut writer = Writer::new(Vec::new(), &record, &Keys(vec![old.clone()])).unwrap();
        ["first part, ", "", "second part"]
            .iter()
            .for_each(|part| writer.append(part.as_bytes()).unwrap());
        let file = writer.finish().unwrap();
        assert!(
            ["PRIVATE KEY", "first part"]
                .iter()
                .all(|text| !String::from_utf8_lossy(&file).contains(text))
        );

        let error = |file: &[u8], keys: &Keys| verify(file, keys).err().unwrap().to_string();
        assert!(error(&file, &Keys(vec![new.clone()])).contains("--secrets_key"));
        let rotated = Keys(vec![new, old]);
        let (read, key) = verify(&file[..], &rotated).unwrap();
        let mut snapshot = Vec::new();
        extract(&file[..], &key, &mut snapshot).unwrap();
        assert!(read == record && snapshot == b"first part, second part");

        assert!(error(b"other", &rotated).contains("not written by"));
        let format = MAGIC.len() + size_of::<u32>();
        for bit in 0..u8::BITS {
            let mut damaged = file.clone();
            damaged[format] ^= 1 << bit;
            assert!(
                verify(&damaged[..], &rotated)
                    .ok()
                    .is_none_or(|(read, _)| read == record),
                "bit {bit}"
            );
        }
        for position in (MAGIC.len()..format).chain((format + 1..file.len()).step_by(11)) {
            assert!(error(&file[..position], &rotated).contains("truncated"));
            let mut damaged = file.clone();
            damaged[position] ^= 1;
            assert!(verify(&damaged[..], &rotated).is_err(), "{position}");
        }
    }
}
