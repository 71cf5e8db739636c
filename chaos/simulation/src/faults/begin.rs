//! What each kind of fault does when it begins.

use std::time::Duration;

use anyhow::Result;
use chaos::conditions::Conditions;
use chaos::fault::{FaultKind, PartialPartition};
use chaos::lifecycle::Operation;
use replicated_log::Control;

use super::conditions::pairs;
use super::{Begun, Undo};
use crate::cluster::{RAFT_PORT, millis};
use crate::network::HostId;
use crate::plan::{Fault, Span};
use crate::random::Random;
use crate::run::Run;

/// By then the command has its outcome, even if the leader has accepted a transfer that fails.
const TRANSFER_MILLIS: u64 = 16_000;
/// By then a new master has asked for its promotion.
const JOIN_MILLIS: u64 = 2_000;

fn on_each(hosts: Vec<HostId>, undo: fn(HostId) -> Undo) -> Begun {
    let undo = hosts.iter().copied().map(undo).collect();
    (hosts, String::new(), undo)
}

fn at_once(host: HostId) -> Begun {
    (vec![host], String::new(), Vec::new())
}

impl Run {
    /// `None` when there is nothing to do it to.
    pub(super) fn begin(&mut self, fault: &Fault, victim: HostId, random: &mut Random) -> Result<Option<Begun>> {
        Ok(Some(match fault.kind {
            kind if kind.is_basic() => return self.begin_basic(fault, victim, random),
            kind if kind.is_partial() => {
                let partial = self.draw_partial(kind, random);
                let targets = self.set_partial(fault.number, partial, true);
                (targets, partial.to_string(), vec![Undo::Partial(fault.number, partial)])
            }
            FaultKind::HostOutage => self.cut_power(fault, vec![victim], random),
            FaultKind::IsolatedMasters => {
                let machines = Vec::from_iter(self.hosts.machines.clone());
                let (_, _, undo) = self.cut(Vec::new(), pairs(&machines, &self.hosts.users()));
                (self.hosts.users(), String::new(), undo)
            }
            FaultKind::DamagedEntries => on_each(self.damage_entries(victim, random), Undo::Start),
            FaultKind::LatentDamage => {
                self.wear_out(fault, victim);
                (
                    vec![victim],
                    self.damage_file(victim, random),
                    vec![Undo::Scrub(victim)],
                )
            }
            FaultKind::FlippedMemory => return Ok(self.flip_memory(victim, random)?.then(|| at_once(victim))),
            FaultKind::HoldVersion => {
                self.control(Control::HoldVersion)?;
                (
                    vec![self.hosts.observer],
                    String::new(),
                    vec![Undo::Control(Control::ReleaseVersion)],
                )
            }
            FaultKind::PauseAutopilot => {
                self.control(Control::Pause)?;
                (Vec::new(), String::new(), vec![Undo::Control(Control::Resume)])
            }
            FaultKind::ReplaceAllMasters => return Ok(self.replace_all().map(|old| (old, String::new(), Vec::new()))),
            // That operator restores by itself, and its checks have to know.
            FaultKind::Restore if self.plan.operations().is_some() => return Ok(None),
            FaultKind::Restore => {
                self.back_up()?;
                (Vec::new(), String::new(), vec![Undo::Restore(random.percent(40))])
            }
            FaultKind::UnmountedVolume => return Ok(self.unmount(victim)?.then(|| on_each(vec![victim], Undo::Mount))),
            FaultKind::OldImage if self.roll_back_followers(fault)? => return Ok(None),
            FaultKind::OldImage => {
                return Ok(self
                    .roll_back(victim, random)
                    .then(|| on_each(vec![victim], Undo::Start)));
            }
            FaultKind::ForgottenProcess if random.percent(50) && self.restore_during_outage(victim)? => {
                (vec![victim], "in an outage".to_owned(), vec![Undo::ReturnOldMasters])
            }
            FaultKind::ForgottenProcess => {
                return Ok(self
                    .forget_process(victim, random)?
                    .then(|| on_each(vec![victim], Undo::StopForgotten)));
            }
            FaultKind::OutdatedFlags => (
                vec![victim],
                self.start_with_outdated_flags(victim, random)?,
                vec![Undo::Flags(victim)],
            ),
            other => anyhow::bail!("the simulation cannot inject '{other}'"),
        }))
    }

