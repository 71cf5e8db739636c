//! Faults that make links and disks worse, and partial partitions. Each states its conditions for the liveness check.
//!
//! A lasting fault stays within what the default settings support. Half of the brief ones go far beyond it.

use std::ops::RangeInclusive;
use std::time::Duration;

use chaos::conditions::{Conditions, QUEUEING, RETRANSMISSION, ROUND_TRIP_MAX, SYNC_MAX};
use chaos::fault::PartialPartition;

use super::{Begun, Undo};
use crate::cluster::millis;
use crate::network::{Effect, HostId, Recording, Shape};
use crate::plan::{Fault, Span};
use crate::random::{self, Random};
use crate::run::Run;
use crate::time::now_micros;

/// Round trips between racks, zones, cities and continents.
const ROUND_TRIPS: [Duration; 5] = [millis(16), millis(30), millis(60), millis(120), ROUND_TRIP_MAX];
/// Syncs of busy SSDs, spinning disks and throttled network volumes.
const SYNCS: [Duration; 4] = [millis(30), millis(80), millis(200), SYNC_MAX];

/// Longest pause between two bursts of loss, in milliseconds.
const LOSS_PAUSE: u64 = 120;
/// Connections that are replayed.
const REPLAYS_MAX: usize = 6;

/// Bursts of loss on one direction.
#[derive(Debug)]
pub(crate) struct Loss {
    number: u64,
    links: Vec<(HostId, HostId)>,
    closed: bool,
    next: u64,
    random: Random,
}

/// A disk whose syncs are slow because of a fault.
#[derive(Debug)]
pub(crate) struct SlowDisk {
    number: u64,
    host: HostId,
    latency: RangeInclusive<Duration>,
}

/// The links that a fault affects.
struct Scope {
    /// Empty for all masters.
    targets: Vec<HostId>,
    links: Vec<(HostId, HostId)>,
    name: &'static str,
    is_one_way: bool,
}

fn is_extreme(fault: &Fault, random: &mut Random) -> bool {
    fault.span == Span::Brief && random.percent(50)
}

fn hits_all(fault: &Fault, random: &mut Random) -> bool {
    random.percent(if fault.span == Span::Throughout { 75 } else { 30 })
}

/// Both directions between each of `left` and each of `right`.
pub(super) fn pairs(left: &[HostId], right: &[HostId]) -> Vec<(HostId, HostId)> {
    let both = |(a, b): (HostId, HostId)| [(a, b), (b, a)];
    left.iter()
        .flat_map(|a| right.iter().map(|b| (*a, *b)))
        .flat_map(both)
        .collect()
}

fn without(hosts: &[HostId], host: HostId) -> Vec<HostId> {
    hosts.iter().copied().filter(|other| *other != host).collect()
}

impl Run {
    /// Includes the spare machines, so that a member that joins is as far away as the others.
    fn machines(&self) -> Vec<HostId> {
        (0..self.machines.len()).collect()
    }

    fn scope(&self, fault: &Fault, victim: HostId, random: &mut Random) -> Scope {
        let machines = self.machines();
        let (targets, mut links) = match hits_all(fault, random) {
            true => (Vec::new(), pairs(&machines, &machines)),
            false => (vec![victim], pairs(&[victim], &machines)),
        };
        let (name, sender, receiver) = match random.between(0, 3) {
            _ if targets.is_empty() => ("among all masters", None, None),
            0 => ("outbound", Some(victim), None),
            1 => ("inbound", None, Some(victim)),
            _ => ("in both directions", None, None),
        };
        links.retain(|(from, to)| {
            from != to && sender.is_none_or(|host| host == *from) && receiver.is_none_or(|host| host == *to)
        });
        Scope {
            targets,
            links,
            name,
            is_one_way: sender.or(receiver).is_some(),
        }
    }

    fn shape(&self, fault: &Fault, scope: Scope, effect: Effect, what: &str, conditions: &Conditions) -> Begun {
        let shape = Shape::new(effect, &scope.links, random::stream(fault.entropy, "shape"));
        self.net.shape(fault.number, shape);
        let detail = conditions.append_to(&format!("{what} {}", scope.name));
        (scope.targets, detail, vec![Undo::Unshape(fault.number)])
    }

