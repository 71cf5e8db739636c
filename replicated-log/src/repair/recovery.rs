//! Completes a damaged log from the other members, and writes it again.

mod transfer;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::entry::RaftEntry;
use planted::Bug;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use self::transfer::Peer;
use super::damaged::Damaged;
use crate::config::ReplicaConfig;
use crate::controls::ControlStore;
use crate::error::StartError;
use crate::membership::restore;
use crate::status::notices::{Matter, Notices};
use crate::storage::directory::{Directory, LOG, SNAPSHOTS};
use crate::storage::fragments::Fragments;
use crate::storage::log_store::{self, ClusterId, ClusterRecord};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::staging::{self, PastRepairs};
use crate::transport::{Connections, reason, server};
use crate::types::erased::ViewFormat;
use crate::types::history::History;
use crate::types::removed;
use crate::types::type_config;

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// After an error of the local disk, or a divergence. Each attempt may cost the leader a whole transfer.
const DISK_RETRY_MAX: Duration = Duration::from_secs(300);
/// How long a replica that knows no other member waits for one to call.
const CALLER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a start has found.
pub(crate) struct Damage {
    pub(crate) reason: String,
    pub(crate) log: Fragments,
    /// Of all that is readable, also if `log` must not be built on.
    pub(crate) history: History,
    /// The files may be the last copy of a committed write, so an operator must decide.
    pub(crate) needs_operator: bool,
    /// The directory is intact and empty.
    pub(crate) is_empty: bool,
    /// The restored cluster that it belongs to, even if `log` no longer says so.
    pub(crate) restored: Option<ClusterId>,
}

/// Why an attempt has not succeeded.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Waiting(String),
    #[error("{0}; its files are kept. {remedy}", remedy = History::REMEDY)]
    Diverged(String),
    #[error("the transfer failed: {}", reason(.0))]
    Peer(#[from] Status),
    #[error("cannot write the new files: {0}")]
    Disk(#[from] io::Error),
}

fn no_leader(responding: usize) -> String {
    format!(
        "waiting for a leader ({responding} other members respond). If no majority is left, \
         restore a backup, or stop the masters and run `mesoraft snapshot save FILE --work_dir=DIR --salvage`"
    )
}

struct Recovery<'a> {
    config: &'a ReplicaConfig,
    seams: &'a Seams,
    own: Damaged,
    format: ViewFormat,
    reason: String,
    restored: Option<ClusterId>,
    connections: Connections,
    notices: Notices,
}

/// Returns when the directory is repaired, or the start has to be decided again. Meanwhile the Raft port serves only the
/// repairs of other members.
pub(crate) async fn run(
    config: &ReplicaConfig,
    seams: &Seams,
    data: &Directory,
    controls: &ControlStore,
    format: ViewFormat,
    damage: Damage,
) -> Result<(), StartError> {
    let repair = config.repair.clone().unwrap_or_default();
    let listener = server::listen(config, seams).await?;
    let stop = CancellationToken::new();
    let recovery = Recovery {
        config,
        seams,
        format,
        own: Damaged {
            controls: controls.clone(),
            history: damage.history,
            node: config.node(),
            run: seams.random_u64(),
            data: data.clone(),
            repair,
            addresses: watch::Sender::new(known_addresses(config, &damage.log)),
            log: watch::Sender::new(damage.log),
        },
        reason: damage.reason,
        restored: damage.restored,
        connections: Connections::new(Arc::clone(&seams.network), stop.clone()),
        notices: Notices::default(),
    };
    tracing::error!(
        node_id = config.node_id,
        reason = recovery.reason,
        "the data directory needs repair"
    );
    recovery.show("starting");
    let serving = server::serve(recovery.own.routes(), listener, stop.clone());
    let repairing = async {
        let _stops_serving = stop.drop_guard();
        if damage.needs_operator {
            recovery.warn(&format!("its files are kept. {}", History::REMEDY));
            std::future::pending::<()>().await;
        }
        let restores = damage.is_empty && !config.founding_terms.is_empty() && config.initial_members.len() > 1;
        recovery.retry(restores).await
    };
    let (repaired, ()) = tokio::join!(repairing, serving);
    repaired
}

