//! Partitions: which hosts do not hear which.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::agents::PAUSE_MAX;
use super::{Begun, FaultError, HOLD_MIN, hold, not_now};
use crate::conditions::Conditions;
use crate::fault::PartialPartition;
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::network::{Effect, Host, RuleId};

/// Places of the voters, shuffled; the leader first in half of the cases.
async fn members(arena: &Arena, dice: &mut Random) -> Result<Vec<usize>, FaultError> {
    let mut places: Vec<usize> = arena.voters().await.iter().map(|master| master.place).collect();
    if places.len() < 3 {
        return Err(not_now("fewer than three voters are known"));
    }
    dice.shuffle(&mut places);
    if dice.coin()
        && let Some(leader) = arena.leader().await.map(|leader| leader.place)
        && let Some(at) = places.iter().position(|place| *place == leader)
    {
        places.swap(0, at);
    }
    Ok(places)
}

fn names(places: impl IntoIterator<Item = usize>) -> Vec<String> {
    places
        .into_iter()
        .map(|place| Host::Master(place).to_string())
        .collect()
}

/// Ends by taking rules away.
pub(super) fn begun(
    arena: &Arc<Arena>,
    dice: &mut Random,
    targets: Vec<String>,
    detail: String,
    rule: RuleId,
) -> Begun {
    let switchboard = Arc::clone(&arena.switchboard);
    let end = async move {
        switchboard.remove(rule);
        Ok(())
    };
    Begun::new(targets, detail, hold(dice), end)
}

/// The first `targets` of `places` are named in the history.
fn partial(arena: &Arc<Arena>, dice: &mut Random, places: &[usize], targets: usize, shape: PartialPartition) -> Begun {
    let masters: Vec<Host> = places.iter().copied().map(Host::Master).collect();
    let cut = shape.cuts(&masters);
    let conditions = Conditions::cut(cut.iter().map(|(from, to)| (from.to_string(), to.to_string())));
    let rule = arena
        .switchboard
        .add(Effect::Block, move |from, to| cut.contains(&(from, to)));
    let targets = names(places.iter().copied().take(targets));
    begun(arena, dice, targets, conditions.append_to(shape.description()), rule)
}

/// Two groups of masters, the first one smaller than a majority. In half of the cases clients reach only one of them.
/// Or a partial partition, in which one master reaches only one other.
pub(super) async fn halves(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let places = members(arena, &mut dice).await?;
    if dice.below(4) == 0 {
        return Ok(partial(arena, &mut dice, &places, 1, PartialPartition::OnePeer));
    }
    let minority_max = (places.len() - 1) / 2;
    let size = 1 + dice.below(minority_max);
    let minority: BTreeSet<usize> = places[..size].iter().copied().collect();
    let clients_with_majority = dice.coin();
    let targets = names(minority.iter().copied());
    let is_in = move |host| match host {
        Host::Master(place) => minority.contains(&place),
        _ => false,
    };
    let rule = arena.switchboard.add(Effect::Block, move |from: Host, to: Host| {
        is_in(from) != is_in(to) && (clients_with_majority || (from.is_master() && to.is_master()))
    });
    let detail = match clients_with_majority {
        true => "cut off from the other masters and from everybody else",
        false => "cut off from the other masters",
    };
    Ok(begun(arena, &mut dice, targets, detail.to_owned(), rule))
}

/// One master hears the others and is not heard, or is heard and does not hear; on all of its links or on one.
pub(super) async fn one_way(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let places = members(arena, &mut dice).await?;
    let (inbound, all_links) = (dice.coin(), dice.coin());
    Ok(partial(
        arena,
        &mut dice,
        &places,
        1,
        PartialPartition::OneWay { inbound, all_links },
    ))
}

/// Everybody reaches both neighbours and nobody else, in a ring or a chain.
pub(super) async fn ring(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let places = members(arena, &mut dice).await?;
    let shape = match places.len() > 3 && dice.below(3) != 0 {
        true => PartialPartition::Ring,
        false => PartialPartition::Chain,
    };
    Ok(partial(arena, &mut dice, &places, places.len(), shape))
}

/// Everybody reaches as many of the nearest as make a majority, each another one.
pub(super) async fn majority_ring(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let places = members(arena, &mut dice).await?;
    Ok(partial(
        arena,
        &mut dice,
        &places,
        places.len(),
        PartialPartition::MajorityRing,
    ))
}

/// The leader, or another master, reaches no agent, no framework and no operator.
pub(super) async fn clients(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let leader = arena.leader().await.ok_or_else(|| not_now("there is no leader"))?;
    let victim = Host::Master(leader.place);
    let rule = arena.switchboard.add(Effect::Block, move |from: Host, to: Host| {
        (from == victim || to == victim) && from.is_master() != to.is_master()
    });
    Ok(begun(
        arena,
        &mut dice,
        vec![victim.to_string()],
        "leads".to_owned(),
        rule,
    ))
}

/// No master reaches an agent, a framework or an operator.
pub(super) fn isolate_masters(arena: &Arc<Arena>, mut dice: Random) -> Begun {
    let rule = arena
        .switchboard
        .add(Effect::Block, |from, to| from.is_master() != to.is_master());
    let targets = names(arena.cluster.members().map(|master| master.place));
    Begun {
        hold: dice.duration(HOLD_MIN, PAUSE_MAX),
        ..begun(arena, &mut dice, targets, String::new(), rule)
    }
}
