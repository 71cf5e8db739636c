//! The handle of a replica: starting, proposing, reading, watching, changing the membership, stopping.

mod automation;
mod floor;
pub(crate) mod health;
mod membership;
mod opening;
mod parts;
mod reading;
mod replica;
pub(crate) mod roll_call;
mod status_loop;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use seams::{Peek, Seams};
use tokio::sync::{mpsc, oneshot, watch};

use self::replica::Replica;
use crate::Applied;
use crate::config::ReplicaConfig;
use crate::error::{ProposeError, QueueFull, StartError};
use crate::membership::versions::Survey;
use crate::status::Status;
use crate::status::counters::Counters;
use crate::types::erased;
use crate::types::state_machine::StateMachine;

/// For how long a planned stop waits for the other replica to lead, beside the steps of an election.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(2);

/// One replica of a replicated log. Cheap to clone; all clones are the same replica.
///
/// The replica lives until [`ReplicatedLog::shutdown`]; dropping handles does not stop it.
pub struct ReplicatedLog<S: StateMachine>(Arc<Replica>, PhantomData<fn() -> S>);

impl<S: StateMachine> Clone for ReplicatedLog<S> {
    fn clone(&self) -> Self {
        ReplicatedLog(Arc::clone(&self.0), PhantomData)
    }
}

impl<S: StateMachine> ReplicatedLog<S> {
    /// Starts a replica: opens its data, applies what was committed, listens for peers.
    ///
    /// With an empty data directory the members are asked first whether they know this replica, and the cluster is
    /// founded once all of `initial_members` have been reached, in the background: the handle is there at once, and
    /// [`Status::cluster_id`] says when it is done. A replica that finds its data again needs nobody for its start.
    ///
    /// Errors: everything that an operator must decide about, see [`StartError`].
    pub async fn open(config: ReplicaConfig, seams: Seams, state_machine: S) -> Result<Self, StartError> {
        let replica = Replica::start(config, seams, erased::erase(state_machine)).await?;
        Ok(ReplicatedLog(replica, PhantomData))
    }

    /// Proposes a command and waits until it is committed and applied here.
    ///
    /// Cancel safety: a dropped future leaves the command proposed; its fate is then unknown.
    pub async fn propose(&self, command: Bytes) -> Result<Applied<S::Outcome>, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        // A proposer that went away does not need the answer.
        let accepted = self.propose_with(command, move |result| drop(sender.send(result)));
        accepted.map_err(|full| ProposeError::Unavailable {
            reason: full.to_string(),
        })?;
        receiver.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Proposes a command without waiting. When this returns `Ok`, `reply` is called exactly once with its fate, on the
    /// apply path or another of this replica's loops: it must not block. Commands proposed from one thread are applied
    /// in the order of these calls.
    pub fn propose_with(
        &self,
        command: Bytes,
        reply: impl FnOnce(Result<Applied<S::Outcome>, ProposeError>) + Send + 'static,
    ) -> Result<(), QueueFull> {
        let reply = move |fate: Result<_, _>| reply(fate.map(erased::typed::<S>));
        self.0.subjects.relay.proposer.propose(command, Box::new(reply))
    }

    /// Proposes `commands` in order at the leader, which may be another replica. Returns the reason as soon as one of
    /// them may have been lost. The caller then relays again what it has not seen applied, so the state machine must
    /// ignore duplicates.
    pub async fn relay(&self, commands: mpsc::Receiver<Bytes>) -> String {
        self.0.subjects.relay.to_leader(commands).await
    }

    /// Opens a tunnel to a member, which may be this replica. It connects once its incoming side is polled.
    pub fn open_tunnel(&self, peer: crate::NodeId) -> crate::Tunnel {
        self.0.base.tunnels.open(peer)
    }

    /// The next tunnel that a member has opened to this replica.
    pub async fn accept_tunnel(&self) -> crate::Tunnel {
        self.0.base.tunnels.accept().await
    }

