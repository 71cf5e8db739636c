//! A replica's life: its parts are put together and started, and stopped again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::read_index::{ReadIndex, read_index};
use super::{Raft, opening, status_loop};
use crate::autopilot;
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::integrity::{Guard, hashes, memory, quarantine, scrub};
use crate::liveness::election::Elector;
use crate::liveness::{heartbeats, probes, takeover};
use crate::membership::{start, versions, whereabouts};
use crate::network::{Peers, server};
use crate::proposals::batcher::{Pause, Proposer, batcher};
use crate::proposals::waiting::Waiting;
use crate::raft::compaction;
use crate::raft::options::raft_options;
use crate::raft::state_machine::Machine;
use crate::status::{Role, Status};
use crate::storage::log_store::{Format, LogStore};
use crate::storage::snapshot::SnapshotStore;
use crate::types::erased::AnyMachine;
use crate::types::runtime;
use crate::types::type_config::Vote;

/// For how long a stop waits for what still runs.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// The parts of a replica that runs.
pub(super) struct Replica {
    pub(crate) config: ReplicaConfig,
    pub(crate) raft: Raft,
    pub(crate) store: LogStore,
    snapshots: Arc<SnapshotStore>,
    pub(crate) peers: Peers,
    pub(super) proposer: Proposer,
    pub(crate) pause: Pause,
    pub(super) read_index: ReadIndex,
    pub(crate) status: watch::Receiver<Status>,
    status_sender: Arc<watch::Sender<Status>>,
    pub(super) raft_address: std::net::SocketAddr,
    /// Ends everything this replica runs and every connection it holds.
    stop: CancellationToken,
    running: TaskTracker,
}

impl Replica {
    /// The future is boxed because one that is not is compiled where it is awaited, and with it all of Raft.
    pub(crate) fn start(
        config: ReplicaConfig,
        seams: Seams,
        state_machine: Box<dyn AnyMachine>,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(Self::assemble(config, seams, state_machine))
    }

    async fn assemble(
        config: ReplicaConfig,
        seams: Seams,
        state_machine: Box<dyn AnyMachine>,
    ) -> Result<Arc<Self>, StartError> {
        config.validate()?;
        let core_options = raft_options(&config)?;
        runtime::seed(seams.random_u64());
        let format = state_machine.format();
        let (opened, controls) = opening::open(&config, &seams, format).await?;
        let listener = server::listen(&config, &seams).await?;
        let raft_address = listener.local_addr().map_err(|source| StartError::Listen {
            address: config.listen,
            source,
        })?;

        let (stop, running) = (CancellationToken::new(), TaskTracker::new());
        let guard = Guard::new(&config, opened.data, opened.repairs, opened.origin);
        let peers = Peers::new(
            &config,
            seams.clone(),
            opened.store.clone(),
            guard,
            controls,
            stop.clone(),
        );
        config
            .description
            .iter()
            .for_each(|text| peers.versions().describe(text.clone()));
        let waiting = Arc::new(Waiting::new(seams.random_u64()));
        let counters = opened.store.counters().clone();
        counters.begin(config.node_id, opened.store.vote());
        let machine = Machine::new(
            state_machine,
            Arc::clone(&waiting),
            Arc::clone(&opened.snapshots),
            counters,
            peers.versions().clone(),
            peers.guard().hashes(),
            peers.guard().origin().clone(),
        );
        let raft = Raft::new(
            config.node_id,
            core_options,
            peers.factory(),
            opened.store.clone(),
            machine,
        )
        .await
        .map_err(|error| opening::core_error(&config, peers.guard().data(), &error))?;
        let stored = opened.store.vote();
        first_report(&raft, stored).await?;

        let (status_sender, status_loop) =
            status_loop::status_loop(&config, raft.clone(), opened.store.clone(), &peers, stop.clone());
        let status = status_sender.subscribe();
        peers.watch_replica(&raft, status.clone());
        running.spawn(stop.clone().run_until_cancelled_owned(status_loop.boxed()));
        let pause = Pause::default();
        let timeout = config.propose_timeout;
        let (proposer, batcher) = batcher(
            raft.clone(),
            waiting,
            status.clone(),
            timeout,
            pause.clone(),
            peers.clone(),
        );
        running.spawn(batcher.run(stop.clone()));
        let (read_index, rounds) = read_index(&config, raft.clone(), peers.clone(), status.clone());
        running.spawn(stop.clone().run_until_cancelled_owned(rounds.boxed()));
        let context = server::Context {
            config: config.clone(),
            raft: raft.clone(),
            store: opened.store.clone(),
            peers: peers.clone(),
            snapshots: opened.snapshots,
            format,
            proposer: proposer.clone(),
            pause: pause.clone(),
            elector: Elector::new(raft.clone(), peers.clone(), status.clone()),
            read_index: read_index.clone(),
            admissions: Default::default(),
            status: status.clone(),
        };
        running.spawn(server::serve(context.clone(), listener, stop.clone()));
        let replica = Arc::new(Replica {
            config,
            raft,
            store: opened.store,
            snapshots: Arc::clone(&context.snapshots),
            peers,
            proposer,
            pause,
            read_index,
            status,
            status_sender,
            raft_address,
            stop,
            running,
        });
        replica.take_part(context, stored.is_some()).await?;
        tracing::info!(node_id = replica.config.node_id, address = %raft_address, "replica started");
        Ok(replica)
    }

