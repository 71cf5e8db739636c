//! A run of real processes: a cluster, its load, faults, and a history of all of it, judged at the end.
//!
//! ```text
//! begin ── faults ── healed ── end ── verdicts
//!   │        │          │       └ the load ends in order, what is left is read
//!   │        │          └ everything is repaired: a write within 5 s, equal replicas within 30 s
//!   │        └ nemesis draws from the seed; the sampler watches; the load goes on
//!   └ masters, agents, the first leader, a first success of each workload
//! ```
//!
//! With a [`Lifecycle`], an operator works beside the faults. After the end it restores the masters under further faults,
//! which the history does not show, and then runs its own checks.
//!
//! A failure of this harness is an error, never a verdict. Must never touch a process it did not start, nor any network but
//! the loopback device and those it made; a cluster that is given is only used, and hurt only by its operator's own hook.

mod achievements;
mod arena;
mod cluster;
mod config;
mod deck;
mod disks;
mod endpoints;
mod faults;
mod load;
mod machine;
mod machines;
mod nemesis;
mod network;
mod partial;
mod preparation;
mod reached;
mod sampler;
mod security;
mod selection;
mod starvation;
mod store;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufWriter;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::future::join;
use seams::Peek;
use tokio::sync::{RwLockWriteGuard, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::arena::Arena;
pub use self::config::{AddTls, Config, UsageError};
pub use self::disks::serve_volume;
use self::faults::FaultError;
use self::load::Load;
pub use self::machine::{Home, enter_name_spaces};
pub use self::machines::Lifecycle;
use self::machines::{Operating, RealFleet};
use self::nemesis::{Nemesis, Tally};
pub use self::network::NetworkKind;
use self::partial::Hosts;
use self::sampler::Sampler;
use self::security::identities::Identities;
use self::security::rotation;
pub use self::selection::Selection;
use crate::conditions::Conditions;
use crate::fault::FaultKind;
use crate::history::{
    Coverage, FORMAT, History, Phase, PhaseBegun, Progress, Record, Recorder, Remark, RemarkKind, Run,
};
use crate::lifecycle::{FleetError, Report};
use crate::random::Random;
use crate::workload::Workload;

/// A cluster on one machine elects within a second; this bounds a start on a machine that is busy with other things.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Within this time after everything is repaired, all replicas must be equal.
const EQUAL_LIMIT: Duration = Duration::from_secs(30);
/// Time under load before the first fault.
const CALM: Duration = Duration::from_secs(2);
/// Time under load after the last one, in which writes have to succeed.
const HEALED: Duration = Duration::from_secs(8);

/// In a run of this length, every workload has to succeed again once the faults have begun.
const TIME_TO_SUCCEED: Duration = Duration::from_secs(60);

/// After the end, faults go on for this share of the duration, while the operator restores backups.
const RESTORES_SHARE: u32 = 4;

/// How often whoever waits hears how far the run has come.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// Runs it; `stop` ends it early, in order, and then it does not count. `tell` hears every minute how far it has come.
///
/// # Errors
/// The harness failed: nothing is known about the cluster.
pub async fn run(config: Config, stop: watch::Receiver<bool>, tell: impl Fn(Progress)) -> Result<History> {
    config.validate()?;
    let has_default_load = config.workloads.is_empty() && config.lifecycle.is_none() && config.partial.is_none();
    let (workloads, kinds) = (config.chosen_workloads(), Selection::of(&config)?.kinds);
    let config = Arc::new(config);
    fs::create_dir_all(&config.directory).with_context(|| format!("cannot create {}", config.directory.display()))?;
    let recorder = recorder(&config)?;
    recorder.record(Record::Run(describe(&config, &kinds, &workloads)));
    let has_store = workloads.iter().any(|it| it.needs_store());
    let arena = Arc::new(preparation::arena(&config, &kinds, has_store, recorder).await?);
    let fleet = config
        .lifecycle
        .as_ref()
        .map(|lifecycle| RealFleet::new(Arc::clone(&arena), lifecycle).map(Arc::new));
    let fleet = fleet.transpose()?;
    let sampler = Sampler::new(Arc::clone(&arena));
    let phases = tokio::select! {
        phases = phases(&arena, kinds.clone(), &workloads, fleet.as_ref(), stop) => phases,
        () = sampler.run() => unreachable!("the sampler goes on for ever"),
        () = arena.cluster.keep() => unreachable!("the keeper goes on for ever"),
        () = starvation::measure(&arena) => unreachable!("it measures for ever"),
        error = arena.enforce() => Err(error),
        () = tell_progress(&arena.recorder, tell) => unreachable!("it is told for ever"),
    };
    arena.switchboard.heal();
    let mut ended = arena.cluster.end().await;
    if let Some(fleet) = &fleet {
        ended = ended.and(fleet.end().await);
    }
    for disk in &arena.disks {
        ended = ended.and(disk.end().await);
    }
    ended = ended.and(arena.hosts.as_deref().map_or(Ok(()), Hosts::end));
    let (tally, mut not_valid) = phases?;
    ended?;
    let mut counted = sampler.coverage();
    if let Some(wires) = &arena.wires {
        counted.insert(reached::PACKETS_DROPPED.to_owned(), wires.dropped()?);
    }
    let (had_faults, tally) = (tally.is_some(), tally.unwrap_or_default());
    if config.cluster.is_none() && had_faults {
        not_valid.extend(reached::missing(&kinds, config.duration, &tally, &counted));
        not_valid.extend(reached::missing_kills(config.leader_kills, &tally));
        if has_default_load && config.faults.is_empty() {
            not_valid.extend(reached::missing_commands(config.duration, &counted));
        }
    }
    record_coverage(&arena.recorder, &tally, counted);
    not_valid.extend(
        tally
            .failures
            .iter()
            .map(|failure| format!("the harness failed: {failure}")),
    );
    not_valid.extend(tally.inconclusive);
    let mut defects = tally.defects;
    defects.extend(arena.cluster.deaths());
    defects.extend(fleet.iter().flat_map(|fleet| fleet.deaths()));
    defects.extend(machine::panics(&config.directory));
    remark(&arena.recorder, RemarkKind::Defect, defects);
    remark(&arena.recorder, RemarkKind::NotValid, not_valid);
    arena.recorder.finish().context("cannot write the history")
}

async fn tell_progress(recorder: &Recorder, tell: impl Fn(Progress)) {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        tell(recorder.progress());
    }
}

