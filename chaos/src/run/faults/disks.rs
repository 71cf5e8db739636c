//! Disks that lose power, fail, are full or slow.

use std::sync::Arc;
use std::time::Duration;

use super::kill::restart;
use super::{BACK_LIMIT, Begun, FaultError, hold, not_now, whether_leads};
use crate::conditions::{Conditions, SYNC_MAX};
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::cluster::master::Master;
use crate::run::disks::Disk;

/// Shortest sync of a slow disk.
const SLOW_MIN: Duration = Duration::from_millis(5);
/// Longest write and sync of a disk on which both are slow.
const SLOW_WRITE_MAX: Duration = Duration::from_millis(400);
/// One power cut or slowdown in so many hits the whole machine room.
const ALL_ONE_IN: usize = 4;
/// How long a disk may be full.
const FULL_MAX: Duration = Duration::from_secs(5);

/// A running master on such a disk: the leader, if it has one, in half of the cases. The flag says whether it leads.
async fn pick<'a>(
    arena: &'a Arena,
    dice: &mut Random,
    fits: impl Fn(&Disk) -> bool,
) -> Result<(&'a Master, bool), FaultError> {
    let leader = arena.leader().await.map(|leader| leader.place);
    let mut candidates = Vec::new();
    for master in arena.cluster.members() {
        if arena.disks.get(master.place).is_some_and(&fits) && master.is_running().await {
            candidates.push(master.place);
        }
    }
    let aimed = candidates.iter().copied().find(|place| Some(*place) == leader);
    let place = match aimed {
        Some(leader) if dice.coin() => leader,
        _ => dice
            .pick(&candidates)
            .cloned()
            .ok_or_else(|| not_now("no master runs on such a disk"))?,
    };
    let master = arena.cluster.masters.get(place);
    let master = master.ok_or_else(|| not_now("no such master slot"))?;
    Ok((master, Some(place) == leader))
}

fn is_volume(disk: &Disk) -> bool {
    matches!(disk, Disk::Volume(_))
}

/// Gives an order to the disk of a place, if it takes orders.
async fn order(arena: &Arena, place: usize, order: &str) -> Result<(), FaultError> {
    match arena.disks.get(place) {
        Some(Disk::Volume(volume)) => Ok(volume.order(order).await?),
        _ => Ok(()),
    }
}

/// Power is lost at one master, or at all of them at once.
pub(super) async fn lose_power(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (master, leads) = pick(arena, &mut dice, is_volume).await?;
    let hits_all = dice.below(ALL_ONE_IN) == 0;
    let (mut places, mut targets) = (Vec::new(), Vec::new());
    for member in arena.cluster.members() {
        if hits_all || member.place == master.place {
            member.keep(false);
            member.kill().await?;
            places.push(member.place);
            targets.push(member.name());
        }
    }
    let torn = dice.coin();
    for place in &places {
        let cut = if torn {
            format!("tear {}", dice.next_u64())
        } else {
            "cut".to_owned()
        };
        order(arena, *place, &cut).await?;
    }
    let detail = format!(
        "{}, {}",
        if hits_all { "everywhere" } else { whether_leads(leads) },
        if torn {
            "writes under way are torn"
        } else {
            "nothing unsynced arrives"
        }
    );
    Ok(Begun::new(
        targets,
        detail,
        hold(&mut dice),
        restart(Arc::clone(arena), places),
    ))
}

/// Writes and syncs of one master fail. It has to end, or to go on as if nothing had been: what it must not do is to
/// acknowledge what is not there, and that the checks see.
pub(super) async fn fail(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (master, leads) = pick(arena, &mut dice, is_volume).await?;
    let (place, name) = (master.place, master.name());
    master.keep(false);
    let what = dice.pick(&["fail", "fail-syncs"]).cloned().unwrap_or("fail");
    order(arena, place, what).await?;
    let detail = format!("{}, {what}", whether_leads(leads));
    let again = Arc::clone(arena);
    let end = async move {
        order(&again, place, "heal").await?;
        let Some(master) = again.cluster.masters.get(place) else {
            return Ok(());
        };
        if let Some((status, words)) = master.take_ended().await {
            tracing::info!(master = master.name(), %status, words, "exited because its disk failed");
        }
        // One that lives may hold in its memory what its disk does not have; it must not matter.
        master.kill().await?;
        order(&again, place, "cut").await?;
        restart(again, vec![place]).await
    };
    Ok(Begun::new(vec![name], detail, hold(&mut dice), end))
}

/// The disk of one master is full for a while. It has to live, and to take part again when there is room.
pub(super) async fn fill(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (master, leads) = pick(arena, &mut dice, |disk| !matches!(disk, Disk::Plain)).await?;
    let (place, name) = (master.place, master.name());
    match arena.disks.get(place) {
        Some(Disk::Small(small)) => small.fill()?,
        _ => order(arena, place, "full").await?,
    }
    let again = Arc::clone(arena);
    let end = async move {
        if let Some(disk) = again.disks.get(place) {
            disk.heal().await?;
        }
        match again.await_back(place, BACK_LIMIT).await {
            true => Ok(()),
            false => {
                let sentence = format!(
                    "master-{} knows no leader {BACK_LIMIT:?} after its disk was full",
                    place + 1
                );
                Err(FaultError::late(&again, sentence, BACK_LIMIT))
            }
        }
    };
    let time = dice.duration(Duration::from_millis(500), FULL_MAX);
    Ok(Begun::new(vec![name], whether_leads(leads), time, end))
}

/// The disk of one master is slow or hangs, or those of all masters that are on a volume.
pub(super) async fn slow(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let (victim, leads) = pick(arena, &mut dice, is_volume).await?;
    let hits_all = dice.below(ALL_ONE_IN) == 0;
    let (command, what, conditions) = match dice.below(4) {
        0 => ("hang".to_owned(), "no sync completes".to_owned(), Conditions::hung()),
        1 => {
            let latency = dice.duration(SLOW_MIN, SLOW_WRITE_MAX);
            let what = format!("{} ms for each write and sync", latency.as_millis());
            // A flush takes any number of writes.
            (format!("slow {}", latency.as_micros()), what, Conditions::erratic())
        }
        _ => {
            let latency = dice.duration(SLOW_MIN, SYNC_MAX);
            let what = format!("{} ms for each sync", latency.as_millis());
            let conditions = Conditions::slow(Duration::ZERO, latency);
            (format!("slow-syncs {}", latency.as_micros()), what, conditions)
        }
    };
    let (mut places, mut targets) = (Vec::new(), Vec::new());
    for master in arena.cluster.members() {
        if master.place == victim.place || (hits_all && arena.disks.get(master.place).is_some_and(is_volume)) {
            order(arena, master.place, &command).await?;
            places.push(master.place);
            targets.push(master.name());
        }
    }
    let whom = if hits_all { "everywhere" } else { whether_leads(leads) };
    let detail = conditions.append_to(&format!("{whom}, {what}"));
    let again = Arc::clone(arena);
    let end = async move {
        for place in places {
            order(&again, place, "heal").await?;
        }
        Ok(())
    };
    Ok(Begun::new(targets, detail, hold(&mut dice), end))
}
