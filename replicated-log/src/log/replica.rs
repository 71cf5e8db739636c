//! A replica's life: its `parts` are started, and stopped again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use seams::Seams;
use tokio_util::task::TaskTracker;

use super::parts::{Base, Subjects};
use super::{opening, status_loop};
use crate::autopilot::Autopilot;
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::integrity::hashes;
use crate::liveness::{heartbeats, takeover};
use crate::membership::start::{self, Start};
use crate::membership::versions::Surveyor;
use crate::membership::whereabouts::Search;
use crate::proposals::batcher::{Pause, batcher};
use crate::raft::options::raft_options;
use crate::raft::state_machine::Machine;
use crate::raft::waiting::Waiting;
use crate::raft::{Raft, compaction};
use crate::reads::read_index;
use crate::replication::client::Factory;
use crate::transport::server;
use crate::types::erased::AnyMachine;
use crate::types::runtime;
use crate::types::type_config::Vote;

/// For how long a stop waits for what still runs.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// The parts of a replica that runs.
pub(super) struct Replica {
    pub(super) base: Base,
    pub(super) raft: Raft,
    pub(super) subjects: Subjects,
    pub(super) raft_address: std::net::SocketAddr,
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

        let base = Base::new(config, seams, opened, controls, format);
        let Base {
            config,
            store,
            status,
            stop,
            ..
        } = &base;
        let waiting = Arc::new(Waiting::new(base.seams.random_u64()));
        let counters = store.counters().clone();
        counters.begin(config.node_id, store.vote());
        let machine = Machine::new(
            state_machine,
            waiting.clone(),
            base.snapshots.clone(),
            counters,
            base.published.clone(),
        );
        let network = Factory(base.sender.clone());
        let raft = Raft::new(config.node_id, core_options, network, store.clone(), machine)
            .await
            .map_err(|error| opening::core_error(config, &base.data, &error))?;
        let stored = store.vote();
        first_report(&raft, stored).await?;

        let (running, status_loop) = (TaskTracker::new(), status_loop::status_loop(&base, &raft));
        base.core.attach(&raft);
        running.spawn(stop.clone().run_until_cancelled_owned(status_loop.boxed()));
        let (pause, links) = (Pause::default(), base.monitor.links());
        let (proposer, batcher) = batcher(
            raft.clone(),
            waiting,
            status.clone(),
            config.propose_timeout,
            pause.clone(),
            links.clone(),
            store.clone(),
        );
        running.spawn(batcher.run(stop.clone()));
        let (read_index, rounds) = read_index(
            config,
            raft.clone(),
            base.transport.clone(),
            links.clone(),
            store.clone(),
            status.clone(),
        );
        running.spawn(stop.clone().run_until_cancelled_owned(rounds.boxed()));
        let subjects = Subjects::new(&base, &raft, proposer, pause, read_index);
        running.spawn(server::serve(subjects.routes(&base, &raft), listener, stop.clone()));
        let replica = Arc::new(Replica {
            base,
            raft,
            subjects,
            raft_address,
            running,
        });
        replica.take_part().await?;
        tracing::info!(node_id = replica.base.config.node_id, address = %raft_address, "replica started");
        Ok(replica)
    }

    async fn take_part(&self) -> Result<(), StartError> {
        let Base {
            data,
            controls,
            store,
            seams,
            ..
        } = &self.base;
        let quarantine = self.base.guard.quarantine().clone();
        self.keep(quarantine.run(data.clone(), controls.clone(), store.clone(), seams.clock.clone()));
        let start = self.base.start(&self.raft);
        if let Err(error) = start::begin(&start).await {
            self.shutdown().await;
            return Err(error);
        }
        self.raft.runtime_config().elect(true);
        self.start_loops(start);
        Ok(())
    }

    /// What goes on beside Raft for as long as this replica runs.
    fn start_loops(&self, start: Start) {
        let (base, subjects, raft) = (&self.base, &self.subjects, &self.raft);
        let Base {
            config,
            store,
            transport,
            monitor,
            status,
            ..
        } = base;
        let ticks = monitor.ticks();
        self.keep(subjects.probes.clone().run());
        self.keep(monitor.clone().measure_disk());
        self.keep(heartbeats::run(raft.clone(), monitor.clone(), status.clone()));
        self.keep(subjects.elector.clone().run());
        if config.takeover_on_disconnect {
            self.keep(takeover::run(subjects.elector.clone()));
        }
        self.keep(start::run(start));
        let autopilot = Autopilot {
            observer: subjects.observer.clone(),
            handover: subjects.handover.clone(),
            store: store.clone(),
            status: status.clone(),
        };
        self.keep(autopilot.run());
        self.keep(base.controls.clone().persist());
        self.keep(base.origin.clone().persist(base.data.clone(), status.clone()).map(drop));
        if let Some(data_dir) = config.data_dir.clone() {
            let monitor = monitor.clone();
            self.keep(async move { monitor.endings().persist(data_dir).await });
        }
        self.keep(subjects.scrubber.clone().watch_memory());
        self.keep(hashes::run(base.guard.clone(), status.clone(), ticks));
        self.keep(subjects.scrubber.clone().run());
        self.keep(compaction::run(
            config.clone(),
            raft.clone(),
            store.clone(),
            subjects.scrubber.snapshots.clone(),
            transport.clone(),
            status.clone(),
            ticks,
        ));
        let search = Search::new(
            config.clone(),
            base.seams.clone(),
            raft.clone(),
            store.clone(),
            transport.clone(),
            base.notices.clone(),
        );
        self.keep(search.run(status.clone(), ticks));
        let surveyor = Surveyor {
            versions: base.versions.clone(),
            transport: transport.clone(),
            store: store.clone(),
            links: monitor.links().clone(),
            controls: base.controls.clone(),
            notices: base.notices.clone(),
            ticks,
        };
        self.keep(surveyor.run(status.clone()));
    }

    fn keep(&self, work: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the task is compiled once.
        let work = self.base.stop.clone().run_until_cancelled_owned(work.boxed());
        self.running.spawn(work);
    }

    pub(super) async fn shutdown(&self) {
        self.base.stop.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(node_id = self.base.config.node_id, %error, "the raft core did not stop cleanly");
        }
        self.running.close();
        if tokio::time::timeout(STOP_PATIENCE, self.running.wait()).await.is_err() {
            tracing::warn!(
                node_id = self.base.config.node_id,
                "some background tasks did not stop in time"
            );
        }
        self.base.store.close().await;
        self.base.snapshots.close().await;
        status_loop::stopped(&self.base.status_sender);
        tracing::info!(node_id = self.base.config.node_id, "replica stopped");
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
