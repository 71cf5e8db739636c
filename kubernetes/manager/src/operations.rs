//! What an operator can ask of the active manager.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use anyhow::Context;
use kubernetes_api::{Phase, RotatedKeys, Spec, User, Version};
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use crate::backup::BackupKeys;
use crate::cluster::etcd::Etcd;
use crate::component::protocol::Snapshot;
use crate::fleet::Fleet;
use crate::pki::{ADMINS, AUTHORITY_SECONDS, Secrets};
use crate::plan::observed::{Availability, Observed};
use crate::programs::Progress;
use crate::record::{Record, control_plane_role};
use crate::service::TEMPORARY;
use crate::state::{Component, Member, Operation, Provenance, Rotation, State};
use crate::{Error, Service, backup, discovery, validate};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of the range of API ports.
const CLUSTERS_MAX: u16 = 100;
/// A backup fails rather than fill a disk that the masters may use too.
pub(crate) const FREE_BYTES_MIN: u64 = 128 << 20;

pub(crate) fn free_bytes(file: &std::fs::File) -> nix::Result<u64> {
    nix::sys::statvfs::fstatvfs(file).map(|disk| disk.blocks_available() * disk.fragment_size())
}

pub(crate) fn find<'a>(records: &'a [Record], name: &str) -> Result<&'a Record, Error> {
    let found = records.iter().find(|record| record.spec.name == name);
    found.ok_or_else(|| Error::NotFound(format!("there is no cluster {name:?}")))
}

pub(crate) fn is_retry(records: &[Record], name: &str, request: &str) -> bool {
    find(records, name).is_ok_and(|record| record.request == request)
}

/// Returns whether there is anything to do.
fn check_upgrade(record: &Record, to: Version) -> Result<bool, Error> {
    record.check_verified()?;
    let state = &record.state;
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

/// The member to rebuild from: the one on the `chosen` host or agent, or else the only one that has its data.
pub(crate) fn survivor<'a>(state: &'a State, observed: &Observed, chosen: Option<&str>) -> Result<&'a Member, Error> {
    if observed.etcd.is_some() {
        return Err(Error::rejected(
            "etcd has a quorum, and the manager replaces lost members by itself",
        ));
    }
    // The members of an abandoned cluster keep their data until a new one runs.
    let has_data = |member: &&Member| {
        let agent = observed.agents.get(&member.agent);
        let etcd = observed.task(member, Component::Etcd);
        agent.is_some_and(|it| it.has_volume && it.availability == Availability::Active)
            && member.provenance == Provenance::Known
            && (state.seed.is_none() || state.voters().any(|voter| voter.id == member.id))
            && !etcd.is_some_and(|task| task.reports(|report| report.has_lost_data))
    };
    let survivors: Vec<&Member> = state.members.iter().filter(has_data).collect();
    let names = Vec::from_iter(survivors.iter().map(|member| member.hostname.as_str())).join(", ");
    let is_chosen = |member: &&Member| chosen.is_none_or(|it| it == member.hostname || it == member.agent);
    match survivors.iter().copied().filter(is_chosen).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        _ if survivors.is_empty() => Err(Error::rejected(
            "no member on an active agent has its data; start one, or run `mesoraft kubernetes restore`",
        )),
        _ => Err(Error::Rejected(format!(
            "the members on {names} have data; give the one that ran last as --member"
        ))),
    }
}

impl Service {
    async fn preflight(&self, spec: &Spec, records: &[Record]) -> Result<(), Error> {
        validate::spec(spec).map_err(Error::rejected)?;
        validate::beside_all(spec, records).map_err(Error::rejected)?;
        self.check_room(spec, None).await
    }

