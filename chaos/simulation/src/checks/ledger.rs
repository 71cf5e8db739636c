//! Writes that are never overwritten, so that the loss of any one shows. Each is the weight of a role of its own.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::Result;
use libprocess::{HttpClient, Request};
use replicated_log::Status;
use seams::Seams;
use serde_json::json;
use tokio::time::timeout;

use super::{DAMAGE_REPAIRED, LAST_COPY, WRITES_SERVED};
use crate::cluster::{Machine, http_address, millis};
use crate::network::HostId;
use crate::plan::Plan;
use crate::random::{self, Random};
use crate::run::Run;
use crate::time::{MILLISECOND, SECOND, now_micros};

const PREFIX: &str = "ledger-";
const DIGITS: usize = 5;
/// The role in whose weight bits flip.
pub(crate) const CONSTANT_ROLE: &str = "constant";
const WEIGHT: f64 = 2.0;
/// Padding of a write, with how many of a thousand have it: too large for the journal, and large enough to be packed.
const PADDINGS: [(usize, u64); 2] = [(300_000, 2), (4_000, 50)];

/// The number of the write whose role begins these bytes.
pub(crate) fn number_at(bytes: &[u8]) -> Option<u64> {
    str::from_utf8(bytes.strip_prefix(PREFIX.as_bytes())?.get(..DIGITS)?)
        .ok()?
        .parse()
        .ok()
}

/// The writes that a master serves.
pub(super) fn served_by(machine: &Machine) -> Option<BTreeSet<u64>> {
    Some(
        machine
            .master()?
            .registry()
            .weights()
            .filter_map(|it| number_at(it.role.as_bytes()))
            .collect(),
    )
}

/// What a master had applied at one moment.
struct Reading {
    at: u64,
    last_log: Option<u64>,
    writes: BTreeSet<u64>,
}

pub(crate) struct Ledger {
    client: HttpClient,
    random: Random,
    /// Whether the constant is written again and again, which turns a flipped bit into a wrong state hash.
    rewrites_constant: bool,
    written: u64,
    next_write: u64,
    /// The numbers of the writes, each with the time of its acknowledgement.
    acknowledged: Rc<RefCell<Vec<(u64, u64)>>>,
    /// The last acknowledgement of another cluster, or of a state that was rolled back.
    last_foreign_ack: Rc<Cell<u64>>,
    readings: BTreeMap<HostId, Reading>,
    /// For each master, the writes whose commit it had recorded, and that it no longer had when it last served.
    dropped: BTreeMap<HostId, BTreeSet<u64>>,
    /// Whether a leader has lacked a write whose commit a member had recorded.
    pub(super) has_lost_write: bool,
}

impl Ledger {
    pub(super) fn new(plan: &Plan, seams: &Seams) -> Ledger {
        let mut random = random::stream(plan.seed, "ledger");
        Ledger {
            client: HttpClient::new(seams.clone()),
            rewrites_constant: random.percent(50),
            random,
            written: 0,
            next_write: 0,
            acknowledged: Rc::default(),
            last_foreign_ack: Rc::default(),
            readings: BTreeMap::new(),
            dropped: BTreeMap::new(),
            has_lost_write: false,
        }
    }

    pub(crate) fn last_ack(&self) -> u64 {
        self.acknowledged.borrow().last().map_or(0, |(_, at)| *at)
    }

    pub(super) fn last_ack_of_any_cluster(&self) -> u64 {
        self.last_ack().max(self.last_foreign_ack.get())
    }

    pub(super) fn acknowledged_before(&self, time: u64) -> BTreeSet<u64> {
        self.acknowledged
            .borrow()
            .iter()
            .filter(|(_, at)| *at < time)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Also forgets the writes in flight.
    pub(crate) fn forget_since(&mut self, time: u64) {
        self.last_foreign_ack.set(self.last_ack_of_any_cluster());
        let mut acknowledged = self.acknowledged.take();
        acknowledged.retain(|(_, at)| *at < time);
        self.acknowledged = Rc::new(acknowledged.into());
    }

    /// Another cluster may acknowledge them.
    pub(super) fn forget_in_flight(&mut self) {
        self.forget_since(u64::MAX);
    }

    /// Follows no redirect, so that it is known which cluster has acknowledged it.
    fn write(&mut self, host: HostId, is_current: bool) -> impl Future<Output = ()> + use<> {
        self.written += 1;
        let (number, client, acknowledged) = (self.written, self.client.clone(), self.acknowledged.clone());
        let last_foreign_ack = self.last_foreign_ack.clone();
        let mut roles = vec![format!("{PREFIX}{number:0DIGITS$}")];
        roles.extend((self.rewrites_constant || self.last_ack() == 0).then(|| CONSTANT_ROLE.to_owned()));
        let padding = PADDINGS
            .iter()
            .find(|(_, chances)| self.random.between(1, 1_000) <= *chances);
        roles.extend(padding.map(|(bytes, _)| "p".repeat(*bytes)));
        let weights = Vec::from_iter(roles.iter().map(|role| json!({"role": role, "weight": WEIGHT})));
        let call = json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": weights}});
        let request = Request::post("/api/v1", "application/json", call.to_string());
        async move {
            let response = timeout(millis(10_000), client.request(&http_address(host), request)).await;
            if matches!(response, Ok(Ok(response)) if response.status / 100 == 2) {
                match is_current {
                    true => acknowledged.borrow_mut().push((number, now_micros())),
                    false => last_foreign_ack.set(now_micros()),
                }
            }
        }
    }
}

impl Run {
    /// Writes to every master that claims to lead, more often while the faults change, and notes what each disk holds.
    pub(super) fn keep_ledger(&mut self) -> Result<()> {
        let now = now_micros();
        if now < self.checks.ledger.next_write {
            return Ok(());
        }
        let is_calm = self.faults.changed_at + 4 * SECOND < now;
        self.checks.ledger.next_write = now + if is_calm { SECOND } else { 200 * MILLISECOND };
        for host in self.known_masters() {
            if self.machines[host].leads() {
                let is_current = self.checks.identity.is_current(&self.machines[host]);
                let write = self.checks.ledger.write(host, is_current);
                self.observe(write)?;
            }
        }
        for host in self.members() {
            self.read_ledger(host);
            if self.oracle.excuses.fork().is_some() {
                self.compare_copies(host);
            }
        }
        Ok(())
    }

