//! A master changes its address, and keeps its node id and its data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;

use super::kill::restart;
use super::members::master;
use super::{BACK_LIMIT, Begun, FaultError, not_now, whether_leads};
use crate::random::Random;
use crate::run::arena::{Arena, RaftStatus};

/// A master moves to a free place, and back, so that the flags of the others stay right for a repair.
pub(crate) async fn move_master(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let free = arena.cluster.free_place();
    let free = free.ok_or_else(|| not_now("no free master slot"))?.place;
    let picked = arena.pick_master(&mut dice).await;
    let (victim, leads) = picked.ok_or_else(|| not_now("no master is running"))?;
    let (place, name, arena) = (victim.place, victim.name(), Arc::clone(arena));
    let end = async move {
        relocate(&arena, place, free).await?;
        relocate(&arena, free, place).await
    };
    let detail = format!("moves, {}", whether_leads(leads));
    Ok(Begun::new(vec![name], detail, Duration::ZERO, end))
}

async fn relocate(arena: &Arc<Arena>, from: usize, to: usize) -> Result<(), FaultError> {
    let (old, new) = (master(arena, from)?, master(arena, to)?);
    let node_id = old.node_id();
    old.keep(false);
    old.kill().await?;
    new.wipe()?;
    // The two places may be on different file systems.
    copy(&old.data(), &new.data()).with_context(|| format!("cannot copy {}", old.data().display()))?;
    old.wipe()?;
    new.take_over(old);
    arena.cluster.set_program(to, &arena.cluster.program(from));
    restart(Arc::clone(arena), vec![to]).await?;
    let address = arena.cluster.advertised_address(new);
    let mut listed = BTreeMap::new();
    let has_moved = arena.await_statuses(BACK_LIMIT, |statuses| {
        let of = |status: &RaftStatus| status.voters.get(&node_id).or(status.learners.get(&node_id)).cloned();
        listed = statuses.iter().map(|(master, it)| (master.name(), of(it))).collect();
        listed.len() == arena.cluster.members().count() && listed.values().all(|it| it.as_ref() == Some(&address))
    });
    if has_moved.await {
        return Ok(());
    }
    let sentence =
        format!("node {node_id} is not listed at its new address {address} after {BACK_LIMIT:?}: {listed:?}");
    Err(FaultError::late(arena, sentence, BACK_LIMIT))
}

/// Durably, because a power cut may follow.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
    } else {
        fs::write(to, fs::read(from)?)?;
    }
    File::open(to)?.sync_all()
}
