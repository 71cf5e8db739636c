//! Connects the ZooKeeper store to this master's ports and log. Its requests never pass through the actor.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use master_core::Registry;
use master_core::version::ZOOKEEPER_STORE;
use replicated_log::Status;
use seams::Recurring;
use seams::{BoxStream, Seams};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use zookeeper_server::{Delegate, Serving};
use zookeeper_server::{Members, Settings, Store};
use zookeeper_tree::{Announce, Tree};

use super::tenants;
use crate::actor::Context;
use crate::config::{ConfigError, MasterConfig};
use crate::master::StartError;
use crate::relay::{PlainAccess, PlainPolicy};
use crate::security::exposure::Protection;

/// A new cluster reaches the store's version moments after its first election. Serving read-only meanwhile would make
/// frameworks exit at their first write.
const VERSION_PATIENCE: Duration = Duration::from_secs(3);

/// The store with its tasks. Dropping it closes all connections.
#[derive(Debug)]
pub(crate) struct StoreService {
    pub(crate) store: Store,
    plain_port: Arc<PlainPort>,
    tasks: JoinSet<()>,
    /// Whether the cluster version has the store.
    is_supported: bool,
    first_leader: Option<Instant>,
    /// The commit index at the previous update, which a member that keeps up has reached by now.
    committed: Option<u64>,
    quota_warning: Recurring,
}

/// Passes the connections of `--zk_port` to the store.
#[derive(Debug)]
struct PlainPort {
    store: Store,
    policy: PlainPolicy,
    /// Why other hosts do not get the store here, as a remedy.
    restriction: Option<&'static str>,
    /// Whether the cluster version is known to lack the store.
    is_unsupported: AtomicBool,
}

impl Delegate for PlainPort {
    fn take(&self, stream: BoxStream, peer: SocketAddr) -> Option<BoxStream> {
        match self.policy.access(peer) {
            PlainAccess::Closed => {}
            PlainAccess::AsConfigured if self.restriction.is_some() => return Some(stream),
            _ if self.is_unsupported.load(Ordering::Relaxed) => return Some(stream),
            PlainAccess::AsConfigured => self.store.accept(stream, peer, None),
            PlainAccess::Local(tenant) => self.store.accept(stream, peer, Some(tenant)),
        }
        None
    }

    fn remedy(&self) -> &'static str {
        self.restriction
            .unwrap_or("upgrade the other masters, so that --zk_store takes effect")
    }
}

impl StoreService {
    /// Validates the settings and binds the TLS port.
    pub(crate) async fn open(
        config: &MasterConfig,
        settings: Settings,
        seams: &Seams,
    ) -> Result<StoreService, StartError> {
        settings
            .validate()
            .map_err(|(flag, problem)| ConfigError::new(flag, problem))?;
        let detection = config.detection.as_ref();
        let (flag, restriction) = match &config.store {
            None => ("relay_local", Some("connect from a relay's host, or set --zk_store")),
            Some(_) => (
                "zk_store",
                (settings.tls_only).then_some("connect to --zk_tls_port, because --zk_tls_only is set"),
            ),
        };
        let detection = detection.ok_or_else(|| ConfigError::new(flag, "needs --zk_port, usually 2181"))?;
        if settings.tls_port.is_some() && config.encryption.api == Protection::Plain {
            return Err(ConfigError::new("zk_tls_port", "needs TLS on the HTTP port; set --tls_dir").into());
        }
        if settings.tls_only && config.encryption.api == Protection::Optional {
            return Err(ConfigError::new("zk_tls_only", "conflicts with --ssl_support_downgrade").into());
        }
        let runtime = detection.runtime.clone().unwrap_or_else(Handle::current);
        let store = Store::new(config.node_id, settings.clone(), detection.sessions_max, seams.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn_on(store.clone().run(), &runtime);
        if let Some(port) = settings.tls_port {
            let address = SocketAddr::new(config.ip.into(), port);
            let network = settings.mutual_tls.as_ref().unwrap_or(&seams.network).clone();
            let bound = runtime.spawn(async move { network.listen(address).await }).await;
            let listener = bound.map_err(std::io::Error::other).flatten();
            let listener = listener.map_err(|source| StartError::Listen { address, source })?;
            tasks.spawn_on(store.clone().listen(listener, tenants::of_certificate), &runtime);
        }
        let plain_port = Arc::new(PlainPort {
            store: store.clone(),
            policy: PlainPolicy::new(config, detection.port),
            restriction,
            is_unsupported: false.into(),
        });
        Ok(StoreService {
            store,
            plain_port,
            tasks,
            is_supported: false,
            first_leader: None,
            committed: None,
            quota_warning: Recurring::default(),
        })
    }

    pub(crate) fn delegate(&self) -> Arc<dyn Delegate> {
        self.plain_port.clone()
    }

    /// Carries the store's batches to the leader from now on.
    pub(crate) fn connect_to_log(&mut self, context: &Context) {
        let (store, log) = (self.store.clone(), context.log.clone());
        let relay = async move {
            loop {
                let reason = log.relay(store.resubmit()).await;
                tracing::debug!(reason, "resubmitting the ZooKeeper store's pending writes");
            }
        };
        let runtime = context.config.log_runtime.clone().unwrap_or_else(Handle::current);
        self.tasks.spawn_on(relay, &runtime);
    }

    /// False while the cluster version is expected at any moment.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_supported
            || self
                .first_leader
                .is_some_and(|since| since.elapsed() >= VERSION_PATIENCE)
    }

