//! Names the leading master to everything that looks for it in ZooKeeper: keeps what the port of [`detection`] serves.
//!
//! What is served follows from the newest leader that this replica could name to anybody. It stays while a next one is elected, since
//! an agent that is told of no leader at all disconnects. It ends, with all sessions, when no quorum has confirmed for
//! [`MasterConfig::follower_wait`](crate::MasterConfig::follower_wait) that the replica still knows what is going on: clients then go to another master
//! instead of an old leader. On a leader as on a follower the proof is a read barrier, for a follower may also hear from a leader that is cut
//! off together with it. Where barriers are slow, elections are too, and that time is longer ([`valid_until`]).

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::FusedFuture;
use libprocess::Upid;
use master_core::Registry;
use master_core::registry::LeaderRecord;
use master_core::version::EXACT_RESTORATION;
use proto::v1::MasterInfo;
use seams::{Peek, PeekAndUpdate, Seams};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use zookeeper_protocol::ZnodePath;
use zookeeper_server::{Announcement, Limits, Serving, Statistics, Tree};

use super::store::StoreService;
use crate::actor::Context;
use crate::actor::deadline::reached;
use crate::config::{DetectionConfig, MasterConfig};
use crate::leadership::peers::names;
use crate::security::exposure;

/// Between two proofs that a quorum is there.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// After a proof that failed. Short, so that one that fell into an election does not cost clients their sessions.
const CONFIRM_AGAIN: Duration = Duration::from_millis(100);

/// Time of a failover and the proof after it, in durations of one proof.
const FAILOVER_PROOFS: u32 = 16;

/// Most that slow proofs add to `follower_wait`, as a multiple of it.
const EXTENSION_MAX: u32 = 3;

/// The open port, which serves nothing before [`Port::serve`].
#[derive(Debug)]
pub(crate) struct Port {
    server: zookeeper_server::Server,
    serving: watch::Sender<Serving>,
    directory: ZnodePath,
    store: Option<StoreService>,
}

/// The port with what keeps it up to date. Dropping it ends both, and every session.
#[derive(Debug)]
pub(crate) struct Detection {
    _server: zookeeper_server::Server,
    keeper: JoinHandle<()>,
}

impl Port {
    /// Binds the port, on the runtime of its own that the configuration may name.
    pub(crate) async fn open(
        config: &MasterConfig,
        settings: &DetectionConfig,
        seams: Seams,
        store: Option<StoreService>,
    ) -> io::Result<Port> {
        let listen = SocketAddr::new(config.ip.into(), settings.port);
        let limits = Limits {
            sessions_max: settings.sessions_max,
            watches_per_session_max: settings.watches_per_session_max,
        };
        let serving = watch::Sender::new(Serving::default());
        let delegate = store.as_ref().map(StoreService::delegate);
        let starting = zookeeper_server::Server::start(seams, listen, limits, serving.subscribe(), delegate);
        let server = match &settings.runtime {
            None => starting.await?,
            Some(runtime) => runtime.spawn(starting).await.map_err(io::Error::other)??,
        };
        Ok(Port {
            server,
            serving,
            directory: settings.path.clone(),
            store,
        })
    }

    pub(crate) fn store(&self) -> Option<zookeeper_server::Store> {
        self.store.as_ref().map(|service| service.store.clone())
    }

    pub(crate) fn number(&self) -> u16 {
        self.server.local_addr().port()
    }

    /// What it counts.
    pub(crate) fn statistics(&self) -> Arc<Statistics> {
        self.server.statistics().clone()
    }

    /// Serves the leader from now on.
    pub(crate) fn serve(mut self, context: Arc<Context>) -> Detection {
        if let Some(store) = &mut self.store {
            store.connect_to_log(&context);
        }
        let address = self.server.local_addr();
        tracing::info!(node_id = context.config.node_id, %address, directory = %self.directory, "detection port open");
        Detection {
            _server: self.server,
            keeper: seams::spawn(keep(context, self.directory, self.serving, self.store)),
        }
    }
}

