//! What an operator can ask of the active manager.

use std::net::TcpListener;
use std::time::Duration;

use anyhow::Context;
use kubernetes_api::{Phase, Spec, Version};
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use crate::cluster::etcd::Etcd;
use crate::component::protocol::Snapshot;
use crate::fleet::Fleet;
use crate::pki::{ADMINS, AUTHORITY_SECONDS, Secrets};
use crate::programs::Progress;
use crate::record::Record;
use crate::service::TEMPORARY;
use crate::state::Operation;
use crate::{Error, Service, backup, validate};

/// The size of the range of API ports.
const CLUSTERS_MAX: u16 = 100;

fn find<'a>(records: &'a [Record], name: &str) -> Result<&'a Record, Error> {
    let found = records.iter().find(|record| record.spec.name == name);
    found.ok_or_else(|| Error::NotFound(format!("there is no cluster {name:?}")))
}

fn is_retry(records: &[Record], name: &str, request: &str) -> bool {
    find(records, name).is_ok_and(|record| record.request == request)
}

/// Returns whether there is anything to do.
fn check_upgrade(Record { state, .. }: &Record, to: Version) -> Result<bool, Error> {
    state.version.check_upgrade(to).map_err(Error::Rejected)?;
    let unfinished = match state.operation {
        Some(Operation::Delete) => "deletion",
        Some(Operation::Restore) => "restore",
        Some(Operation::Upgrade) if to.minor != state.version.minor => "upgrade",
        _ => return Ok(to != state.version),
    };
    Err(Error::Rejected(format!(
        "the cluster's {unfinished} has not finished; see `mesoraft kubernetes status`"
    )))
}

impl Service {
    async fn preflight(&self, spec: &Spec, records: &[Record]) -> Result<(), Error> {
        validate::spec(spec).map_err(Error::rejected)?;
        validate::beside_all(spec, records).map_err(Error::rejected)?;
        let operator = &self.shared.operator;
        let fleet = Fleet::read(operator, spec, "").await?;
        let checked = validate::agents(spec, &fleet.agents());
        // After a master failover, the missing agents are about to reregister.
        checked.map_err(if fleet.recovering().is_empty() {
            Error::rejected
        } else {
            Error::unavailable
        })?;
        let roles = serde_json::from_slice(&operator.get("/roles").await?).map_err(Error::rejected)?;
        validate::quota(spec, &roles).map_err(Error::rejected)
    }

    /// Gives a new record a port, preferably the one that it has.
    fn admit(&self, mut record: Record, records: &[Record]) -> Result<Record, Error> {
        validate::beside_all(&record.spec, records).map_err(Error::rejected)?;
        let (ip, first) = (self.shared.config.ip, self.shared.config.first_api_port);
        let last = first.saturating_add(CLUSTERS_MAX - 1);
        let is_free = |port: &u16| {
            *port != 0 && records.iter().all(|other| other.api_port != *port) && TcpListener::bind((ip, *port)).is_ok()
        };
        let port = std::iter::once(record.api_port).chain(first..=last).find(is_free);
        record.api_port =
            port.ok_or_else(|| Error::Rejected(format!("all API ports from {first} to {last} are in use")))?;
        Ok(record)
    }

    /// Checks the fleet, downloads the programs and starts a cluster. A retry with the same `request` succeeds.
    pub async fn create(
        &self,
        request: &str,
        spec: Spec,
        version: Version,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let leadership = self.leadership()?;
        let records = leadership.records().await;
        if is_retry(&records, &spec.name, request) {
            return Ok(());
        }
        version.check_supported().map_err(Error::Rejected)?;
        self.preflight(&spec, &records).await?;
        let release = self
            .shared
            .programs
            .download(version, progress)
            .await
            .map_err(Error::rejected)?;
        let record = Record::new(request, spec, Secrets::generate().map_err(Error::rejected)?, release);
        let decide = |records: &[Record]| match is_retry(records, &record.spec.name, request) {
            true => Ok(None),
            false => self.admit(record, records).map(Some),
        };
        leadership.start(Phase::Creating, decide).await
    }

