//! The machines that have left a cluster with its credentials on their disks. No I/O; `cluster/lockout.rs` enforces it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::Record;
use crate::state::Stage;

/// The API servers compare each write of a node with all of them.
pub(crate) const NODES_MAX: usize = 1000;
const MEMBER_HOSTS_MAX: usize = 100;

/// It is in the record, so that a restore of etcd cannot undo it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lockout {
    /// By the Node's name. Kubernetes cannot revoke a certificate, so an entry lasts as long as its authority.
    pub(crate) nodes: BTreeMap<String, Departure>,
    /// When the bootstrap token, which every node has, was last replaced for a departure; 0 if never.
    pub(crate) token_replaced_at: u64,
    /// The agents that have run a member since all keys were rotated, with their addresses. The oldest is first.
    pub(crate) member_hosts: Vec<(String, Ipv4Addr)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) at: u64,
    /// The name of the newest authority from which it can have a certificate.
    authority: String,
}

impl Record {
    /// Changes when a machine is locked out, and when a rotation retires keys. It holds no secret.
    pub(crate) fn access(&self) -> String {
        let Lockout {
            nodes,
            token_replaced_at,
            ..
        } = &self.lockout;
        let is_retiring = self.state.rotation.is_some_and(|it| it.stage == Stage::Retire);
        format!(
            "{:?} {token_replaced_at} {is_retiring} {}",
            nodes.keys(),
            self.secrets.kubernetes.name
        )
    }

    /// The id and the secret of the token with which kubelets join.
    pub(crate) fn bootstrap_token(&self) -> (String, String) {
        let signer = self.keyring().signer;
        signer.bootstrap_token(self.state.issued_at, self.lockout.token_replaced_at)
    }

    /// Takes the names of Nodes whose machines have left, and those of the active agents.
    pub(crate) fn update_lockout(&mut self, departed: &BTreeSet<String>, active: &BTreeSet<String>, now: u64) {
        let authority = self.keyring().signer.kubernetes.name.clone();
        let (is_rotating, nodes) = (self.state.rotation.is_some(), &mut self.lockout.nodes);
        nodes.retain(|name, it| !active.contains(name) && (is_rotating || it.authority == authority));
        let mut has_new = false;
        for name in departed.difference(active) {
            if nodes.contains_key(name) {
                continue;
            }
            if nodes.len() >= NODES_MAX {
                let removed = nodes.iter().filter(|(name, _)| !departed.contains(*name));
                let Some((oldest, _)) = removed.min_by_key(|(_, it)| it.at) else {
                    break;
                };
                nodes.remove(&oldest.clone());
            }
            let authority = authority.clone();
            nodes.insert(name.clone(), Departure { at: now, authority });
            has_new = true;
        }
        if has_new {
            self.lockout.token_replaced_at = now.max(self.lockout.token_replaced_at + 1);
        }
        self.update_member_hosts();
    }

    fn update_member_hosts(&mut self) {
        let (state, hosts) = (&self.state, &mut self.lockout.member_hosts);
        // A rotation cannot be cancelled, and no program has its keys yet.
        let begins_anew = state.rotation.is_some_and(|it| {
            let replaces_all = it.keys.authorities && it.keys.service_account && it.keys.secrets;
            replaces_all && it.stage == Stage::Trust && !it.is_rolled_out
        });
        hosts.retain(|(agent, _)| !begins_anew || state.active().any(|it| it.agent == *agent));
        for member in state.active() {
            match hosts.iter_mut().find(|(agent, _)| *agent == member.agent) {
                Some((_, ip)) => *ip = member.ip,
                None => hosts.push((member.agent.clone(), member.ip)),
            }
        }
        if hosts.len() > MEMBER_HOSTS_MAX
            && let Some(oldest) = (hosts.iter()).position(|(agent, _)| state.active().all(|it| it.agent != *agent))
        {
            hosts.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Rotation;

    fn record() -> Record {
        Record::placeholder("kubernetes-prod-1", "prod", "kubernetes").unwrap()
    }

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|it| (*it).to_owned()).collect()
    }

    #[test]
    fn each_departure_ends_the_token_once_and_a_return_does_not_revive_it() {
        let mut record = record();
        let mut step = |departed, active| {
            record.update_lockout(&names(departed), &names(active), 100);
            (record.lockout.nodes.contains_key("a"), record.bootstrap_token())
        };
        let first = step(&["a"], &["a"]);
        let second = step(&["a"], &[]);
        assert!(!first.0 && second.0 && first.1 != second.1);
        assert_eq!(step(&["a"], &[]), second);
        assert_eq!(step(&[], &["b"]), second);
        assert_eq!(step(&[], &["a"]), (false, second.1.clone()));
        assert!(![first.1, second.1].contains(&step(&["a"], &[]).1));
    }

    #[test]
    fn a_node_is_locked_out_until_its_authority_is_no_longer_accepted() {
        let (mut record, none) = (record(), names(&[]));
        record.update_lockout(&names(&["before"]), &none, 100);
        let keys = serde_json::from_str(r#"{"authorities": true}"#).unwrap();
        record.next_secrets = Some(record.secrets.rotated(keys).unwrap());
        record.state.rotation = Some(Rotation {
            stage: Stage::Issue,
            ..Rotation::new(keys, false)
        });
        record.update_lockout(&names(&["during"]), &none, 200);
        assert_eq!(record.lockout.nodes.len(), 2);
        (record.secrets, record.state.rotation) = (record.next_secrets.take().unwrap(), None);
        record.update_lockout(&none, &none, 300);
        assert_eq!(Vec::from_iter(record.lockout.nodes.keys()), ["during"]);
    }

    #[test]
    fn a_full_list_settles_and_makes_room_once_nodes_are_removed() {
        let (mut record, none) = (record(), names(&[]));
        let departed = BTreeSet::from_iter((0..=NODES_MAX).map(|it| format!("{it:04}")));
        record.update_lockout(&departed, &none, 100);
        let full = record.lockout.clone();
        record.update_lockout(&departed, &none, 200);
        assert_eq!(record.lockout, full);
        record.update_lockout(&names(&["1000"]), &none, 300);
        assert!(record.lockout.nodes.len() == NODES_MAX && record.lockout.nodes.contains_key("1000"));
    }
}
