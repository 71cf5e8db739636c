//! Which messages belong to an authenticated agent or driver.
//!
//! Anybody can claim any sender. So an authentication binds a pid to the [`Origin`] of its messages, until another origin has
//! authenticated as that pid. Only the real owner of a pid can: the challenge is sent to the pid's address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddrV4};

use credentials::cram_md5::Proof;
use libprocess::{Message, Token, Upid};
use tokio::time::Instant;

/// Bindings that are kept; beyond it, those without a link are forgotten. More than a cluster has agents.
const BINDINGS_MAX: usize = 200_000;

/// Separates a pid from its origin in [`Origin::qualify`].
const SEPARATOR: char = '#';

/// What a message shows of its sender that others cannot imitate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Our agents choose one for each master.
    Token(Token),
    /// All that programs of Apache Mesos have.
    Address(IpAddr),
}

impl Origin {
    pub(crate) fn of(message: &Message, token: Option<Token>) -> Origin {
        token.map_or(Origin::Address(message.peer.ip()), Origin::Token)
    }

    pub(crate) fn token(self) -> Option<Token> {
        match self {
            Origin::Token(token) => Some(token),
            Origin::Address(_) => None,
        }
    }

    /// The name of `pid` in authentication sessions. Each origin has its own, so that an impostor can neither take part in the
    /// session of the real peer nor end it. May hold a token: must never be logged or sent.
    pub(crate) fn qualify(self, pid: &Upid) -> Upid {
        let origin = match self {
            Origin::Token(token) => token.expose(),
            Origin::Address(ip) => ip.to_string(),
        };
        Upid::new(format!("{}{SEPARATOR}{origin}", pid.id), pid.address)
    }

    /// The inverse of [`Origin::qualify`].
    pub(crate) fn split(qualified: &Upid) -> Option<(Upid, Origin)> {
        let (id, origin) = qualified.id.rsplit_once(SEPARATOR)?;
        let origin = match Token::parse(origin) {
            Some(token) => Origin::Token(token),
            None => Origin::Address(origin.parse().ok()?),
        };
        Some((Upid::new(id, qualified.address), origin))
    }
}

/// Whether the secret behind a binding still counts. Only another authentication makes it valid again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Validity {
    Valid,
    /// The secret was removed, and the peer has until then to prove another.
    Until(Instant),
    Revoked,
}

/// What an authentication has established.
#[derive(Debug)]
pub(crate) struct Binding {
    pub(crate) origin: Origin,
    pub(crate) proof: Proof,
    pub(crate) validity: Validity,
    /// Number of the session; they count up.
    session: u64,
    /// The agent has said that it does not authenticate its executors.
    has_open_executor_api: bool,
}

impl Binding {
    /// Whether a message in the name of `pid` comes from the peer that authenticated.
    pub(crate) fn matches(&self, pid: &Upid, message: &Message, token: Option<Token>) -> bool {
        match self.origin {
            Origin::Token(bound) => token == Some(bound),
            Origin::Address(bound) => message.peer.ip() == bound || is_sent_from(pid, message),
        }
    }
}

/// Whether the message came from the host that `pid` names.
fn is_sent_from(pid: &Upid, message: &Message) -> bool {
    message.peer.ip() == IpAddr::from(*pid.address.ip())
}

/// The bindings of one leadership. They outlive a broken link: the peer has to be told of it, with its token.
#[derive(Debug, Default)]
pub(crate) struct Senders {
    bindings: HashMap<Upid, Binding>,
}

impl Senders {
    pub(crate) fn get(&self, pid: &Upid) -> Option<&Binding> {
        self.bindings.get(pid)
    }

    pub(crate) fn is_revoked(&self, pid: &Upid) -> bool {
        self.get(pid)
            .is_some_and(|binding| binding.validity == Validity::Revoked)
    }

    /// In order.
    pub(crate) fn matching(&self, matches: impl Fn(&Upid, &Binding) -> bool) -> Vec<Upid> {
        let found = self.bindings.iter().filter(|(pid, binding)| matches(pid, binding));
        let mut pids = Vec::from_iter(found.map(|(pid, _)| pid.clone()));
        pids.sort();
        pids
    }

    pub(crate) fn set_validity(&mut self, pid: &Upid, validity: Validity) {
        if let Some(binding) = self.bindings.get_mut(pid) {
            binding.validity = validity;
        }
    }

    /// The token that messages to `pid` carry.
    pub(crate) fn token(&self, pid: &Upid) -> Option<Token> {
        self.get(pid)?.origin.token()
    }

    /// Those that rest on an address, or leave an executor API open.
    pub(crate) fn weak(&self) -> impl Iterator<Item = (&Upid, &Binding)> {
        let is_weak = |binding: &Binding| binding.origin.token().is_none() || binding.has_open_executor_api;
        self.bindings.iter().filter(move |(_, binding)| is_weak(binding))
    }

    /// A session has succeeded. One that ends after a later one has changes nothing: its peer has moved on.
    pub(crate) fn bind(
        &mut self,
        pid: Upid,
        origin: Origin,
        session: u64,
        proof: Proof,
        is_linked: impl Fn(SocketAddrV4) -> bool,
    ) {
        if self.get(&pid).is_some_and(|binding| binding.session > session) {
            return;
        }
        if self.bindings.len() >= BINDINGS_MAX {
            self.bindings.retain(|pid, _| is_linked(pid.address));
        }
        let binding = Binding {
            origin,
            proof,
            validity: Validity::Valid,
            session,
            has_open_executor_api: false,
        };
        self.bindings.insert(pid, binding);
    }

    pub(crate) fn note_open_executor_api(&mut self, pid: &Upid) {
        if let Some(binding) = self.bindings.get_mut(pid) {
            binding.has_open_executor_api = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use seams::Seams;

    use super::*;

    #[test]
    fn a_pid_cannot_pass_for_the_qualified_name_of_another() {
        let token = Origin::Token(Token::random(&Seams::real()));
        let addresses = ["10.0.0.7", "::1"].map(|ip| Origin::Address(ip.parse().unwrap()));
        for id in ["slave(1)", "slave(1)#10.0.0.9", "#"] {
            let pid = Upid::new(id, "10.0.0.7:5051".parse().unwrap());
            for origin in addresses.into_iter().chain([token]) {
                assert_eq!(Origin::split(&origin.qualify(&pid)), Some((pid.clone(), origin)));
            }
        }
    }
}
