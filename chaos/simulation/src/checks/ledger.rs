//! Writes that are never overwritten, so that the loss of any one shows. Each is the weight of a role of its own.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::Result;
use libprocess::{HttpClient, Request};
use seams::Seams;
use serde_json::json;
use tokio::time::timeout;

use super::{DAMAGE_REPAIRED, LAST_COPY, WRITES_SERVED};
use crate::cluster::{Machine, http_address, millis};
use crate::network::HostId;
use crate::plan::Plan;
use crate::random::Random;
use crate::run::Run;
use crate::time::{MILLISECOND, SECOND, now_micros};

const PREFIX: &str = "ledger-";
const DIGITS: usize = 5;
/// The role in whose weight bits flip.
pub(crate) const CONSTANT_ROLE: &str = "constant";
const WEIGHT: f64 = 2.0;
/// Padding of a write, with how many of a thousand have it: too large for the journal, and large enough to be packed.
const PADDINGS: [(usize, u64); 2] = [(140_000, 2), (4_000, 50)];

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
    readings: BTreeMap<HostId, Reading>,
}

impl Ledger {
    pub(super) fn new(plan: &Plan, seams: &Seams) -> Ledger {
        let mut random = Random::of(plan.seed, "ledger");
        Ledger {
            client: HttpClient::new(seams.clone()),
            rewrites_constant: random.percent(50),
            random,
            written: 0,
            next_write: 0,
            acknowledged: Rc::default(),
            readings: BTreeMap::new(),
        }
    }

    pub(crate) fn last_ack(&self) -> u64 {
        self.acknowledged.borrow().last().map_or(0, |(_, at)| *at)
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
    pub(super) fn forget_since(&mut self, time: u64) {
        let mut acknowledged = self.acknowledged.take();
        acknowledged.retain(|(_, at)| *at < time);
        self.acknowledged = Rc::new(acknowledged.into());
    }

    /// Follows no redirect, so that it is known which cluster has acknowledged it.
    fn write(&mut self, host: HostId) -> impl Future<Output = ()> + use<> {
        self.written += 1;
        let (number, client, acknowledged) = (self.written, self.client.clone(), self.acknowledged.clone());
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
                acknowledged.borrow_mut().push((number, now_micros()));
            }
        }
    }
}

impl Run {
    /// Writes to every member that claims to lead, more often while the faults change, and notes what each disk holds.
    pub(super) fn keep_ledger(&mut self) -> Result<()> {
        let now = now_micros();
        if now < self.checks.ledger.next_write {
            return Ok(());
        }
        let is_calm = self.faults.changed_at + 4 * SECOND < now;
        self.checks.ledger.next_write = now + if is_calm { SECOND } else { 200 * MILLISECOND };
        for host in self.members() {
            if self.machines[host].leads() {
                let write = self.checks.ledger.write(host);
                self.observe(write)?;
            }
            self.read_ledger(host);
        }
        Ok(())
    }

    /// A commit is recorded on disk with the next entry.
    fn read_ledger(&mut self, host: HostId) {
        let (machine, readings, at) = (&mut self.machines[host], &mut self.checks.ledger.readings, now_micros());
        let Some(well_since) = machine.well_since else { return };
        if let Some(reading) = readings.get_mut(&host).filter(|it| well_since <= it.at) {
            if machine.status.applied.map(|it| it.index) <= reading.last_log || at < reading.at + 400 * MILLISECOND {
                return;
            }
            machine.kept.append(&mut reading.writes);
        }
        let last_log = machine.status.last_log;
        readings.extend(served_by(machine).map(|writes| (host, Reading { at, last_log, writes })));
    }

    /// A member that has caught up has what its disk once had, or another member does.
    pub(super) fn check_last_copies(&mut self) {
        let members = || self.machines.iter().filter(|it| it.is_member);
        let is_current =
            |it: &&Machine| it.status.leader.is_some() && it.status.applied.map(|at| at.index) == it.status.last_log;
        let copies = |it: &Machine| {
            served_by(it)
                .filter(|_| is_current(&it))
                .unwrap_or_else(|| it.kept.clone())
        };
        let remaining = BTreeSet::from_iter(members().flat_map(copies));
        let lost = members().find_map(|it| Some((it.node(), *it.kept.difference(&remaining).next()?)));
        self.verdict(
            LAST_COPY,
            lost.map(|(node, number)| format!("node {node} has replaced the last copy of write {number}")),
        );
    }

    pub(super) fn check_served(&mut self, host: HostId, before: u64) {
        let machine = &self.machines[host];
        if let Some(served) = served_by(machine).filter(|_| self.oracle.excuse.is_none()) {
            let lost = self
                .checks
                .ledger
                .acknowledged_before(before)
                .difference(&served)
                .next()
                .copied();
            self.verdict(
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
