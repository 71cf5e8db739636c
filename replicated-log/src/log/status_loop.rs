//! Turns openraft's metrics, the store's health and the silence of the leader into [`Status`], and says what changed.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use seams::{Peek, PeekAndUpdate};
use tokio::sync::watch;
use tokio::time::Instant;

use super::parts::Base;
use crate::NodeId;
use crate::liveness::monitor::Monitor;
use crate::membership::changes::silent_for;
use crate::raft::Raft;
use crate::status::counters::Event;
use crate::status::notices::Matter;
use crate::status::{Role, Status, StoredVote};
use crate::storage::log_store::{LogStore, StorageHealth};
use crate::types::removed::{REMOVED, members, removed_ids};
use crate::types::type_config::{LogId, TypeConfig, Vote, position};

/// Those who watch the status are woken at most this often for the mere progress of the log: it changes several times with each
/// write, and most of them are on other threads. Whoever looks sees it at once.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// Says that the replica does nothing any more.
pub(super) fn stopped(status: &watch::Sender<Status>) {
    status.send_modify(withdraw);
}

fn withdraw(status: &mut Status) {
    status.running = false;
    status.role = Role::Learner;
    status.leader = status.leader.filter(|leader| *leader != status.node_id);
}

/// Publishes the first status, and returns the loop that keeps it up to date until the core stops. That stops a broken replica.
pub(super) fn status_loop(base: &Base, raft: &Raft) -> impl Future<Output = ()> + use<> {
    let (store, monitor, notices) = (base.store.clone(), base.monitor.clone(), base.notices.clone());
    let (sender, stop) = (base.status_sender.clone(), base.stop.clone());
    let (node_id, interval) = (base.config.node_id, base.config.timers.election_max);
    let mut metrics = raft.metrics();
    let mut health = store.health();
    let mut cluster = store.watch_cluster();
    let mut quarantine = base.guard.quarantine().watch();
    let first = status_of(&metrics.borrow_watched(), &store, &health.peek());
    // The first status is no change for those who will watch it.
    sender.send_if_modified(|status| {
        *status = first;
        false
    });
    async move {
        let mut leads_since = None;
        let (mut told_at, mut is_untold) = (Instant::now(), false);
        let mut look = std::pin::pin!(tokio::time::sleep(interval));
        // Of the last status, unless that told of somebody who is not heard from.
        let mut steady = None;
        loop {
            tokio::select! {
                biased;
                changed = metrics.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    // Making all of it anew for each step of each write would be a twelfth of what a lone write costs.
                    let metrics = metrics.borrow_watched();
                    if is_untold && Instant::now() < look.deadline() && steady == Some(Course::of(&metrics)) {
                        sender.send_if_modified(|published| {
                            note_progress(published, &metrics);
                            false
                        });
                        continue;
                    }
                }
                changed = health.changed() => if changed.is_err() { break },
                changed = cluster.changed() => if changed.is_err() { break },
                changed = quarantine.changed() => if changed.is_err() { break },
                () = &mut look => {}
            }
            let (mut status, course) = {
                let metrics = metrics.borrow_watched();
                (
                    status_of(&metrics, &store, &health.peek_and_update()),
                    Course::of(&metrics),
                )
            };
            if quarantine.peek().is_some() {
                withdraw(&mut status);
            }
            leads_since = leads_since.filter(|_| status.is_leader());
            let led_for = status
                .is_leader()
                .then(|| leads_since.get_or_insert_with(Instant::now).elapsed());
            add_liveness(&mut status, &metrics.borrow_watched(), &monitor, led_for);
            status.notices = notices.texts();
            // It may have learned that from the others, without receiving the entry.
            status.removed.extend(notices.has(Matter::Removed).then_some(node_id));
            steady = (status.silent.is_empty() && status.leader.is_some()).then_some(course);
            sender.send_if_modified(|published| {
                report(node_id, published, &status);
                if status.disk_full && !published.disk_full {
                    store.counters().count(Event::DiskFullEpisodes);
                }
                is_untold |= *published != status;
                let before = std::mem::replace(published, status);
                let tells = is_untold && (told_at.elapsed() >= PROGRESS_PAUSE || !only_progressed(before, published));
                if tells {
                    (told_at, is_untold) = (Instant::now(), false);
                }
                tells
            });
            let due = if is_untold {
                told_at + PROGRESS_PAUSE
            } else {
                monitor.ticks().next(interval)
            };
            if due != look.deadline() {
                look.as_mut().reset(due);
            }
            if sender.peek().fatal.is_some() {
                // The others shall see broken connections now and not wait for their timers.
                stop.cancel();
                return;
            }
        }
        stopped(&sender);
    }
}

