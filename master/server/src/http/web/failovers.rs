//! The history of leaderships, which every replica has in its registry.

use master_core::registry::Comeback;
use pages::view::{Failover, FailoverHistory, Failovers, Recovery};

use super::Web;

fn recovery(Comeback { expected, back, after }: Comeback) -> Recovery {
    Recovery {
        back: back.into(),
        expected: expected.into(),
        after_micros: after.unwrap_or_default().as_micros() as u64,
    }
}

pub(super) fn history(web: &Web) -> FailoverHistory {
    let mut endings = web.context.log.leadership_endings();
    FailoverHistory::new(failovers(web), |term| endings.remove(&term))
}

pub(super) fn failovers(web: &Web) -> Failovers {
    let mut failovers: Vec<Failover> = Vec::new();
    for leadership in web.context.published.load().registry.leaderships() {
        failovers.push(Failover {
            term: leadership.term,
            node_id: leadership.node_id,
            former_node_id: failovers.last().map(|former| former.node_id),
            elected_at: leadership.began_at.0,
            leaderless_micros: leadership.recovery.leaderless.map(|time| time.as_micros() as u64),
            frameworks: Some(recovery(leadership.recovery.frameworks)),
            agents: Some(recovery(leadership.recovery.agents)),
        });
    }
    failovers.reverse();
    Failovers { failovers }
}
