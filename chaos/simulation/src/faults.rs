//! When faults begin and end. None is held back because the cluster cannot tolerate it.

mod begin;
mod commands;
mod conditions;
mod damage;
mod members;
mod mistakes;
mod remedies;
mod replacement;
mod restore;
mod series;

use anyhow::Result;
use chaos::fault::FaultKind;
use chaos::history::{FaultRecord, Record};
use replicated_log::Control;

use self::commands::Commands;
use self::conditions::{Loss, SlowDisk};
use self::members::Removal;
pub(crate) use self::mistakes::Image;
use self::replacement::Replacement;
pub(crate) use self::restore::Backups;
use self::restore::Restore;
use crate::excuses::Periods;
use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::plan::{Fault, Plan, Span};
use crate::random::{self, Random};
use crate::run::Run;
use crate::time::{MILLISECOND, SECOND, now_micros};

/// How often the disks are imaged, and backups saved, in runs whose faults need them.
const COPY_INTERVAL: u64 = 2 * SECOND;

/// The numbers of the faults that the plan lacks begin here.
const UNPLANNED: u64 = 1_000;

/// Targets and detail of a fault that has begun, and what ends it. No target stands for all masters.
type Begun = (Vec<HostId>, String, Vec<Undo>);

/// What ends a fault. Numbers are those of faults.
#[derive(Clone, Debug)]
enum Undo {
    Start(HostId),
    PowerOn(HostId),
    Resume(HostId),
    Open(HostId, HostId),
    StopLoss(u64),
    Unshape(u64),
    Partial(u64, chaos::partial::Fault),
    Replay,
    Clock(HostId),
    Space(HostId),
    Unstall(HostId),
    FastDisks(u64),
    Scrub(HostId),
    Control(Control),
    /// Whether it will be interrupted.
    Restore(bool),
    ReturnOldMasters,
    Mount(HostId),
    StopForgotten(HostId),
    Flags(HostId),
    StartAgent(u64),
}

/// A fault that has begun.
#[derive(Debug)]
pub(crate) struct Active {
    number: u64,
    pub(crate) kind: FaultKind,
    targets: Vec<HostId>,
    until: u64,
    undo: Vec<Undo>,
}

impl Active {
    /// Whether it may keep this master from doing its part in a quorum.
    pub(crate) fn affects(&self, host: HostId) -> bool {
        Mechanism::of(self.kind) != Some(Mechanism::Clock) && (self.targets.is_empty() || self.targets.contains(&host))
    }
}

#[derive(Default)]
pub(crate) struct Faults {
    /// When their phase began; `None` before and after it.
    began: Option<u64>,
    /// Each with the master whose step has triggered it.
    pending: Vec<(Fault, Option<HostId>)>,
    pub(crate) active: Vec<Active>,
    /// Faults that have ended, but whose masters do not take part yet.
    recovering: Vec<Active>,
    /// When one last began or ended.
    pub(crate) changed_at: u64,
    pub(crate) partial_ended_at: Option<u64>,
    /// The last time at which one may have kept a master from calling another.
    pub(crate) links_clear_since: u64,
    slow_disks: Vec<SlowDisk>,
    losses: Vec<Loss>,
    /// Power losses that are still to come: when, whose, and what decides what is left on the disk.
    blackouts: Vec<(u64, HostId, u64)>,
    removals: Vec<Removal>,
    /// The host of a removed member, and the other host on which its successor is still joining.
    successions: Vec<(HostId, HostId)>,
    replacement: Replacement,
    commands: Commands,
    pub(crate) restore: Restore,
    /// While half of the voters did not serve because of damage.
    pub(crate) damaged_majority: Periods,
    /// When the operator first changed who is a member.
    pub(crate) members_changed_at: Option<u64>,
    /// While a master ran with one.
    pub(crate) flipped_bits: Periods,
    /// A master got other initial members before it had a log.
    has_changed_bootstrap: bool,
    next_node: u64,
    next_number: u64,
}

impl Faults {
    fn members_change(&mut self) {
        self.members_changed_at.get_or_insert(now_micros());
    }

    pub(crate) fn new(plan: &Plan) -> Faults {
        Faults {
            pending: plan.faults.iter().map(|fault| (fault.clone(), None)).collect(),
            next_node: plan.hosts().machines.end as u64 + 1,
            next_number: UNPLANNED,
            ..Faults::default()
        }
    }

    pub(crate) fn begin(&mut self) {
        (self.began, self.changed_at) = (Some(now_micros()), now_micros());
    }

    /// Whether the end of a fault starts the master of `host`.
    pub(crate) fn will_start(&self, host: HostId) -> bool {
        let starts = |undo: &Undo| matches!(undo, Undo::Start(other) | Undo::PowerOn(other) if *other == host);
        self.active.iter().any(|fault| fault.undo.iter().any(starts))
    }

