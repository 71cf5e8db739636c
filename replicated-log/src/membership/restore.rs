//! Keeps a restored cluster apart from the one that it has replaced, which may return at any time with the same addresses.
//!
//! Each member has a marker beside its log. The cluster id is in the marker's name, so it outlasts any damage to the content
//! of files, and a repair leaves it in place.

use std::io;
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;

use crate::config::ReplicaConfig;
use crate::raft::applied::Published;
use crate::status::Status;
use crate::storage::directory::Directory;
use crate::storage::log_store::ClusterId;
use crate::transport::proto;
use crate::types::state_machine::Restore;

const MARKER_PREFIX: &str = "restored.";
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Whether this replica's cluster is a restore. Clones share their state.
#[derive(Clone)]
pub(crate) struct Origin {
    /// At the start, before the log is replayed.
    is_marked: bool,
    is_applied: watch::Receiver<bool>,
    applied: watch::Receiver<Option<Restore>>,
}

impl Origin {
    pub(crate) fn new(is_marked: bool, published: &Published) -> Origin {
        Origin {
            is_marked,
            is_applied: published.is_restore(),
            applied: published.restore(),
        }
    }

    pub(crate) fn is_restore(&self) -> bool {
        (self.is_marked || *self.is_applied.peek()) && !planted::Bug::RestoreYields.is_injected()
    }

    pub(crate) fn to_wire(&self, status: &Status) -> Option<proto::Restore> {
        let (id, replaced) = self.applied.peek().clone().map(|it| (it.id, it.replaced)).unzip();
        self.is_restore().then(|| proto::Restore {
            id,
            replaced,
            members: status.members().map(|(id, it)| (id, it.to_owned())).collect(),
        })
    }

    /// Writes the marker once the state is known to be a restore.
    pub(crate) async fn persist(mut self, data: Directory, mut status: watch::Receiver<Status>) -> Option<()> {
        let Restore { id, replaced } = self.applied.wait_for(Option::is_some).await.ok()?.clone()?;
        let cluster_id = status
            .wait_for(|it| it.cluster_id.is_some())
            .await
            .ok()?
            .cluster_id
            .clone()?;
        let marker = (
            format!("{MARKER_PREFIX}{cluster_id}"),
            format!("cluster {id} is a restore of cluster {replaced}\n"),
        );
        loop {
            let (name, text) = marker.clone();
            match data.unblock(move |data| write_marker(data, &name, &text)).await {
                Ok(()) => return Some(()),
                Err(error) => tracing::warn!(%error, "cannot record that this cluster is a restore; retrying"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn write_marker(data: &Directory, name: &str, text: &str) -> io::Result<()> {
    if data.read(name).ok().flatten().as_deref() != Some(text.as_bytes()) {
        data.replace_durably(name, text.as_bytes())?;
    }
    // An operator may have put another cluster's log here.
    let mut outdated = data.names()?;
    outdated.retain(|it| it.starts_with(MARKER_PREFIX) && it != name);
    outdated.iter().try_for_each(|it| data.remove(it))
}

/// The restored cluster that a directory belongs to. Blocks.
pub(crate) fn marked_cluster(data: &Directory) -> io::Result<Option<ClusterId>> {
    let id = |name: &String| name.strip_prefix(MARKER_PREFIX)?.parse().ok();
    Ok(data.names()?.iter().find_map(id))
}

/// Decides between the clusters that respond to a replica which has lost all knowledge of its own. Returns whether `cluster` has
/// been replaced by a restore that lists this replica, no matter which of them has a leader.
pub(crate) fn is_replaced<'a, Id: PartialEq>(
    config: &ReplicaConfig,
    cluster: &Id,
    replies: impl Iterator<Item = (Id, Option<&'a proto::Restore>)>,
) -> bool {
    let restores = replies.filter_map(|(id, restore)| Some((id, restore?)));
    let (own, others): (Vec<_>, Vec<_>) = restores.partition(|(id, _)| id == cluster);
    others.iter().any(|(_, other)| {
        let is_successor = |(_, own): &(_, &proto::Restore)| own.id.is_some() && own.id == other.replaced;
        other.members.get(&config.node_id) == Some(&config.advertise)
            && (own.is_empty() || own.iter().any(is_successor))
    })
}
