//! Creates the parts of a replica from the bottom up, and gives each the handles that it needs.
//!
//! [`Base`] has to exist before openraft's core, and [`Subjects`] need the core. Both stay in this layer: no part gets either.

use std::sync::Arc;

use seams::Seams;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::opening::Opened;
use crate::autopilot::{Board, Observer};
use crate::config::ReplicaConfig;
use crate::controls::ControlStore;
use crate::handover::Handover;
use crate::integrity::Guard;
use crate::integrity::screening::Screening;
use crate::integrity::scrub::Scrubber;
use crate::liveness::election::Elector;
use crate::liveness::monitor::Monitor;
use crate::liveness::probes::Probes;
use crate::membership::admission::Admission;
use crate::membership::changes::Changes;
use crate::membership::incarnation::Incarnations;
use crate::membership::restore::Origin;
use crate::membership::start::Start;
use crate::membership::versions::Versions;
use crate::proposals::batcher::{Pause, Proposer};
use crate::proposals::relay::Relay;
use crate::raft::Raft;
use crate::raft::applied::Published;
use crate::raft::view::CoreView;
use crate::reads::ReadIndex;
use crate::repair::source::Source;
use crate::replication::client::Sender;
use crate::replication::follower::Follower;
use crate::replication::snapshot_receiver::SnapshotReceiver;
use crate::services;
use crate::services::admin::AdminService;
use crate::services::identify::Identity;
use crate::services::peer::PeerService;
use crate::services::repair::RepairService;
use crate::status::Status;
use crate::status::notices::Notices;
use crate::storage::directory::Directory;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::SnapshotStore;
use crate::transport::server::Routes;
use crate::transport::tunnel::Tunnels;
use crate::transport::{Connections, Gate, Gossip, Transport};
use crate::types::erased::ViewFormat;

pub(super) struct Base {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) seams: Seams,
    /// Ends everything this replica runs and every connection it holds.
    pub(super) stop: CancellationToken,
    pub(super) status_sender: watch::Sender<Status>,
    pub(super) status: watch::Receiver<Status>,
    pub(super) notices: Notices,
    pub(super) data: Directory,
    pub(super) store: LogStore,
    pub(super) snapshots: Arc<SnapshotStore>,
    format: ViewFormat,
    pub(super) transport: Transport,
    pub(super) gate: Arc<Gate>,
    pub(super) tunnels: Tunnels,
    pub(super) published: Published,
    pub(super) core: CoreView,
    pub(super) controls: ControlStore,
    pub(super) monitor: Monitor,
    pub(super) guard: Arc<Guard>,
    screening: Arc<Screening>,
    pub(super) sender: Arc<Sender>,
    pub(super) origin: Origin,
    pub(super) versions: Versions,
    pub(super) board: Arc<Board>,
}

impl Base {
    pub(super) fn new(
        config: ReplicaConfig,
        seams: Seams,
        opened: Opened,
        controls: ControlStore,
        format: ViewFormat,
    ) -> Base {
        let (stop, store) = (CancellationToken::new(), opened.store);
        let (status_sender, status) = watch::channel(Status::default());
        let (published, core) = (Published::default(), CoreView::default());
        let monitor = Monitor::new(config.node_id, config.timers, store.clone());
        let guard = Arc::new(Guard::new(
            &config,
            store.clone(),
            published.hashes.clone(),
            opened.repairs,
        ));
        let screening = Arc::new(Screening {
            guard: guard.clone(),
            core: core.clone(),
        });
        let connections = Connections::new(seams.network.clone(), stop.clone());
        let (run, cluster) = (seams.random_u64(), store.watch_cluster());
        let transport = Transport::new(&config, run, cluster, status.clone(), connections, screening.clone());
        let sender = Sender::new(
            transport.clone(),
            store.clone(),
            monitor.links().clone(),
            screening.clone(),
            controls.clone(),
            stop.clone(),
        );
        Base {
            gate: Arc::new(Gate::new(transport.clone())),
            tunnels: Tunnels::new(transport.clone()),
            sender: Arc::new(sender),
            origin: Origin::new(opened.is_restore, &published),
            versions: Versions::new(&config, published.version()),
            board: Arc::new(Board::new(&config)),
            config: Arc::new(config),
            notices: Notices::default(),
            data: opened.data,
            snapshots: opened.snapshots,
            seams,
            stop,
            status_sender,
            status,
            store,
            format,
            transport,
            published,
            core,
            controls,
            monitor,
            guard,
            screening,
        }
    }

    pub(super) fn start(&self, raft: &Raft) -> Start {
        Start {
            config: self.config.clone(),
            seams: self.seams.clone(),
            directory: self.data.to_string(),
            store: self.store.clone(),
            transport: self.transport.clone(),
            callers: self.gate.callers().clone(),
            raft: raft.clone(),
            core: self.core.clone(),
            origin: self.origin.clone(),
            versions: self.versions.clone(),
            quarantine: self.guard.quarantine().clone(),
            notices: self.notices.clone(),
            status: self.status.clone(),
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            config: self.config.clone(),
            clock: self.seams.clock.clone(),
            store: self.store.clone(),
            transport: self.transport.clone(),
            controls: self.controls.clone(),
            monitor: self.monitor.clone(),
            guard: self.guard.clone(),
            origin: self.origin.clone(),
            versions: self.versions.clone(),
            status: self.status.clone(),
        }
    }

