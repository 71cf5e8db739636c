//! Masters that stand still: alive to their kernel and silent to everybody.

use std::sync::Arc;

use super::{Begun, FaultError, hold, not_now, whether_leads};
use crate::random::Random;
use crate::run::arena::Arena;

/// One pause in so many hits all masters, as when the host of their virtual machines stalls.
const ALL_ONE_IN: usize = 8;

/// SIGSTOP, and SIGCONT at the end.
pub(super) async fn begin(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = arena
        .pick_master(&mut dice)
        .await
        .ok_or_else(|| not_now("no master is running"))?;
    let hits_all = dice.below(ALL_ONE_IN) == 0;
    let (mut places, mut targets) = (Vec::new(), Vec::new());
    for master in arena.cluster.members() {
        if hits_all || master.place == victim.place {
            master.pause().await?;
            places.push(master.place);
            targets.push(master.name());
        }
    }
    let arena = Arc::clone(arena);
    let end = async move {
        for master in places.iter().filter_map(|place| arena.cluster.masters.get(*place)) {
            master.resume().await?;
        }
        Ok(())
    };
    let detail = if hits_all { "everywhere" } else { whether_leads(leads) };
    Ok(Begun::new(targets, detail, hold(&mut dice), end))
}