    #[expect(
        clippy::too_many_lines,
        reason = "one arm for each kind of fault; splitting it would hide that none is left out"
    )]
    fn begin_basic(&mut self, fault: &Fault, victim: HostId, random: &mut Random) -> Result<Option<Begun>> {
        let members = self.running();
        Ok(Some(match fault.kind {
            FaultKind::Kill => {
                self.kill(victim);
                on_each(vec![victim], Undo::Start)
            }
            FaultKind::KillAll => {
                members.iter().for_each(|member| self.kill(*member));
                on_each(members, Undo::Start)
            }
            FaultKind::Stop => {
                self.ask_to_stop(victim);
                on_each(vec![victim], Undo::Start)
            }
            FaultKind::Upgrade => {
                self.machines
                    .iter_mut()
                    .for_each(|machine| machine.config.supported_version = master_core::version::SUPPORTED);
                self.rolling_restart.extend(self.members());
                (self.members(), String::new(), Vec::new())
            }
            FaultKind::Pause => {
                let victims = if fault.span == Span::Brief && random.percent(10) {
                    members
                } else {
                    vec![victim]
                };
                victims
                    .iter()
                    .for_each(|victim| self.scheduler.set_paused(*victim, true));
                on_each(victims, Undo::Resume)
            }
            // The operator pauses real agents itself, so this cuts one off instead.
            FaultKind::AgentPause if !self.agents.machines.is_empty() => {
                let host = random.one_of(&self.agents.machines).host;
                let mut links = pairs(&[host], &members);
                match random.between(0, 3) {
                    0 => links.retain(|(from, _)| *from == host),
                    1 => links.retain(|(_, to)| *to == host),
                    _ => {}
                }
                self.cut(vec![host], links)
            }
            FaultKind::AgentPause | FaultKind::FrameworkKill if self.plan.workloads.is_empty() => return Ok(None),
            FaultKind::AgentPause => {
                self.scheduler.set_paused(self.hosts.hollow, true);
                on_each(vec![self.hosts.hollow], Undo::Resume)
            }
            FaultKind::AgentKill => {
                let number = random.next_u64();
                if !self.load.kill_agent(&self.scheduler, number)? {
                    return Ok(None);
                }
                (vec![self.hosts.hollow], String::new(), vec![Undo::StartAgent(number)])
            }
            FaultKind::FrameworkKill => {
                self.load.kill_framework(random.next_u64());
                at_once(self.hosts.clients)
            }
            FaultKind::Partition | FaultKind::PartitionOneWay | FaultKind::Duplicate if members.len() < 2 => {
                return Ok(None);
            }
            FaultKind::Partition if members.len() > 2 && random.percent(25) => self.strand(victim, random),
            FaultKind::Partition => {
                let alone = usize::try_from(random.between(1, (members.len() as u64 / 2).max(1))).unwrap_or(1);
                let mut left = vec![victim];
                left.extend(
                    members
                        .iter()
                        .copied()
                        .filter(|member| *member != victim)
                        .take(alone - 1),
                );
                let right: Vec<HostId> = members
                    .iter()
                    .copied()
                    .filter(|member| !left.contains(member))
                    .collect();
                let links = pairs(&left, &right);
                self.cut(left, links)
            }
            FaultKind::PartitionOneWay => self.one_way(victim, random),
            FaultKind::PartitionRing => match members.len() {
                0..3 => return Ok(None),
                // A ring of three has every link.
                count if count == 3 || random.percent(30) => self.chain(victim),
                _ => self.cut_partly(members.clone(), &members, PartialPartition::Ring),
            },
            FaultKind::PartitionMajorityRing if members.len() < 3 => return Ok(None),
            FaultKind::PartitionMajorityRing => {
                self.cut_partly(members.clone(), &members, PartialPartition::MajorityRing)
            }
            FaultKind::PartitionClients => {
                let leader = self.leader().unwrap_or(victim);
                self.cut(vec![leader], pairs(&[leader], &self.hosts.users()))
            }
            FaultKind::Delay => self.delay(fault, victim, random),
            FaultKind::Reorder => {
                let most = random.between(20, 120);
                self.scatter(fault, victim, most, &Conditions::slow(millis(2 * most), Duration::ZERO))
            }
            FaultKind::Loss => self.loss(fault, victim, random),
            FaultKind::Duplicate => {
                self.net.record(RAFT_PORT);
                self.net
                    .reset(|me, peer| members.contains(&me) && members.contains(&peer));
                (members, String::new(), vec![Undo::Replay])
            }
            FaultKind::Reset => {
                let leader = self.leader().unwrap_or(victim);
                let ends = self.net.reset(|me, peer| me == leader || peer == leader);
                (vec![leader], format!("{ends} ends"), Vec::new())
            }
            FaultKind::ClockJump => {
                let millis = self.clock_error(3_600_000, random);
                self.machines[victim].clock.jump(millis * 1_000);
                (vec![victim], format!("{millis} ms"), vec![Undo::Clock(victim)])
            }
            FaultKind::ClockSkew => {
                let millionths = self.clock_error(200_000, random);
                self.machines[victim].clock.skew(millionths);
                (
                    vec![victim],
                    format!("{millionths} millionths"),
                    vec![Undo::Clock(victim)],
                )
            }
            // What the leader has sent last reaches the agents after they have moved to its successor.
            FaultKind::Transfer
                if let Some(leader) = self.leader()
                    && random.percent(50) =>
            {
                self.transfer(None, millis(random.between(20, 400)))?;
                self.net
                    .hold(leader, self.hosts.hollow, millis(random.between(500, 2_500)));
                self.counters.add("membership/transfer-with-late-messages", 1);
                (vec![leader], "its messages to agents are late".to_owned(), Vec::new())
            }
            FaultKind::Transfer => {
                self.kill_follower_before(fault, TRANSFER_MILLIS)?;
                self.transfer(self.successor(random), Duration::ZERO)?;
                at_once(victim)
            }
            FaultKind::AddMember => {
                self.kill_follower_before(fault, JOIN_MILLIS)?;
                return Ok(self.add_member(random)?.map(at_once));
            }
            FaultKind::RemoveMember => return Ok(self.remove_member(victim)?.then(|| at_once(victim))),
            FaultKind::ReplaceMember => return Ok(self.replace(victim)?.then(|| at_once(victim))),
            FaultKind::Wipe => {
                self.wipe(victim);
                on_each(vec![victim], Undo::Start)
            }
            FaultKind::Snapshot => {
                self.take_snapshot(victim)?;
                at_once(victim)
            }
            // Only if the whole rack loses power is what a majority forgot gone for good.
            FaultKind::DiskLost if random.percent(50) => self.cut_power(fault, members, random),
            FaultKind::DiskLost => self.cut_power(fault, vec![victim], random),
            FaultKind::DiskError => (vec![victim], self.fail_disk(victim, random).to_owned(), Vec::new()),
            FaultKind::DiskFull => {
                self.machines[victim].store.set_full(true);
                on_each(vec![victim], Undo::Space)
            }
            FaultKind::DiskSlow => self.slow_disks(fault, victim, random),
            FaultKind::Corrupt => (vec![victim], self.corrupt(victim, random), vec![Undo::Start(victim)]),
            other => anyhow::bail!("'{other}' is not a basic fault"),
        }))
    }

    /// Restored masters must not be behind their predecessors; see docs/operating/backup.md.
    fn clock_error(&self, most: u64, random: &mut Random) -> i64 {
        let restores = self
            .plan
            .operations()
            .is_some_and(|it| it.operations.contains(&Operation::Restore));
        random.between(0, most) as i64 * if restores || random.percent(50) { -1 } else { 1 }
    }
}
