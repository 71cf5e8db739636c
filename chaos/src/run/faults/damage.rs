//! Masters whose files are damaged, lost or outdated, and one that was away for so long that the log has left it behind.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::time::sleep;

use super::kill::restart;
use super::members::{self, master, replace_dead};
use super::{BACK_LIMIT, Begun, FaultError, not_now, whether_leads};
use crate::fault::FileDamage;
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::cluster::master::Master;

/// Longest wait until the log is purged beyond what a master has.
const PURGE_LIMIT: Duration = Duration::from_secs(45);
/// About the time from a master's start to the end of its repair.
const REPAIR_TIME: Duration = Duration::from_millis(600);
/// The age of an older image.
const IMAGE_AGE: Duration = Duration::from_secs(3);
/// Where a master keeps the files of earlier repairs. It stops repairing after three, so they are deleted, as by an operator.
const REPLACED_FILES: &str = "replicated_log/damaged";

/// What else happens while a master repairs its directory.
#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Nothing,
    MoreDamage,
    Election,
    MembershipChange,
}

/// One file of a stopped master is damaged.
pub(super) async fn corrupt(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = stop_victim(arena, &mut dice).await?;
    let detail = format!("{}, {}", whether_leads(leads), damage(&victim.data(), &mut dice)?);
    Ok(begun(arena, victim, &detail, None, dice))
}

/// A master loses its directory. Half of the time, or if it `always_returns`, the directory returns later,
/// as a volume that had failed to mount.
pub(super) async fn wipe(arena: &Arc<Arena>, always_returns: bool, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = stop_victim(arena, &mut dice).await?;
    let image = ((dice.coin() || always_returns) && repairs_itself(arena)).then(|| victim.disk.join("image"));
    if let Some(image) = &image {
        rename(&victim.data(), image)?;
    }
    victim.wipe()?;
    let what = if image.is_some() {
        "empty, then an older image"
    } else {
        "empty"
    };
    Ok(begun(
        arena,
        victim,
        &format!("{}, {what}", whether_leads(leads)),
        image,
        dice,
    ))
}

/// Another build may be a release without automatic repair.
fn repairs_itself(arena: &Arena) -> bool {
    arena.config.other_program.is_none() || arena.cluster.mixes_builds
}

async fn stop_victim<'a>(arena: &'a Arena, dice: &mut Random) -> Result<(&'a Master, bool), FaultError> {
    let (victim, leads) = arena
        .pick_master(dice)
        .await
        .ok_or_else(|| not_now("no master is running"))?;
    stop(victim).await?;
    Ok((victim, leads))
}

async fn stop(master: &Master) -> anyhow::Result<()> {
    master.keep(false);
    master.kill().await?;
    master.count_disk();
    let replaced = master.data().join(REPLACED_FILES);
    if replaced.exists() {
        fs::remove_dir_all(&replaced).with_context(|| format!("cannot remove {}", replaced.display()))?;
    }
    Ok(())
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to).with_context(|| format!("cannot rename {}", from.display()))
}

fn begun(arena: &Arc<Arena>, victim: &Master, detail: &str, image: Option<PathBuf>, mut dice: Random) -> Begun {
    use Disturbance::{Election, MembershipChange, MoreDamage, Nothing};
    let disturbance = [Nothing, MoreDamage, Election, MembershipChange][dice.below(4)];
    let (arena, place) = (Arc::clone(arena), victim.place);
    let end = async move {
        let victim = master(&arena, place)?;
        if !repairs_itself(&arena) {
            return replace_dead(&arena, place).await;
        }
        if let Some(image) = image {
            recover(&arena, victim, Nothing, dice.split()).await?;
            sleep(IMAGE_AGE).await;
            stop(victim).await?;
            victim.wipe()?;
            rename(&image, &victim.data())?;
        }
        recover(&arena, victim, disturbance, dice).await
    };
    Begun::new(
        vec![victim.name()],
        format!("{detail}; meanwhile: {disturbance:?}"),
        Duration::ZERO,
        end,
    )
}