    /// A copy with a number of its own.
    fn unplanned(&mut self, fault: &Fault) -> Fault {
        self.next_number += 1;
        Fault {
            number: self.next_number,
            ..fault.clone()
        }
    }

    fn is_pending(&self, kind: FaultKind) -> bool {
        self.pending.iter().any(|(fault, _)| fault.kind == kind)
    }
}

impl Run {
    /// Begins the faults under which the cluster bootstraps.
    pub(crate) fn initial_faults(&mut self) -> Result<()> {
        self.inject_pending(|fault| fault.span == Span::Throughout)
    }

    fn inject_pending(&mut self, is_due: impl Fn(&Fault) -> bool) -> Result<()> {
        for (fault, host) in Vec::from_iter(self.faults.pending.extract_if(.., |(fault, _)| is_due(fault))) {
            self.inject(&fault, host)?;
        }
        Ok(())
    }

    /// Begins the faults that are due, and ends those that are over.
    pub(crate) fn advance_faults(&mut self) -> Result<()> {
        let now = now_micros();
        if let Some(began) = self.faults.began {
            if (now - began) % COPY_INTERVAL == 100 * MILLISECOND {
                self.make_copies()?;
            }
            self.inject_pending(|fault| fault.trigger.is_none() && began + fault.at * MILLISECOND <= now)?;
        }
        for class in self.faults.active.iter().filter_map(|fault| Mechanism::of(fault.kind)) {
            use Mechanism as M;
            self.meetings.note(class);
            if matches!(class, M::Partition | M::BadLink | M::Partial | M::PowerLoss | M::Pause) {
                self.faults.links_clear_since = now;
            }
        }
        self.end_faults(now)?;
        self.bursts(now);
        self.complete_removals()?;
        self.complete_scrubs()?;
        self.complete_transfers()?;
        self.disturb_restore()?;
        // Until its masters take part again, the liveness check must not count on them.
        while let Some(place) = self
            .faults
            .recovering
            .iter()
            .position(|fault| self.has_recovered_from(fault))
        {
            let fault = self.faults.recovering.remove(place);
            self.record_fault(&fault, String::new(), true);
        }
        Ok(())
    }

    fn make_copies(&mut self) -> Result<()> {
        self.members().into_iter().for_each(|host| self.take_image(host));
        match self.faults.is_pending(FaultKind::ForgottenProcess) && self.plan.operations().is_none() {
            true => self.back_up(),
            false => Ok(()),
        }
    }

    /// A master has taken a step of a mechanism. The first fault that waits for one strikes now, or some steps later.
    pub(crate) fn saw_step(&mut self, mechanism: Mechanism, host: HostId) {
        self.meetings.note(mechanism);
        let Some(elapsed) = self.faults.began.map(|began| (now_micros() - began) / MILLISECOND) else {
            return;
        };
        let mut pending = self.faults.pending.iter_mut();
        if let Some((fault, victim)) =
            pending.find(|(fault, _)| fault.trigger == Some(mechanism) && fault.at <= elapsed)
        {
            let mut random = random::stream(fault.entropy, "trigger");
            let delay_max = *random.one_of(&[0, 0, 30, 200]);
            (fault.trigger, fault.at) = (None, elapsed + random.between(0, delay_max));
            *victim = random.percent(70).then_some(host);
            self.counters.add(&format!("struck/{}", mechanism.name()), 1);
        }
    }

    /// Carries out a routine operation on the masters like a fault, so that the checks know of it.
    pub(crate) fn inject_operation(&mut self, kind: FaultKind, member: usize) -> Result<bool> {
        self.faults.next_number += 1;
        let (number, members) = (self.faults.next_number, self.members());
        let fault = Fault {
            number,
            kind,
            at: 0,
            trigger: None,
            lasts: 0,
            span: Span::Brief,
            entropy: 0,
        };
        self.inject(&fault, Some(members[member % members.len()]))
    }

    /// Tells the liveness check of a voter that comes or goes as a part of another fault.
    fn record_member_change(&mut self, kind: FaultKind, host: HostId) {
        self.faults.next_number += 1;
        let change = Active {
            number: self.faults.next_number,
            kind,
            targets: vec![host],
            until: now_micros(),
            undo: Vec::new(),
        };
        self.record_fault(&change, String::new(), false);
        self.faults.recovering.push(change);
    }

    /// The leader in two of five cases, and otherwise any member, preferably one that runs.
    fn victim(&self, random: &mut Random) -> HostId {
        let running = Some(self.running()).filter(|running| !running.is_empty() && random.percent(85));
        let any = *random.one_of(&running.unwrap_or_else(|| self.members()));
        self.leader().filter(|_| random.percent(40)).unwrap_or(any)
    }

