//! The watches of all clients of this master.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zookeeper_tree::ChangeKind;

use super::client::ClientId;
use super::settings::Settings;

/// A watch counts once more for every so many bytes of its path, so that the limits bound memory.
const PATH_BYTES_PER_WATCH: usize = 256;
/// Watches that a client may set even if the master has reached its limit: agents must still be able to watch the leader.
const GUARANTEED: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchKind {
    Data,
    Children,
    Persistent,
    Recursive,
}

#[derive(Default)]
pub(crate) struct Watches {
    /// Indexed by [`WatchKind`].
    by_path: [BTreeSet<(Arc<str>, ClientId)>; 4],
    by_client: BTreeMap<ClientId, ClientWatches>,
    weight: u64,
}

#[derive(Default)]
struct ClientWatches {
    all: BTreeSet<(WatchKind, Arc<str>)>,
    weight: u64,
}

fn weight(path: &str) -> u64 {
    (1 + path.len() / PATH_BYTES_PER_WATCH) as u64
}

impl Watches {
    pub(crate) fn len(&self) -> usize {
        self.by_path.iter().map(BTreeSet::len).sum()
    }

    pub(crate) fn client_count(&self) -> usize {
        self.by_client.values().filter(|own| own.weight > 0).count()
    }

    pub(crate) fn path_count(&self) -> usize {
        let paths = self.by_path.iter().flatten().map(|(path, _)| path);
        paths.collect::<BTreeSet<_>>().len()
    }

    /// Errors: why the client may not have another watch.
    pub(crate) fn add(
        &mut self,
        client: ClientId,
        kind: WatchKind,
        path: &str,
        settings: &Settings,
    ) -> Result<(), &'static str> {
        let (path, weight): (Arc<str>, _) = (path.into(), weight(path));
        let own = self.by_client.entry(client).or_default();
        if own.all.contains(&(kind, path.clone())) {
            return Ok(());
        }
        if own.weight + weight > settings.watches_per_session_max {
            return Err("its watches exceed --zk_max_watches_per_session");
        }
        if self.weight + weight > settings.watches_max && own.weight + weight > GUARANTEED {
            return Err("the watches on this master exceed --zk_max_watches");
        }
        own.all.insert((kind, path.clone()));
        own.weight += weight;
        self.weight += weight;
        self.by_path[kind as usize].insert((path, client));
        Ok(())
    }

    pub(crate) fn contains(&self, client: ClientId, kind: WatchKind, path: &str) -> bool {
        self.by_path[kind as usize].contains(&(path.into(), client))
    }

    pub(crate) fn remove(&mut self, client: ClientId, kind: WatchKind, path: &str) {
        if let Some((path, _)) = self.by_path[kind as usize].take(&(path.into(), client))
            && let Some(own) = self.by_client.get_mut(&client)
        {
            own.weight -= weight(&path);
            self.weight -= weight(&path);
            own.all.remove(&(kind, path));
        }
    }

    pub(crate) fn remove_client(&mut self, client: ClientId) {
        let own = self.by_client.remove(&client).unwrap_or_default();
        self.weight -= own.weight;
        for (kind, path) in own.all {
            self.by_path[kind as usize].remove(&(path, client));
        }
    }

    /// The clients to notify of a change, each once. Removes their one-shot watches.
    pub(crate) fn trigger(
        &mut self,
        change: ChangeKind,
        path: &str,
        is_told: impl Fn(&ClientId) -> bool,
    ) -> Vec<ClientId> {
        let one_shot: &[WatchKind] = match change {
            ChangeKind::Created | ChangeKind::Data => &[WatchKind::Data],
            ChangeKind::Deleted => &[WatchKind::Data, WatchKind::Children],
            ChangeKind::Children => &[WatchKind::Children],
        };
        let mut clients = self.watchers(WatchKind::Persistent, path);
        for kind in one_shot {
            for client in self.watchers(*kind, path).into_iter().filter(&is_told) {
                self.remove(client, *kind, path);
                clients.push(client);
            }
        }
        if change != ChangeKind::Children {
            let ancestors = path.match_indices('/').map(|(end, _)| &path[..end.max(1)]);
            clients.extend(
                ancestors
                    .chain([path])
                    .flat_map(|path| self.watchers(WatchKind::Recursive, path)),
            );
        }
        clients.retain(is_told);
        clients.sort_unstable();
        clients.dedup();
        clients
    }

    fn watchers(&self, kind: WatchKind, path: &str) -> Vec<ClientId> {
        let watches = &self.by_path[kind as usize];
        if watches.is_empty() {
            return Vec::new();
        }
        let of_path = watches
            .range((Arc::from(path), 0)..)
            .take_while(|(watched, _)| **watched == *path);
        of_path.map(|(_, client)| *client).collect()
    }
}
