//! Every fault, one file each or one for a family. A fault begins, holds for a while and ends; its end undoes it.
//!
//! What a fault does to processes, rules and disks also ends with this process, however it ends: processes are told by
//! the system, rules are ours, and mounts belong to a name space of ours.

mod agents;
mod autopilot;
mod availability;
pub(crate) mod clock;
mod damage;
mod disks;
mod hook;
mod kill;
mod links;
mod members;
mod overload;
mod partial;
mod partition;
mod pause;
mod relocation;
mod upgrade;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;

pub(crate) use self::availability::{Surroundings, lack_of_prlimit, obstacle};
pub(crate) use self::relocation::move_master;
pub(crate) use self::upgrade::{hold_version, rolling_restart};
use super::arena::Arena;
use crate::check::starvation::Starvation;
use crate::conditions::Conditions;
use crate::fault::FaultKind;
use crate::history::{FaultRecord, Micros, Record};
use crate::random::Random;

/// Shortest and longest time that most faults hold: some elections long.
const HOLD_MIN: Duration = Duration::from_millis(300);
const HOLD_MAX: Duration = Duration::from_millis(3000);
/// Within this time a master that was started again takes part; far more than it needs, since a defect is reported
/// otherwise.
pub(crate) const BACK_LIMIT: Duration = Duration::from_secs(60);

/// Why a fault did not begin, or did not end as it should.
#[derive(Debug)]
pub(crate) enum FaultError {
    /// Not possible at this moment: nothing was done.
    NotNow(String),
    /// The cluster did something it must not do.
    Defect(String),
    /// It took too long, but lacked CPU time.
    Starved(String),
    /// This harness failed.
    Harness(anyhow::Error),
}

impl FaultError {
    /// A wait has just reached its `limit`.
    pub(crate) fn late(arena: &Arena, sentence: String, limit: Duration) -> FaultError {
        let now = arena.recorder.now();
        let wait = now.saturating_sub(limit.as_micros() as Micros)..now;
        match Starvation::in_notes(arena.recorder.notes()).explains_timeout(&wait) {
            Some(why) => FaultError::Starved(format!("{sentence}, but {why}")),
            None => FaultError::Defect(sentence),
        }
    }
}

impl From<anyhow::Error> for FaultError {
    fn from(error: anyhow::Error) -> Self {
        FaultError::Harness(error)
    }
}

/// A fault that has begun.
pub(crate) struct Begun {
    /// Names of the hosts or links it is about.
    pub(crate) targets: Vec<String>,
    /// Durations, amounts, shapes.
    pub(crate) detail: String,
    /// How long until it is ended.
    pub(crate) hold: Duration,
    /// Undoes it.
    pub(crate) end: BoxFuture<'static, Result<(), FaultError>>,
}

impl Begun {
    fn new(
        targets: Vec<String>,
        detail: impl Into<String>,
        hold: Duration,
        end: impl Future<Output = Result<(), FaultError>> + Send + 'static,
    ) -> Self {
        Begun {
            targets,
            detail: detail.into(),
            hold,
            end: Box::pin(end),
        }
    }
}

/// What a fault has its hands on. Faults of different lanes may overlap, two of the same never do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Processes, disks and clocks of masters.
    Masters,
    /// Links.
    Network,
    /// Masters, and the links must be whole meanwhile: changes of the membership, which have to succeed.
    MastersInCalm,
    /// Firewalls, name servers and logs. Any fault may begin under these, but they do not begin during `MastersInCalm`.
    Partial,
    /// Agents and frameworks.
    Others,
}

/// The lane of a kind.
pub(crate) fn lane(kind: FaultKind) -> Lane {
    use FaultKind as K;
    match kind {
        K::Kill | K::KillAll | K::Stop | K::Pause | K::ClockJump | K::ClockSkew => Lane::Masters,
        K::DiskLost | K::DiskError | K::DiskFull | K::DiskSlow => Lane::Masters,
        // A master need not start, or repair itself, under these.
        K::Descriptors | K::Inodes | K::PauseAutopilot => Lane::Masters,
        K::AgentKill | K::AgentPause | K::FrameworkKill | K::Overload => Lane::Others,
        K::AddMember | K::RemoveMember | K::Transfer | K::Upgrade | K::HoldVersion | K::Snapshot => Lane::MastersInCalm,
        _ if kind.damages_master() || kind.replaces_member() => Lane::MastersInCalm,
        _ if kind.is_partial() => Lane::Partial,
        _ => Lane::Network,
    }
}

