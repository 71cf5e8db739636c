//! A rolling upgrade: every master is stopped in order and started as another build, one after the other.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::kill::restart;
use super::{Begun, FaultError};
use crate::run::arena::Arena;
use crate::run::dice::Dice;

/// Goes to the other build, or back to the first one; without another build it is a rolling restart.
pub(super) fn begin(arena: &Arc<Arena>, dice: Dice) -> Begun {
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
    roll(arena, dice, to, detail)
}

/// Restarts every master as the build under test.
pub(crate) fn rolling_restart(arena: &Arc<Arena>, dice: Dice) -> Begun {
    roll(
        arena,
        dice,
        arena.config.program.clone(),
        "a rolling restart".to_owned(),
    )
}

fn roll(arena: &Arc<Arena>, mut dice: Dice, to: PathBuf, detail: String) -> Begun {
    let mut places: Vec<usize> = arena.cluster.members().map(|master| master.place).collect();
    dice.shuffle(&mut places);
    let targets = places.iter().filter_map(|place| arena.cluster.masters.get(*place));
    let targets = targets.map(|master| master.name()).collect();
    let arena = Arc::clone(arena);
    let end = async move {
        let mut failed = None;
        for place in places {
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
