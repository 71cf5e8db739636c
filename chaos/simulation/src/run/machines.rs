//! Starts and stops masters, as an operator and a service manager do.

use std::rc::Rc;

use anyhow::Result;
use seams::Peek;

use super::Run;
use crate::checks::{MASTER_LIVES, RESTORE_FINAL};
use crate::cluster::{Ended, Process};
use crate::excuses::{OUTNUMBERED, SECOND_CLUSTER};
use crate::network::HostId;
use crate::time::{MILLISECOND, now_micros};

/// After this time the service manager starts a master that has exited.
const RESTART_AFTER: u64 = 400 * MILLISECOND;

impl Run {
    /// Machines that are members, whether their master runs or not.
    pub(crate) fn members(&self) -> Vec<HostId> {
        self.hosts
            .machines
            .clone()
            .filter(|host| self.machines[*host].is_member)
            .collect()
    }

    /// Members that have a process.
    pub(crate) fn running(&self) -> Vec<HostId> {
        let mut hosts = self.members();
        hosts.retain(|host| self.machines[*host].process.is_some());
        hosts
    }

    /// The member that claims to lead in the highest term, preferably of the current cluster.
    pub(crate) fn leader(&self) -> Option<HostId> {
        let leaders = self.members().into_iter().filter(|host| self.machines[*host].leads());
        leaders.max_by_key(|host| {
            let machine = &self.machines[*host];
            (self.checks.identity.is_current(machine), machine.status.term)
        })
    }

    pub(crate) fn host_of(&self, node: u64) -> Option<HostId> {
        self.machines.iter().position(|it| it.is_member && it.node() == node)
    }

    /// Starts the master of a machine if its service is enabled and none runs there.
    pub(crate) fn start(&mut self, host: HostId) -> Result<()> {
        let machine = &mut self.machines[host];
        machine.restart_at = None;
        let is_enabled = machine.is_member || (machine.is_forgotten && !self.faults.restore.is_away(host));
        if !is_enabled || machine.process.is_some() {
            return Ok(());
        }
        let process = Rc::new(Process {
            started_at: now_micros(),
            ..Process::default()
        });
        (machine.process, machine.events) = (Some(process.clone()), Default::default());
        machine.starts += 1;
        let config = machine.outdated_config.as_ref().unwrap_or(&machine.config).clone();
        tracing::info!(node_id = config.node_id, "starting m{}", host + 1);
        self.trace
            .numbers(now_micros(), "started", &[host as u64, machine.starts]);
        self.scheduler.start(host, self.plan.master_sleep_max())?;
        self.scheduler.spawn(host, process.run(config, machine.seams.clone()))
    }

    /// The master of a machine dies at once, and is not restarted.
    pub(crate) fn kill(&mut self, host: HostId) {
        self.count(host);
        self.note_reached(host);
        let machine = &mut self.machines[host];
        (machine.restart_at, machine.well_since) = (None, None);
        if let Some(process) = machine.process.take() {
            machine.stopped_at = now_micros();
            process.master.take();
            self.trace.numbers(now_micros(), "killed", &[host as u64]);
            self.scheduler.kill(host);
            self.lose_witness(host);
        }
    }

    /// The sampler is not told of every step of the log.
    pub(crate) fn note_reached(&mut self, host: HostId) {
        let machine = &mut self.machines[host];
        if self.checks.identity.is_current(machine)
            && let Some(process) = &machine.process
            && let Some((_, status)) = &*process.master.borrow()
        {
            machine.reached.advance(&status.peek());
        }
    }

    /// Adds up what a master has counted, which dies with it.
    pub(super) fn count(&self, host: HostId) {
        let Some(master) = self.machines[host].master() else {
            return;
        };
        for (name, count) in master.counters() {
            self.counters.add(&name, count);
        }
        for (event, count) in master.log_counters().all() {
            self.counters.add(&format!("raft/{}", event.name()), count);
        }
    }

    /// Like SIGTERM.
    pub(crate) fn ask_to_stop(&self, host: HostId) {
        if let Some(process) = self.machines[host]
            .process
            .as_ref()
            .filter(|it| !it.is_stopping.replace(true))
        {
            self.count(host);
            process.stop.notify_one();
        }
    }

