//! What has to be there before the masters: their network, disks, clocks and certificates.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};

use super::arena::Arena;
use super::cluster::{self, Cluster, disk_directory};
use super::config::Config;
use super::disks::{Disk, Small, Volume};
use super::faults::{Surroundings, clock};
use super::network::wires::Wires;
use super::network::{NetworkKind, Switchboard};
use super::partial::Hosts;
use super::security::Security;
use super::selection;
use crate::fault::FaultKind;
use crate::history::Recorder;

/// Sets up everything but the processes.
pub(super) async fn arena(
    config: &Arc<Config>,
    kinds: &[FaultKind],
    has_store: bool,
    recorder: Recorder,
) -> Result<Arena> {
    let (switchboard, around) = (Switchboard::new(), selection::look(config.network)?);
    let places = cluster::places(config);
    let environment = clocks(config, places, kinds, &around)?;
    let faketime = around.faketime.clone().filter(|_| !environment.is_empty());
    let wires = wires(config, places).await?;
    let mut cluster = Cluster::lay_out(Arc::clone(config), &switchboard, wires.clone(), environment, has_store).await?;
    if let Some(add_tls) = config.secure {
        let security = Security::create(config, &cluster, add_tls, faketime).await?;
        cluster.secure(security);
    }
    let has_partial = config.partial.is_some() || kinds.iter().any(|it| it.is_partial());
    let hosts = match has_partial && config.cluster.is_none() {
        true => Some(Arc::new(Hosts::prepare(config, &mut cluster).await?)),
        false => None,
    };
    let disks = disks(config, places, kinds, &around).await?;
    let mut arena = Arena::new(Arc::clone(config), cluster, switchboard, wires, disks, recorder)?;
    arena.hosts = hosts;
    Ok(arena)
}

/// What the disk of a place is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    Plain,
    Volume,
    Small,
}

/// Each third place has a disk of each kind, as far as a fault needs it and this machine has it. No disk is plain where
/// disks get slow, so that a majority can be.
fn wish(place: usize, kinds: &[FaultKind], around: &Surroundings) -> Wish {
    use FaultKind as K;
    let needs = |wanted: &[FaultKind]| kinds.iter().any(|kind| wanted.contains(kind));
    let wants_volume = around.has_fuse && needs(&[K::DiskLost, K::DiskError, K::DiskFull, K::DiskSlow]);
    let wants_small = around.is_root && needs(&[K::DiskFull]);
    match place % 3 {
        0 if wants_volume => Wish::Volume,
        1 if wants_small => Wish::Small,
        1 if wants_volume => Wish::Volume,
        _ if wants_volume && needs(&[K::DiskSlow]) => Wish::Volume,
        _ => Wish::Plain,
    }
}

/// Connects all places, where the network is the system's own.
async fn wires(config: &Config, places: usize) -> Result<Option<Arc<Wires>>> {
    if config.network == NetworkKind::Proxies {
        return Ok(None);
    }
    let agents = config.real_agents;
    let built = tokio::task::spawn_blocking(move || Wires::build(places, agents));
    let wires = built.await.context("the network was not set up")??;
    Ok(Some(Arc::new(wires)))
}

/// Makes the disk of each place.
async fn disks(config: &Config, places: usize, kinds: &[FaultKind], around: &Surroundings) -> Result<Vec<Disk>> {
    let mut disks = Vec::new();
    for place in 0..places {
        let at = disk_directory(&config.directory, place);
        disks.push(match wish(place, kinds, around) {
            Wish::Volume => Disk::Volume(Box::new(Volume::start(&config.harness, &at).await?)),
            Wish::Small => Disk::Small(Small::start(&at)?),
            Wish::Plain => {
                std::fs::create_dir_all(&at).with_context(|| format!("cannot create {}", at.display()))?;
                Disk::Plain
            }
        });
    }
    Ok(disks)
}

/// Sets the clock of each place right; returns what each needs in its environment for it to be set otherwise.
fn clocks(
    config: &Config,
    places: usize,
    kinds: &[FaultKind],
    around: &Surroundings,
) -> Result<Vec<Vec<(String, String)>>> {
    let needed = kinds
        .iter()
        .any(|kind| matches!(kind, FaultKind::ClockJump | FaultKind::ClockSkew));
    let Some(library) = around.faketime.as_ref().filter(|_| needed) else {
        return Ok(Vec::new());
    };
    let files: Vec<PathBuf> = (0..places).map(|place| clock::file(&config.directory, place)).collect();
    files.iter().try_for_each(|file| clock::set_right(file))?;
    Ok(files.iter().map(|file| clock::environment(library, file)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_fault_needs_and_the_machine_has_is_mounted() {
        let around = |is_root, has_fuse| Surroundings {
            is_root,
            has_fuse,
            faketime: None,
            wires: None,
        };
        let wishes = |kinds: &[FaultKind], around: Surroundings| {
            (0..3).map(|place| wish(place, kinds, &around)).collect::<Vec<_>>()
        };
        let plain = vec![Wish::Plain; 3];
        assert_eq!(wishes(&[FaultKind::Kill], around(true, true)), plain);
        let full = [FaultKind::DiskFull];
        assert_eq!(
            wishes(&full, around(true, true)),
            [Wish::Volume, Wish::Small, Wish::Plain]
        );
        assert_eq!(
            wishes(&full, around(false, true)),
            [Wish::Volume, Wish::Volume, Wish::Plain]
        );
        assert_eq!(wishes(&[FaultKind::DiskSlow], around(true, true)), [Wish::Volume; 3]);
        assert_eq!(wishes(&[FaultKind::DiskLost], around(false, false)), plain);
    }
}
