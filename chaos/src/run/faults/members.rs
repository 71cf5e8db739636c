//! Changes of who is a member, made as an operator makes them: by `mesoraft members` and by starting masters.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::kill::restart;
use super::{BACK_LIMIT, Begun, FaultError, not_now, whether_leads};
use crate::history::{Operation, Outcome};
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::cluster::Said;
use crate::run::cluster::master::Master;

/// A command that meets an election is given again so often, after this pause.
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);

/// Gives an operator's command and writes down what came of it.
async fn command(arena: &Arena, change: &str, node: u64, arguments: &[&str]) -> Result<Said, FaultError> {
    let operation = Operation::Membership {
        change: change.to_owned(),
        node,
    };
    let call = arena.recorder.begin("operator", operation);
    let said = arena.cluster.raft_command("members", arguments).await?;
    let outcome = match said.well {
        true => Outcome::Ok { value: String::new() },
        // The texts are documented: `cannot …` changed nothing.
        false if said.text.contains("cannot ") => Outcome::Refused {
            text: said.text.clone(),
        },
        false => Outcome::Unknown {
            reason: said.text.clone(),
        },
    };
    arena.recorder.end(call, outcome);
    Ok(said)
}

pub(super) fn master(arena: &Arena, place: usize) -> Result<&Master, FaultError> {
    arena
        .cluster
        .masters
        .get(place)
        .ok_or_else(|| not_now("no such master slot"))
}

/// A running voter, and whether it leads.
pub(super) async fn pick_voter<'a>(arena: &'a Arena, dice: &mut Random) -> Result<(&'a Master, bool), FaultError> {
    let voters = arena.voters().await;
    let picked = arena.pick_master(dice).await;
    picked
        .filter(|(master, _)| voters.iter().any(|it| it.place == master.place))
        .ok_or_else(|| not_now("no running voter was drawn"))
}

/// Waits before the next try. A partial failure may have begun before the change, which need not succeed under it.
async fn pause(arena: &Arena) {
    drop(arena.partial_failures.write().await);
    sleep(PAUSE).await;
}

/// Removes a member, whatever elections come in between. Returns how many spares remain.
async fn remove_until_gone(arena: &Arena, node_id: u64) -> Result<usize, FaultError> {
    let mut last = String::new();
    for _ in 0..TRIES {
        last = command(arena, "remove", node_id, &["remove", &node_id.to_string()])
            .await?
            .text;
        if let Some((_, status)) = arena.leadership().await
            && !status.voters.contains_key(&node_id)
            && !status.learners.contains_key(&node_id)
        {
            return Ok(status.learners.len());
        }
        pause(arena).await;
    }
    Err(FaultError::Defect(format!(
        "node {node_id} cannot be removed from a fault-free cluster: {last}"
    )))
}

/// Starts a master with an empty directory under a node id that was never used, and waits until it votes.
async fn join(arena: &Arena, place: usize) -> Result<(), FaultError> {
    let master = master(arena, place)?;
    let node_id = arena.cluster.fresh_node_id(false);
    master.set_node_id(node_id);
    let call = arena.recorder.begin(
        "operator",
        Operation::Membership {
            change: "add".to_owned(),
            node: node_id,
        },
    );
    arena.cluster.start_master(master).await?;
    master.keep(true);
    // A joiner waits while the leader does not reach every voter.
    pause(arena).await;
    let is_voter = arena
        .await_statuses(BACK_LIMIT, |statuses| {
            let leads = statuses.iter().filter(|(_, status)| status.role == "leader");
            leads
                .into_iter()
                .any(|(_, status)| status.voters.contains_key(&node_id))
        })
        .await;
    if !is_voter {
        arena.recorder.end(
            call,
            Outcome::Unknown {
                reason: format!("it does not vote after {BACK_LIMIT:?}"),
            },
        );
        let sentence = format!("node {node_id} joined a fault-free cluster and is not a voter after {BACK_LIMIT:?}");
        return Err(FaultError::late(arena, sentence, BACK_LIMIT));
    }
    arena.recorder.end(call, Outcome::Ok { value: String::new() });
    complete_promotion(arena, node_id).await
}

/// The leader lists a voter from the first step of its promotion on. Until the second, a quorum of the old voters is
/// needed too, so no member may be lost for good. `members promote` returns after both.
async fn complete_promotion(arena: &Arena, node_id: u64) -> Result<(), FaultError> {
    let (node, mut last) = (node_id.to_string(), String::new());
    for _ in 0..TRIES {
        let said = arena.cluster.raft_command("members", &["promote", &node]).await?;
        if said.well {
            return Ok(());
        }
        last = said.text;
        pause(arena).await;
    }
    let sentence = format!("the promotion of node {node_id} does not complete: {last}");
    Err(FaultError::Defect(sentence))
}