fn recorder(config: &Config) -> Result<Recorder> {
    let path = &config.history;
    let file = File::create(path).with_context(|| format!("cannot write the history to {}", path.display()))?;
    let begin = Instant::now();
    let clock = move || u64::try_from(begin.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(Recorder::new(clock).with_file(BufWriter::new(file)))
}

fn describe(config: &Config, kinds: &[FaultKind], workloads: &[Workload]) -> Run {
    // Without conditions the liveness check judges nothing: those of a cluster that is given are unknown, and partial
    // failures have their own bounds.
    let machine = match config.cluster.is_some() || kinds.is_empty() {
        true => machine::describe(),
        false => Conditions::default()
            .fixed_timers(config.has_explicit_timers())
            .append_to(&machine::describe()),
    };
    Run {
        format: FORMAT,
        harness: "processes".to_owned(),
        seed: config.seed,
        network: config.network.name().to_owned(),
        masters: config
            .cluster
            .as_ref()
            .map_or(config.masters, |cluster| cluster.addresses().len()),
        version: config.version.clone(),
        machine,
        started_at: seams::Seams::real().clock.now_micros(),
        workloads: workloads.iter().map(|workload| workload.name().to_owned()).collect(),
        faults: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        pace: 1,
    }
}

/// All phases in order. Returns what came of the faults, if they began, and why the run does not count.
async fn phases(
    arena: &Arc<Arena>,
    kinds: Vec<FaultKind>,
    workloads: &[Workload],
    fleet: Option<&Arc<RealFleet>>,
    mut stop: watch::Receiver<bool>,
) -> Result<(Option<Tally>, Vec<String>)> {
    begin_phase(arena, Phase::Begin);
    arena.cluster.start().await?;
    tokio::select! {
        started = await_start(arena) => started?,
        _ = stop.wait_for(|stop| *stop) => bail!("interrupted before the cluster had started"),
    }
    faults::hold_version(arena).await?;
    if let Some(identities) = Identities::of(arena) {
        identities.adopt().await?;
    }
    let (mut load, mut achievements) = Load::start(arena, workloads).await?;
    let mut not_valid = tokio::select! {
        idle = achievements.await_first() => idle,
        error = load.failed() => return Err(error),
        _ = stop.wait_for(|stop| *stop) => vec!["interrupted".to_owned()],
    };
    if !not_valid.is_empty() {
        begin_phase(arena, Phase::End);
        load.end().await?;
        return Ok((None, not_valid));
    }
    let operating = fleet.zip(fleet.map(RealFleet::start).transpose()?);
    pause(CALM, &mut stop).await;
    achievements.reset();
    let faults_end = CancellationToken::new();
    let hurting = hurt_and_heal(arena, kinds.clone(), &faults_end, &mut stop);
    let (healed, rotated) = tokio::select! {
        both = join(hurting, rotation::run(arena, &faults_end)) => both,
        error = load.failed() => return Err(error),
    };
    let (mut tally, calm) = healed?;
    if let Err(error) = rotated {
        tally.note("rotation", error);
    }
    begin_phase(arena, Phase::End);
    load.end().await?;
    if arena.config.duration >= TIME_TO_SUCCEED && !*stop.peek() {
        not_valid.extend(achievements.missing_since());
    }
    if let Some((fleet, operating)) = operating.filter(|_| !*stop.peek()) {
        arena.recorder.seal();
        drop(calm);
        let mut interrupted = stop.clone();
        tokio::select! {
            report = restore_and_check(arena, kinds, fleet, operating, &mut tally, &stop) => {
                not_valid.extend(fleet.record(&report?)?);
            }
            _ = interrupted.wait_for(|stop| *stop) => {}
        }
    }
    if *stop.peek() {
        not_valid.push("interrupted".to_owned());
    }
    Ok((Some(tally), not_valid))
}

/// The part of a run that follows its history.
async fn restore_and_check(
    arena: &Arc<Arena>,
    kinds: Vec<FaultKind>,
    fleet: &RealFleet,
    operating: Operating,
    tally: &mut Tally,
    stop: &watch::Receiver<bool>,
) -> Result<Report> {
    if fleet.allow_restores() {
        let nemesis = Nemesis::new(Arc::clone(arena), kinds, Random::new(!arena.config.seed));
        let more = nemesis.run(arena.config.duration / RESTORES_SHARE, stop).await;
        tally.defects.extend(more.defects);
        tally.failures.extend(more.failures);
        tally.inconclusive.extend(more.inconclusive);
        arena.switchboard.heal();
    }
    match fleet.upgrade_masters().await {
        Err(FleetError::Defect(sentence)) => tally.defects.push(sentence),
        upgraded => upgraded?,
    }
    operating.check().await
}

/// The two phases under load. The guard keeps the operator away from the healed masters.
async fn hurt_and_heal<'a>(
    arena: &'a Arc<Arena>,
    kinds: Vec<FaultKind>,
    faults_end: &CancellationToken,
    stop: &mut watch::Receiver<bool>,
) -> Result<(Tally, RwLockWriteGuard<'a, ()>)> {
    let faults = faults_end.clone().drop_guard();
    begin_phase(arena, Phase::Faults);
    let nemesis = Nemesis::new(Arc::clone(arena), kinds, Random::new(arena.config.seed));
    let mut tally = match &arena.config.partial {
        None => nemesis.run(arena.config.duration, stop).await,
        Some(kinds) => tokio::select! {
            done = partial::one_at_a_time::run(arena, kinds) => done.map(|()| Tally::default())?,
            _ = stop.wait_for(|stop| *stop) => bail!("interrupted"),
        },
    };
    drop(faults);
    arena.switchboard.heal();
    let calm = arena.calm.write().await;
    begin_phase(arena, Phase::Healed);
    let is_equal = tokio::join!(await_equal(arena), pause(HEALED, stop)).0;
    if !is_equal {
        let sentence = format!("the replicas have not converged {EQUAL_LIMIT:?} after all faults ended");
        tally.note("healing", FaultError::late(arena, sentence, EQUAL_LIMIT));
    }
    Ok((tally, calm))
}