    /// Returns whether it applied.
    fn inject(&mut self, fault: &Fault, victim: Option<HostId>) -> Result<bool> {
        let (mut random, now) = (random::stream(fault.entropy, "inject"), now_micros());
        let victim = victim
            .filter(|host| self.machines[*host].is_member)
            .unwrap_or(self.victim(&mut random));
        let Some((targets, detail, undo)) = self.begin(fault, victim, &mut random)? else {
            self.counters.add(&format!("skipped/{}", fault.kind), 1);
            return Ok(false);
        };
        self.counters.add(&format!("fault/{}", fault.kind), 1);
        let until = match fault.span {
            _ if undo.is_empty() => now,
            Span::Throughout => u64::MAX,
            Span::Brief | Span::Lasting => now + fault.lasts * MILLISECOND,
        };
        let active = Active {
            number: fault.number,
            kind: fault.kind,
            targets,
            until,
            undo,
        };
        for host in self.hosts.machines.clone().filter(|host| active.affects(*host)) {
            self.machines[host].well_since = None;
        }
        self.record_fault(&active, detail, false);
        self.faults.active.push(active);
        Ok(true)
    }

    fn record_fault(&mut self, fault: &Active, detail: String, ended: bool) {
        let record = FaultRecord {
            at: now_micros(),
            number: fault.number,
            kind: fault.kind,
            targets: fault.targets.iter().map(|host| self.net.name(*host)).collect(),
            detail: format!("{} {detail}", fault.kind),
            ended,
        };
        tracing::info!(record.number, ended, ?record.targets, "fault: {}", record.detail);
        self.trace.text(record.at, "fault", &format_args!("{record:?}"));
        self.faults.changed_at = record.at;
        self.recorder.record(Record::Fault(record));
    }

    fn has_recovered_from(&self, fault: &Active) -> bool {
        use FaultKind as K;
        let stops_masters = fault.kind.damages_master()
            || fault.kind.replaces_member()
            || matches!(fault.kind, K::Kill | K::KillAll | K::Stop | K::Upgrade | K::HoldVersion)
            || matches!(fault.kind, K::DiskLost | K::DiskError | K::AddMember | K::RemoveMember);
        let mut masters = fault.targets.iter().filter(|host| self.hosts.machines.contains(host));
        let is_succession = |(host, _): &(HostId, HostId)| fault.targets.contains(host);
        let awaits_successor =
            fault.kind == FaultKind::ForgottenProcess && self.faults.successions.iter().any(is_succession);
        !awaits_successor && (!stops_masters || masters.all(|host| self.is_settled(*host)))
    }

    fn end_faults(&mut self, until: u64) -> Result<()> {
        self.blackouts(until);
        for mut fault in Vec::from_iter(self.faults.active.extract_if(.., |fault| fault.until <= until)) {
            std::mem::take(&mut fault.undo)
                .into_iter()
                .try_for_each(|undo| self.undo(undo))?;
            self.faults.changed_at = now_micros();
            self.faults.recovering.push(fault);
        }
        Ok(())
    }

    /// Ends all faults, and starts every member with unchanged flags.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.faults.began = None;
        self.end_faults(u64::MAX)?;
        // One pass completes an upgrade.
        self.rolling_restart.truncate(self.members().len());
        self.members().into_iter().try_for_each(|host| self.start(host))
    }

    fn undo(&mut self, undo: Undo) -> Result<()> {
        match undo {
            Undo::Start(host) => self.start(host)?,
            Undo::PowerOn(host) => {
                self.power(host, true);
                self.start(host)?;
            }
            Undo::Resume(host) => self.scheduler.set_paused(host, false),
            Undo::Open(from, to) => self.net.open(from, to),
            Undo::StopLoss(number) => self.stop_loss(number),
            Undo::Unshape(number) => self.net.unshape(number),
            Undo::Partial(number, fault) => {
                self.faults.partial_ended_at = Some(now_micros());
                self.set_partial(number, fault, false);
            }
            Undo::Replay => self.replay()?,
            Undo::Clock(host) => self.machines[host].clock.repair(),
            Undo::Space(host) => self.machines[host].store.set_full(false),
            Undo::Unstall(host) => self.machines[host].store.set_stalled(false),
            Undo::FastDisks(number) => self.speed_up_disks(number),
            Undo::Scrub(host) => self.scrub(host)?,
            Undo::Control(control) => self.control(control)?,
            Undo::Restore(is_interrupted) => {
                if self.restore(None)? && is_interrupted {
                    self.faults.restore.plan_interruption();
                }
            }
            Undo::ReturnOldMasters => self.faults.restore.plan_return(),
            Undo::Mount(host) => self.mount(host)?,
            Undo::StopForgotten(host) => self.stop_forgotten(host)?,
            Undo::Flags(host) => self.correct_flags(host)?,
            Undo::StartAgent(number) => return self.load.restart_agent(&self.scheduler, number).map(drop),
        }
        Ok(())
    }
}