impl Drop for Detection {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

/// Until when a proof counts that was begun then and took so long. With a fixed time, sessions would end between two slow
/// proofs, and in every failover of a cluster whose members are far apart.
fn valid_until(begun: Instant, took: Duration, follower_wait: Duration) -> Instant {
    begun + follower_wait + (took * FAILOVER_PROOFS).min(follower_wait * EXTENSION_MAX)
}

/// The end of a proof: until when it counts, if a quorum confirmed.
type Proof = Pin<Box<dyn Future<Output = Option<Instant>> + Send>>;

/// Begins a proof after a pause.
fn prove(context: &Arc<Context>, pause: Duration) -> Proof {
    let context = context.clone();
    Box::pin(async move {
        sleep(pause).await;
        let begun = Instant::now();
        match context.log.read_barrier().await {
            Ok(_) => Some(valid_until(begun, begun.elapsed(), context.config.follower_wait)),
            Err(error) => {
                tracing::debug!(node_id = context.config.node_id, %error, "no quorum confirms the leader");
                None
            }
        }
    })
}

async fn keep(
    context: Arc<Context>,
    directory: ZnodePath,
    serving: watch::Sender<Serving>,
    mut store: Option<StoreService>,
) {
    let mut is_store_open = false;
    let mut leader = context.leader.subscribe();
    let mut last_leader = context.last_leader.subscribe();
    // A restarted replica may know it already.
    last_leader.mark_changed();
    let mut record = None;
    let mut good_until: Option<Instant> = None;
    let mut proof = prove(&context, Duration::ZERO);
    let mut status = context.log.status();
    let mut stopped = std::pin::pin!(async { drop(status.wait_for(|status| !status.running).await) }.fuse());
    loop {
        tokio::select! {
            biased;
            // A quarantined master's state may be wrong, so its last proof no longer counts.
            () = &mut stopped => {}
            until = &mut proof => {
                good_until = until.or(good_until);
                let is_settled = until.is_some() && store.as_ref().is_none_or(StoreService::is_settled);
                proof = prove(&context, if is_settled { CONFIRM_INTERVAL } else { CONFIRM_AGAIN });
            }
            () = reached(good_until) => good_until = None,
            Ok(()) = last_leader.changed() => {
                record.clone_from(&last_leader.peek_and_update());
                // The one under way may wait for the leader before.
                proof = prove(&context, Duration::ZERO);
            }
            Ok(()) = leader.changed() => {}
        }
        let leads = leader.peek_and_update().is_here();
        // Built each time, because it also changes with the cluster version.
        let tree = record
            .as_ref()
            .and_then(|record| tree_of(&directory, record, &context.published.load().registry));
        let next = Serving {
            tree: tree.filter(|_| !stopped.is_terminated() && good_until.is_some_and(|until| until > Instant::now())),
            leads,
        };
        let registry = &context.published.load().registry;
        if let Some(store) = &mut store {
            let status = context.log.status().peek().clone();
            store.monitor(&status, registry.zookeeper());
        }
        if store.as_mut().is_none_or(|store| store.update(&next, registry)) {
            publish(&context, &serving, next);
        } else {
            // Ends the read-only sessions from before an upgrade.
            serving.send_replace(Serving::default());
        }
        let warning = exposure::open_store(&context);
        if !std::mem::replace(&mut is_store_open, warning.is_some())
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
    }
}

fn publish(context: &Context, serving: &watch::Sender<Serving>, next: Serving) {
    serving.send_if_modified(|current| {
        let changed = *current != next;
        if current.tree.is_some() != next.tree.is_some() {
            let node_id = context.config.node_id;
            match &next.tree {
                Some(tree) => tracing::info!(node_id, leader = tree.leader_path(), "serving leader detection"),
                None => tracing::warn!(
                    node_id,
                    "closing all leader detection sessions: no quorum confirms the leader"
                ),
            }
        }
        *current = next;
        changed
    });
}

/// What the leader's node says of it. Agents and drivers heed only the pid that they find there, so it is one that no other leadership has.
///
/// `None` if the announcement cannot be read, which the log tells of elsewhere.
fn info_of(record: &LeaderRecord) -> Option<MasterInfo> {
    let mut info = record.master.decode().ok()?;
    let address = Upid::parse(info.pid.as_deref()?)?.address;
    info.pid = Some(names::pid_of_term(record.term, address));
    Some(info)
}

fn tree_of(directory: &ZnodePath, record: &LeaderRecord, registry: &Registry) -> Option<Arc<Tree>> {
    let info = info_of(record)?;
    let announcement = Announcement {
        term: record.term,
        node_id: record.node_id,
        announced_ms: i64::try_from(record.announced_at.0 / 1_000).unwrap_or(i64::MAX),
        data: Bytes::from(proto::json::to_vec(&info)),
    };
    // All members have to serve the same name, also during an upgrade.
    let restoration = registry.restoration().filter(|_| registry.has(EXACT_RESTORATION));
    Some(Arc::new(match restoration {
        Some(restoration) => Tree::after_restore(directory, announcement, restoration.restored_at.0 / 1_000),
        None => Tree::new(directory, announcement),
    }))
}

#[cfg(test)]
mod tests {
    use master_core::{Encoded, Timestamp};

