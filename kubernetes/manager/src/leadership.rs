//! The active manager's copy of the records. Every change goes through here, and to the store first.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use anyhow::Result;
use kubernetes_api::{Phase, Status, Wait};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::Error;
use crate::plan::observed::Observed;
use crate::record::Record;
use crate::store::Store;

type Clusters = BTreeMap<String, (Record, Status)>;

pub(crate) struct Leadership {
    pub(crate) store: Arc<Store>,
    /// A restore ends the store's session, so it cannot change.
    pub(crate) masters_restored_at: Option<u64>,
    clusters: Arc<Mutex<Clusters>>,
    /// The latest of each cluster, by its name.
    observations: std::sync::Mutex<BTreeMap<String, Observed>>,
}

impl Leadership {
    pub(crate) async fn begin(store: Arc<Store>, masters_restored_at: Option<u64>) -> Result<Leadership> {
        let mut records = store.records().await?;
        records.iter_mut().for_each(|it| it.note_masters(masters_restored_at));
        store.rekey(&records).await?;
        let mut clusters = Clusters::new();
        for record in records {
            let status = store.status(&record.spec.name).await?;
            clusters.insert(record.spec.name.clone(), (record, status));
        }
        Ok(Leadership {
            store,
            masters_restored_at,
            clusters: Arc::new(Mutex::new(clusters)),
            observations: std::sync::Mutex::default(),
        })
    }

    fn observations(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, Observed>> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn remember(&self, record: &Record, observed: &Observed) {
        self.observations().insert(record.spec.name.clone(), observed.clone());
    }

    pub(crate) fn observed(&self, name: &str) -> Result<Observed, Error> {
        let observed = self.observations().get(name).cloned();
        observed.ok_or_else(|| Error::unavailable("the manager has not observed the cluster yet"))
    }

    pub(crate) async fn record(&self, name: &str) -> Option<Record> {
        self.clusters.lock().await.get(name).map(|(record, _)| record.clone())
    }

    pub(crate) async fn records(&self) -> Vec<Record> {
        self.clusters
            .lock()
            .await
            .values()
            .map(|(record, _)| record.clone())
            .collect()
    }

    pub(crate) async fn statuses(&self) -> Vec<Status> {
        let clusters = self.clusters.lock().await;
        clusters.values().map(|(_, status)| status.clone()).collect()
    }

    /// Runs in its own task: if a caller gave up halfway, the copy would differ from the store.
    async fn save(&self, mut clusters: OwnedMutexGuard<Clusters>, mut record: Record, status: Status) -> Result<()> {
        record.masters_restored_at = self.masters_restored_at;
        if let Some((stored, _)) = clusters.get(&record.spec.name) {
            record = record.succeeding(stored);
        }
        let (store, cluster) = (Arc::clone(&self.store), record.spec.name.clone());
        let saving = async move {
            match clusters.get(&cluster) {
                Some(stored) if (&stored.0, &stored.1) == (&record, &status) => return Ok(()),
                Some((_, previous)) if previous.phase() == status.phase() => {}
                _ => tracing::info!(cluster, "the cluster is {}", status.phase()),
            }
            match clusters.get(&cluster) {
                Some((stored, _)) if *stored == record => store.save_status(&status).await?,
                _ => store.save(&record, &status).await?,
            }
            clusters.insert(cluster, (record, status));
            Ok(())
        };
        seams::spawn(saving).await?
    }

    /// Returns false, and changes nothing, if a command has changed the record since it was read as `old`.
    pub(crate) async fn replace(&self, old: &Record, new: &Record, status: Option<Status>) -> Result<bool> {
        let clusters = Arc::clone(&self.clusters).lock_owned().await;
        let Some((_, previous)) = clusters.get(&old.spec.name).filter(|(stored, _)| stored == old) else {
            return Ok(false);
        };
        let status = status.unwrap_or_else(|| previous.clone());
        self.save(clusters, new.clone(), status).await.map(|()| true)
    }

    /// Says in the status why the cluster cannot be observed.
    pub(crate) async fn report(&self, record: &Record, wait: Wait) -> Result<()> {
        let clusters = Arc::clone(&self.clusters).lock_owned().await;
        let Some((record, mut status)) = clusters.get(&record.spec.name).cloned() else {
            return Ok(());
        };
        if !status.waits.contains(&wait) {
            tracing::warn!("waiting for {}: {}", wait.subject, wait.reason);
        }
        status.waits = vec![wait];
        self.save(clusters, record, status).await
    }

    /// Starts an operation. `decide` gets all records, and returns the one to write, if any.
    pub(crate) async fn start(
        &self,
        phase: Phase,
        decide: impl FnOnce(&[Record]) -> Result<Option<Record>, Error>,
    ) -> Result<(), Error> {
        let clusters = Arc::clone(&self.clusters).lock_owned().await;
        let records: Vec<Record> = clusters.values().map(|(record, _)| record.clone()).collect();
        let Some(record) = decide(&records)? else { return Ok(()) };
        let mut full = record.status(phase);
        if let Some((_, status)) = clusters.get(&record.spec.name) {
            (full.members, full.nodes) = (status.members.clone(), status.nodes);
            full.details = status.details.clone();
        }
        (full.details.activity, full.details.progress) = (record.activity(), None);
        full.details.rollback.clone_from(&record.state.rollback);
        self.save(clusters, record, full).await.map_err(Error::unavailable)
    }

    pub(crate) async fn forget(&self, name: &str) -> Result<()> {
        let mut clusters = self.clusters.lock().await;
        self.store.delete(name).await?;
        clusters.remove(name);
        self.observations().remove(name);
        Ok(())
    }
}
