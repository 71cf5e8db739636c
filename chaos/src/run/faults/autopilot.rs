//! Outages after which the autopilot has to replace a voter, and pauses in which it does nothing.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::kill::restart;
use super::{BACK_LIMIT, Begun, FaultError, members, not_now, whether_leads};
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::cluster::layout::REPLACE_VOTER_AFTER;

const PAUSE_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);

/// A voter is down until a spare has replaced it. It then starts with unchanged flags, and is the next spare.
pub(super) async fn host_outage(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = members::pick_voter(arena, &mut dice).await?;
    let (place, node_id, name) = (victim.place, victim.node_id(), victim.name());
    victim.keep(false);
    victim.kill().await?;
    let arena = Arc::clone(arena);
    let end = async move {
        let (voters, limit) = (arena.voter_count(), REPLACE_VOTER_AFTER + BACK_LIMIT);
        let is_replaced = arena.await_statuses(limit, |statuses| {
            let mut leaders = statuses.iter().filter(|(_, it)| it.role == "leader");
            leaders.any(|(_, it)| it.voters.len() == voters && it.learners.contains_key(&node_id))
        });
        let is_replaced = is_replaced.await;
        restart(Arc::clone(&arena), vec![place]).await?;
        match is_replaced {
            true => Ok(()),
            false => {
                let sentence = format!("no spare has replaced node {node_id} after {limit:?}");
                Err(FaultError::late(&arena, sentence, limit))
            }
        }
    };
    Ok(Begun::new(vec![name], whether_leads(leads), Duration::ZERO, end))
}

pub(super) async fn pause(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let paused = arena.cluster.raft_command("autopilot", &["pause"]).await?;
    let arena = Arc::clone(arena);
    // A command that has failed may still have reached a member.
    let end = async move {
        let deadline = Instant::now() + BACK_LIMIT;
        loop {
            let resumed = arena.cluster.raft_command("autopilot", &["resume"]).await?;
            if resumed.well {
                return if paused.well {
                    Ok(())
                } else {
                    Err(not_now(&paused.text))
                };
            }
            if Instant::now() > deadline {
                return Err(FaultError::Defect(format!(
                    "the autopilot cannot be resumed: {}",
                    resumed.text
                )));
            }
            sleep(RETRY).await;
        }
    };
    Ok(Begun::new(Vec::new(), "", dice.duration(RETRY, PAUSE_MAX), end))
}
