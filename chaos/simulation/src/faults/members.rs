//! The operator changes who is a member.

use anyhow::Result;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::commands::RETRY_PAUSE;
use crate::checks::Severity;
use crate::network::HostId;
use crate::random::Random;
use crate::run::Run;
use crate::time::now_micros;

/// Voters below which none is removed.
const VOTERS_MIN: usize = 3;

/// A member that is on its way out. Dropping this ends the attempts.
#[derive(Debug)]
pub(super) struct Removal {
    host: HostId,
    is_replaced: bool,
    done: oneshot::Receiver<()>,
}

impl Run {
    pub(crate) fn is_leaving(&self, host: HostId) -> bool {
        self.faults.removals.iter().any(|removal| removal.host == host)
    }

    /// Whether the master of a machine has its role or has left, and nothing that a fault began is still to happen to it.
    pub(crate) fn is_settled(&self, host: HostId) -> bool {
        self.is_ready(host) && !self.faults.replacement.old.contains(&host)
    }

    /// The same, although it may still have to be replaced.
    pub(super) fn is_ready(&self, host: HostId) -> bool {
        let machine = &self.machines[host];
        let is_pending = self.is_leaving(host)
            || self.rolling_restart.contains(&host)
            || self.faults.commands.is_scrubbing(host)
            || machine.harm.is_some()
            || machine.process.as_ref().is_some_and(|it| it.is_stopping.get());
        let (status, node) = (&machine.status, machine.node());
        let may_be_learner = machine.config.spare || machine.config.is_learner || self.checks.quorum.was_swapped(node);
        let has_role = status.voters.contains_key(&node) || (may_be_learner && status.learners.contains_key(&node));
        !machine.is_member || (!is_pending && has_role && !status.is_joint && machine.master().is_some())
    }

    /// The members that were started as voters, and are not on their way out.
    pub(super) fn intended_voters(&self) -> Vec<HostId> {
        let mut hosts = self.members();
        hosts.retain(|host| {
            !self.is_leaving(*host) && !self.machines[*host].config.spare && !self.machines[*host].config.is_learner
        });
        hosts
    }

    pub(super) fn idle_machine(&self) -> Option<HostId> {
        self.machines.iter().position(|it| !it.is_member && !it.is_forgotten)
    }

    /// Promotes a learner, or starts a new voter.
    pub(super) fn add_member(&mut self, random: &mut Random) -> Result<Option<HostId>> {
        self.faults.members_change();
        let learner = self
            .members()
            .into_iter()
            .find(|host| self.machines[*host].config.is_learner);
        if let Some(host) = learner.filter(|_| random.percent(60)) {
            self.machines[host].wants_vote_since.get_or_insert(now_micros());
            let (admin, counters, node) = (self.admin(), self.counters.clone(), self.machines[host].node());
            self.observe(async move { counters.add("membership/promoted", admin.promote(node).await.is_ok().into()) })?;
            return Ok(None);
        }
        let Some(host) = self.idle_machine() else {
            return Ok(None);
        };
        self.join(host, (false, false))?;
        Ok(Some(host))
    }

    /// Starts a new member, perhaps with `--spare` or as a learner.
    pub(super) fn join(&mut self, host: HostId, role: (bool, bool)) -> Result<()> {
        let others = self.other_raft_addresses(host);
        let machine = &mut self.machines[host];
        machine.reinstall();
        machine.is_member = true;
        (machine.config.spare, machine.config.is_learner) = role;
        (machine.config.node_id, machine.config.join) = (self.faults.next_node, others);
        machine.config.hold_cluster_version = false;
        machine.wants_vote_since = (role == (false, false)).then(now_micros);
        self.faults.next_node += 1;
        self.start(host)
    }

    pub(crate) fn other_raft_addresses(&self, host: HostId) -> Vec<String> {
        let others = self.members().into_iter().filter(|other| *other != host);
        others.map(|other| self.machines[other].raft_address.clone()).collect()
    }

    pub(super) fn remove_member(&mut self, host: HostId) -> Result<bool> {
        let voters = self.intended_voters();
        let applies = voters.len() > VOTERS_MIN && voters.contains(&host);
        if applies {
            self.ask_to_remove(host, false)?;
        }
        Ok(applies)
    }

    pub(super) fn can_replace(&self, host: HostId) -> bool {
        !self.is_leaving(host) && self.intended_voters().iter().any(|other| *other != host)
    }

    /// A member's host is lost. It is removed, and a new member takes its address.
    pub(super) fn replace(&mut self, host: HostId) -> Result<bool> {
        let applies = self.can_replace(host);
        if applies {
            self.wipe(host);
            self.harm(host, Severity::Lost);
            self.ask_to_remove(host, true)?;
        }
        Ok(applies)
    }

    pub(super) fn ask_to_remove(&mut self, host: HostId, is_replaced: bool) -> Result<()> {
        let (admin, node, (mut removed, done)) = (self.admin(), self.machines[host].node(), oneshot::channel());
        self.faults.members_change();
        self.faults.removals.push(Removal {
            host,
            is_replaced,
            done,
        });
        let removing = async move {
            while let Err(error) = admin.remove(node).await {
                tracing::info!(%error, "a member is not removed yet");
                sleep(RETRY_PAUSE).await;
                if admin.members().await.is_ok_and(|members| members.get(node).is_none()) {
                    break;
                }
            }
        };
        self.observe(async move {
            tokio::select! {
                biased;
                () = removed.closed() => {}
                () = removing => removed.send(()).unwrap_or(()),
            }
        })
    }

    pub(super) fn complete_removals(&mut self) -> Result<()> {
        for Removal { host, is_replaced, .. } in
            Vec::from_iter(self.faults.removals.extract_if(.., |it| !it.done.is_empty()))
        {
            // A join that was in flight may have overtaken the removal. And until a restored cluster exists, only the old
            // masters can have responded.
            if self.checks.quorum.lists(self.machines[host].node()) || self.checks.identity.is_restoring() {
                self.ask_to_remove(host, is_replaced)?;
                continue;
            }
            self.counters.add("membership/removed", 1);
            let successor = self
                .idle_machine()
                .filter(|_| self.machines[host].is_forgotten)
                .unwrap_or(host);
            if successor == host {
                self.kill(host);
                (self.machines[host].is_forgotten, self.machines[host].harm) = (false, None);
            }
            let machine = &mut self.machines[host];
            machine.is_member = false;
            let role = (machine.config.spare, machine.config.is_learner);
            if is_replaced {
                self.join(successor, role)?;
                self.faults
                    .successions
                    .extend((successor != host).then_some((host, successor)));
            }
        }
        let mut successions = std::mem::take(&mut self.faults.successions);
        successions.retain(|(_, successor)| !self.is_settled(*successor));
        self.faults.successions = successions;
        Ok(())
    }
}
