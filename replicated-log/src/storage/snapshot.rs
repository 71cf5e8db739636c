//! Snapshots: written by a background thread from a frozen view, kept one at a time, sent and received as files.
//!
//! A snapshot counts only once its file is synced, has its final name, and the directory is synced: until then a crash
//! leaves the one before. What is received is checked and decoded before the state machine sees it.

#[cfg(test)]
mod arrival;
mod format;

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use planted::Bug;
use tokio::sync::SetOnce;
use tokio_util::task::TaskTracker;

pub(crate) use self::format::FRAME_BYTES;
use super::directory::{Directory, File, if_present};
use super::log_store::{OpenError, Recovered};
use crate::types::erased::{View, ViewFormat};
use crate::types::history::History;
use crate::types::type_config::{LogId, SnapshotMeta};

/// Ending of a snapshot that counts.
pub(crate) const FINAL: &str = ".snapshot";
/// Ending of one that is being written or received.
const TEMPORARY: &str = ".partial";

/// The bytes of one whole, verified snapshot. Cheap to clone; stays readable when a newer one replaces it.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    content: File,
    place: Directory,
    name: String,
}

impl Image {
    fn open(place: &Directory, name: &str) -> io::Result<Self> {
        Ok(Image {
            content: place.open(name)?,
            place: place.clone(),
            name: name.to_owned(),
        })
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.content.len()
    }

    /// Whether reading it may block.
    pub(crate) fn blocks(&self) -> bool {
        self.content.is_real()
    }

    /// Whether it has not been kept yet.
    pub(crate) fn is_partial(&self) -> bool {
        self.name.ends_with(TEMPORARY)
    }

    /// Removes the file of an image that was not kept.
    pub(crate) fn discard_if_partial(&self) -> io::Result<()> {
        if !self.is_partial() {
            return Ok(());
        }
        self.place.remove(&self.name)
    }

    /// The bytes from `offset` on, at most `bytes_max`; empty at the end.
    pub(crate) fn chunk(&self, offset: u64, bytes_max: usize) -> io::Result<Bytes> {
        self.content.read_at(offset, bytes_max).map(Bytes::from)
    }

    fn reader(&self) -> Box<dyn Read> {
        Box::new(ImageReader {
            image: self.clone(),
            offset: 0,
            chunk: Bytes::new(),
        })
    }

    /// Reads and checks the header only.
    pub(crate) fn read_meta(&self) -> io::Result<SnapshotMeta> {
        Ok(format::read_header(&mut self.reader())?.0)
    }

    pub(crate) fn read_history(&self) -> io::Result<History> {
        Ok(format::read_header(&mut self.reader())?.1)
    }

    /// Reads, checks and decodes all of it.
    pub(crate) fn read_view<V>(&self, decode: fn(&mut dyn Read) -> io::Result<V>) -> io::Result<(SnapshotMeta, V)> {
        let read = || {
            let mut reader = self.reader();
            let (meta, _) = format::read_header(&mut reader)?;
            let mut frames = format::FrameReader::new(reader);
            let view = decode(&mut frames)?;
            frames.finish()?;
            Ok((meta, view))
        };
        read().map_err(|error| self.named(&error))
    }

    /// Reads all of it, and checks only the checksums.
    pub(crate) fn verify(&self) -> io::Result<SnapshotMeta> {
        Ok(self.read_view(|content| io::copy(content, &mut io::sink()))?.0)
    }

    /// An error of reading it, for an operator.
    fn named(&self, error: &io::Error) -> io::Error {
        let kind = match error.kind() {
            // It is shorter than what was written.
            io::ErrorKind::UnexpectedEof => io::ErrorKind::InvalidData,
            _ if error.raw_os_error() == Some(nix::libc::EIO) => io::ErrorKind::InvalidData,
            kind => kind,
        };
        io::Error::new(kind, format!("snapshot {}/{}: {error}", self.place, self.name))
    }
}

struct ImageReader {
    image: Image,
    offset: u64,
    chunk: Bytes,
}

impl Read for ImageReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.chunk = self.image.chunk(self.offset, FRAME_BYTES)?;
            self.offset += self.chunk.len() as u64;
        }
        let taken = self.chunk.split_to(out.len().min(self.chunk.len()));
        out[..taken.len()].copy_from_slice(&taken);
        Ok(taken.len())
    }
}

/// What openraft passes around as a snapshot: the image, and its content if it is already decoded.
pub(crate) struct SnapshotData {
    pub(crate) image: Image,
    pub(crate) view: Option<View>,
}