/// Leadership is handed to another master.
pub(super) async fn transfer(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let leader = arena.leader().await.ok_or_else(|| not_now("there is no leader"))?;
    let others: Vec<u64> = arena
        .voters()
        .await
        .into_iter()
        .filter(|member| member.place != leader.place)
        .map(Master::node_id)
        .collect();
    let to = dice
        .pick(&others)
        .cloned()
        .ok_or_else(|| not_now("there is only one member"))?;
    let said = match dice.coin() {
        true => command(arena, "transfer", to, &["transfer-leader", &to.to_string()]).await?,
        false => command(arena, "transfer", 0, &["transfer-leader"]).await?,
    };
    // Under another fault it may be refused; then nothing has happened.
    match said.well {
        true => Ok(Begun::new(vec![leader.name()], said.output, Duration::ZERO, async {
            Ok(())
        })),
        false => Err(FaultError::NotNow(said.text)),
    }
}

/// One master more, as long as there is a place and only one more than at the beginning.
pub(super) async fn add(arena: &Arc<Arena>, _dice: Random) -> Result<Begun, FaultError> {
    if arena.voter_count() > arena.config.masters {
        return Err(not_now("a member was already added"));
    }
    let free = arena
        .cluster
        .free_place()
        .ok_or_else(|| not_now("no free master slot"))?;
    let (place, name) = (free.place, free.name());
    free.wipe()?;
    let arena = Arc::clone(arena);
    let end = async move { join(&arena, place).await };
    Ok(Begun::new(vec![name], "", Duration::ZERO, end))
}

/// One master less, as long as there are more than at the beginning.
pub(super) async fn remove(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    if arena.voter_count() <= arena.config.masters {
        return Err(not_now("no member was added yet"));
    }
    let (victim, leads) = pick_voter(arena, &mut dice).await?;
    let (place, name) = (victim.place, victim.name());
    let arena = Arc::clone(arena);
    let end = async move { retire(&arena, place).await };
    Ok(Begun::new(vec![name], whether_leads(leads), Duration::ZERO, end))
}

async fn retire(arena: &Arena, place: usize) -> Result<(), FaultError> {
    let victim = master(arena, place)?;
    let removed = remove_until_gone(arena, victim.node_id()).await;
    victim.keep(false);
    victim.kill().await?;
    victim.wipe()?;
    victim.set_node_id(0);
    removed.map(drop)
}

/// A master joins and leaves again, if there is a place for it.
pub(super) async fn add_and_remove(arena: &Arena) -> Result<(), FaultError> {
    let Some(free) = arena.cluster.free_place() else {
        return Ok(());
    };
    free.wipe()?;
    join(arena, free.place).await?;
    retire(arena, free.place).await
}

/// For each voter, a new one joins at another address, and then the old one leaves.
pub(super) async fn replace_all(arena: &Arc<Arena>) -> Result<Begun, FaultError> {
    let (voters, free) = (arena.voters().await, arena.cluster.free_place());
    let mut free = free.ok_or_else(|| not_now("no free master slot"))?.place;
    if voters.len() < arena.voter_count() {
        return Err(not_now("not all voters are known"));
    }
    let (places, names): (Vec<_>, _) = voters.iter().map(|it| (it.place, it.name())).unzip();
    let arena = Arc::clone(arena);
    let end = async move {
        for place in places {
            master(&arena, free)?.wipe()?;
            join(&arena, std::mem::replace(&mut free, place)).await?;
            retire(&arena, place).await?;
        }
        Ok(())
    };
    Ok(Begun::new(names, "", Duration::ZERO, end))
}

/// A master dies for good, is removed, and another takes its place.
pub(super) async fn replace(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = arena
        .pick_master(&mut dice)
        .await
        .ok_or_else(|| not_now("no master is running"))?;
    let (place, name) = (victim.place, victim.name());
    victim.keep(false);
    victim.kill().await?;
    let arena = Arc::clone(arena);
    let end = async move { replace_dead(&arena, place).await };
    Ok(Begun::new(vec![name], whether_leads(leads), Duration::ZERO, end))
}

/// Removes the member of this place, whose process is gone, and lets another join in its place.
pub(super) async fn replace_dead(arena: &Arc<Arena>, place: usize) -> Result<(), FaultError> {
    let victim = master(arena, place)?;
    let spares = remove_until_gone(arena, victim.node_id()).await?;
    victim.wipe()?;
    if spares >= arena.config.spares {
        return join(arena, place).await;
    }
    // It was a spare, or a spare has replaced it meanwhile.
    victim.set_node_id(arena.cluster.fresh_node_id(true));
    restart(Arc::clone(arena), vec![place]).await
}