    /// Updates what `mntr` reports of the members, and logs exceeded quotas.
    pub(crate) fn monitor(&mut self, status: &Status, tree: &Tree) {
        let earlier = std::mem::replace(&mut self.committed, status.committed.map(|position| position.index));
        let responds = |id: &&u64| **id != status.node_id && !status.silent.contains(id);
        let keeps_up = |id: &&u64| status.matched.get(id).is_some_and(|index| *index >= earlier);
        let synced = |group: &BTreeMap<u64, String>| group.keys().filter(responds).filter(keeps_up).count();
        let mut members = Members {
            voters: status.voters.len(),
            connected: status
                .voters
                .keys()
                .chain(status.learners.keys())
                .filter(responds)
                .count(),
            ..Members::default()
        };
        (members.synced_followers, members.synced_learners) = (synced(&status.voters), synced(&status.learners));
        self.store.set_members(members);
        match quota_warning(tree) {
            Some(warning) if self.quota_warning.is_due(Instant::now()) => tracing::warn!("{warning}"),
            Some(_) => {}
            None => self.quota_warning = Recurring::default(),
        }
    }

    /// Tells the store who leads. Returns whether any client of `--zk_port` gets read-only leader detection instead of the store.
    pub(crate) fn update(&mut self, serving: &Serving, registry: &Registry) -> bool {
        self.is_supported = registry.has(ZOOKEEPER_STORE);
        let leader = serving
            .tree
            .as_ref()
            .filter(|_| self.is_supported)
            .map(|tree| Announce {
                rank: tree.zxid(),
                path: tree.leader_path().to_owned(),
                data: tree.leader_data().clone(),
            });
        if let Some(grants) = tenants::grants(registry) {
            self.store.set_grants(grants);
        }
        self.store.set_leader(leader, serving.leads);
        if serving.tree.is_some() {
            self.first_leader.get_or_insert_with(Instant::now);
        }
        let is_unsupported = !self.is_supported && self.is_settled();
        match (
            self.plain_port.is_unsupported.swap(is_unsupported, Ordering::Relaxed),
            is_unsupported,
        ) {
            (false, true) => tracing::warn!("--zk_store takes effect once all masters run a release that supports it"),
            (true, false) => tracing::info!("all masters support --zk_store now"),
            _ => {}
        }
        is_unsupported || self.plain_port.restriction.is_some()
    }
}

impl Drop for StoreService {
    fn drop(&mut self) {
        self.store.stop();
    }
}

/// The paths of the subtrees that are above their quota.
pub(crate) fn exceeded_quotas(tree: &Tree) -> impl Iterator<Item = &str> {
    let exceeded = tree.quotas().filter(|(_, quota)| quota.is_exceeded());
    exceeded.map(|(path, _)| path)
}

pub(crate) fn quota_warning(tree: &Tree) -> Option<String> {
    let mut exceeded = exceeded_quotas(tree);
    let first = exceeded.next()?;
    Some(match exceeded.count() {
        0 => format!("{first} exceeds its quota in the ZooKeeper store"),
        others => format!("{first} and {others} more exceed their quotas in the ZooKeeper store"),
    })
}

/// The store's flags that all masters should share, as in [`MasterConfig::shared_settings`].
pub(crate) fn shared_settings(config: &MasterConfig, settings: &Settings) -> String {
    let mut flags = " --zk_store".to_owned();
    flags.extend(
        config
            .detection
            .iter()
            .map(|detection| format!(" --zk_path={}", detection.path)),
    );
    flags.extend(settings.tls_only.then_some(" --zk_tls_only"));
    flags
}
