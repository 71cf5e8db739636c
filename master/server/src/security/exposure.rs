//! How the ports of a master are protected, and what it tells its operator where they are not.
//!
//! TLS itself is part of the networks that a master is given.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use libprocess::Upid;
use seams::Network;
use zookeeper_tree::{Acl, Credentials};

use crate::actor::Context;
use crate::config::MasterConfig;

/// What a port asks of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// It has no TLS.
    Plain,
    /// It takes TLS and plain text.
    Optional,
    /// It takes TLS only.
    Required,
    /// It takes TLS only, from clients with a trusted certificate.
    Mutual,
}

/// The TLS of a master; none by default.
#[derive(Clone)]
pub struct Encryption {
    /// Of the network in the master's seams, which carries the APIs.
    pub api: Protection,
    /// Of `raft_network`.
    pub raft: Protection,
    /// What replicas speak over; `None` is the network of the seams without its TLS.
    pub raft_network: Option<Arc<dyn Network>>,
}

impl Default for Encryption {
    fn default() -> Self {
        Encryption {
            api: Protection::Plain,
            raft: Protection::Plain,
            raft_network: None,
        }
    }
}

impl fmt::Debug for Encryption {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Encryption")
            .field("api", &self.api)
            .field("raft", &self.raft)
            .finish_non_exhaustive()
    }
}

/// What other machines can do to this master without proving anything, a sentence each.
pub(crate) fn warnings(config: &MasterConfig) -> Vec<String> {
    if config.ip.is_loopback() {
        return Vec::new();
    }
    let lack = |protection| match protection {
        Protection::Plain => Some("has no TLS"),
        Protection::Optional => Some("still accepts plain text"),
        Protection::Required | Protection::Mutual => None,
    };
    let Encryption { api, raft, .. } = config.encryption;
    let unset = config.authentication_flags().filter(|(_, is_set)| !is_set);
    let unset: Vec<String> = unset.map(|(flag, _)| format!("--{flag}")).collect();
    let open = [
        lack(raft).map(|lack| format!("the Raft port {lack}: any client that reaches it can take over the cluster")),
        lack(api).map(|lack| format!("the HTTP port {lack}: credentials and tasks can be read on the network")),
        (!unset.is_empty() && api != Protection::Mutual)
            .then(|| format!("clients are not authenticated without {}", unset.join(", "))),
    ];
    with_reference(open)
}

/// As [`warnings`], if anonymous clients can write at the top of the ZooKeeper store.
pub(crate) fn open_store(context: &Context) -> Option<String> {
    let (config, settings) = (&context.config, context.config.store.as_ref()?);
    let is_mutual = settings.mutual_tls.is_some() || config.encryption.api == Protection::Mutual;
    if config.ip.is_loopback() || (settings.tls_only && is_mutual) {
        return None;
    }
    let published = context.published.load();
    let tree = published.registry.zookeeper();
    let is_open = |path: &&str| {
        tree.access(path, &Credentials::default(), Acl::ALL & !Acl::READ)
            .is_ok()
    };
    let leader = tree.leader_path()?;
    let above_leader = leader.match_indices('/').map(|(end, _)| &leader[..end.max(1)]);
    let open = BTreeSet::from_iter(above_leader.chain(["/zookeeper", "/zookeeper/quota"]).filter(is_open));
    let open = Vec::from_iter(open).join(", ");
    let warning = format!("the ZooKeeper store is open: the ACLs of {open} let any client write");
    with_reference([(!open.is_empty()).then_some(warning)]).pop()
}

/// Some peers: how many, and the first by name.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    count: usize,
    first: Option<Upid>,
}

impl Peers {
    pub(crate) fn add(&mut self, pid: &Upid) {
        self.count += 1;
        if self.first.as_ref().is_none_or(|first| pid < first) {
            self.first = Some(pid.clone());
        }
    }

    fn describe(&self) -> Option<String> {
        let first = self.first.as_ref()?;
        Some(match self.count - 1 {
            0 => first.to_string(),
            others => format!("{first} and {others} more"),
        })
    }
}

/// Authenticated agents and drivers that others could still speak for.
#[derive(Debug, Default)]
pub(crate) struct WeakPeers {
    pub(crate) known_by_address: Peers,
    pub(crate) with_open_executor_api: Peers,
}

impl WeakPeers {
    /// As [`warnings`].
    pub(crate) fn warnings(&self, config: &MasterConfig) -> Vec<String> {
        if config.ip.is_loopback() {
            return Vec::new();
        }
        let by_address = self.known_by_address.describe();
        let by_address = by_address.filter(|_| config.encryption.api != Protection::Mutual);
        // Machines could not join with that flag.
        let cause = if config.has_identity {
            ""
        } else {
            "without --ssl_require_client_cert, "
        };
        let open = [
            by_address.map(|peers| {
                format!(
                    "only the source address identifies {peers}: {cause}any process on their hosts can impersonate them"
                )
            }),
            self.with_open_executor_api.describe().map(|peers| {
                format!("any client can impersonate the executors of {peers} without --authenticate_http_executors")
            }),
        ];
        with_reference(open)
    }
}

fn with_reference(warnings: impl IntoIterator<Item = Option<String>>) -> Vec<String> {
    let warnings = warnings.into_iter().flatten();
    warnings
        .map(|warning| format!("{warning} (see docs/security.md)"))
        .collect()
}