    /// Long round trips with or without jitter, or little bandwidth.
    pub(super) fn delay(&mut self, fault: &Fault, victim: HostId, random: &mut Random) -> Begun {
        if is_extreme(fault, random) {
            return self.scatter(fault, victim, random.between(50, 1_500), &Conditions::erratic());
        }
        let scope = self.scope(fault, victim, random);
        let slow = |round_trip| Conditions::slow(round_trip, Duration::ZERO).everywhere(scope.targets.is_empty());
        if random.percent(15) {
            self.counters.add("conditions/throttled", 1);
            let conditions = slow(QUEUEING);
            return self.shape(fault, scope, Effect::Throttle, "10 Mbit/s", &conditions);
        }
        self.counters.add("conditions/distance", 1);
        let round_trip = *random.one_of(&ROUND_TRIPS);
        let jitter = round_trip * *random.one_of(&[0, 1, 3]) / 10;
        let one_way = |time: Duration| time.as_micros() as u64 / if scope.is_one_way { 1 } else { 2 };
        let (least, most) = (one_way(round_trip - jitter), one_way(round_trip + jitter));
        let what = format!("round trips of {round_trip:?} ± {jitter:?}");
        let conditions = slow(round_trip + jitter);
        self.shape(fault, scope, Effect::Delay { least, most }, &what, &conditions)
    }

    /// Each segment to and from a master is late by a time of its own, up to `most` milliseconds.
    pub(super) fn scatter(&mut self, fault: &Fault, victim: HostId, most: u64, conditions: &Conditions) -> Begun {
        let links = pairs(&[victim], &without(&self.machines(), victim));
        let scope = Scope {
            targets: vec![victim],
            links,
            name: "in both directions",
            is_one_way: false,
        };
        self.shape(
            fault,
            scope,
            Effect::Delay {
                least: 0,
                most: most * 1_000,
            },
            &format!("up to {most} ms"),
            conditions,
        )
    }

    /// Loss of single packets, or of all in bursts.
    pub(super) fn loss(&mut self, fault: &Fault, victim: HostId, random: &mut Random) -> Begun {
        if !is_extreme(fault, random) {
            self.counters.add("conditions/packet-loss", 1);
            let scope = self.scope(fault, victim, random);
            // Most packets are on time, so the leader need not hand over.
            let conditions = Conditions::slow(RETRANSMISSION, Duration::ZERO).everywhere(true);
            return self.shape(fault, scope, Effect::Loss, "2 % of the packets", &conditions);
        }
        let others = without(&self.running(), victim);
        let count = if random.percent(50) {
            others.len()
        } else {
            others.len().min(1)
        };
        self.faults.losses.push(Loss {
            number: fault.number,
            links: pairs(&[victim], &others[..count]),
            closed: false,
            next: now_micros(),
            random: random::stream(fault.entropy, "loss"),
        });
        let detail = Conditions::erratic().append_to("in bursts");
        (vec![victim], detail, vec![Undo::StopLoss(fault.number)])
    }

    /// Syncs are slow, or do not complete, at one master or at all.
    pub(super) fn slow_disks(&mut self, fault: &Fault, victim: HostId, random: &mut Random) -> Begun {
        let hangs = fault.span != Span::Throughout && random.percent(40);
        // While all disks hang there is nothing to check, so that is brief.
        let everywhere = hits_all(fault, random) && !(hangs && fault.span == Span::Lasting);
        let hosts = if everywhere { self.machines() } else { vec![victim] };
        if hangs {
            self.counters.add("conditions/hung-disk", 1);
            for host in &hosts {
                self.machines[*host].store.set_stalled(true);
            }
            let undo = hosts.iter().map(|host| Undo::Unstall(*host)).collect();
            return (hosts, Conditions::hung().append_to("no sync completes"), undo);
        }
        self.counters.add("conditions/slow-sync", 1);
        let most = *random.one_of(&SYNCS);
        let least = if random.percent(50) { most } else { millis(5) };
        for host in hosts.iter().copied() {
            self.faults.slow_disks.push(SlowDisk {
                number: fault.number,
                host,
                latency: least..=most,
            });
        }
        self.set_disk_latencies();
        let conditions = Conditions::slow(Duration::ZERO, most).everywhere(everywhere);
        let detail = conditions.append_to(&format!("syncs of {least:?} to {most:?}"));
        (hosts, detail, vec![Undo::FastDisks(fault.number)])
    }

    pub(super) fn speed_up_disks(&mut self, number: u64) {
        self.faults.slow_disks.retain(|disk| disk.number != number);
        self.set_disk_latencies();
    }

    /// Of overlapping faults the slowest one applies.
    fn set_disk_latencies(&self) {
        let usual = Duration::ZERO..=Duration::from_micros(self.plan.sync_max);
        for (host, machine) in self.machines.iter().enumerate() {
            let slow = self.faults.slow_disks.iter().filter(|disk| disk.host == host);
            let slowest = slow.map(|disk| &disk.latency).max_by_key(|latency| latency.end());
            machine.store.set_latency(slowest.unwrap_or(&usual).clone());
        }
    }

    /// One master reaches only one other.
    pub(super) fn strand(&mut self, victim: HostId, random: &mut Random) -> Begun {
        self.counters.add("conditions/one-peer-only", 1);
        let peer = *random.one_of(&without(&self.running(), victim));
        self.cut_partly(
            vec![victim],
            &self.running_from(&[victim, peer]),
            PartialPartition::OnePeer,
        )
    }

