//! The machines that have left a cluster with its credentials on their disks. No I/O; `cluster/lockout.rs` enforces it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::Record;
use crate::state::Stage;

/// The API servers compare each write of a node with all of them.
pub(crate) const NODES_MAX: usize = 1000;
const MEMBER_HOSTS_MAX: usize = 100;
/// A kubelet needs its certificate to learn that its pods are deleted. It keeps that for so long if its Node stays.
const REMOVAL_SECONDS: u64 = 60;

/// It is in the record, so that a restore of etcd cannot undo it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lockout {
    /// By the Node's name, until an agent of that name is back, or the authority has ended.
    pub(crate) nodes: BTreeMap<String, Departure>,
    /// When the bootstrap token, which every node has, was last replaced for a departure; 0 if never. Each node's certificate
    /// has the value from the time of its issue, as its *epoch*.
    pub(crate) token_replaced_at: u64,
    /// By the Node's name. An entry outlasts the return of that name, and ends with its authority.
    pub(crate) revoked: BTreeMap<String, Revocation>,
    /// All API servers have the revocations up to this number.
    enforced: u64,
    /// The machines that have left after running a member, by agent, until all keys are rotated or their disks are safe.
    pub(crate) exposed: BTreeMap<String, Ipv4Addr>,
    /// The agents that have run a member since all keys were rotated, with their addresses. The oldest is first.
    pub(crate) member_hosts: Vec<(String, Ipv4Addr)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) at: u64,
    /// The name of the newest authority from which it can have a certificate.
    authority: String,
    /// It has its [`Revocation`].
    #[serde(default)]
    is_revoked: bool,
}

/// The API servers reject the certificates of a name from before an epoch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Revocation {
    pub(crate) epoch: u64,
    /// Counts the revocations, several of which can have one epoch.
    number: u64,
    /// See [`Departure::authority`].
    authority: String,
    /// That of the kubelet that another one has displaced; empty after a departure.
    pub(crate) boot_id: String,
}

/// What [`Record::update_lockout`] goes by.
#[derive(Default)]
pub(crate) struct Machines {
    /// The names of the Nodes whose machines have left.
    pub(crate) departed: BTreeSet<String>,
    /// Those of the active agents.
    pub(crate) active: BTreeSet<String>,
    /// Those for which a kubelet without a certificate asks for one, each with the boot id of the kubelet that had the name.
    pub(crate) displaced: BTreeMap<String, String>,
    /// The agents that are gone or revoked.
    pub(crate) left: BTreeSet<String>,
    /// All API servers run with the record as it is.
    pub(crate) is_api_current: bool,
}

impl Lockout {
    /// Whether a new holder of this name is safe from the former ones.
    pub(crate) fn is_enforced(&self, name: &str) -> bool {
        self.revoked.get(name).is_none_or(|it| it.number <= self.enforced)
    }

    fn replace_token(&mut self, now: u64) {
        self.token_replaced_at = now.max(self.token_replaced_at + 1);
    }

    fn revoke(&mut self, name: &str, authority: &str, boot_id: &str) {
        let numbers = self.revoked.values().map(|it| it.number);
        let revocation = Revocation {
            epoch: self.token_replaced_at,
            number: numbers.fold(self.enforced, u64::max) + 1,
            authority: authority.to_owned(),
            boot_id: boot_id.to_owned(),
        };
        self.revoked.insert(name.to_owned(), revocation);
        if self.revoked.len() > NODES_MAX
            && let Some((oldest, _)) = self.revoked.iter().min_by_key(|(_, it)| it.number)
        {
            self.revoked.remove(&oldest.clone());
        }
    }

    /// Errors: one of them is not among the [`Lockout::exposed`].
    pub(crate) fn declare_safe(&mut self, addresses: &BTreeSet<Ipv4Addr>) -> Result<(), String> {
        if let Some(other) = addresses.iter().find(|ip| self.exposed.values().all(|it| it != *ip)) {
            return Err(format!(
                "--safe_disks: no machine at {other} has left after running a member"
            ));
        }
        for (agent, _) in self.exposed.extract_if(.., |_, ip| addresses.contains(ip)) {
            self.member_hosts.retain(|(other, _)| *other != agent);
        }
        Ok(())
    }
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