/// Where snapshots are kept, and the current one.
pub(crate) struct SnapshotStore {
    place: Directory,
    current: Mutex<Option<(SnapshotMeta, Image)>>,
    /// The content of the current one, from its check at the start until the state machine takes it.
    loaded: Mutex<Option<View>>,
    temporary: AtomicU64,
    /// The blocking work under way.
    work: TaskTracker,
    closed: AtomicBool,
    /// Why the state in memory gave a snapshot that cannot be loaded.
    damaged_state: SetOnce<String>,
}

impl SnapshotStore {
    #[cfg(test)]
    pub(crate) fn in_memory(mount: super::log_store::Mount) -> io::Result<Self> {
        Self::open(Directory::from(mount).child(super::directory::SNAPSHOTS))
    }

    /// Opens the directory and finds the current snapshot. Blocks.
    pub(crate) fn open(place: Directory) -> io::Result<Self> {
        place.ensure()?;
        for name in place.names()?.iter().filter(|name| name.ends_with(TEMPORARY)) {
            place.remove(name)?;
        }
        let newest = newest(&place)?;
        Ok(SnapshotStore {
            place,
            current: Mutex::new(newest),
            loaded: Mutex::default(),
            temporary: AtomicU64::new(0),
            work: TaskTracker::new(),
            closed: AtomicBool::new(false),
            damaged_state: SetOnce::new(),
        })
    }

    /// Decodes the current snapshot, so that damage is found before Raft starts. Blocks.
    pub(crate) fn load(&self, format: ViewFormat) -> io::Result<()> {
        if let Some((_, image)) = self.current().filter(|(meta, _)| meta.last_log_id.is_some()) {
            *self.loaded.lock().unwrap_or_else(PoisonError::into_inner) = Some(image.read_view(format.read)?.1);
        }
        Ok(())
    }

    pub(crate) fn take_loaded(&self) -> Option<View> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Checks the current snapshot as the next start would find it. Blocks.
    pub(crate) fn verify(&self, format: ViewFormat) -> io::Result<()> {
        let image = match &*self.current.lock().unwrap_or_else(PoisonError::into_inner) {
            None => return Ok(()),
            Some((_, current)) => if_present(Image::open(&self.place, &current.name))?
                .ok_or_else(|| current.named(&io::Error::new(io::ErrorKind::InvalidData, "it is missing")))?,
        };
        image.read_view(format.verify).map(drop)
    }

    /// Checks an image that was just written, and removes it if it could not be loaded. Blocks.
    pub(crate) fn verify_new(&self, image: Image, format: ViewFormat) -> io::Result<Image> {
        let Err(error) = image.read_view(format.verify) else {
            return Ok(image);
        };
        image.discard_if_partial()?;
        // With correct checksums, the disk has returned what was written.
        image.verify()?;
        let reason = format!("its state is damaged in memory: {error}");
        // The first reason stays.
        drop(self.damaged_state.set(reason.clone()));
        Err(io::Error::other(reason))
    }

    pub(crate) fn has_damaged_state(&self) -> bool {
        self.damaged_state.initialized()
    }

    /// Waits until a new image shows that the state is damaged, and returns the reason.
    pub(crate) async fn damaged_state(&self) -> String {
        self.damaged_state.wait().await.clone()
    }

