//! The state of a whole cluster as one file: what `mesoraft snapshot save` writes, and what a new cluster can begin with.
//!
//! ```text
//! "MESORAFT" | version u32 | length u32 | crc32 u32 | head, JSON | the registry, as `Registry::write_to` makes it
//! ```
//! Integers are little-endian. The registry brings checksums of its own and a hash over everything, so that the file is whole or
//! refused. Fields may be added to the head; the version changes only when older programs must not read the file.
//!
//! In version 2, which masters with a `--secrets_key` write, the registry is [`encrypted`].

mod encrypted;
mod stopped;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use master_core::Registry;
use master_core::registry::{Contents, SnapshotError};
use master_core::version::TooOld;
use seams::Seams;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::encrypted::{Cipher, Decrypting, Encryption};
pub use self::stopped::{ReadStoppedError, read_stopped, replay_stopped, save_stopped};
use crate::SecretsKeys;
use crate::actor::Context;

const MAGIC: [u8; 8] = *b"MESORAFT";
const PLAIN: u32 = 1;
const VERSION: u32 = 2;
/// Longest head read: a few names and numbers.
const HEAD_BYTES_MAX: u32 = 64 << 10;

/// Where a snapshot comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// Name of the cluster.
    pub cluster: String,
    /// The member that wrote it, or whose data it was made of.
    pub node_id: u64,
    /// Raft term of the last entry in it.
    pub term: u64,
    /// Index of the last entry in it.
    pub index: u64,
    /// The moment whose state it holds, in microseconds since the Unix epoch: when it was asked for, or, of a member that did not run,
    /// when the last change in it was made.
    pub taken_at: u64,
    /// Of a member that did not run: index of the last entry that it knew to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_committed: Option<u64>,
    /// Version of the program that wrote it.
    pub version: String,
    /// A restore keeps the cluster version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_version: bool,
    /// See [`enrollment::Directory::access_digest`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) access_digest: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encryption: Option<Encryption>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl SnapshotHead {
    /// For a file that the first of `keys` encrypts, if there is one.
    fn for_file(self, registry: &Registry, keys: &SecretsKeys, seams: &Seams) -> SnapshotHead {
        SnapshotHead {
            access_digest: registry.enrollment().access_digest(),
            encryption: keys.first_id().map(|key| Encryption {
                key: key.to_owned(),
                salt: seams.random_uuid(),
            }),
            ..self
        }
    }

    /// `None` for a plain file. `text` is the head as it is stored.
    fn cipher(&self, text: Vec<u8>, keys: &SecretsKeys) -> Result<Option<Cipher>, SnapshotFileError> {
        let cipher = |Encryption { key, salt }: &Encryption| match keys.for_snapshots(key) {
            Some(cipher) => Ok(Cipher::new(cipher, *salt, text)),
            None => Err(SnapshotFileError::NeedsKey(key.clone())),
        };
        self.encryption.as_ref().map(cipher).transpose()
    }
}

/// Why a file cannot be used as a snapshot.
#[derive(Debug, Error)]
pub enum SnapshotFileError {
    /// It cannot be read.
    #[error("it cannot be read")]
    Read(#[source] io::Error),
    /// It is something else.
    #[error("it is not a cluster snapshot{0}")]
    OtherKind(&'static str),
    /// It was written by a later version.
    #[error(
        "it has format {found}, this version reads format {VERSION}: use the version that wrote it, or a later one"
    )]
    Newer {
        /// Its format.
        found: u32,
    },
    /// Its cluster has left this program behind.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    /// It is encrypted with the key of this id.
    #[error(
        "it is encrypted with the key {0:.8}, which --secrets_key lacks: pass the key file of the masters that wrote it, \
         by default /etc/mesoraft/secrets.key"
    )]
    NeedsKey(String),
    /// It is not what was written.
    #[error("it is damaged or truncated: {0}")]
    Damaged(String),
}

