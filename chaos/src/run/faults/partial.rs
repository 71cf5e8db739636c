//! Partial failures that overlap with other faults.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;

use super::{Begun, FaultError, not_now};
use crate::fault::FaultKind;
use crate::partial::{Fault, Settings};
use crate::random::Random;
use crate::run::arena::Arena;

/// From too short for the masters to notice, to long enough for a handover and for the timeouts of connections.
const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(15);
/// Victims are drawn from all places, of which some are empty.
const DRAWS: usize = 20;

pub(super) async fn begin(kind: FaultKind, arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let hosts = arena
        .hosts
        .clone()
        .context("the hosts were not prepared for partial failures")?;
    let leader = arena.leader().await.ok_or_else(|| not_now("there is no leader"))?;
    // All hollow agents together count as the last one.
    let agents = arena.config.real_agents + arena.config.hollow_agents.min(1);
    let draw = |_| {
        let settings = Settings::new(dice.next_u64(), arena.cluster.masters.len(), agents, vec![kind]);
        let fault = Fault::overlapping(kind, leader.place, &settings);
        let targets = hosts.targets(arena, fault);
        (!targets.is_empty()).then_some((fault, targets))
    };
    let (fault, targets) = (0..DRAWS)
        .find_map(draw)
        .ok_or_else(|| not_now("no host can have it"))?;
    let in_force = Arc::clone(&arena.partial_failures).read_owned().await;
    hosts.set(arena, fault, true).await?;
    let arena = Arc::clone(arena);
    let end = async move {
        let _until_it_has_ended = in_force;
        hosts.set(&arena, fault, false).await?;
        // Without an operator, nothing else retries a start that has failed.
        for agent in arena.cluster.agents.iter().filter(|it| it.has_been_starved()) {
            if let Some((status, words)) = agent.take_ended().await {
                tracing::info!(agent = agent.name(), %status, words, "restarting a starved agent");
                agent.start().await?;
            }
        }
        Ok(())
    };
    Ok(Begun::new(
        targets,
        fault.to_string(),
        dice.duration(HOLD_MIN, HOLD_MAX),
        end,
    ))
}