    /// Locks out the machines that have left, revokes their certificates, and lets their names return once that is in force.
    pub(crate) fn update_lockout(&mut self, machines: &Machines, now: u64) {
        let Machines { departed, active, .. } = machines;
        let authority = self.keyring().signer.kubernetes.name.clone();
        let (is_rotating, lockout) = (self.state.rotation.is_some(), &mut self.lockout);
        if machines.is_api_current {
            lockout.enforced = lockout
                .revoked
                .values()
                .map(|it| it.number)
                .fold(lockout.enforced, u64::max);
        }
        let is_accepted = |issuer: &str| is_rotating || issuer == authority;
        lockout.revoked.retain(|_, it| is_accepted(&it.authority));
        for (name, mut departure) in std::mem::take(&mut lockout.nodes) {
            if !is_accepted(&departure.authority)
                || (departure.is_revoked && active.contains(&name) && lockout.is_enforced(&name))
            {
                continue;
            }
            if !departure.is_revoked && (!departed.contains(&name) || now > departure.at + REMOVAL_SECONDS) {
                lockout.revoke(&name, &departure.authority, "");
                departure.is_revoked = true;
            }
            lockout.nodes.insert(name, departure);
        }
        for (name, boot_id) in &machines.displaced {
            if lockout.revoked.get(name).is_none_or(|it| it.boot_id != *boot_id) {
                lockout.replace_token(now);
                lockout.revoke(name, &authority, boot_id);
            }
        }
        let nodes = &mut lockout.nodes;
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
            let departure = Departure {
                at: now,
                authority: authority.clone(),
                is_revoked: false,
            };
            nodes.insert(name.clone(), departure);
            has_new = true;
        }
        if has_new {
            lockout.replace_token(now);
        }
        self.update_member_hosts(&machines.left);
    }

    fn update_member_hosts(&mut self, left: &BTreeSet<String>) {
        let (state, hosts, exposed) = (&self.state, &mut self.lockout.member_hosts, &mut self.lockout.exposed);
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
        exposed.retain(|_, _| !begins_anew);
        let room = MEMBER_HOSTS_MAX.saturating_sub(exposed.len());
        exposed.extend(
            hosts
                .iter()
                .filter(|(agent, _)| left.contains(agent))
                .take(room)
                .cloned(),
        );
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

    fn machines(departed: &[&str], active: &[&str]) -> Machines {
        let names = |names: &[&str]| names.iter().map(|it| (*it).to_owned()).collect();
        Machines {
            departed: names(departed),
            active: names(active),
            ..Machines::default()
        }
    }

    #[test]
    fn each_departure_ends_the_token_once_and_a_return_does_not_revive_it() {
        let mut record = record();
        let mut step = |departed, active| {
            let machines = Machines {
                is_api_current: true,
                ..machines(departed, active)
            };
            record.update_lockout(&machines, 100);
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
    fn a_name_returns_only_once_the_api_servers_reject_its_former_certificates() {
        let (mut record, mut back) = (record(), machines(&[], &["a"]));
        for now in [100, 100 + REMOVAL_SECONDS] {
            record.update_lockout(&machines(&["a"], &[]), now);
            assert!(
                record.lockout.revoked.is_empty(),
                "its kubelet is still stopping its pods"
            );
        }
        for is_api_current in [true, false] {
            back.is_api_current = is_api_current;
            record.update_lockout(&back, 200);
            assert!(record.lockout.nodes.contains_key("a") && !record.lockout.is_enforced("a"));
        }
        back.is_api_current = true;
        record.update_lockout(&back, 200);
        assert!(record.lockout.nodes.is_empty() && record.lockout.revoked["a"].epoch == 100);
    }

    #[test]
    fn a_kubelet_that_is_displaced_without_a_departure_loses_its_certificate_and_token_once() {
        let (mut record, mut found) = (record(), machines(&[], &["a"]));
        let epochs = [("first", 100), ("first", 200), ("second", 300)].map(|(boot_id, now)| {
            found.displaced = [("a".to_owned(), boot_id.to_owned())].into();
            record.update_lockout(&found, now);
            (record.lockout.revoked["a"].epoch, record.lockout.token_replaced_at)
        });
        assert_eq!(epochs, [(100, 100), (100, 100), (300, 300)]);
    }

    #[test]
    fn a_node_is_locked_out_until_its_authority_is_no_longer_accepted() {
        let mut record = record();
        record.update_lockout(&machines(&["before"], &[]), 100);
        let keys = serde_json::from_str(r#"{"authorities": true}"#).unwrap();
        record.next_secrets = Some(record.secrets.rotated(keys).unwrap());
        record.state.rotation = Some(Rotation {
            stage: Stage::Issue,
            ..Rotation::new(keys, false)
        });
        record.update_lockout(&machines(&["during"], &[]), 200);
        assert_eq!(record.lockout.nodes.len(), 2);
        (record.secrets, record.state.rotation) = (record.next_secrets.take().unwrap(), None);
        record.update_lockout(&Machines::default(), 300);
        assert_eq!(Vec::from_iter(record.lockout.nodes.keys()), ["during"]);
        assert_eq!(Vec::from_iter(record.lockout.revoked.keys()), ["during"]);
    }

    #[test]
    fn a_members_host_is_exposed_beyond_its_agent_until_its_disk_is_safe() {
        let (mut record, mut found, ip) = (record(), Machines::default(), Ipv4Addr::LOCALHOST);
        (record.lockout.member_hosts, found.left) = (vec![("S1".to_owned(), ip)], ["S1".to_owned()].into());
        record.update_lockout(&found, 100);
        record.update_lockout(&Machines::default(), 200);
        assert_eq!(record.lockout.exposed["S1"], ip);
        record.lockout.declare_safe(&[ip].into()).unwrap();
        record.update_lockout(&found, 300);
        assert!(record.lockout.exposed.is_empty() && record.lockout.declare_safe(&[ip].into()).is_err());
    }

    #[test]
    fn a_full_list_settles_and_makes_room_once_nodes_are_removed() {
        let (mut record, mut all) = (record(), Machines::default());
        all.departed.extend((0..=NODES_MAX).map(|it| format!("{it:04}")));
        record.update_lockout(&all, 100);
        let full = record.lockout.clone();
        record.update_lockout(&all, 101);
        assert_eq!(record.lockout, full);
        record.update_lockout(&machines(&["1000"], &[]), 300);
        assert!(record.lockout.nodes.len() == NODES_MAX && record.lockout.nodes.contains_key("1000"));
        record.update_lockout(&Machines::default(), 300);
        assert!(record.lockout.revoked.len() == NODES_MAX && record.lockout.revoked.contains_key("1000"));
    }
}