fn begin_phase(arena: &Arena, phase: Phase) {
    tracing::info!(?phase, "phase");
    let at = arena.recorder.now();
    arena.recorder.record(Record::Phase(PhaseBegun { at, phase }));
}

async fn pause(duration: Duration, stop: &mut watch::Receiver<bool>) {
    tokio::select! {
        () = sleep(duration) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

async fn await_start(arena: &Arena) -> Result<()> {
    let expected = arena.cluster.members().count();
    let started = arena
        .await_statuses(START_LIMIT, |statuses| {
            let ready = statuses.iter().filter(|(_, status)| status.leader.is_some());
            ready.count() >= expected
        })
        .await;
    if !started {
        bail!(
            "the cluster has no leader {START_LIMIT:?} after its start; see {}",
            arena.config.directory.display()
        );
    }
    Ok(())
}

/// Whether all replicas came to the same state at the same index. The load goes on, so that not every look finds all of
/// them at one index; those that have applied the most entries of a moment are compared by the checkers too.
async fn await_equal(arena: &Arena) -> bool {
    let members = arena.cluster.members().count();
    if members == 0 {
        // Of a cluster that is given the checks know as much.
        return true;
    }
    let mut seen: BTreeMap<u64, BTreeMap<usize, String>> = BTreeMap::new();
    arena
        .await_statuses(EQUAL_LIMIT, |statuses| {
            for (master, status) in statuses {
                let hash = &status.state_hash;
                let at_index = seen.entry(hash.applied_index).or_default();
                at_index.insert(master.place, hash.hash.clone());
            }
            let applied = statuses.iter().map(|(_, status)| status.state_hash.applied_index);
            let (low, high) = (applied.clone().min().unwrap_or(0), applied.max().unwrap_or(u64::MAX));
            // Equal at one index, or all of them so close behind each other that only the load lies between them.
            let equal = seen.values().any(|hashes| hashes.len() == members);
            equal || (statuses.len() == members && high - low <= CLOSE)
        })
        .await
}

/// Entries that may lie between two looks at replicas under load.
const CLOSE: u64 = 50;

fn remark(recorder: &Recorder, kind: RemarkKind, sentences: Vec<String>) {
    for text in sentences {
        recorder.record(Record::Remark(Remark { kind, text }));
    }
}

fn record_coverage(recorder: &Recorder, tally: &Tally, counted: BTreeMap<String, u64>) {
    let faults = tally.done.iter().map(|(kind, count)| (format!("fault/{kind}"), *count));
    for (name, count) in faults.chain(counted) {
        recorder.record(Record::Coverage(Coverage { name, count }));
    }
}