/// Corrects openraft's view by what is heard of the other members.
fn add_liveness(status: &mut Status, metrics: &RaftMetrics<TypeConfig>, monitor: &Monitor, led_for: Option<Duration>) {
    let (contact, links) = (monitor.contact(), monitor.links());
    links.set_voters(metrics.membership_config.membership().get_joint_config());
    let Some(led_for) = led_for else {
        // openraft itself goes on naming it.
        status.leader = status
            .leader
            .filter(|leader| *leader == status.node_id || !contact.is_lost(links.round_trip(*leader)));
        return;
    };
    if links.knows_term_after(status.term) {
        // The core cannot step down before it has stored the later vote, and its disk may hang. Clients must not wait for that.
        (status.role, status.leader) = (Role::Follower, None);
        return;
    }
    let limit = contact.limit() + 4 * monitor.step_time();
    // A leader that has just won has heard of nobody.
    if led_for > limit {
        // Probes are more frequent than heartbeats, but a member with a hung disk still responds to them.
        let members = || status.members().map(|(member, _)| member);
        let unreachable = silent_for(
            metrics,
            members().filter(|member| links.silence(*member) > limit),
            limit,
        );
        let hung = silent_for(metrics, members(), limit + crate::raft::options::HEARTBEAT_INTERVAL_MIN);
        status.silent = unreachable.into_iter().chain(hung).collect();
    }
}

/// What of openraft's metrics goes into the status, but for how far the log has got within a term.
#[derive(PartialEq)]
struct Course {
    is_running: bool,
    state: ServerState,
    vote: Vote,
    leader: Option<NodeId>,
    terms: [Option<u64>; 2],
    membership: Option<LogId>,
    compacted: [Option<LogId>; 2],
}

impl Course {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Course {
        Course {
            is_running: metrics.running_state.is_ok(),
            state: metrics.state,
            vote: metrics.vote,
            leader: metrics.current_leader,
            terms: [metrics.local_committed, metrics.last_applied].map(|at| at.map(|at| position(&at).term)),
            membership: *metrics.membership_config.log_id(),
            compacted: [metrics.snapshot, metrics.purged],
        }
    }
}

fn note_progress(status: &mut Status, metrics: &RaftMetrics<TypeConfig>) {
    status.last_log = metrics.last_log_index;
    status.committed = metrics.local_committed.as_ref().map(position);
    status.applied = metrics.last_applied.as_ref().map(position);
    for (id, log_id) in metrics.replication.iter().flatten().filter(|(id, _)| **id != REMOVED) {
        status.matched.insert(*id, log_id.as_ref().map(|log_id| log_id.index));
    }
}

/// Whether nothing has changed but how far the log has got within a term.
fn only_progressed(before: Status, after: &Status) -> bool {
    let terms = |status: &Status| [status.committed, status.applied].map(|at| at.map(|at| at.term));
    terms(&before) == terms(after)
        && *after
            == Status {
                last_log: after.last_log,
                committed: after.committed,
                applied: after.applied,
                matched: after.matched.clone(),
                ..before
            }
}

fn report(node_id: u64, before: &Status, after: &Status) {
    if before.role != after.role || before.leader != after.leader || before.term != after.term {
        let log_index = after.last_log;
        tracing::info!(node_id, term = after.term, role = ?after.role, leader = ?after.leader, log_index, "leadership changed");
    }
    if before.voters != after.voters || before.learners != after.learners {
        tracing::info!(node_id, voters = ?after.voters, learners = ?after.learners, "membership changed");
    }
    if let (None, Some(reason)) = (&before.fatal, &after.fatal) {
        tracing::error!(node_id, reason, "the replica has failed and must be restarted");
    }
}

fn status_of(metrics: &RaftMetrics<TypeConfig>, store: &LogStore, health: &StorageHealth) -> Status {
    let membership = metrics.membership_config.membership();
    let voter_ids: BTreeSet<_> = membership.voter_ids().collect();
    let nodes = members(membership).map(|(id, address)| (id, address.to_owned()));
    let (voters, learners) = nodes.partition(|(id, _)| voter_ids.contains(id));
    let stopped = metrics.running_state.as_ref().err();
    let fatal = match health {
        StorageHealth::Failed(reason) => Some(reason.clone()),
        StorageHealth::Working | StorageHealth::Full => stopped.and_then(|fatal| match fatal {
            openraft::errors::Fatal::Stopped => None,
            other => Some(other.to_string()),
        }),
    };
    let mut status = Status {
        node_id: metrics.id,
        cluster_id: store.cluster().map(|cluster| cluster.id.to_string()),
        term: metrics.current_term,
        role: match metrics.state {
            _ if stopped.is_some() || fatal.is_some() => Role::Learner,
            ServerState::Leader => Role::Leader,
            ServerState::Candidate => Role::Candidate,
            ServerState::Follower => Role::Follower,
            ServerState::Learner | ServerState::Shutdown => Role::Learner,
        },
        leader: metrics.current_leader,
        vote: StoredVote {
            term: metrics.vote.leader_id.term,
            node_id: metrics.vote.leader_id.voted_for,
            committed: metrics.vote.committed,
        },
        last_log: None,
        committed: None,
        applied: None,
        snapshot: metrics.snapshot.as_ref().map(position),
        purged: metrics.purged.as_ref().map(position),
        voters,
        learners,
        removed: removed_ids(membership),
        silent: BTreeSet::new(),
        is_joint: membership.get_joint_config().len() > 1,
        matched: BTreeMap::new(),
        disk_full: *health == StorageHealth::Full,
        running: stopped.is_none() && fatal.is_none(),
        fatal,
        notices: Vec::new(),
    };
    note_progress(&mut status, metrics);
    status
}