    /// The replica's state, now and whenever it changes.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.0.base.status.clone()
    }

    /// The version that the commands applied here have reached: every member understands what it stands for.
    pub fn version(&self) -> u32 {
        self.0.base.versions.reached()
    }

    /// Sends every other voter a message that exists since this version, as a later program might; returns why one has not
    /// understood it. For tests.
    #[cfg(debug_assertions)]
    pub async fn rehearse(&self, since_version: u32) -> Result<(), String> {
        let now = self.0.base.status.peek().clone();
        crate::membership::versions::rehearse(&self.0.base.transport, &now, since_version).await
    }

    /// What the members' programs support, as this replica has learned while it led. Sent after each round of questions.
    pub fn survey(&self) -> watch::Receiver<Survey> {
        self.0.base.versions.survey()
    }

    /// Replaces [`Support::settings`](crate::Support::settings) of this replica.
    pub fn set_settings(&self, settings: String) {
        self.0.base.versions.set_settings(settings);
    }

    /// Sets a text that the leader reads with its [survey](Self::survey). Unlike settings, it may differ between members.
    pub fn describe(&self, description: String) {
        self.0.base.versions.describe(description);
    }

    /// The descriptions in the last survey; empty unless this replica leads.
    pub fn descriptions(&self) -> std::collections::BTreeMap<crate::NodeId, String> {
        self.0.base.versions.descriptions()
    }

    /// How long ago this replica last heard from another one that led; `None` if it has not since it was started.
    pub fn leader_silence(&self) -> Option<std::time::Duration> {
        self.0.base.monitor.contact().silence()
    }

    /// What this replica has done since it was started.
    pub fn counters(&self) -> &Counters {
        self.0.base.store.counters()
    }

    /// The address at which this replica listens for its peers.
    pub fn raft_address(&self) -> std::net::SocketAddr {
        self.0.raft_address
    }

    /// How many calls of replicas of other clusters, or meant for other nodes, were refused since the start.
    pub fn refused_calls(&self) -> u64 {
        self.0.base.gate.refused()
    }

    /// Writes a snapshot soon, whatever the number of entries since the last.
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        let triggered = self.0.raft.trigger().snapshot().await;
        triggered.map_err(|fatal| ProposeError::Fatal {
            reason: fatal.to_string(),
        })
    }

    /// Removes the entries up to and including `index` that a snapshot covers. Done by itself as configured; for tests
    /// and operators.
    pub async fn purge(&self, index: u64) -> Result<(), ProposeError> {
        let triggered = self.0.raft.trigger().purge_log(index).await;
        triggered.map_err(|fatal| ProposeError::Fatal {
            reason: fatal.to_string(),
        })
    }

    /// Stops the replica. With `hand_over` a leading replica first makes the most up-to-date follower the leader;
    /// without, it stops as a killed process does: connections break, the others take over.
    pub async fn shutdown(&self, hand_over: bool) {
        if hand_over {
            self.hand_over().await;
        }
        self.0.shutdown().await;
    }

    async fn hand_over(&self) {
        let node_id = self.0.base.config.node_id;
        let before = self.0.base.status.peek().clone();
        if !before.is_leader() || before.voters.len() < 2 {
            return;
        }
        if let Err(error) = self.transfer_leadership(None).await {
            tracing::warn!(node_id, %error, "leadership transfer failed");
            return;
        }
        let mut status = self.status();
        let handed_over = async {
            let other_leads = |status: &Status| status.leader.is_some_and(|leader| leader != node_id);
            // An error means that the replica has stopped, and nothing is left to wait for.
            drop(status.wait_for(other_leads).await);
        };
        if tokio::time::timeout(HAND_OVER_PATIENCE + 4 * self.step_time(), handed_over)
            .await
            .is_err()
        {
            tracing::warn!(node_id, "leadership transfer timed out");
        }
    }
}
