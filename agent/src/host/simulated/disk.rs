//! A disk in memory that can be full, lose power, and stop in the middle of a commit.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// Writes that the reserve has room for.
const RESERVE_WRITES: u32 = 16;

#[derive(Clone, Debug)]
enum Node {
    /// It is durable once its parent was synced.
    Directory {
        is_durable: bool,
    },
    File(Vec<u8>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    nodes: BTreeMap<PathBuf, Node>,
    pub(super) is_full: bool,
    reserve: u32,
    /// Writes that released parts of the reserve have made room for.
    released: u32,
    /// Changes that still succeed before the agent is killed.
    pub(super) changes_left: Option<u32>,
}

impl Disk {
    pub(super) fn read(&self, path: &Path) -> Option<&[u8]> {
        match self.nodes.get(path)? {
            Node::File(content) => Some(content),
            Node::Directory { .. } => None,
        }
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.nodes.contains_key(path)
    }

    pub(super) fn is_dir(&self, path: &Path) -> bool {
        matches!(self.nodes.get(path), Some(Node::Directory { .. }))
    }

    /// Everything below a directory. Paths are ordered by component, so these follow it directly.
    pub(super) fn below<'a>(&'a self, directory: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        let after = self
            .nodes
            .range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded));
        after
            .map(|(path, _)| path)
            .take_while(move |path| path.starts_with(directory))
    }

    pub(super) fn list(&self, directory: &Path) -> Vec<PathBuf> {
        let children = self.below(directory).filter(|path| path.parent() == Some(directory));
        children.cloned().collect()
    }

    pub(super) fn create_directory(&mut self, path: &Path, is_durable: bool) {
        for directory in path.ancestors() {
            if self.nodes.contains_key(directory) {
                return;
            }
            self.nodes.insert(directory.to_owned(), Node::Directory { is_durable });
        }
    }

    pub(super) fn write(&mut self, path: &Path, content: &[u8]) -> io::Result<()> {
        let directory = path.parent().filter(|directory| self.is_dir(directory));
        let directory = directory.ok_or(io::ErrorKind::NotFound)?;
        self.nodes.insert(path.to_owned(), Node::File(content.to_vec()));
        self.sync(directory);
        Ok(())
    }

    pub(super) fn sync(&mut self, directory: &Path) {
        for child in self.list(directory) {
            if let Some(Node::Directory { is_durable }) = self.nodes.get_mut(&child) {
                *is_durable = true;
            }
        }
    }

    pub(super) fn remove(&mut self, path: &Path) {
        for inner in self.below(path).cloned().collect::<Vec<_>>() {
            self.nodes.remove(&inner);
        }
        self.nodes.remove(path);
    }

    pub(super) fn lose_power(&mut self) {
        let is_volatile = |node: &Node| matches!(node, Node::Directory { is_durable: false });
        let volatile = self.nodes.iter().filter(|(_, node)| is_volatile(node));
        for path in volatile.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.remove(&path);
        }
    }

    /// Accounts for one change by the agent. Errors: it has been killed.
    pub(super) fn begin_change(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.changes_left {
            *left = left
                .checked_sub(1)
                .ok_or_else(|| io::Error::other("the agent was killed"))?;
        }
        Ok(())
    }

    /// Accounts for the space of one write by the agent.
    pub(super) fn allocate(&mut self) -> io::Result<()> {
        if self.is_full {
            self.released = self.released.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(())
    }

    pub(super) fn release_reserve(&mut self) -> bool {
        let step = self.reserve.min(1);
        self.reserve -= step;
        self.released += step;
        step > 0
    }

    pub(super) fn refill_reserve(&mut self) {
        if !self.is_full {
            (self.reserve, self.released) = (RESERVE_WRITES, 0);
        }
    }
}