    /// [`Directory::unblock`] for work that [`SnapshotStore::close`] waits for.
    pub(crate) async fn off_the_runtime<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        // Taken before the look, so that `close` either is seen here or waits for this.
        let token = self.work.token();
        if self.is_closed() {
            return Err(io::Error::other("the replica is stopped"));
        }
        let tracked = move |_: &Directory| {
            let _token = token;
            work()
        };
        self.place.unblock(tracked).await
    }

    /// Whether the replica is stopped: work that waits for something gives up.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Waits until nothing touches the directory any more, so that another run may open it.
    pub(crate) async fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.work.close();
        self.work.wait().await;
    }

    pub(crate) fn current(&self) -> Option<(SnapshotMeta, Image)> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The size of the current one. A file that cannot be examined counts as empty, and so is soon replaced.
    pub(crate) fn current_bytes(&self) -> u64 {
        self.current().and_then(|(_, image)| image.len().ok()).unwrap_or(0)
    }

    /// Starts a new image; it counts only after [`SnapshotStore::keep`].
    pub(crate) fn create(&self) -> io::Result<ImageWriter> {
        if self.place.mount().is_some_and(|mount| mount.is_full()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let number = self.temporary.fetch_add(1, Ordering::Relaxed);
        let name = format!("{number}{TEMPORARY}");
        Ok(ImageWriter {
            writing: self.place.open_or_create(&name)?,
            length: 0,
            partial: Partial(Some((self.place.clone(), name))),
        })
    }

    /// Writes a whole image of `view`. Blocks.
    pub(crate) fn write<V>(
        &self,
        meta: &SnapshotMeta,
        history: &History,
        view: &V,
        encode: fn(&V, &mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Image> {
        let mut writer = self.create()?;
        format::write_header(&mut writer, meta, history)?;
        let mut frames = format::FrameWriter::new(writer);
        encode(view, &mut frames)?;
        frames.finish()?.finish()
    }

    /// Makes an image the current one, unless the current one is newer; removes the other. Blocks.
    pub(crate) fn keep(&self, meta: &SnapshotMeta, image: Image) -> io::Result<Image> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current
            .as_ref()
            .is_some_and(|(kept, _)| kept.last_log_id > meta.last_log_id)
        {
            image.discard_if_partial()?;
            return Ok(image);
        }
        let final_name = file_name(meta);
        if image.name != final_name {
            self.place.rename(&image.name, &self.place, &final_name)?;
            self.place.sync()?;
        }
        for name in self.place.names()? {
            if name != final_name && name.ends_with(FINAL) {
                self.place.remove(&name)?;
            }
        }
        let kept = Image {
            name: final_name,
            ..image
        };
        *current = Some((meta.clone(), kept.clone()));
        Ok(kept)
    }
}

/// The current snapshot in a directory. Changes nothing.
pub(crate) fn newest(place: &Directory) -> io::Result<Option<(SnapshotMeta, Image)>> {
    let mut found: Option<(SnapshotMeta, Image)> = None;
    for name in place.names()?.iter().filter(|name| name.ends_with(FINAL)) {
        let image = Image::open(place, name)?;
        let meta = image.read_meta().map_err(|error| image.named(&error))?;
        let is_newer = |(other, _): &(SnapshotMeta, Image)| other.last_log_id < meta.last_log_id;
        if found.as_ref().is_none_or(is_newer) {
            found = Some((meta, image));
        }
    }
    Ok(found)
}

/// The same, but `None` if `read` finds it damaged.
pub(crate) fn newest_if_intact<T>(
    place: &Directory,
    read: impl Fn(&Image) -> io::Result<T>,
) -> io::Result<Option<(SnapshotMeta, Image)>> {
    let checked = newest(place).and_then(|found| found.map(|found| read(&found.1).map(|_| found)).transpose());
    match checked {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        checked => checked,
    }
}

/// What was purged from the log must be in the snapshot, which covers the entries up to `covered`.
pub(crate) fn check_snapshot(recovered: &Recovered, covered: Option<LogId>) -> Result<(), OpenError> {
    if covered.is_some() && recovered.cluster.is_none() {
        return Err(OpenError::Damaged("there is a snapshot but no log".into()));
    }
    if let Some(purged) = recovered.purged
        && covered.is_none_or(|covered| covered < purged)
    {
        let covered = covered.map_or("there is none".to_owned(), |covered| {
            format!("it ends at index {}", covered.index)
        });
        let reason = format!(
            "the log is purged up to index {} but the snapshot does not reach that far: {covered}",
            purged.index
        );
        return Err(OpenError::Damaged(reason));
    }
    Ok(())
}

fn file_name(meta: &SnapshotMeta) -> String {
    match &meta.last_log_id {
        Some(last) => format!("{:020}-{}{FINAL}", last.index, last.leader_id.term),
        None => format!("empty{FINAL}"),
    }
}

/// An image being written or received. Its file is removed when it is dropped unfinished.
pub(crate) struct ImageWriter {
    writing: File,
    length: u64,
    partial: Partial,
}

/// A file that is removed unless it is finished.
struct Partial(Option<(Directory, String)>);

impl Drop for Partial {
    fn drop(&mut self) {
        if let Some((place, name)) = self.0.take()
            && let Err(error) = place.remove(&name)
        {
            tracing::warn!(path = format!("{place}/{name}"), %error, "cannot remove an unfinished snapshot");
        }
    }
}

impl ImageWriter {
    /// Makes the content durable. Blocks.
    pub(crate) fn finish(mut self) -> io::Result<Image> {
        if !Bug::SnapshotNotSynced.is_injected() {
            self.writing.sync()?;
        }
        let finished = self.partial.0.take();
        let (place, name) = finished.ok_or_else(|| io::Error::other("a snapshot is finished once"))?;
        Image::open(&place, &name)
    }
}

impl Write for ImageWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writing.write_at(self.length, bytes)?;
        self.length += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