impl From<io::Error> for SnapshotFileError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => SnapshotFileError::Damaged("its end is missing".to_owned()),
            io::ErrorKind::InvalidData => SnapshotFileError::Damaged(error.to_string()),
            _ => SnapshotFileError::Read(error),
        }
    }
}

impl From<SnapshotError> for SnapshotFileError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Read(error) => error.into(),
            SnapshotError::TooOld(error) => error.into(),
            damaged => SnapshotFileError::Damaged(damaged.to_string()),
        }
    }
}

/// This master's state, once it has applied all that was committed before the call. Errors: why that is not known.
pub(crate) async fn current_snapshot(context: &Context) -> Result<(SnapshotHead, Registry), &'static str> {
    if let Err(error) = context.log.read_barrier().await {
        tracing::debug!(%error, "a snapshot could not be confirmed");
        return Err("No quorum of masters responds, so this master's state may be stale");
    }
    let published = context.published.load();
    if published.registry.cluster().leader.is_none() {
        return Err("No leader elected");
    }
    let origin = SnapshotHead {
        cluster: context.config.cluster.clone(),
        node_id: context.config.node_id,
        term: published.applied.term,
        index: published.applied.index,
        taken_at: context.seams.clock.now_micros(),
        known_committed: None,
        version: crate::version::VERSION.to_owned(),
        holds_version: !context.log.version_holders().is_empty(),
        ..SnapshotHead::default()
    };
    let (registry, keys) = (published.registry.clone(), &context.config.secrets_keys);
    // A restore needs the key of the authority anyway.
    let of_authority = registry
        .enrollment()
        .authority()
        .ok()
        .and_then(|it| keys.key_of(&it.sealed));
    let key = of_authority.or_else(|| crate::security::secrets::shared_key(context));
    let head = origin.for_file(&registry, key.as_ref().unwrap_or(keys), &context.seams);
    Ok((head, registry))
}

/// Writes a snapshot, which the first of `keys` encrypts if there is one. Errors: those of `out`.
pub fn write_snapshot(
    head: &SnapshotHead,
    registry: &Registry,
    keys: &SecretsKeys,
    out: &mut dyn Write,
) -> io::Result<()> {
    write(
        &head.clone().for_file(registry, keys, &Seams::real()),
        registry,
        keys,
        out,
    )
}

/// A head serves for one registry only, because its salt makes the nonces.
pub(crate) fn write(
    head: &SnapshotHead,
    registry: &Registry,
    keys: &SecretsKeys,
    out: &mut dyn Write,
) -> io::Result<()> {
    let text = serde_json::to_vec(head)?;
    let length = u32::try_from(text.len()).map_err(io::Error::other)?;
    out.write_all(&MAGIC)?;
    out.write_all(&head.encryption.as_ref().map_or(PLAIN, |_| VERSION).to_le_bytes())?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&crc32fast::hash(&text).to_le_bytes())?;
    out.write_all(&text)?;
    match head.cipher(text, keys).map_err(io::Error::other)? {
        Some(cipher) => encrypted::write(cipher, registry, out),
        None => registry.write_to(out),
    }
}

/// What a snapshot holds.
#[derive(Debug)]
pub struct Inspection {
    /// Where it comes from.
    pub head: SnapshotHead,
    /// How much is in it.
    pub contents: Contents,
    /// The id of the key that encrypts it.
    pub key: Option<String>,
    /// False if only its checksums were verified, for lack of that key.
    pub is_opened: bool,
}