/// How often a kind is in the deck from which faults are drawn: the commonest ones are drawn most.
pub(crate) fn weight(kind: FaultKind) -> usize {
    match kind {
        FaultKind::Kill => 4,
        FaultKind::Pause | FaultKind::Partition => 2,
        _ => 1,
    }
}

/// Whether a fault leaves the cluster in conditions in which the default settings have to make progress for any length of time.
pub(crate) fn may_last(kind: FaultKind, begun: &Begun) -> bool {
    match Conditions::split(&begun.detail).1 {
        Some(conditions) if conditions.hangs => begun.targets.len() == 1,
        Some(conditions) => !conditions.erratic && kind != FaultKind::Reorder,
        None => kind == FaultKind::Partition || (kind == FaultKind::Pause && begun.targets.len() == 1),
    }
}

/// Begins a fault.
pub(crate) async fn begin(kind: FaultKind, arena: &Arc<Arena>, dice: Random) -> Result<Begun, FaultError> {
    use FaultKind as K;
    match kind {
        _ if arena.config.cluster.is_some() => hook::begin(kind, arena, dice).await,
        K::Kill => kill::kill(arena, dice).await,
        K::KillAll => kill::kill_all(arena, dice).await,
        K::Stop => kill::stop(arena, dice).await,
        K::Pause => pause::begin(arena, dice).await,
        K::Partition => partition::halves(arena, dice).await,
        K::PartitionOneWay => partition::one_way(arena, dice).await,
        K::PartitionRing => partition::ring(arena, dice).await,
        K::PartitionMajorityRing => partition::majority_ring(arena, dice).await,
        K::PartitionClients => partition::clients(arena, dice).await,
        K::Delay => links::delay(arena, dice).await,
        K::Loss => links::loss(arena, dice).await,
        K::Reorder => links::reorder(arena, dice).await,
        K::Duplicate => links::duplicate(arena, dice).await,
        K::Reset => links::reset(arena, dice).await,
        K::AgentKill => agents::kill(arena, dice).await,
        K::AgentPause => agents::pause(arena, dice).await,
        K::FrameworkKill => Ok(agents::kill_framework(arena, dice)),
        K::Transfer => members::transfer(arena, dice).await,
        K::AddMember => members::add(arena, dice).await,
        K::RemoveMember => members::remove(arena, dice).await,
        K::ReplaceMember => members::replace(arena, dice).await,
        K::Wipe => damage::wipe(arena, false, dice).await,
        K::Upgrade => Ok(upgrade::begin(arena, dice)),
        K::Corrupt => damage::corrupt(arena, dice).await,
        K::Snapshot => damage::snapshot(arena, dice).await,
        K::ClockJump => clock::jump(arena, dice).await,
        K::ClockSkew => clock::skew(arena, dice).await,
        K::DiskLost => disks::lose_power(arena, dice).await,
        K::DiskError => disks::fail(arena, dice).await,
        K::DiskFull => disks::fill(arena, dice).await,
        K::DiskSlow => disks::slow(arena, dice).await,
        K::HostOutage => autopilot::host_outage(arena, dice).await,
        K::ReplaceAllMasters => members::replace_all(arena).await,
        K::PauseAutopilot => autopilot::pause(arena, dice).await,
        K::IsolatedMasters => Ok(partition::isolate_masters(arena, dice)),
        K::Overload => overload::begin(arena, dice),
        K::UnmountedVolume => damage::wipe(arena, true, dice).await,
        _ if kind.is_partial() => partial::begin(kind, arena, dice).await,
        _ => Err(not_now(availability::ONLY_SIMULATED)),
    }
}

/// Records a procedure as the fault with the same effect, so that the liveness check allows for it.
pub(crate) async fn complete_procedure(arena: &Arena, kind: FaultKind, begun: Begun) -> Result<(), FaultError> {
    let recorder = &arena.recorder;
    let record = FaultRecord {
        at: recorder.now(),
        number: arena.next_procedure.fetch_add(1, Ordering::Relaxed),
        kind,
        targets: begun.targets,
        detail: begun.detail,
        ended: false,
    };
    recorder.record(Record::Fault(record.clone()));
    let ended = begun.end.await;
    recorder.record(Record::Fault(FaultRecord {
        at: recorder.now(),
        ended: true,
        ..record
    }));
    ended
}

fn hold(dice: &mut Random) -> Duration {
    dice.duration(HOLD_MIN, HOLD_MAX)
}

/// What the history says of a master that was hit.
pub(super) fn whether_leads(leads: bool) -> &'static str {
    if leads { "leads" } else { "follows" }
}

fn not_now(what: &str) -> FaultError {
    FaultError::NotNow(what.to_owned())
}
