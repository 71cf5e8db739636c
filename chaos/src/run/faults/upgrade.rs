//! A rolling upgrade: every master is stopped in order and started as another build, one after the other.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::kill::restart;
use super::{BACK_LIMIT, Begun, FaultError};
use crate::random::Random;
use crate::run::arena::Arena;

/// Time between two attempts to hold the cluster version.
const RETRY: Duration = Duration::from_secs(1);

/// Holds the cluster version at the highest that both builds support, as an operator does who may want to roll back.
pub(crate) async fn hold_version(arena: &Arena) -> anyhow::Result<()> {
    if !arena.cluster.mixes_builds {
        return Ok(());
    }
    let (deadline, mut problem) = (Instant::now() + BACK_LIMIT, "it has not risen".to_owned());
    while Instant::now() < deadline {
        if has_risen(arena).await {
            let said = arena.cluster.raft_command("members", &["hold-version"]).await?;
            if said.well {
                return Ok(());
            }
            problem = said.text;
        }
        sleep(RETRY).await;
    }
    anyhow::bail!("cannot hold the cluster version: {problem}")
}

/// Whether the cluster version is the highest that some master supports.
async fn has_risen(arena: &Arena) -> bool {
    for master in arena.cluster.members() {
        let body = arena.get(master, "/metrics/snapshot").await.unwrap_or_default();
        let metrics: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let version = &metrics["raft/cluster_version"];
        if version.is_number() && *version == metrics["raft/supported_version"] {
            return true;
        }
    }
    false
}

/// Deals mixed builds out again. Otherwise goes to the other build, or back to the first one; without another build it is a
/// rolling restart.
pub(super) fn begin(arena: &Arc<Arena>, dice: Random) -> Begun {
    if arena.cluster.mixes_builds {
        let to = |number, _| arena.cluster.nth_build(number).to_owned();
        return roll(arena, dice, to, "to another mix of builds".to_owned());
    }
    let (first, other) = (&arena.config.program, &arena.config.other_program);
    let mut members = arena.cluster.members();
    let runs_other = members.any(|master| Some(&arena.cluster.program(master.place)) == other.as_ref());
    let to = match other {
        Some(other) if !runs_other => other.clone(),
        _ => first.clone(),
    };
    let detail = match other {
        Some(_) => format!("to {}", to.display()),
        None => "to the same build".to_owned(),
    };
    roll(arena, dice, |_, _| to.clone(), detail)
}

/// Restarts every master as the build of its place.
pub(crate) fn rolling_restart(arena: &Arc<Arena>, dice: Random) -> Begun {
    let to = |_, place| arena.cluster.program(place);
    roll(arena, dice, to, "a rolling restart".to_owned())
}

/// `to` gets the turn and the place of a master.
fn roll(arena: &Arc<Arena>, mut dice: Random, to: impl Fn(usize, usize) -> PathBuf, detail: String) -> Begun {
    let mut places: Vec<usize> = arena.cluster.members().map(|master| master.place).collect();
    dice.shuffle(&mut places);
    let targets = places.iter().filter_map(|place| arena.cluster.masters.get(*place));
    let targets = targets.map(|master| master.name()).collect();
    let steps = Vec::from_iter((0..).zip(places).map(|(turn, place)| (place, to(turn, place))));
    let arena = Arc::clone(arena);
    let end = async move {
        let mut failed = None;
        for (place, to) in steps {
            let Some(master) = arena.cluster.masters.get(place) else {
                continue;
            };
            master.keep(false);
            if let Err(error) = master.stop().await {
                failed.get_or_insert(FaultError::Defect(format!("{error:#}")));
            }
            arena.cluster.set_program(place, &to);
            restart(Arc::clone(&arena), vec![place]).await?;
        }
        failed.map_or(Ok(()), Err)
    };
    Begun::new(targets, detail, Duration::ZERO, end)
}
