//! Backup files: a cluster's record and an etcd snapshot, both encrypted.
//!
//! After [`MAGIC`] come frames, each preceded by its length as a big-endian u32: the encoded record, a salt, the chunks of the
//! snapshot, and an empty chunk. The chunks' key is derived from the cluster's seed and the salt, and each is authenticated with
//! its number. An agent can thus decrypt the snapshot without `--secrets_key`.
//!
//! The salt begins with a random value. On an installed cluster, a space and a second copy of the record follow, in Base64,
//! encrypted with a key that the masters derive from theirs.

use std::io::{self, Read, Write};

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::Operator;
use enrollment::Call;

use crate::Config;
use crate::record::Record;
use crate::store::keys::{Key, Keys};

const MAGIC: &[u8; 29] = b"mesoraft kubernetes backup 1\n";
const CHUNK_BYTES: usize = 1 << 20;
const FRAME_BYTES_MAX: usize = 2 * CHUNK_BYTES;

/// The keys that open a backup.
#[derive(Clone)]
pub(crate) struct BackupKeys {
    own: Keys,
    /// Empty unless the masters have issued the manager's identity.
    of_masters: Keys,
}

impl BackupKeys {
    /// They are requested for each use, so that they follow a rotation of the masters' key.
    pub(crate) async fn fetch(config: &Config, own: &Keys, masters: &Operator) -> Result<BackupKeys> {
        let mut of_masters = Vec::new();
        if config.masters.has_issued_credential() {
            let response = masters.enrollment(&Call::BackupKeys).await;
            let keys = response.context("cannot get the backup keys from the masters")?;
            of_masters = keys.context("the masters have denied the backup keys")?;
        }
        Ok(BackupKeys {
            own: own.clone(),
            of_masters: Keys(of_masters),
        })
    }

    fn salt(&self, record: &Record) -> Result<String> {
        let random = Key::random().hex();
        Ok(match self.of_masters.0.is_empty() {
            true => random,
            false => format!("{random} {}", BASE64_STANDARD.encode(record.encode(&self.of_masters)?)),
        })
    }

    fn open(&self, record: &[u8], salt: &str) -> Result<Record> {
        let own = Record::decode(record, &self.own);
        match second_copy(salt) {
            _ if own.is_ok() => own,
            Some(_) if self.of_masters.0.is_empty() => own
                .context("it needs a manager from `mesoraft init` with its cluster's secrets.key, or its manager.key"),
            Some(copy) => {
                let copy = BASE64_STANDARD.decode(copy).context("it is damaged")?;
                Record::decode(&copy, &self.of_masters).context("the masters cannot open it")
            }
            None if self.of_masters.0.is_empty() => own,
            None => own.context("it needs its cluster's manager.key; see docs/kubernetes/recovery.md#backups"),
        }
    }
}

fn second_copy(salt: &str) -> Option<&str> {
    Some(salt.split_once(' ')?.1)
}

/// Whether the masters' `--secrets_key` opens this backup. That of its managers always does.
pub fn opens_with_masters_key(mut backup: impl Read) -> Result<bool> {
    Ok(second_copy(&read_header(&mut backup)?.1).is_some())
}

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
    pub(crate) fn new(mut output: W, record: &Record, keys: &BackupKeys) -> Result<Self> {
        let salt = keys.salt(record)?;
        output.write_all(MAGIC)?;
        write_frame(&mut output, &record.encode(&keys.own)?)?;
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
fn read_header(input: &mut impl Read) -> Result<(Vec<u8>, String)> {
    let mut magic = Vec::new();
    input.take(MAGIC.len() as u64).read_to_end(&mut magic)?;
    ensure!(magic == MAGIC, "it was not written by `mesoraft kubernetes backup`");
    Ok((
        read_frame(input)?,
        String::from_utf8_lossy(&read_frame(input)?).into_owned(),
    ))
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

/// Reads only the beginning.
pub(crate) fn record_of(mut input: impl Read, keys: &BackupKeys) -> Result<Record> {
    let (record, salt) = read_header(&mut input)?;
    keys.open(&record, &salt)
}

/// Checks the whole file. Returns the record, and the key for [`extract`].
pub(crate) fn verify(mut input: impl Read, keys: &BackupKeys) -> Result<(Record, Key)> {
    let (record, salt) = read_header(&mut input)?;
    let record = keys.open(&record, &salt)?;
    let key = chunk_key(&record, &salt);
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

    fn keys(own: &[&Key], of_masters: &[&Key]) -> BackupKeys {
        let [own, of_masters] = [own, of_masters].map(|it| Keys(it.iter().copied().cloned().collect()));
        BackupKeys { own, of_masters }
    }

    fn write(keys: &BackupKeys) -> (Record, Vec<u8>) {
        let release = Release {
            version: Version::DEFAULT,
            files: [].into(),
            sources: [].into(),
        };
        let record = Record::new("request", Spec::default(), Secrets::generate().unwrap(), release);
        let mut writer = Writer::new(Vec::new(), &record, keys).unwrap();
        for part in ["first part, ", "", "second part"] {
            writer.append(part.as_bytes()).unwrap();
        }
        (record, writer.finish().unwrap())
    }

    fn error(file: &[u8], keys: &BackupKeys) -> String {
        format!("{:#}", verify(file, keys).err().unwrap())
    }

    #[test]
    fn either_the_managers_key_or_the_masters_opens_a_backup() {
        let (own, of_masters, other) = (Key::random(), Key::random(), Key::random());
        let (record, file) = write(&keys(&[&own], &[&of_masters]));
        assert!(opens_with_masters_key(&file[..]).unwrap());
        for keys in [keys(&[&own], &[]), keys(&[&other], &[&other, &of_masters])] {
            assert!(verify(&file[..], &keys).unwrap().0 == record);
        }
        assert!(error(&file, &keys(&[&other], &[&other])).contains("the masters cannot open it"));
        assert!(error(&file, &keys(&[&other], &[])).contains("secrets.key"));

        // A scheduled backup is verified with the manager's key, which has to vouch for the second copy.
        let (first, salt) = read_header(&mut &file[..]).unwrap();
        let mut damaged = file.clone();
        damaged[MAGIC.len() + 2 * size_of::<u32>() + first.len() + salt.len() / 2] ^= 1;
        assert!(error(&damaged, &keys(&[&own], &[&of_masters])).contains("damaged"));

        let (_, earlier) = write(&keys(&[&own], &[]));
        assert!(!opens_with_masters_key(&earlier[..]).unwrap());
        assert!(verify(&earlier[..], &keys(&[&own], &[&of_masters])).is_ok());
        assert!(error(&earlier, &keys(&[&other], &[&of_masters])).contains("manager.key"));
    }

    #[test]
    fn a_backup_is_unreadable_without_its_key_and_any_damage_is_detected() {
        let (old, new) = (Key::random(), Key::random());
        let (record, file) = write(&keys(&[&old], &[]));
        assert!(
            ["PRIVATE KEY", "first part"]
                .iter()
                .all(|text| !String::from_utf8_lossy(&file).contains(text))
        );

        assert!(error(&file, &keys(&[&new], &[])).contains("--secrets_key"));
        let rotated = keys(&[&new, &old], &[]);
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