    /// A commit is recorded on disk with the next entry.
    fn read_ledger(&mut self, host: HostId) {
        // The status of a master that catches up can be older than what it serves.
        let leader = self.machines[host].status.leader.and_then(|it| self.host_of(it));
        let leaders_log = leader.and_then(|it| self.machines[it].status.last_log);
        let (machine, readings, at) = (&mut self.machines[host], &mut self.checks.ledger.readings, now_micros());
        let Some(well_since) = machine.well_since else { return };
        if let Some(reading) = readings.get_mut(&host).filter(|it| well_since <= it.at) {
            if machine.status.applied.map(|it| it.index) <= reading.last_log || at < reading.at + 400 * MILLISECOND {
                return;
            }
            machine.kept.append(&mut reading.writes);
        }
        let last_log = machine.status.last_log.max(leaders_log);
        readings.extend(served_by(machine).map(|writes| (host, Reading { at, last_log, writes })));
    }

    /// Compares what a master serves with what the disks have had, once it has replayed its log.
    fn compare_copies(&mut self, host: HostId) {
        let (machine, ledger) = (&self.machines[host], &mut self.checks.ledger);
        let Status {
            applied,
            committed,
            term,
            ..
        } = machine.status;
        let Some(served) = served_by(machine).filter(|_| applied.is_some() && applied >= committed) else {
            return;
        };
        ledger.dropped.insert(host, &machine.kept - &served);
        if machine.leads() && applied.is_some_and(|it| it.term == term) {
            let mut others = self.machines.iter().filter(|it| it.is_member && it.status.term <= term);
            ledger.has_lost_write |= others.any(|it| !it.kept.is_subset(&served));
        }
    }

    /// Whether this master serves every write whose commit a member has recorded.
    pub(super) fn has_all_copies(&self, host: HostId) -> bool {
        let mut members = self.machines.iter().filter(|it| it.is_member);
        served_by(&self.machines[host]).is_some_and(|served| members.all(|it| it.kept.is_subset(&served)))
    }

    /// A member has what its disk once had, or another member does. One that does not serve has what it served last.
    pub(super) fn check_last_copies(&mut self) {
        let members = self.members();
        members.iter().for_each(|host| self.compare_copies(*host));
        let mut remaining = BTreeSet::new();
        for host in &members {
            let (machine, dropped) = (&self.machines[*host], self.checks.ledger.dropped.get(host));
            remaining.extend(served_by(machine).into_iter().flatten());
            remaining.extend(
                machine
                    .kept
                    .iter()
                    .filter(|it| dropped.is_none_or(|dropped| !dropped.contains(it))),
            );
        }
        let mut members = members.iter().map(|host| &self.machines[*host]);
        let lost = members.find_map(|it| Some((it.node(), *it.kept.difference(&remaining).next()?)));
        self.verdict_if(
            self.checks.ledger.has_lost_write,
            LAST_COPY,
            lost.map(|(node, number)| format!("node {node} has replaced the last copy of write {number}")),
        );
    }

    pub(super) fn check_served(&mut self, host: HostId, before: u64) {
        let machine = &self.machines[host];
        if let Some(served) = served_by(machine).filter(|_| self.checks.identity.is_current(machine)) {
            let lost = self
                .checks
                .ledger
                .acknowledged_before(before)
                .difference(&served)
                .next()
                .copied();
            self.verdict_if(
                self.oracle.leaderships() > 1 || machine.starts > 1,
                WRITES_SERVED,
                lost.map(|number| format!("node {} lacks write {number}", machine.node())),
            );
        }
    }

    pub(super) fn check_final_state(&mut self) -> Result<()> {
        let began = now_micros();
        if !self.run_until(10 * SECOND, |run| {
            run.checks.ledger.last_ack() > began && run.are_equal()
        })? {
            self.verdict(
                WRITES_SERVED,
                Some(format!("the cluster has stopped again: {}", self.describe_members())),
            );
        }
        for host in self.members() {
            self.check_served(host, began);
            let weight = self.machines[host]
                .master()
                .and_then(|it| it.registry().weight(CONSTANT_ROLE));
            if weight != Some(WEIGHT) {
                self.verdict(
                    DAMAGE_REPAIRED,
                    Some(format!(
                        "after a scrub, node {} has the weight {weight:?}",
                        self.machines[host].node()
                    )),
                );
            }
        }
        Ok(())
    }
}
