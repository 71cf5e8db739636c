//! The measurements. A cluster that does not recover gives a figure that says so, not an error.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::load::{Length, closed_loop};
use bench::spread::Spread;
use cluster_tests::processes::signal;
use cluster_tests::wait::wait_for;
use nix::sys::signal::Signal;
use tokio::task::JoinSet;

use crate::matrix::{Limp, ONE_SITE, Steady};
use crate::system::{Kind, System, Writer};

/// Longest wait for a leader and for members to catch up.
const SETTLE_MAX: Duration = Duration::from_secs(90);
/// Longest wait for a write after a fault.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
/// How long a limping leader is watched.
const LIMP_MAX: Duration = Duration::from_secs(15);
/// Before each fault the leader takes writes for this long, and at least so many.
const CALM: (Duration, u64) = (Duration::from_millis(1500), 3);
/// Between two writes of a client that waits for each, and between two of one that does not.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
/// After a fault each other member is tried this often, or after this share of the time so far if that is longer.
const RETRY: (Duration, u32) = (Duration::from_millis(2), 50);
/// Elections do not count as needless at first: a slow member may have won the first one.
const WARM_UP: Duration = Duration::from_secs(15);

/// By then a slow leader has transferred its leadership.
const LEADER_SETTLED: Duration = Duration::from_secs(5);
const BUSY: Length = Length {
    warm_up: Duration::from_millis(1500),
    measured: Duration::from_secs(3),
};

/// The times of several trials.
#[derive(Default)]
pub(crate) struct Trials {
    pub(crate) times: Spread,
    /// Trials whose end was not seen.
    pub(crate) never: usize,
}

impl Trials {
    pub(crate) fn record(&mut self, time: Option<Duration>) {
        match time {
            Some(time) => self.times.record(time),
            None => self.never += 1,
        }
    }
}

/// The times of writes: by one client that pauses between them, and by sixteen that do not.
pub(crate) fn writes(kind: Kind, condition: &Steady) -> Result<[Spread; 2]> {
    let system = System::start(kind, condition.members, condition)?;
    // A slow member may have won the first election.
    let began = Instant::now();
    while began.elapsed() < LEADER_SETTLED {
        calm(&system, &mut Spread::default())?;
    }
    let mut idle = Spread::default();
    let leader = calm(&system, &mut idle)?;
    let busy = system
        .runtime
        .block_on(closed_loop(vec![system.writers[leader].clone(); 16], BUSY));
    ensure!(busy.failed == 0, "{:?}", busy.first_failure);
    system.finish()?;
    Ok([idle, busy.times])
}

#[derive(Default)]
pub(crate) struct Failovers {
    pub(crate) killed: Trials,
    pub(crate) silent: Trials,
}

/// Kills and stops the leader in turn.
pub(crate) fn failovers(kind: Kind, condition: &Steady, trials: usize) -> Result<Failovers> {
    let mut system = System::start(kind, condition.members, condition)?;
    let mut figures = Failovers::default();
    for fault in [Signal::SIGKILL, Signal::SIGSTOP].repeat(trials) {
        let leader = calm(&system, &mut Spread::default())?;
        let load = system.runtime.spawn(load(system.writers[leader].clone()));
        // Faults are to hit any phase of a write and of a heartbeat.
        sleep(LOAD_INTERVAL.mul_f64(1.0 + rand::random::<f64>()));
        let mut others = system.writers.clone();
        others.remove(leader);
        let pid = system.member(leader).pid().context("the leader has ended")?;
        let began = Instant::now();
        signal(pid, fault)?;
        let time = system.runtime.block_on(next_write(&others, began));
        load.abort();
        if fault == Signal::SIGKILL {
            figures.killed.record(time);
            system.member(leader).kill9()?;
            system.member(leader).start()?;
        } else {
            figures.silent.record(time);
            signal(pid, Signal::SIGCONT)?;
        }
    }
    system.finish()?;
    Ok(figures)
}

#[derive(Default)]
pub(crate) struct HandOvers {
    /// Until another member leads and has acknowledged a write.
    pub(crate) replaced: Trials,
    /// At whoever leads then, while the fault lasts.
    pub(crate) writes: Spread,
}

/// Makes the leader limp. Each trial has a new cluster, so that no memory of an earlier hand-over helps or hinders.
pub(crate) fn hand_overs(kind: Kind, limp: &Limp, trials: usize) -> Result<HandOvers> {
    let mut figures = HandOvers::default();
    for _ in 0..trials {
        let mut system = System::start(kind, limp.members, &ONE_SITE)?;
        let old = calm(&system, &mut Spread::default())?;
        let load = system.runtime.spawn(load(system.writers[old].clone()));
        let began = Instant::now();
        let stalls = limp.impose(&mut system, old)?;
        let replaced = wait_for("another member leads", LIMP_MAX, || {
            let others = (0..limp.members).filter(|member| *member != old);
            let new = leader_among(&system, others)?;
            timed_write(&system, new)?;
            Ok(Some((new, began.elapsed())))
        });
        load.abort();
        let replaced = replaced.ok();
        figures.replaced.record(replaced.map(|(_, time)| time));
        let leader = replaced.map_or(old, |(new, _)| new);
        let writes = (0..CALM.1).map_while(|_| timed_write(&system, leader).ok());
        writes.for_each(|time| figures.writes.record(time));
        drop(stalls);
        system.finish()?;
    }
    Ok(figures)
}

