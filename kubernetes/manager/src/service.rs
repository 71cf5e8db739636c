//! The life of a manager: standing by, and leading.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::{Encoding, Operator};
use kubernetes_api::Spec;
use seams::Recurring;
use seams::{Peek, PeekAndUpdate, stalls};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use crate::forwarders::Forwarders;
use crate::leadership::Leadership;
use crate::programs::{DEFINITIONS, Programs};
use crate::record::Record;
use crate::scheduled_backups::BackupStates;
use crate::store::Store;
use crate::store::keys::Keys;
use crate::{Config, Error, cluster, discovery};

/// In the work directory; emptied at the start.
pub(crate) const TEMPORARY: &str = "tmp";
/// Also the session's heartbeat.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRAMS_INTERVAL: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) keys: Keys,
    pub(crate) operator: Operator,
    pub(crate) programs: Programs,
    pub(crate) backups: BackupStates,
}

/// A manager. Its operations return once they are stored; the cluster's status then shows their progress.
#[derive(Clone)]
pub struct Service {
    pub(crate) shared: Arc<Shared>,
    leadership: watch::Sender<Option<Arc<Leadership>>>,
    _programs_server: Arc<JoinSet<()>>,
}

impl Service {
    /// Checks the settings, and opens the port for the agents' downloads.
    pub async fn start(config: Config) -> Result<Service> {
        ensure!(
            !config.store.is_empty(),
            "--zk: expected the addresses of the masters' ZooKeeper ports"
        );
        let keys = Keys::read(&config.secrets_key)
            .with_context(|| format!("--secrets_key={}", config.secrets_key.display()))?;
        let listener = TcpListener::bind((config.ip, config.programs_port)).await;
        let listener =
            listener.with_context(|| format!("cannot listen on --programs_port={}", config.programs_port))?;
        let temporary = config.work_dir.join(TEMPORARY);
        crate::remove_dir(&temporary)?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&temporary);
        created.with_context(|| format!("cannot create {}", temporary.display()))?;
        let programs = Programs::open(&config.work_dir.join("programs"), config.mirror.as_deref())?;
        let operator = Operator::new(&config.masters, Encoding::Protobuf, config.masters.seams());
        Ok(Service {
            _programs_server: Arc::new(JoinSet::from_iter([programs.clone().serve(listener)])),
            shared: Arc::new(Shared {
                config,
                keys,
                operator,
                programs,
                backups: BackupStates::default(),
            }),
            leadership: watch::Sender::new(None),
        })
    }

    /// Whether this is the one manager that accepts operations.
    pub fn is_active(&self) -> bool {
        self.leadership.peek().is_some()
    }

    /// Uploads belong in its subdirectory `tmp`.
    pub fn work_dir(&self) -> &Path {
        &self.shared.config.work_dir
    }

    pub(crate) fn leadership(&self) -> Result<Arc<Leadership>, Error> {
        self.leadership.peek().clone().ok_or(Error::Standby)
    }

    /// Runs until `stop`. The clusters keep running without it.
    pub async fn run(&self, stop: impl Future<Output = ()>) -> Result<()> {
        let (records, mut store) = (watch::Sender::new(Vec::new()), None);
        let outcome = tokio::select! {
            () = stop => Ok(()),
            () = self.keep_session(&mut store, &records) => Ok(()),
            outcome = self.forward(records.subscribe()) => outcome,
            outcome = self.keep_programs(records.subscribe()) => outcome,
        };
        self.resign(store).await;
        outcome
    }

    async fn resign(&self, store: Option<Arc<Store>>) {
        if self.leadership.send_replace(None).is_some() {
            tracing::info!("this manager is no longer active");
        }
        if let Some(store) = store
            && !matches!(timeout(CLOSE_TIMEOUT, store.close()).await, Ok(Ok(())))
        {
            tracing::debug!("cannot close the session, which will expire instead");
        }
    }

    async fn keep_session(&self, current: &mut Option<Arc<Store>>, records: &watch::Sender<Vec<Record>>) {
        let (mut trouble, progress) = (Recurring::default(), stalls::event_loop("the manager's session loop"));
        loop {
            progress.renew();
            let began = Instant::now();
            let session = async {
                let store = current.insert(Arc::new(Store::open(&self.shared.config, &self.shared.keys).await?));
                self.serve(store, records, &progress).await
            };
            if let Err(error) = session.await
                && (trouble.is_due(began) || self.is_active())
            {
                tracing::warn!("retrying: {error:#}");
            }
            self.resign(current.take()).await;
            sleep(2 * POLL_INTERVAL).await;
        }
    }

    /// Returns only with an error.
    async fn serve(
        &self,
        store: &Arc<Store>,
        records: &watch::Sender<Vec<Record>>,
        progress: &stalls::Guard,
    ) -> Result<()> {
        // A manager that cannot read the records must not keep another from leading.
        records.send_replace(store.records().await?);
        let restored_at = discovery::restored_at(&self.shared.operator).await?;
        tracing::info!("standing by");
        while !store.campaign().await? {
            progress.renew();
            sleep(POLL_INTERVAL).await;
            records.send_replace(store.records().await?);
        }
        let leadership = Arc::new(Leadership::begin(Arc::clone(store), restored_at).await?);
        self.leadership.send_replace(Some(Arc::clone(&leadership)));
        tracing::info!("this manager is active");
        let (mut drivers, mut driven) = (JoinSet::new(), BTreeSet::new());
        drivers.spawn(discovery::keep_searching(
            Arc::clone(&self.shared),
            Arc::clone(&leadership),
        ));
        loop {
            progress.renew();
            let current = leadership.records().await;
            for record in current.iter().filter(|record| !driven.contains(&record.uid)) {
                let driver = cluster::drive(Arc::clone(&self.shared), Arc::clone(&leadership), record.clone());
                drivers.spawn(driver.instrument(tracing::info_span!("cluster", name = record.spec.name)));
            }
            driven = current.iter().map(|record| record.uid.clone()).collect();
            records.send_replace(current);
            sleep(POLL_INTERVAL).await;
            drivers.try_join_next().transpose()?.transpose()?;
            ensure!(store.appears_to_lead().await?, "another manager has taken over");
        }
    }

    async fn forward(&self, mut records: watch::Receiver<Vec<Record>>) -> Result<()> {
        let (mut forwarders, mut trouble) = (Forwarders::new(&self.shared.config), Recurring::default());
        if let Err(error) = forwarders.resume().await {
            tracing::warn!("cannot forward to the API servers until the masters respond: {error:#}");
        }
        loop {
            records.changed().await?;
            let current = records.peek_and_update().clone();
            if let Err(error) = forwarders.update(&current).await
                && trouble.is_due(Instant::now())
            {
                tracing::warn!("cannot forward to the API servers: {error:#}");
            }
        }
    }

    /// Standbys download too, so that a takeover does not depend on the mirror.
    async fn keep_programs(&self, mut records: watch::Receiver<Vec<Record>>) -> Result<()> {
        let (programs, mut checked) = (&self.shared.programs, None::<(BTreeSet<String>, Instant)>);
        loop {
            records.changed().await?;
            let current = records.peek_and_update().clone();
            let releases: Vec<_> = current.iter().flat_map(|record| record.releases.clone()).collect();
            let mut used: BTreeSet<_> = releases
                .iter()
                .flat_map(|release| release.files.values().cloned())
                .collect();
            let has_ingress = current.iter().any(|record| record.spec.has_addon(Spec::INGRESS));
            used.extend(
                DEFINITIONS
                    .iter()
                    .filter(|_| has_ingress)
                    .map(|it| it.sha256.to_owned()),
            );
            used.extend(current.into_iter().filter_map(|record| Some(record.snapshot?.sha256)));
            if checked
                .as_ref()
                .is_some_and(|(hashes, at)| *hashes == used && at.elapsed() < PROGRAMS_INTERVAL)
            {
                continue;
            }
            for release in &releases {
                if let Err(error) = programs.ensure(release).await {
                    tracing::warn!("cannot download Kubernetes {}: {error:#}", release.version);
                }
            }
            if has_ingress && let Err(error) = programs.ensure_definitions().await {
                tracing::warn!("cannot download the Gateway API: {error:#}");
            }
            if let Err(error) = programs.retain(&used) {
                tracing::warn!("cannot remove unused programs: {error:#}");
            }
            checked = Some((used, Instant::now()));
        }
    }
}