/// Starts the master with unchanged flags. It has to catch up as a voter or a spare, without any command.
async fn recover(
    arena: &Arc<Arena>,
    victim: &Master,
    disturbance: Disturbance,
    mut dice: Random,
) -> Result<(), FaultError> {
    let statuses = arena.statuses().await;
    let committed = statuses
        .iter()
        .filter_map(|(_, status)| Some(status.committed?.index))
        .max();
    arena.cluster.start_master(victim).await?;
    sleep(dice.duration(Duration::ZERO, REPAIR_TIME)).await;
    match (disturbance, arena.leader().await) {
        (Disturbance::MoreDamage, _) => {
            stop(victim).await?;
            tracing::info!(what = damage(&victim.data(), &mut dice)?, "more damage");
            arena.cluster.start_master(victim).await?;
        }
        (Disturbance::Election, Some(leader)) => {
            leader.keep(false);
            leader.kill().await?;
            restart(Arc::clone(arena), vec![leader.place]).await?;
        }
        (Disturbance::MembershipChange, _) => members::add_and_remove(arena).await?,
        (Disturbance::Nothing | Disturbance::Election, _) => {}
    }
    victim.keep(true);
    let has_recovered = arena.await_statuses(BACK_LIMIT, |statuses| {
        let own = statuses.iter().find(|(master, _)| master.place == victim.place);
        own.is_some_and(|(_, it)| {
            let is_spare = it.learners.contains_key(&it.node_id) && it.learners.len() <= arena.config.spares;
            let has_role = is_spare || it.voters.contains_key(&it.node_id);
            it.leader.is_some() && has_role && it.applied.map(|at| at.index) >= committed
        })
    });
    match has_recovered.await {
        true => Ok(()),
        false => {
            let sentence = format!("{} has not repaired its directory after {BACK_LIMIT:?}", victim.name());
            Err(FaultError::late(arena, sentence, BACK_LIMIT))
        }
    }
}

/// Damages a file below the directory; says how.
fn damage(directory: &Path, dice: &mut Random) -> anyhow::Result<String> {
    let mut files = Vec::new();
    collect(directory, &mut files)?;
    files.sort();
    let Some((path, kind)) = dice.pick(&files).cloned().zip(dice.pick(FileDamage::ALL).cloned()) else {
        return Ok("no file yet".to_owned());
    };
    let failed = || format!("cannot damage {}", path.display());
    let mut content = fs::read(&path).with_context(failed)?;
    let at = kind.apply(&mut content, dice.next_u64());
    match kind {
        FileDamage::MissingFile => fs::remove_file(&path),
        _ => fs::write(&path, content).and_then(|()| fs::File::open(&path)?.sync_all()),
    }
    .with_context(failed)?;
    Ok(format!(
        "{kind:?} at byte {at} of {}",
        path.strip_prefix(directory)?.display()
    ))
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let entries = fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    for entry in entries {
        let entry = entry?;
        let kind = entry.metadata()?;
        if kind.is_dir() {
            collect(&entry.path(), files)?;
        } else if kind.len() > 0 {
            files.push(entry.path());
        }
    }
    Ok(())
}

/// A master is away until the log that it would need is purged; it has to come back by a snapshot.
pub(super) async fn snapshot(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let leader = arena.leader().await.ok_or_else(|| not_now("there is no leader"))?;
    let followers: Vec<usize> = arena
        .cluster
        .members()
        .map(|member| member.place)
        .filter(|place| *place != leader.place)
        .collect();
    let place = dice
        .pick(&followers)
        .cloned()
        .ok_or_else(|| not_now("there is no follower"))?;
    let victim = arena
        .cluster
        .masters
        .get(place)
        .ok_or_else(|| not_now("no such master slot"))?;
    let status = arena
        .status(victim)
        .await
        .ok_or_else(|| not_now("a follower does not respond"))?;
    let last = status.last_log.unwrap_or(0);
    victim.keep(false);
    victim.kill().await?;
    let (name, again) = (victim.name(), Arc::clone(arena));
    let end = async move {
        let is_purged = again
            .await_statuses(PURGE_LIMIT, |statuses| {
                let mut leaders = statuses.iter().filter(|(_, status)| status.role == "leader");
                leaders.any(|(_, status)| status.purged.is_some_and(|purged| purged.index > last))
            })
            .await;
        restart(again, vec![place]).await?;
        match is_purged {
            true => Ok(()),
            false => Err(FaultError::NotNow(format!(
                "the log was not purged within {PURGE_LIMIT:?}"
            ))),
        }
    };
    let detail = format!("it has the log up to {last}");
    Ok(Begun::new(vec![name], detail, Duration::ZERO, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_always_changes_a_file() {
        let directory = std::env::temp_dir().join(format!("mesoraft-damage-{}", std::process::id()));
        fs::create_dir_all(directory.join("below")).unwrap();
        let path = directory.join("below/file");
        for seed in 0..50 {
            fs::write(&path, [7; 1000]).unwrap();
            let what = damage(&directory, &mut Random::new(seed)).unwrap();
            assert_ne!(fs::read(&path).ok(), Some(vec![7; 1000]), "{what}");
        }
        fs::remove_dir_all(&directory).unwrap();
    }
}