    use super::*;
    use crate::Master;

    #[tokio::test]
    async fn a_leader_known_before_the_port_serves_is_served() {
        let raft_port = local_cluster::ports::free_port();
        let config = MasterConfig {
            port: 0,
            raft_port,
            initial_cluster: [(1, format!("127.0.0.1:{raft_port}"))].into(),
            ..MasterConfig::default()
        };
        let settings = DetectionConfig::at(0, "/mesos".parse().unwrap());
        let port = Port::open(&config, &settings, Seams::real(), None).await.unwrap();
        let master = Master::open(config, Seams::real()).await.unwrap();
        let context = Arc::clone(master.context());
        let mut last_leader = context.last_leader.subscribe();
        last_leader.wait_for(Option::is_some).await.unwrap();
        let mut serving = port.serving.subscribe();
        let detection = port.serve(context);
        let served = serving.wait_for(|serving| serving.tree.is_some());
        let served = tokio::time::timeout(Duration::from_secs(30), served).await;
        assert!(served.is_ok_and(|serving| serving.is_ok()));
        drop(detection);
        master.shutdown(false).await;
    }

    #[test]
    fn a_proof_counts_until_the_next_one_ends_also_across_a_slow_failover() {
        let (begun, follower_wait) = (Instant::now(), MasterConfig::default().follower_wait);
        let valid_for = |took| valid_until(begun, took, follower_wait) - begun;
        let failover = Duration::from_secs(6);
        for took in [300, 600, 2_000, 5_000].map(Duration::from_millis) {
            assert!(valid_for(took) > took + CONFIRM_INTERVAL + failover + took, "{took:?}");
        }
        assert_eq!(valid_for(Duration::ZERO), follower_wait);
        assert_eq!(
            valid_for(Duration::from_secs(3600)),
            4 * follower_wait,
            "the process was paused"
        );
    }

    #[test]
    fn the_node_of_a_leader_holds_its_master_info_with_the_address_agents_read() {
        let master = MasterInfo {
            id: "6a1c".to_owned(),
            ip: 50_462_986,
            port: 5050,
            pid: Some("master@10.1.2.3:5050".to_owned()),
            ..MasterInfo::default()
        };
        let record = LeaderRecord {
            node_id: 3,
            term: 12,
            master: Encoded::new(&master),
            announced_at: Timestamp(1_000_000),
        };
        let tree = tree_of(&"/mesos".parse().unwrap(), &record, &Registry::default()).unwrap();
        assert_eq!(tree.leader_path(), "/mesos/json.info_0000001203");
        let text = r#"{"id":"6a1c","ip":50462986,"port":5050,"pid":"master(12)@10.1.2.3:5050"}"#;
        assert_eq!(proto::json::to_vec(&info_of(&record).unwrap()), text.as_bytes());
    }
}