    /// Downloads the programs, and starts to upgrade the control plane and then the nodes.
    pub async fn upgrade(&self, name: &str, version: Version, progress: Progress<'_>) -> Result<(), Error> {
        let leadership = self.leadership()?;
        if !check_upgrade(find(&leadership.records().await, name)?, version)? {
            return Ok(());
        }
        let release = self
            .shared
            .programs
            .download(version, progress)
            .await
            .map_err(Error::rejected)?;
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            let is_needed = check_upgrade(&record, version)?;
            (record.state.operation, record.state.version) = (Some(Operation::Upgrade), version);
            record.releases.retain(|stored| stored.version != version);
            record.releases.push(release);
            Ok(is_needed.then_some(record))
        };
        leadership.start(Phase::Upgrading, decide).await
    }

    /// Starts to stop all tasks, and to destroy the volumes and reservations.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            record.state.operation = Some(Operation::Delete);
            Ok(Some(record))
        };
        self.leadership()?.start(Phase::Deleting, decide).await
    }

    /// Issues an administrator's certificate to `user`.
    pub async fn kubeconfig(&self, name: &str, user: &str, valid_for: Duration) -> Result<String, Error> {
        let (leadership, config) = (self.leadership()?, &self.shared.config);
        let record = find(&leadership.records().await, name)?.clone();
        let mut others = leadership.store.manager_hosts().await.map_err(Error::unavailable)?;
        let first = config.api_host.as_ref().unwrap_or(&config.advertised.host);
        others.remove(first);
        let servers: Vec<_> = std::iter::once(first)
            .chain(&others)
            .map(|host| format!("{host}:{}", record.api_port))
            .collect();
        let (authority, expires_at) = (
            &record.secrets.kubernetes,
            crate::now() + valid_for.as_secs().min(AUTHORITY_SECONDS),
        );
        let identity = authority
            .client(user, Some(ADMINS), expires_at)
            .map_err(Error::rejected)?;
        Ok(authority.kubeconfig(name, &servers, &identity.user()))
    }

    /// Writes the cluster's settings, keys and etcd data to an encrypted file.
    pub async fn backup(&self, name: &str) -> Result<NamedTempFile, Error> {
        let record = find(&self.leadership()?.records().await, name)?.clone();
        let etcd = Etcd::new(&record.secrets);
        let membership = etcd
            .membership(&record.state)
            .await
            .context("etcd has no quorum")
            .map_err(Error::unavailable)?;
        let write = async {
            let file = NamedTempFile::new_in(self.work_dir().join(TEMPORARY))?;
            let mut writer = backup::Writer::new(file.reopen()?, &record, &self.shared.keys)?;
            etcd.snapshot(&membership, |part| writer.append(part)).await?;
            writer.finish().map(|_| file)
        };
        write
            .await
            .context("cannot take a snapshot of etcd")
            .map_err(Error::rejected)
    }

    /// Starts to replace the cluster's data with that of a backup, or to recreate the cluster from it.
    pub async fn restore(
        &self,
        request: &str,
        name: &str,
        file: NamedTempFile,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let (leadership, programs) = (self.leadership()?, &self.shared.programs);
        progress("verifying the backup".to_owned());
        let (input, keys) = (file.reopen().map_err(Error::rejected)?, self.shared.keys.clone());
        let verified = spawn_blocking(move || backup::verify(input, &keys))
            .await
            .map_err(Error::rejected)?;
        let (saved, key) = verified.context("cannot use the backup").map_err(Error::rejected)?;
        if saved.spec.name != name {
            return Err(Error::Rejected(format!(
                "this is a backup of the cluster '{}'",
                saved.spec.name
            )));
        }
        let records = leadership.records().await;
        if find(&records, name).is_err() {
            self.preflight(&saved.spec, &records).await?;
        }
        let release = saved.release(saved.state.version).map_err(Error::rejected)?.clone();
        progress(format!("preparing Kubernetes {}", release.version));
        programs.ensure(&release).await.map_err(Error::rejected)?;
        let sha256 = programs.insert(file).await.map_err(Error::rejected)?;
        let decide = |records: &[Record]| {
            let mut record = match find(records, name) {
                Ok(record) if record.request == request => return Ok(None),
                Ok(record) if record.state.operation == Some(Operation::Delete) => {
                    return Err(Error::rejected("the cluster's deletion has not finished"));
                }
                Ok(record) if record.secrets != saved.secrets => {
                    return Err(Error::rejected(
                        "the backup is of an earlier cluster with this name; delete the current one first",
                    ));
                }
                Ok(record) => record.clone(),
                Err(_) => {
                    let record = Record::new(request, saved.spec, saved.secrets, release.clone());
                    self.admit(
                        Record {
                            api_port: saved.api_port,
                            ..record
                        },
                        records,
                    )?
                }
            };
            record.state.begin_restore(release.version);
            record.snapshot = Some(Snapshot {
                base_url: self.shared.config.base_url(),
                sha256,
                key,
            });
            (record.request, record.releases) = (request.to_owned(), vec![release]);
            Ok(Some(record))
        };
        leadership.start(Phase::Restoring, decide).await
    }
}
