//! Where members are reached that are not where the membership says.
//!
//! The membership counts for voting, this book for finding: members that have all moved have to reach each other before they
//! can elect the leader who writes their new addresses into the membership. What is in here was asked at that address and
//! said that it is this member of this cluster (see `whereabouts`).

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use tokio::sync::Notify;

use crate::NodeId;

#[derive(Debug, Default)]
struct Entries {
    /// Member, its address in the membership, and where it is instead.
    found: BTreeMap<NodeId, (String, String)>,
    /// Where members say that they are.
    heard: BTreeMap<NodeId, String>,
    /// What keeps a member from being taken up at another address, for its operator.
    obstacles: BTreeMap<NodeId, String>,
}

/// The book of one replica.
#[derive(Debug, Default)]
pub(crate) struct AddressBook {
    entries: Mutex<Entries>,
    news: Notify,
}

impl AddressBook {
    fn lock(&self) -> std::sync::MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where to reach a member that the membership has at `listed`.
    pub(crate) fn locate(&self, node_id: NodeId, listed: &str) -> String {
        let entries = self.lock();
        let found = entries
            .found
            .get(&node_id)
            .filter(|(instead_of, _)| instead_of == listed);
        found.map_or(listed, |(_, address)| address).to_owned()
    }

    /// The member is at `address`, though the membership has it at `listed`.
    pub(crate) fn found(&self, node_id: NodeId, listed: &str, address: &str) {
        let mut entries = self.lock();
        if listed == address {
            entries.found.remove(&node_id);
        } else {
            entries.found.insert(node_id, (listed.to_owned(), address.to_owned()));
        }
    }

    /// The member says that it is at `address`; to be checked before it counts.
    pub(crate) fn heard(&self, node_id: NodeId, listed: &str, address: &str) {
        let mut entries = self.lock();
        if listed == address {
            entries.heard.remove(&node_id);
            entries.obstacles.remove(&node_id);
        } else if entries.heard.get(&node_id).is_none_or(|known| known != address) {
            entries.heard.insert(node_id, address.to_owned());
            self.news.notify_one();
        }
    }

    /// Resolves when a member says that it is elsewhere.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// Where members say that they are, if it is not where the membership has them.
    pub(crate) fn hearsay(&self) -> BTreeMap<NodeId, String> {
        self.lock().heard.clone()
    }

    pub(crate) fn set_obstacle(&self, node_id: NodeId, obstacle: Option<String>) {
        let mut entries = self.lock();
        match obstacle {
            Some(text) => entries.obstacles.insert(node_id, text),
            None => entries.obstacles.remove(&node_id),
        };
    }

    pub(crate) fn obstacle(&self, node_id: NodeId) -> Option<String> {
        self.lock().obstacles.get(&node_id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_found_counts_until_the_membership_changes() {
        let book = AddressBook::default();
        assert_eq!(book.locate(2, "old:1"), "old:1");
        book.found(2, "old:1", "new:1");
        assert_eq!(book.locate(2, "old:1"), "new:1");
        assert_eq!(book.locate(2, "newer:1"), "newer:1");
        assert_eq!(book.locate(3, "old:1"), "old:1");
        book.found(2, "old:1", "old:1");
        assert_eq!(book.locate(2, "old:1"), "old:1");
    }
}