pub(crate) struct Elections {
    /// By how much the term has grown.
    pub(crate) terms: u64,
    pub(crate) writes: Spread,
    pub(crate) failed_writes: u64,
}

/// Leaves a cluster alone under a light load.
pub(crate) fn elections(kind: Kind, condition: &Steady, length: Duration) -> Result<Elections> {
    let system = System::start(kind, condition.members, condition)?;
    let mut leader = settle(&system)?;
    let mut write_for = |length| {
        let (began, mut writes, mut failed) = (Instant::now(), Spread::default(), 0);
        while began.elapsed() < length {
            match timed_write(&system, leader) {
                Ok(time) => writes.record(time),
                Err(_) => {
                    failed += 1;
                    leader = settle(&system)?;
                }
            }
            sleep(LOAD_INTERVAL);
        }
        let terms = (0..condition.members).filter_map(|member| Some(system.status(member).ok()?.term));
        anyhow::Ok((terms.max().context("no member answers")?, writes, failed))
    };
    let (first_term, ..) = write_for(WARM_UP)?;
    let (last_term, writes, failed_writes) = write_for(length)?;
    system.finish()?;
    Ok(Elections {
        terms: last_term.saturating_sub(first_term),
        writes,
        failed_writes,
    })
}

fn timed_write(system: &System, member: usize) -> Result<Duration> {
    let began = Instant::now();
    system.runtime.block_on(system.writers[member].clone().write())?;
    Ok(began.elapsed())
}

/// The member that says it leads, in the highest term.
fn leader_among(system: &System, members: impl Iterator<Item = usize>) -> Result<usize> {
    let statuses = members.filter_map(|member| Some((member, system.status(member).ok()?)));
    let leader = statuses.filter(|(_, it)| it.leads).max_by_key(|(_, it)| it.term);
    Ok(leader.context("nobody leads")?.0)
}

/// Waits until a leader takes a write and every member has applied it; returns the leader.
fn settle(system: &System) -> Result<usize> {
    let members = 0..system.writers.len();
    let (leader, applied) = wait_for("a write is acknowledged", SETTLE_MAX, || {
        let leader = leader_among(system, members.clone())?;
        timed_write(system, leader)?;
        Ok(Some((leader, system.status(leader)?.applied)))
    })?;
    for member in members {
        wait_for("a member catches up", SETTLE_MAX, || {
            Ok((system.status(member)?.applied >= applied).then_some(()))
        })?;
    }
    Ok(leader)
}

/// Waits until one leader has taken writes for a while, adds their times to `writes`, and returns the leader.
fn calm(system: &System, writes: &mut Spread) -> Result<usize> {
    wait_for("a leader stays", SETTLE_MAX, || {
        let leader = settle(system)?;
        let (began, mut times) = (Instant::now(), Spread::default());
        while began.elapsed() < CALM.0 || times.count() < CALM.1 {
            times.record(timed_write(system, leader)?);
            sleep(WRITE_PAUSE);
        }
        ensure!(system.status(leader)?.leads, "the leader has changed");
        writes.add(&times);
        Ok(Some(leader))
    })
}

/// Keeps sending writes, whatever becomes of them.
async fn load(writer: Writer) {
    let mut writes = JoinSet::new();
    loop {
        writes.spawn(writer.clone().write());
        tokio::time::sleep(LOAD_INTERVAL).await;
    }
}

/// Time from `fault` until one of the members acknowledges a write. No attempt waits for another, so that the figure contains no
/// timeout of a client: etcd forwards a write to a leader that is gone, and lets it wait for seconds.
async fn next_write(members: &[Writer], fault: Instant) -> Option<Duration> {
    let mut attempts = JoinSet::new();
    while fault.elapsed() < RECOVERY_MAX {
        for member in members {
            attempts.spawn(member.clone().write());
        }
        let retry = tokio::time::Instant::now() + RETRY.0.max(fault.elapsed() / RETRY.1);
        while let Ok(Some(outcome)) = tokio::time::timeout_at(retry, attempts.join_next()).await {
            if let Ok(Ok(())) = outcome {
                return Some(fault.elapsed());
            }
        }
        tokio::time::sleep_until(retry).await;
    }
    None
}