/// Reads a snapshot to its end, checks it, and says what is in it. Takes little memory, however large it is.
pub fn inspect_snapshot(input: &mut dyn Read, keys: &SecretsKeys) -> Result<Inspection, SnapshotFileError> {
    let (mut head, text) = read_head(input)?;
    let (contents, is_opened) = match head.cipher(text, keys) {
        Ok(cipher) => {
            let mut registry = registry_in(input, cipher);
            let contents = Contents::read_from(&mut registry)?;
            (expect_end(&mut registry).map(|()| contents)?, true)
        }
        Err(_) => (encrypted::skim(input)?, false),
    };
    expect_end(input)?;
    Ok(Inspection {
        contents,
        key: head.encryption.take().map(|it| it.key),
        head: SnapshotHead {
            access_digest: 0,
            ..head
        },
        is_opened,
    })
}

fn expect_end(input: &mut dyn Read) -> Result<(), SnapshotFileError> {
    match input.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(SnapshotFileError::Damaged("it has trailing data".to_owned())),
    }
}

/// Reads a whole snapshot into memory.
pub fn read_snapshot(input: &mut dyn Read, keys: &SecretsKeys) -> Result<(SnapshotHead, Registry), SnapshotFileError> {
    let (head, mut registry) = open(input, keys)?;
    Ok((head, Registry::read_from(&mut registry)?))
}

/// The head, and a reader of the registry.
pub(crate) fn open<'a>(
    input: &'a mut dyn Read,
    keys: &SecretsKeys,
) -> Result<(SnapshotHead, Box<dyn Read + 'a>), SnapshotFileError> {
    let (head, text) = read_head(input)?;
    let cipher = head.cipher(text, keys)?;
    Ok((head, registry_in(input, cipher)))
}

fn registry_in<'a>(input: &'a mut dyn Read, cipher: Option<Cipher>) -> Box<dyn Read + 'a> {
    match cipher {
        Some(cipher) => Box::new(Decrypting::new(cipher, input)),
        None => Box::new(input),
    }
}

/// Reads what stands before the registry. Returns the head's text too.
pub(crate) fn read_head(input: &mut dyn Read) -> Result<(SnapshotHead, Vec<u8>), SnapshotFileError> {
    let mut magic = Vec::new();
    input.take(MAGIC.len() as u64).read_to_end(&mut magic)?;
    if magic != MAGIC {
        return Err(SnapshotFileError::OtherKind(kind_of(&magic)));
    }
    let version = read_u32(input)?;
    // The version stands before all checksums: one that never was is damage.
    if version > VERSION {
        return Err(SnapshotFileError::Newer { found: version });
    }
    let (length, checksum) = (read_u32(input)?, read_u32(input)?);
    if version == 0 || length > HEAD_BYTES_MAX {
        let why = format!("its header declares format {version} and {length} bytes");
        return Err(SnapshotFileError::Damaged(why));
    }
    let mut head = vec![0; length as usize];
    input.read_exact(&mut head)?;
    if crc32fast::hash(&head) != checksum {
        return Err(SnapshotFileError::Damaged(
            "the checksum of its header is wrong".to_owned(),
        ));
    }
    match serde_json::from_slice::<SnapshotHead>(&head) {
        Ok(parsed) if parsed.encryption.is_some() == (version == VERSION) => Ok((parsed, head)),
        Ok(_) => Err(SnapshotFileError::Damaged(format!(
            "its header does not fit format {version}"
        ))),
        Err(error) => Err(SnapshotFileError::Damaged(format!("its header: {error}"))),
    }
}

/// Whether a file that begins like this is to be read as a snapshot.
pub(crate) fn is_snapshot(beginning: &[u8]) -> bool {
    beginning.starts_with(&MAGIC)
}

/// What people take for a snapshot of a cluster.
fn kind_of(beginning: &[u8]) -> &'static str {
    match beginning {
        [] => ": it is empty",
        b"RLOGSNAP" => {
            ": it is a file of a member's data directory; save that with `mesoraft snapshot save FILE --work_dir=DIR`"
        }
        [0x1f, 0x8b, ..] => ": it is compressed; unpack it first",
        [b'{', ..] => ": it may be the output of `mesoraft import`",
        _ => "",
    }
}

fn read_u32(input: &mut dyn Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}
