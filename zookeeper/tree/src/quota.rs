//! The quotas that ZooKeeper's `setquota` writes below `/zookeeper/quota`.
//!
//! Their usage is derived from the nodes, so snapshots need no record of it. Source: ZooKeeper's `Quotas`, `StatsTrack`
//! and `ZooKeeperServer.checkQuota`.

use std::sync::Arc;

use crate::node::Node;
use crate::path::{self, enclosing};
use crate::tree::Tree;

const ROOT: &str = "/zookeeper/quota";
/// The end of the [key](path::key) of a node with limits.
const LIMITS_KEY: &str = "\0zookeeper_limits";
const STATISTICS: &str = "/zookeeper_stats";

/// The usage and the limits of one quantity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// By the whole subtree, including its top.
    pub used: u64,
    /// Exceeding it is only reported.
    pub soft: Option<u64>,
    /// Writes beyond it are rejected.
    pub hard: Option<u64>,
}

impl Allowance {
    fn admits(&self, added: u64) -> bool {
        added == 0 || self.hard.is_none_or(|hard| self.used + added <= hard)
    }

    fn is_exceeded(&self) -> bool {
        self.soft.into_iter().chain(self.hard).any(|limit| self.used > limit)
    }
}

/// The quota of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Its nodes.
    pub nodes: Allowance,
    /// Their data, without paths and ACLs.
    pub bytes: Allowance,
}

impl Quota {
    /// Whether the subtree is above a soft limit, or a hard one that was set below its size.
    pub fn is_exceeded(&self) -> bool {
        self.nodes.is_exceeded() || self.bytes.is_exceeded()
    }

    /// Reads `count=4,bytes=5=;byteHardLimit=-1;countHardLimit=10`. Anything but a number from 0 up means no limit.
    fn set_limits(&mut self, data: &[u8]) {
        let text = String::from_utf8_lossy(data);
        let limit = |name: &str| {
            let mut pairs = text.split([',', ';']).filter_map(|pair| pair.trim().split_once('='));
            let (_, value) = pairs.rfind(|(key, _)| *key == name)?;
            value.trim_end_matches('=').parse().ok()
        };
        (self.nodes.soft, self.nodes.hard) = (limit("count"), limit("countHardLimit"));
        (self.bytes.soft, self.bytes.hard) = (limit("bytes"), limit("byteHardLimit"));
    }
}

/// The subtree whose limits are in the node with this key.
fn limited_by(key: &str) -> Option<&str> {
    let subtree = key.strip_prefix(ROOT)?.strip_suffix(LIMITS_KEY)?;
    subtree.starts_with('/').then_some(subtree)
}

impl Tree {
    /// The subtrees that have a quota, by path.
    pub fn quotas(&self) -> impl Iterator<Item = (&str, &Quota)> {
        self.quotas.iter().map(|(path, quota)| (&**path, quota))
    }

    /// What readers see in place of the stored data, if `path` is the `zookeeper_stats` node of a quota.
    pub fn quota_statistics(&self, path: &str) -> Option<Vec<u8>> {
        let quota = self.quotas.get(path.strip_prefix(ROOT)?.strip_suffix(STATISTICS)?)?;
        Some(format!("count={},bytes={}", quota.nodes.used, quota.bytes.used).into_bytes())
    }

    /// Whether the hard quotas around `path` have room for so many more nodes and bytes of data.
    pub(crate) fn quotas_admit(&self, path: &str, nodes: u64, bytes: u64) -> bool {
        let mut quotas = enclosing(path).filter_map(|subtree| self.quotas.get(subtree));
        quotas.all(|quota| quota.nodes.admits(nodes) && quota.bytes.admits(bytes))
    }

    /// Accounts for a change that has been made to the node with this key. `former` is the length of its former data.
    pub(crate) fn update_quotas(&mut self, key: &str, former: Option<u64>, node: Option<&Node>) {
        let length = node.map(Node::data_length);
        if former != length && !self.quotas.is_empty() {
            for subtree in enclosing(&path::of_key(key)) {
                if let Some(Quota { nodes, bytes }) = self.quotas.get_mut(subtree) {
                    nodes.used = nodes.used + u64::from(length.is_some()) - u64::from(former.is_some());
                    bytes.used = bytes.used + length.unwrap_or(0) - former.unwrap_or(0);
                }
            }
        }
        let Some(subtree) = limited_by(key) else { return };
        let known = self.quotas.remove(subtree);
        if let Some(node) = node {
            let mut quota = known.unwrap_or_else(|| self.measure(subtree));
            quota.set_limits(node.data().unwrap_or_default());
            self.quotas.insert(Arc::from(subtree), quota);
        }
    }

    fn measure(&self, subtree: &str) -> Quota {
        let mut quota = Quota::default();
        for node in self.node(subtree).into_iter().chain(self.descendants(subtree)) {
            quota.nodes.used += 1;
            quota.bytes.used += node.data_length();
        }
        quota
    }
}
