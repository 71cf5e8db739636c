//! `--relay_local`: the clients on the relay's own host, which need no TLS and may borrow an identity.

use std::net::{IpAddr, SocketAddr};
use std::panic::{RefUnwindSafe, UnwindSafe};

use credentials::{Credential, ExposeSecret, basic_authorization};
use libprocess::{Headers, HttpRequest, Message, Upid};

use crate::actor::Context;
use crate::config::MasterConfig;

/// Settings of `--relay_local`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LocalClients {
    /// The source addresses of this host's connections to the relay.
    pub addresses: Vec<IpAddr>,
    /// The ZooKeeper store that they get if the master has no `--zk_store`.
    pub store: zookeeper_server::Settings,
    /// `--relay_credential`: for those that present none.
    pub credential: Option<Credential>,
}

// `RelaySettings` was released with both. The trait object in `store` is never used: a local store has no TLS.
impl UnwindSafe for LocalClients {}
impl RefUnwindSafe for LocalClients {}

impl LocalClients {
    pub(crate) fn includes(&self, peer: IpAddr) -> bool {
        self.addresses.contains(&peer)
    }

    /// A driver's pid may have any loopback address: Debian's host names resolve to 127.0.1.1.
    fn may_listen_at(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.includes(address)
    }

    /// Adds the credential to a request that has none.
    pub(crate) fn lend_to_request(&self, request: &mut HttpRequest) {
        let headers = &request.headers;
        // A proxy or a browser on this host acts for someone elsewhere.
        let is_indirect = [audit::FORWARDED_FOR, "Forwarded", "Origin"]
            .iter()
            .any(|name| headers.contains(name))
            || headers.get("User-Agent").is_some_and(|it| it.starts_with("Mozilla/"));
        let borrows = self.includes(request.peer.ip()) && !is_indirect && !headers.contains("Authorization");
        if let Some(credential) = self.credential.as_ref().filter(|_| borrows) {
            let authorization = basic_authorization(credential);
            request.headers =
                Headers::from_pairs(headers.iter().chain([("Authorization", authorization.expose_secret())]));
        }
    }

    /// The identity for a driver that has not authenticated.
    pub(super) fn lend_to_driver(&self, context: &Context, pid: &Upid, message: &Message) -> Option<Loan> {
        let borrows = self.includes(message.peer.ip()) && self.may_listen_at((*pid.address.ip()).into());
        let (credential, authentication) = (self.credential.as_ref()?, context.authentication.clone());
        let authorization = basic_authorization(credential);
        let verify = move || authentication.verify(Some(authorization.expose_secret()));
        Some(Loan {
            proved: verify().filter(|_| borrows)?,
            is_valid: Box::new(move || verify().is_some()),
        })
    }
}

/// The lent identity, as a driver has it.
pub(super) struct Loan {
    pub(super) proved: crate::security::authentication::Proved,
    /// False once the identity is revoked.
    pub(super) is_valid: Box<dyn Fn() -> bool + Send + Sync>,
}

/// How a master's plain ZooKeeper ports treat a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlainAccess {
    /// It gets the store.
    Local,
    AsConfigured,
    Closed,
}

/// Decides on [`PlainAccess`].
#[derive(Clone, Debug)]
pub(crate) struct PlainPolicy {
    local: Option<LocalClients>,
    is_learner: bool,
}

impl PlainPolicy {
    pub(crate) fn new(config: &MasterConfig) -> Self {
        PlainPolicy {
            local: config.local_clients().cloned(),
            is_learner: config.is_learner,
        }
    }

    /// Agents and remote frameworks depend on a voter's ports, but not on a learner's.
    pub(crate) fn access(&self, peer: SocketAddr) -> PlainAccess {
        match &self.local {
            Some(local) if local.includes(peer.ip()) => PlainAccess::Local,
            Some(_) if self.is_learner => {
                tracing::debug!(%peer, "closing a ZooKeeper connection from another host");
                PlainAccess::Closed
            }
            _ => PlainAccess::AsConfigured,
        }
    }
}