    fn probes(&self) -> Probes {
        let gossip: [Arc<dyn Gossip>; 3] = [Arc::new(self.controls.clone()), self.guard.clone(), self.board.clone()];
        Probes {
            monitor: self.monitor.clone(),
            transport: self.transport.clone(),
            status: self.status.clone(),
            gossip: gossip.into(),
        }
    }

    fn scrubber(&self, raft: &Raft) -> Scrubber {
        Scrubber {
            node: self.config.node(),
            guard: self.guard.clone(),
            raft: raft.clone(),
            data: self.data.clone(),
            snapshots: self.snapshots.clone(),
            format: self.format,
            controls: self.controls.clone(),
            clock: self.seams.clock.clone(),
            running: Default::default(),
        }
    }
}

pub(super) struct Subjects {
    pub(super) probes: Probes,
    pub(super) elector: Elector,
    pub(super) scrubber: Arc<Scrubber>,
    pub(super) relay: Relay,
    pub(super) read_index: ReadIndex,
    pub(super) changes: Changes,
    incarnations: Arc<Incarnations>,
    pub(super) admission: Arc<Admission>,
    pub(super) handover: Arc<Handover>,
    pub(super) observer: Arc<Observer>,
}

impl Subjects {
    pub(super) fn new(base: &Base, raft: &Raft, proposer: Proposer, pause: Pause, read_index: ReadIndex) -> Subjects {
        let (links, clock) = (base.monitor.links(), &base.seams.clock);
        let elector = Elector::new(
            raft.clone(),
            base.monitor.clone(),
            base.transport.clone(),
            base.seams.clone(),
            base.status.clone(),
        );
        let relay = Relay {
            proposer,
            transport: base.transport.clone(),
            links: links.clone(),
            awaited_commits: base.sender.awaited_commits.clone(),
            status: base.status.clone(),
        };
        let changes = Changes {
            raft: raft.clone(),
            links: links.clone(),
            head_start: base.sender.head_start.clone(),
        };
        let incarnations = Incarnations::new(
            raft.clone(),
            base.store.clone(),
            base.transport.clone(),
            read_index.clone(),
        );
        let incarnations = Arc::new(incarnations);
        let admission = Admission {
            raft: raft.clone(),
            core: base.core.clone(),
            store: base.store.clone(),
            transport: base.transport.clone(),
            read_index: read_index.clone(),
            versions: base.versions.clone(),
            incarnations: incarnations.clone(),
            reverts: base.guard.reverts().clone(),
            status: base.status.clone(),
        };
        let handover = Handover {
            raft: raft.clone(),
            pause,
            monitor: base.monitor.clone(),
            changes: changes.clone(),
            controls: base.controls.clone(),
            counters: base.store.counters().clone(),
            clock: clock.clone(),
            status: base.status.clone(),
        };
        let observer = Observer {
            config: base.config.clone(),
            clock: clock.clone(),
            board: base.board.clone(),
            core: base.core.clone(),
            controls: base.controls.clone(),
            monitor: base.monitor.clone(),
            snapshots: base.sender.snapshots.clone(),
            changes: changes.clone(),
        };
        Subjects {
            probes: base.probes(),
            elector,
            scrubber: Arc::new(base.scrubber(raft)),
            relay,
            read_index,
            changes,
            incarnations,
            admission: Arc::new(admission),
            handover: Arc::new(handover),
            observer: Arc::new(observer),
        }
    }

    /// The services, with the parts that do nothing but answer calls.
    pub(super) fn routes(&self, base: &Base, raft: &Raft) -> Routes {
        let follower = Arc::new(Follower {
            raft: raft.clone(),
            screening: base.screening.clone(),
            monitor: base.monitor.clone(),
            controls: base.controls.clone(),
            counters: base.store.counters().clone(),
            status: base.status.clone(),
        });
        let peer = PeerService {
            gate: base.gate.clone(),
            identity: base.identity(),
            tunnels: base.tunnels.clone(),
            probes: self.probes.clone(),
            elector: self.elector.clone(),
            screening: base.screening.clone(),
            snapshots: SnapshotReceiver::new(follower.clone(), base.snapshots.clone(), base.format),
            follower,
            relay: self.relay.clone(),
            read_index: self.read_index.clone(),
            admission: self.admission.clone(),
        };
        let admin = AdminService {
            gate: base.gate.clone(),
            transport: base.transport.clone(),
            scrubber: self.scrubber.clone(),
            versions: base.versions.clone(),
            admission: self.admission.clone(),
            changes: self.changes.clone(),
            handover: self.handover.clone(),
            observer: self.observer.clone(),
            status: base.status.clone(),
        };
        let source = Source {
            config: base.config.clone(),
            run: base.transport.run(),
            data: base.data.clone(),
            store: base.store.clone(),
            snapshots: base.snapshots.clone(),
            format: base.format,
            raft: raft.clone(),
            controls: base.controls.clone(),
            guard: base.guard.clone(),
            read_index: self.read_index.clone(),
            origin: base.origin.clone(),
            incarnations: self.incarnations.clone(),
            status: base.status.clone(),
        };
        let board = base.board.clone();
        services::routes(peer, admin, RepairService { source, board })
    }
}