    /// Nothing passes from a master, or to it, on one of its links or on all.
    pub(super) fn one_way(&mut self, victim: HostId, random: &mut Random) -> Begun {
        let (mut first, others) = (vec![victim], without(&self.running(), victim));
        let all_links = !random.percent(40) || others.is_empty();
        if !all_links {
            first.push(*random.one_of(&others));
        }
        let inbound = !random.percent(50);
        let shape = PartialPartition::OneWay { inbound, all_links };
        self.cut_partly(vec![victim], &self.running_from(&first), shape)
    }

    /// Each master reaches only its neighbours in a row that begins with `first`.
    pub(super) fn chain(&mut self, first: HostId) -> Begun {
        self.counters.add("conditions/chain", 1);
        let row = self.running_from(&[first]);
        self.cut_partly(row.clone(), &row, PartialPartition::Chain)
    }

    /// The running masters, with these first.
    fn running_from(&self, first: &[HostId]) -> Vec<HostId> {
        let rest = self.running().into_iter().filter(|host| !first.contains(host));
        first.iter().copied().chain(rest).collect()
    }

    /// Cuts directions between masters, and states which.
    pub(super) fn cut_partly(&mut self, targets: Vec<HostId>, masters: &[HostId], shape: PartialPartition) -> Begun {
        let links = shape.cuts(masters);
        let conditions = Conditions::cut(
            links
                .iter()
                .map(|(from, to)| (self.net.name(*from), self.net.name(*to))),
        );
        let (targets, detail, undo) = self.cut(targets, links);
        // The liveness check takes every master on a cut link for a voter.
        match self.plan.topology.members() > self.plan.topology.voters {
            true => (targets, Conditions::erratic().everywhere(true).append_to(&detail), undo),
            false => (targets, conditions.append_to(&detail), undo),
        }
    }

    pub(super) fn cut(&mut self, targets: Vec<HostId>, links: Vec<(HostId, HostId)>) -> Begun {
        let detail: Vec<String> = links
            .iter()
            .map(|(from, to)| format!("{}>{}", self.net.name(*from), self.net.name(*to)))
            .collect();
        for (from, to) in &links {
            self.net.close(*from, *to);
        }
        let undo = links.into_iter().map(|(from, to)| Undo::Open(from, to)).collect();
        (targets, detail.join(" "), undo)
    }

    /// Says again, on other connections, what masters said to each other.
    pub(super) fn replay(&mut self) -> anyhow::Result<()> {
        let mut random = random::stream(self.plan.seed, &format!("replay/{}", now_micros()));
        let mut recordings: Vec<Recording> = self.net.take_recordings();
        recordings.retain(|recording| !recording.bytes.is_empty());
        while recordings.len() > REPLAYS_MAX {
            let out = random.between(0, recordings.len() as u64 - 1);
            recordings.swap_remove(usize::try_from(out).unwrap_or(0));
        }
        for recording in recordings {
            let network = self.observer_seams.network.clone();
            let counters = self.counters.clone();
            self.trace.numbers(
                now_micros(),
                "replay",
                &[recording.from as u64, recording.bytes.len() as u64],
            );
            self.observe(async move {
                use tokio::io::{AsyncReadExt, AsyncWriteExt};
                let said = async {
                    let mut stream = network.connect(&recording.to.to_string()).await?;
                    stream.write_all(&recording.bytes).await?;
                    counters.add("network/said-again", 1);
                    let mut answer = Vec::new();
                    stream.read_to_end(&mut answer).await
                };
                // Whatever the answer is, nobody wants it.
                drop(tokio::time::timeout(millis(1_500), said).await);
            })?;
        }
        Ok(())
    }

    pub(super) fn stop_loss(&mut self, number: u64) {
        for loss in self
            .faults
            .losses
            .extract_if(.., |loss| loss.number == number)
            .filter(|loss| loss.closed)
        {
            loss.links.into_iter().for_each(|(from, to)| self.net.open(from, to));
        }
    }

    /// Loss as a connection feels it: nothing for the time of a retransmission, which doubles while it goes on.
    pub(super) fn bursts(&mut self, now: u64) {
        for loss in self.faults.losses.iter_mut().filter(|loss| loss.next <= now) {
            loss.closed = !loss.closed;
            for (from, to) in &loss.links {
                match loss.closed {
                    true => self.net.close(*from, *to),
                    false => self.net.open(*from, *to),
                }
            }
            let lasts = match loss.closed {
                true => 200 << loss.random.between(0, 3),
                false => loss.random.between(5, LOSS_PAUSE),
            };
            loss.next = now + lasts * 1_000;
        }
    }
}