fn known_addresses(config: &ReplicaConfig, log: &Fragments) -> BTreeSet<String> {
    let in_snapshot = || Some(log.snapshot.as_ref()?.0.last_membership.membership().clone());
    let membership = log
        .entries
        .values()
        .rev()
        .find_map(RaftEntry::get_membership)
        .or_else(in_snapshot);
    let configured = config
        .initial_members
        .iter()
        .map(|(id, address)| (*id, address.as_str()));
    let members = membership.iter().flat_map(removed::members).chain(configured);
    let others = members.filter(|(id, _)| *id != config.node_id);
    others
        .map(|(_, address)| address.to_owned())
        .chain(config.join.clone())
        .collect()
}

impl Recovery<'_> {
    fn show(&self, step: &str) {
        self.own.repair.show(&self.reason, step);
    }

    fn warn(&self, step: &str) {
        self.show(step);
        self.notices.say(
            self.config.node_id,
            Matter::Damage,
            format!("the repair is not done: {step}"),
        );
    }

    async fn retry(&self, restores: bool) -> Result<(), StartError> {
        let (began, mut pause) = (Instant::now(), RETRY_MIN);
        let give_up = |cause: &str| StartError::Damaged {
            directory: self.own.data.to_string(),
            reason: format!("{}; {cause}", self.reason),
            node_id: self.config.node_id,
        };
        while let Err(failure) = self.attempt().await {
            if let Err(error) = self.own.data.unblock(staging::discard).await {
                tracing::warn!(%error, "cannot remove the files of a failed repair");
            }
            // The member that listed this one may have been left over from an earlier restore of the same backup. If it has been
            // emptied since, it waits for this one to bootstrap.
            if restores && began.elapsed() > CALLER_TIMEOUT && self.find_peers(&Fragments::default()).await.is_empty() {
                return Ok(());
            }
            let is_alone = self.own.addresses.peek().is_empty() && !self.own.log.peek().is_complete();
            pause = pause.min(match &failure {
                Failure::Peer(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {
                    return Err(give_up(status.message()));
                }
                _ if is_alone && began.elapsed() > CALLER_TIMEOUT => return Err(give_up("no other member is known")),
                Failure::Disk(_) | Failure::Diverged(_) => DISK_RETRY_MAX,
                Failure::Waiting(_) | Failure::Peer(_) => RETRY_MAX,
            });
            self.warn(&failure.to_string());
            sleep(pause).await;
            pause *= 2;
        }
        let (now, node_id) = (self.seams.clock.now_micros(), self.config.node_id);
        self.own
            .controls
            .update(|controls| controls.record(now, node_id, "repair its data directory", &self.reason));
        tracing::warn!(node_id = self.config.node_id, took = ?began.elapsed(), "repaired the data directory");
        Ok(())
    }

    async fn attempt(&self) -> Result<(), Failure> {
        let (data, now) = (&self.own.data, self.seams.clock.now_micros());
        let prepare = move |data: &Directory| {
            if let Some(limit) = PastRepairs::read(data)?.limit(data, now) {
                return Err(Failure::Waiting(limit));
            }
            if !data.has_space()? {
                return Err(Failure::Waiting("waiting for free disk space".into()));
            }
            let staged = staging::begin(data)?;
            Ok((Arc::new(SnapshotStore::open(staged.child(SNAPSHOTS))?), staged))
        };
        let (snapshots, staged) = data.unblock(prepare).await?;
        let log = self.complete(&snapshots).await?;
        self.show("writing the new files");
        let (node, reason) = (self.own.node.clone(), self.reason.clone());
        let install = move |data: &Directory| {
            match log.snapshot.clone() {
                Some((meta, image)) if image.is_partial() => drop(snapshots.keep(&meta, image)?),
                Some(_) => staged.remove(SNAPSHOTS)?,
                None => {}
            }
            log_store::create(&staged.child(LOG), &node, &log.to_log())?;
            staging::record(data, now, &reason)?;
            staging::commit(data)
        };
        Ok(data.unblock(install).await?)
    }

    /// A whole log. A snapshot that it has received is still partial in `snapshots`.
    async fn complete(&self, snapshots: &Arc<SnapshotStore>) -> Result<Fragments, Failure> {
        let mut log = self.own.log.peek().clone();
        let mut peers = self.find_peers(&log).await;
        for peer in peers.iter_mut().filter(|peer| log.cluster.is_some() || peer.leads) {
            self.own.controls.merge(peer.controls.take());
        }
        self.own
            .controls
            .allows_repair()
            .map_err(|paused| Failure::Waiting(paused.into()))?;
        if log.is_complete() {
            return Ok(log);
        }
        let divergence = peers
            .iter()
            .find_map(|peer| self.check_history(&peer.history, peer).err());
        peers.retain(|peer| !self.own.history.diverges_from(&peer.history));
        if Bug::RepairRecoveringVotes.is_injected()
            && let Some(peer) = peers.first()
        {
            log = Fragments::default();
            log.cluster = Some(ClusterRecord::adopted(peer.cluster_id));
            return Ok(log);
        }
        if log.is_exact && !Bug::RepairNeedsLeader.is_injected() {
            self.fill_gaps(&mut log, &peers, snapshots).await?;
            if log.is_complete() {
                return Ok(log);
            }
        }
        // Nothing has been transferred, so the next attempt may come soon even after a divergence.
        let mut failure = Failure::Waiting(divergence.map_or_else(|| no_leader(peers.len()), |it| it.to_string()));
        // A deposed leader may not know that yet.
        for leader in peers.iter().filter(|peer| peer.leads) {
            match self.copy_leader(&log, leader, snapshots).await {
                Ok(copy) => return Ok(copy),
                // It had not been added yet, so it begins to join again.
                Err(Failure::Peer(status)) if status.code() == Code::NotFound && !self.config.join.is_empty() => {
                    return Ok(Fragments::default());
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn check_history(&self, theirs: &History, peer: &Peer) -> Result<(), Failure> {
        let divergence = self.own.history.divergence(self.config.node_id, theirs, peer.node_id);
        divergence.map_or(Ok(()), |divergence| Err(Failure::Diverged(divergence)))
    }

    async fn find_peers(&self, log: &Fragments) -> Vec<Peer> {
        let addresses = Vec::from_iter(self.own.addresses.peek().clone());
        let addresses = seams::address::expand(&*self.seams.network, &addresses).await;
        let peers = join_all(addresses.iter().map(|address| self.describe(address))).await;
        let mut peers = Vec::from_iter(peers.into_iter().flatten());
        let own = log.cluster.as_ref().map(|it| it.id).or(self.restored);
        let replies = Vec::from_iter(peers.iter().map(|it| (it.cluster_id, it.restore.clone())));
        let replies = || replies.iter().map(|(id, restore)| (*id, restore.as_ref()));
        peers.retain(|peer| match own {
            Some(own) => peer.cluster_id == own,
            None => !restore::is_replaced(self.config, &peer.cluster_id, replies()),
        });
        peers
    }

    /// Asks for entries first, because a snapshot is much larger.
    async fn fill_gaps(
        &self,
        log: &mut Fragments,
        peers: &[Peer],
        snapshots: &Arc<SnapshotStore>,
    ) -> Result<(), Failure> {
        for accepts_snapshot in [false, true] {
            for peer in peers {
                if log.is_complete() {
                    break;
                }
                let received = match self.fetch(peer, Some(log.gaps(accepts_snapshot)), snapshots).await {
                    Err(failure @ Failure::Peer(_)) => {
                        tracing::info!(member = peer.node_id, "{failure}");
                        continue;
                    }
                    received => received?,
                };
                log.entries.extend(received.entries);
                if received.snapshot.is_some() {
                    log.set_snapshot(received.snapshot);
                    // No candidate ever counts this vote. It only rejects the leaders of earlier terms.
                    let term = received.vote.map_or(0, |vote| vote.leader_id.term);
                    if log.vote.is_none_or(|own| own.leader_id.term < term) {
                        log.vote = Some(type_config::vote(term, peer.node_id, false));
                    }
                }
            }
        }
        Ok(())
    }

    async fn copy_leader(
        &self,
        own: &Fragments,
        leader: &Peer,
        snapshots: &Arc<SnapshotStore>,
    ) -> Result<Fragments, Failure> {
        let mut copy = self.fetch(leader, None, snapshots).await?;
        (copy.is_exact, copy.committed) = (true, copy.last);
        if !copy.is_complete() {
            return Err(Status::unavailable("the leader has purged its log meanwhile").into());
        }
        if own.is_exact && own.vote > copy.vote {
            copy.vote = own.vote;
        }
        // The leader may have described only a part of its history, or none. This copy has everything that is committed.
        let image = copy.snapshot.clone().map(|(_, image)| image);
        let before = snapshots.off_the_runtime(move || image.map(|image| image.read_history()).transpose());
        self.check_history(
            &copy.extend_history(before.await?.unwrap_or_default()).complete(),
            leader,
        )?;
        Ok(copy)
    }
}
