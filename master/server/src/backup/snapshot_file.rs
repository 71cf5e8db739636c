//! The state of a whole cluster as one file: what `mesoraft snapshot save` writes, and what a new cluster can begin with.
//!
//! ```text
//! "MESORAFT" | version u32 | length u32 | crc32 u32 | head, JSON | the registry, as `Registry::write_to` makes it
//! ```
//! Integers are little-endian. The registry brings checksums of its own and a hash over everything, so that the file is whole or
//! refused. Fields may be added to the head; the version changes only when older programs must not read the file.

mod stopped;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use master_core::Registry;
use master_core::registry::{Contents, SnapshotError};
use master_core::version::TooOld;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::stopped::{ReadStoppedError, read_stopped, replay_stopped, save_stopped};
use crate::actor::Context;

const MAGIC: [u8; 8] = *b"MESORAFT";
const VERSION: u32 = 1;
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
}

/// The head as it is stored. [`SnapshotHead`] is released, and cannot grow.
#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    #[serde(flatten)]
    pub(crate) origin: SnapshotHead,
    /// A restore keeps the cluster version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) holds_version: bool,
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
    /// It is not what was written.
    #[error("it is damaged or truncated: {0}")]
    Damaged(String),
}

impl From<io::Error> for SnapshotFileError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => SnapshotFileError::Damaged("its end is missing".to_owned()),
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
pub(crate) async fn current_snapshot(context: &Context) -> Result<(Head, Registry), &'static str> {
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
    };
    let holds_version = !context.log.version_holders().is_empty();
    Ok((Head { origin, holds_version }, published.registry.clone()))
}

/// Writes a snapshot. Errors: those of `out`.
pub fn write_snapshot(head: &SnapshotHead, registry: &Registry, out: &mut dyn Write) -> io::Result<()> {
    let head = Head {
        origin: head.clone(),
        holds_version: false,
    };
    write(&head, registry, out)
}

pub(crate) fn write(head: &Head, registry: &Registry, out: &mut dyn Write) -> io::Result<()> {
    let head = serde_json::to_vec(head)?;
    let length = u32::try_from(head.len()).map_err(io::Error::other)?;
    out.write_all(&MAGIC)?;
    out.write_all(&VERSION.to_le_bytes())?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&crc32fast::hash(&head).to_le_bytes())?;
    out.write_all(&head)?;
    registry.write_to(out)
}

/// Reads a snapshot to its end, checks it, and says what is in it. Takes little memory, however large it is.
pub fn inspect_snapshot(input: &mut dyn Read) -> Result<(SnapshotHead, Contents), SnapshotFileError> {
    let head = read_head(input)?.origin;
    let contents = Contents::read_from(input)?;
    if input.read(&mut [0])? != 0 {
        return Err(SnapshotFileError::Damaged("it has trailing data".to_owned()));
    }
    Ok((head, contents))
}

/// Reads a whole snapshot into memory.
pub fn read_snapshot(input: &mut dyn Read) -> Result<(SnapshotHead, Registry), SnapshotFileError> {
    Ok((read_head(input)?.origin, Registry::read_from(input)?))
}

/// Reads what stands before the registry.
pub(crate) fn read_head(input: &mut dyn Read) -> Result<Head, SnapshotFileError> {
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
    serde_json::from_slice(&head).map_err(|error| SnapshotFileError::Damaged(format!("its header: {error}")))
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
