//! Copies of what the API server has, kept up to date by watches. A process that waits for its turn keeps them, too, so that it can
//! begin at once.

use futures_util::StreamExt;
use kube::Resource;
use kube::api::Api;
use kube::runtime::reflector::{self, Store, store};
use kube::runtime::{WatchStreamExt, watcher};
use seams::Recurring;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::{Cluster, with_causes};

/// A watch resumes after this long. `kube` waits 5 s more before it takes the connection for dead.
const WATCH_SECONDS: u32 = 20;

/// The settings of every watch.
pub(crate) fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

/// A copy of the objects of one kind; the watch ends with `watches`.
pub(crate) fn watched<K>(cluster: &Cluster, config: watcher::Config, watches: &mut JoinSet<()>) -> Store<K>
where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let (reader, writer) = store();
    let api: Api<K> = Api::all(cluster.client());
    let events = reflector::reflector(writer, watcher(api, config).default_backoff());
    let (api_server, kind) = (cluster.address(), K::kind(&()));
    let mut trouble = Recurring::default();
    watches.spawn(events.for_each(move |event| {
        match event {
            // Each attempt begins with it.
            Ok(watcher::Event::Init) => {}
            Ok(_) if trouble.is_over() => tracing::info!(api_server, %kind, "watch resumed"),
            Ok(_) => {}
            Err(error) if trouble.is_due(Instant::now()) => {
                let error = with_causes(&error);
                tracing::warn!(api_server, %kind, error, "cannot watch objects of the API server; retrying");
            }
            Err(error) => tracing::debug!(%error, %kind, "a watch failed; restarting it"),
        }
        std::future::ready(())
    }));
    reader
}