    /// Cuts a machine off all others, or connects it again.
    pub(crate) fn power(&self, host: HostId, on: bool) {
        for other in self.net.hosts().filter(|other| *other != host) {
            for (from, to) in [(host, other), (other, host)] {
                match on {
                    true => self.net.open(from, to),
                    false => self.net.close(from, to),
                }
            }
        }
    }

    /// Takes a snapshot on a machine, which purges its log.
    pub(crate) fn take_snapshot(&self, host: HostId) -> Result<()> {
        let Some(master) = self.machines[host].master() else {
            return Ok(());
        };
        let counters = self.counters.clone();
        self.scheduler.spawn(host, async move {
            counters.add("log/snapshot-asked", master.snapshot().await.is_ok().into());
        })
    }

    /// Judges a master that has exited, and restarts it.
    pub(super) fn supervise(&mut self, host: HostId) -> Result<()> {
        let (machine, now) = (&self.machines[host], now_micros());
        if machine.restart_at.is_some_and(|at| at <= now) {
            return self.start(host);
        }
        // A repair retries after errors of the disk, but no process outlives a loss of power.
        if let Some(process) = &machine.process
            && machine.store.has_lost_power()
            && process.repair.progress().is_some()
        {
            process.ended.set(Some(Ended::Failed("the power is gone".to_owned())));
        }
        let Some((ended, restarts_itself)) = machine
            .process
            .as_ref()
            .and_then(|it| Some((it.ended.take()?, it.repair.needs_restart())))
        else {
            return Ok(());
        };
        let node = machine.node();
        tracing::info!(node_id = node, ?ended, "exited");
        self.trace.text(now, "ended", &format_args!("node {node}: {ended:?}"));
        match &ended {
            // An orderly stop may overtake the failure of a quarantined master.
            Ended::Stopped if restarts_itself && self.may_fail(host) => {
                self.counters.add("master/failed-after-fault", 1)
            }
            Ended::Stopped => self.counters.add("master/stopped", 1),
            _ if self.may_fail(host) => self.counters.add("master/failed-after-fault", 1),
            Ended::Refused(reason) | Ended::Failed(reason)
                if reason.contains("belongs to cluster id") && self.oracle.excuses.is_in_force(SECOND_CLUSTER) =>
            {
                self.oracle.excuses.note(OUTNUMBERED, MASTER_LIVES)
            }
            Ended::Refused(reason) if reason.starts_with("joining the cluster") => {
                self.counters.add("master/join-failed", 1)
            }
            Ended::Refused(reason) | Ended::Failed(reason) if !self.faults.restore.returned().is_empty() => {
                self.oracle.violated(
                    RESTORE_FINAL,
                    format!("node {node} exits beside the old masters: {reason}"),
                )
            }
            Ended::Refused(reason) => self
                .oracle
                .violated("master-starts", format!("node {node} does not start: {reason}")),
            Ended::Failed(reason) => self
                .oracle
                .violated(MASTER_LIVES, format!("node {node} failed: {reason}")),
        }
        self.kill(host);
        let machine = &mut self.machines[host];
        machine.may_be_torn |= machine.store.has_lost_power();
        machine.last_exit = format!("{ended:?}");
        // If no other member has its initial state, it cannot tell the loss of its data from a restore. The operator can.
        if !restarts_itself
            && machine.last_exit.contains("without an initial state")
            && self.checks.identity.is_named_in(&machine.last_exit)
        {
            machine.config.initial_state = None;
        }
        // The operator repeats a join that has failed, with the addresses of today.
        if machine.last_exit.contains("joining the cluster")
            && !machine.config.join.is_empty()
            && !self.checks.quorum.lists(node)
        {
            self.machines[host].config.join = self.other_raft_addresses(host);
        }
        let machine = &mut self.machines[host];
        if ended != Ended::Stopped || !self.faults.will_start(host) {
            machine.restart_at = Some(if restarts_itself { now } else { now + RESTART_AFTER });
        }
        Ok(())
    }

    /// The next master is stopped when all serve.
    pub(super) fn continue_rolling_restart(&mut self) {
        let serves = |host: &HostId| {
            let machine = &self.machines[*host];
            machine.master().is_some() && machine.process.as_ref().is_some_and(|it| !it.is_stopping.get())
        };
        if !self.rolling_restart.is_empty()
            && self.members().iter().all(serves)
            && let Some(host) = self.rolling_restart.pop_front()
        {
            self.ask_to_stop(host);
        }
    }
}
