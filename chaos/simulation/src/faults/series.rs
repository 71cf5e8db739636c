//! Faults that come together, because they have a common cause. By chance alone, even a long run would rarely meet them.

use anyhow::Result;
use chaos::fault::FaultKind;

use super::UNPLANNED;
use crate::network::HostId;
use crate::plan::Fault;
use crate::random::{self, Random};
use crate::run::Run;

/// Of a hundred planned faults of a kind, so many begin a series.
const SERIES_PERCENT: usize = 3;
/// More than a master repairs in a day, even if some damage is harmless.
const DAMAGES: u64 = 8;
const DAMAGE_INTERVAL_MILLIS: u64 = 200;
/// Enough for the others to elect a leader.
const ELECTION_MILLIS: u64 = 1_500;

/// A stream of its own leaves the fault itself as it is.
fn draw(fault: &Fault) -> Option<Random> {
    let mut random = random::stream(fault.entropy, "series");
    (fault.number < UNPLANNED && random.percent(SERIES_PERCENT)).then_some(random)
}

impl Run {
    /// Kills a follower for so many milliseconds before `fault` begins, in some runs whose faults include kills.
    pub(super) fn kill_follower_before(&mut self, fault: &Fault, lasts: u64) -> Result<()> {
        let (kind, mut random) = (FaultKind::Kill, random::stream(fault.entropy, "dead-voter"));
        let mut followers = self.intended_voters();
        followers.retain(|host| !self.machines[*host].leads());
        let are_all_up = self.running().len() == self.members().len();
        if self.plan.has_fault(kind) && followers.len() > 1 && are_all_up && random.percent(50) {
            let kill = Fault {
                kind,
                lasts: lasts.max(fault.lasts),
                ..self.faults.unplanned(fault)
            };
            self.inject(&kill, Some(*random.one_of(&followers)))?;
        }
        Ok(())
    }

    /// The disk of a running master keeps failing.
    pub(super) fn wear_out(&mut self, fault: &Fault, host: HostId) {
        let Some(mut random) = draw(fault) else { return };
        for place in 1..=DAMAGES {
            let damage = Fault {
                at: fault.at + place * DAMAGE_INTERVAL_MILLIS,
                lasts: DAMAGE_INTERVAL_MILLIS / 2,
                entropy: random.next_u64(),
                ..self.faults.unplanned(fault)
            };
            self.faults.pending.push((damage, Some(host)));
        }
    }

    /// While the leader is down, all other masters return from images. Returns whether that applies.
    pub(super) fn roll_back_followers(&mut self, fault: &Fault) -> Result<bool> {
        let (members, leader) = (self.members(), self.leader());
        let Some((mut random, leader)) = draw(fault).zip(leader).filter(|_| members.len() > 2) else {
            return Ok(false);
        };
        let kill = Fault {
            kind: FaultKind::Kill,
            lasts: fault.lasts + ELECTION_MILLIS,
            ..self.faults.unplanned(fault)
        };
        self.inject(&kill, Some(leader))?;
        for host in members.into_iter().filter(|host| *host != leader) {
            let image = Fault {
                entropy: random.next_u64(),
                ..self.faults.unplanned(fault)
            };
            self.inject(&image, Some(host))?;
        }
        Ok(true)
    }
}