    async fn take_part(&self, context: server::Context, has_voted: bool) -> Result<(), StartError> {
        self.keep(quarantine::run(context.clone()));
        if let Err(error) = start::begin(&context).await {
            self.shutdown().await;
            return Err(error);
        }
        if has_voted {
            self.campaign_if_alone().await;
        }
        self.start_loops(context);
        Ok(())
    }

    /// The only voter has no leader to wait for.
    async fn campaign_if_alone(&self) {
        let node_id = self.config.node_id;
        let is_alone = {
            let status = self.status.peek();
            status.role == Role::Follower && status.voters.keys().eq([&node_id])
        };
        if is_alone && let Err(error) = self.raft.trigger().elect(false).await {
            tracing::warn!(node_id, %error, "cannot start an election");
        }
    }

    /// What goes on beside Raft for as long as this replica runs.
    fn start_loops(&self, context: server::Context) {
        let (peers, status) = (&self.peers, &self.status);
        self.keep(probes::run(peers.clone(), status.clone()));
        self.keep(probes::measure_disk(peers.clone()));
        self.keep(heartbeats::run(self.raft.clone(), peers.clone(), status.clone()));
        self.keep(context.elector.clone().run());
        if self.config.takeover_on_disconnect {
            self.keep(takeover::run(context.elector.clone(), peers.clone(), status.clone()));
        }
        self.keep(start::run(context.clone()));
        self.keep(autopilot::run(context.clone()));
        self.keep(peers.controls().clone().persist());
        let (origin, data) = (peers.guard().origin().clone(), peers.guard().data().clone());
        self.keep(origin.persist(data, status.clone()).map(drop));
        if let Some(data_dir) = self.config.data_dir.clone() {
            let peers = peers.clone();
            self.keep(async move { peers.endings().persist(data_dir).await });
        }
        self.keep(memory::run(context.clone()));
        self.keep(hashes::run(context.clone()));
        self.keep(scrub::run(context.clone()));
        self.keep(compaction::run(context.clone()));
        self.keep(whereabouts::run(context));
        self.keep(versions::ask_members(self.peers.clone(), self.status.clone()));
        if let Some(since) = self.config.large_files_since {
            self.raise_format(since, Format::LargeAside);
        }
    }

    pub(super) fn raise_format(&self, since: u32, format: Format) {
        let versions = self.peers.versions().clone();
        self.keep(versions::raise_format(versions, since, format, self.store.clone()));
    }

    fn keep(&self, work: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the task is compiled once.
        let work = self.stop.clone().run_until_cancelled_owned(work.boxed());
        self.running.spawn(work);
    }

    pub(super) async fn shutdown(&self) {
        self.stop.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(node_id = self.config.node_id, %error, "the raft core did not stop cleanly");
        }
        self.running.close();
        if tokio::time::timeout(STOP_PATIENCE, self.running.wait()).await.is_err() {
            tracing::warn!(
                node_id = self.config.node_id,
                "some background tasks did not stop in time"
            );
        }
        self.store.close().await;
        self.snapshots.close().await;
        status_loop::stopped(&self.status_sender);
        tracing::info!(node_id = self.config.node_id, "replica stopped");
    }
}

/// Before its first report, the core would seem to have forgotten its term.
async fn first_report(raft: &Raft, stored: Option<Vote>) -> Result<(), StartError> {
    let core = raft.wait(None);
    let reported = core.metrics(
        |metrics| stored.is_none_or(|stored| metrics.vote >= stored),
        "the core has begun",
    );
    reported
        .await
        .map(drop)
        .map_err(|error| StartError::Core(error.to_string()))
}
