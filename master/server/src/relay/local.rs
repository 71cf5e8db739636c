//! `--relay_local`: the clients on the relay's own host, which need no TLS and may borrow an identity.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use credentials::{Credential, ExposeSecret, basic_authorization};
use libprocess::{Headers, HttpRequest, Message, Upid};
use zookeeper_tree::Tenant;

use super::tasks;
use crate::actor::Context;
use crate::config::MasterConfig;

/// Settings of `--relay_local`.
#[derive(Clone, Debug, Default)]
pub struct LocalClients {
    /// The source addresses of this host's connections to the relay.
    pub addresses: Vec<IpAddr>,
    /// The ZooKeeper store that they get if the master has no `--zk_store`.
    pub store: zookeeper_server::Settings,
    /// `--relay_credential`: for those that present none.
    pub credential: Option<Credential>,
    /// The directory that exists while an agent has joined on this machine.
    pub agent_identity: Option<PathBuf>,
}

/// Owns the znodes of the clients of all relays that lend no identity. No principal has such a name.
const UNNAMED: &str = "(relays)";

impl LocalClients {
    pub(crate) fn includes(&self, peer: IpAddr) -> bool {
        self.addresses.contains(&peer)
    }

    /// Whether the client that has connected to `port` is on this host, and is no task.
    fn serves(&self, peer: SocketAddr, port: u16) -> bool {
        self.includes(peer.ip()) && tasks::is_no_task(peer, port, || self.has_agent())
    }

    fn has_agent(&self) -> bool {
        self.agent_identity.as_ref().is_some_and(|it| it.exists())
    }

    /// For `status`.
    pub(crate) fn warning(&self) -> Option<String> {
        let is_closed = self.has_agent() && !tasks::relay_recognizes_tasks();
        is_closed.then(|| format!("the relay serves no scheduler: {}", tasks::UNRECOGNIZED))
    }

    /// A relay that begins to lend an identity keeps the trees that its schedulers have created before.
    fn tenant(&self) -> Tenant {
        Tenant {
            name: self.credential.as_ref().map_or(UNNAMED, |it| &it.principal).into(),
            alias: Some(UNNAMED.into()),
            is_operator: false,
        }
    }

    /// A driver's pid may have any loopback address: Debian's host names resolve to 127.0.1.1.
    fn may_listen_at(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.includes(address)
    }

    /// Adds the credential to a request that has none. `is_call`: it is for the scheduler API.
    pub(crate) fn lend_to_request(&self, context: &Context, request: &mut HttpRequest, is_call: bool) {
        let headers = &request.headers;
        // A proxy or a browser on this host acts for someone elsewhere.
        let is_indirect = [authorization::audit::FORWARDED_FOR, "Forwarded", "Origin"]
            .iter()
            .any(|name| headers.contains(name))
            || headers.get("User-Agent").is_some_and(|it| it.starts_with("Mozilla/"));
        let borrows = self.includes(request.peer.ip()) && !is_indirect && !headers.contains("Authorization");
        // Asking the kernel takes too long for every call, and only the subscriber knows the id of its stream.
        let is_subscribed = is_call && headers.contains("Mesos-Stream-Id");
        if let Some(credential) = self.credential.as_ref().filter(|_| borrows)
            && (is_subscribed || self.serves(request.peer, context.config.port))
        {
            let authorization = basic_authorization(credential);
            request.headers =
                Headers::from_pairs(headers.iter().chain([("Authorization", authorization.expose_secret())]));
        }
    }

    /// The identity for a driver that has not authenticated.
    pub(super) fn lend_to_driver(&self, context: &Context, pid: &Upid, message: &Message) -> Option<Loan> {
        let (credential, authentication) = (self.credential.as_ref()?, context.authentication.clone());
        let borrows = self.may_listen_at((*pid.address.ip()).into()) && self.serves(message.peer, context.config.port);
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PlainAccess {
    /// It gets the store.
    Local(Tenant),
    AsConfigured,
    Closed,
}

/// Decides on [`PlainAccess`].
#[derive(Clone, Debug)]
pub(crate) struct PlainPolicy {
    local: Option<LocalClients>,
    is_learner: bool,
    port: u16,
}

impl PlainPolicy {
    pub(crate) fn new(config: &MasterConfig, port: u16) -> Self {
        PlainPolicy {
            local: config.local_clients().cloned(),
            is_learner: config.is_learner,
            port,
        }
    }

    /// Agents and remote frameworks depend on a voter's ports, but not on a learner's.
    pub(crate) fn access(&self, peer: SocketAddr) -> PlainAccess {
        match &self.local {
            Some(local) if local.serves(peer, self.port) => PlainAccess::Local(local.tenant()),
            Some(_) if self.is_learner => {
                tracing::debug!(%peer, "closing a ZooKeeper connection from another host, or from a task");
                PlainAccess::Closed
            }
            _ => PlainAccess::AsConfigured,
        }
    }
}