    /// Whether the agents and the quotas allow these settings, for a new cluster or an `existing` one.
    pub(crate) async fn check_room(&self, spec: &Spec, existing: Option<&Record>) -> Result<(), Error> {
        let operator = &self.shared.operator;
        let role = existing.map_or_else(|| control_plane_role(spec), |it| it.control_plane_role.clone());
        let fleet = Fleet::read(operator, spec, existing.map_or("", |it| &it.uid), &role).await?;
        let checked = validate::agents(spec, &fleet.agents());
        // After a master failover, the missing agents are about to reregister.
        checked.map_err(if fleet.recovering().is_empty() {
            Error::rejected
        } else {
            Error::unavailable
        })?;
        let roles = serde_json::from_slice(&operator.get("/roles").await?).map_err(Error::rejected)?;
        validate::quota(spec, existing.map(|it| &it.spec), &role, &roles).map_err(Error::rejected)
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
        mut spec: Spec,
        version: Version,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let leadership = self.leadership()?;
        discovery::search(&self.shared.operator, &leadership).await?;
        let records = leadership.records().await;
        if is_retry(&records, &spec.name, request) {
            return Ok(());
        }
        version.check_supported().map_err(Error::Rejected)?;
        crate::overrides::add_initial_flags(&mut spec);
        crate::overrides::check(&spec, None).map_err(Error::rejected)?;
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
        let leadership = self.leadership()?;
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            // It also has to work for a cluster that cannot be observed.
            record.begin_delete(&leadership.observed(name).unwrap_or_default());
            Ok(Some(record))
        };
        leadership.start(Phase::Deleting, decide).await
    }

    /// Issues an administrator's certificate to `user`.
    pub async fn kubeconfig(&self, name: &str, user: &str, valid_for: Duration) -> Result<String, Error> {
        self.issue(name, name, (user, &[ADMINS]), valid_for).await
    }

    /// Issues a certificate that has only the permissions which RBAC grants to this name and these groups.
    pub async fn kubeconfig_for(&self, name: &str, user: &User, valid_for: Duration) -> Result<String, Error> {
        validate::user(user).map_err(Error::rejected)?;
        let groups = Vec::from_iter(user.groups.iter().map(String::as_str));
        self.issue(name, &user.context(name), (&user.name, &groups), valid_for)
            .await
    }

    async fn issue(
        &self,
        name: &str,
        context: &str,
        (user, groups): (&str, &[&str]),
        valid_for: Duration,
    ) -> Result<String, Error> {
        let (leadership, config) = (self.leadership()?, &self.shared.config);
        let record = find(&leadership.records().await, name)?.clone();
        if record.is_placeholder {
            record.check_verified()?;
        }
        let mut others = leadership.store.manager_hosts().await.map_err(Error::unavailable)?;
        let shared_name = match &config.api_host {
            None if config.masters.has_issued_credential() => self.name_of_managers(&others).await,
            given => given.clone(),
        };
        let first = shared_name.as_ref().unwrap_or(&config.advertised.host);
        others.remove(first);
        let servers: Vec<_> = std::iter::once(first)
            .chain(&others)
            .map(|host| format!("{host}:{}", record.api_port))
            .collect();
        let trust = record.keyring().client_trust(|it| &it.kubernetes);
        let expires_at = crate::now() + valid_for.as_secs().min(AUTHORITY_SECONDS);
        let identity = trust.issuer.user(user, groups, expires_at).map_err(Error::rejected)?;
        Ok(trust.kubeconfig(context, &servers, &identity.user()))
    }

    /// A DNS name of the masters that leads to several of these managers. A client tries each of its addresses.
    async fn name_of_managers(&self, managers: &BTreeSet<String>) -> Option<String> {
        let trust = self
            .shared
            .operator
            .enrollment::<enrollment::Trust>(&enrollment::Call::Trust)
            .await;
        let trust = trust.inspect_err(|error| tracing::warn!(%error, "cannot ask for the masters' names"));
        for address in trust.ok()?.ok()?.masters {
            let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(&address)).await;
            let ips = BTreeSet::from_iter(resolved.into_iter().flatten().flatten().map(|it| it.ip().to_string()));
            if ips.intersection(managers).count() > 1 {
                return Some(seams::address::host(&address).to_owned());
            }
        }
        None
    }

    /// Writes the cluster's settings, keys and etcd data to an encrypted file.
    pub async fn backup(&self, name: &str) -> Result<NamedTempFile, Error> {
        let file = NamedTempFile::new_in(self.work_dir().join(TEMPORARY));
        self.write_backup(name, file.map_err(Error::rejected)?, &self.backup_keys().await?)
            .await
    }

    pub(crate) async fn backup_keys(&self) -> Result<BackupKeys, Error> {
        let keys = BackupKeys::fetch(&self.shared.config, &self.shared.keys, &self.shared.operator);
        keys.await.map_err(Error::unavailable)
    }

    pub(crate) async fn write_backup(
        &self,
        name: &str,
        file: NamedTempFile,
        keys: &BackupKeys,
    ) -> Result<NamedTempFile, Error> {
        let record = find(&self.leadership()?.records().await, name)?.clone();
        // With outdated keys, the backup's Secrets would be unreadable.
        record.check_verified()?;
        let etcd = Etcd::new(&record);
        let membership = etcd
            .membership(&record.state)
            .await
            .context("etcd has no quorum")
            .map_err(Error::unavailable)?;
        let write = async {
            let mut writer = backup::Writer::new(file.reopen()?, &record, keys)?;
            let append = |part: &[u8]| {
                anyhow::ensure!(
                    free_bytes(file.as_file())? >= FREE_BYTES_MIN,
                    "less than {} MiB would be left free",
                    FREE_BYTES_MIN >> 20
                );
                writer.append(part)
            };
            etcd.snapshot(&membership, append).await?;
            writer.finish()
        };
        let written = write.await.context("cannot take a snapshot of etcd");
        written.map(|_| file).map_err(Error::rejected)
    }

    /// Starts to replace these keys, or finishes a rotation that has paused. With `keeps_old`, it pauses before the old
    /// keys are removed.
    pub async fn rotate(&self, request: &str, name: &str, keys: RotatedKeys, keeps_old: bool) -> Result<(), Error> {
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            if is_retry(records, name, request) {
                return Ok(None);
            }
            record.check_verified()?;
            if record.state.operation.is_some() || record.state.update.is_some() {
                return Err(Error::rejected(
                    "another operation has not finished; see `mesoraft kubernetes status`",
                ));
            }
            match &mut record.state.rotation {
                _ if keys == RotatedKeys::default() => return Err(Error::rejected("--keys: expected at least one")),
                Some(rotation) if rotation.keys == keys => {
                    (rotation.keeps_old, rotation.is_paused) = (keeps_old, false)
                }
                Some(_) => {
                    return Err(Error::rejected(
                        "a rotation of other keys has not finished; give the same --keys",
                    ));
                }
                None => {
                    record.next_secrets = Some(record.secrets.rotated(keys).map_err(Error::rejected)?);
                    record.state.rotation = Some(Rotation::new(keys, keeps_old));
                }
            }
            request.clone_into(&mut record.request);
            Ok(Some(record))
        };
        self.leadership()?.start(Phase::Upgrading, decide).await
    }

    /// Starts a new etcd cluster from the data of a surviving member, after the majority has been lost.
    pub async fn rebuild(&self, request: &str, name: &str, member: Option<&str>) -> Result<(), Error> {
        let leadership = self.leadership()?;
        let decide = |records: &[Record]| {
            let mut record = find(records, name)?.clone();
            if is_retry(records, name, request) {
                return Ok(None);
            }
            if record.state.operation == Some(Operation::Delete) {
                return Err(Error::rejected("the cluster is being deleted"));
            }
            let observed = leadership.observed(name)?;
            let survivor = survivor(&record.state, &observed, member)?.clone();
            record.begin_rebuild(&survivor, &observed)?;
            request.clone_into(&mut record.request);
            Ok(Some(record))
        };
        leadership.start(Phase::Restoring, decide).await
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
        let (input, keys) = (file.reopen().map_err(Error::rejected)?, self.backup_keys().await?);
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
        discovery::search(&self.shared.operator, &leadership).await?;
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
                Ok(record) if record.is_placeholder => return record.check_verified().map(|()| None),
                Ok(record) if record.secrets.origin() != saved.secrets.origin() => {
                    return Err(Error::rejected(
                        "the backup is of an earlier cluster with this name; delete the current one first",
                    ));
                }
                Ok(record) => {
                    // A restored record may be of a deleted cluster, whose agents and port another one has taken since.
                    for other in records
                        .iter()
                        .filter(|other| other.uid != record.uid && record.verification.is_some())
                    {
                        validate::beside(&record.spec, &other.spec).map_err(Error::rejected)?;
                        if other.api_port == record.api_port {
                            return Err(Error::rejected(
                                "another cluster has its API port; delete this one first",
                            ));
                        }
                    }
                    record.clone()
                }
                Err(_) => {
                    let saved = saved.clone();
                    let mut record = Record::new(request, saved.spec, saved.secrets, release);
                    (record.next_secrets, record.state.rotation) = (saved.next_secrets, saved.state.rotation);
                    (record.restored_keys, record.api_port) = (saved.restored_keys, saved.api_port);
                    record.quota_share = saved.quota_share;
                    (record.lockout, record.are_kubelets_certified) = (saved.lockout, saved.are_kubelets_certified);
                    self.admit(record, records)?
                }
            };
            let observed = record.verification.map(|_| leadership.observed(name)).transpose()?;
            record.begin_restore(&saved, &observed.unwrap_or_default())?;
            record.snapshot = Some(Snapshot {
                base_url: self.shared.config.base_url(),
                sha256,
                key,
            });
            request.clone_into(&mut record.request);
            Ok(Some(record))
        };
        leadership.start(Phase::Restoring, decide).await
    }
}
