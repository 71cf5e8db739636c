//! Which of several processes is the framework: the holder of a Lease. The others wait, and take over within seconds.
//!
//! Clocks need not agree: a waiting process goes by how long it has itself seen the Lease unchanged.

#[cfg(test)]
mod tests;
mod unleased;

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use seams::Peek;
use seams::Recurring;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, WriteError, limited};

/// Name of the Lease.
const OBJECT: &str = "mesoraft-kubernetes";
/// On the Lease: how its holder is reached.
const CONTACT: &str = "mesoraft/contact";

/// A candidate, or the holder.
pub(crate) struct Election {
    api: Api<Lease>,
    /// Names this process.
    identity: String,
    /// Who has seen the Lease unchanged for so long takes it. It is renewed four times in that time, and given up after three
    /// quarters of it, before anybody else can have it.
    duration: Duration,
    /// As it was last written.
    held: Lease,
    /// When that write was sent. No standby can have seen it earlier.
    renewed: Instant,
    api_server: String,
    /// How this process is reached.
    contact: Option<String>,
    /// How the holder is, while that is another process.
    holder: watch::Sender<Option<String>>,
    is_vacant: Option<unleased::IsVacant>,
    /// Since when the Lease is free, and cannot be written.
    blocked_since: Option<Instant>,
    is_unleased: bool,
}

/// A standby's view of another process's Lease.
struct Observation {
    spec: Option<LeaseSpec>,
    since: Instant,
    duration: Duration,
}

impl Election {
    pub(crate) fn new(cluster: &Cluster, namespace: &str, identity: String, duration: Duration) -> Self {
        Election {
            api: cluster.in_namespace(namespace),
            identity,
            duration,
            held: Lease::default(),
            renewed: Instant::now(),
            api_server: cluster.address(),
            contact: None,
            holder: watch::Sender::new(None),
            is_vacant: None,
            blocked_since: None,
            is_unleased: false,
        }
    }

    /// Puts a text on the Lease whenever this process holds it. Returns that of the other process which does.
    pub(crate) fn exchange_contacts(&mut self, own: String) -> watch::Receiver<Option<String>> {
        self.contact = Some(own);
        self.holder.subscribe()
    }

    fn note_holder(&self, lease: &Lease) {
        let contact = lease
            .metadata
            .annotations
            .as_ref()
            .and_then(|annotations| annotations.get(CONTACT));
        let other = contact.filter(|_| contact != self.contact.as_ref());
        if self.holder.peek().as_ref() != other {
            self.holder.send_replace(other.cloned());
        }
    }

    /// Waits until this process holds the Lease.
    pub(crate) async fn win(&mut self) {
        let (mut seen, mut trouble) = (None, Recurring::default());
        self.blocked_since = None;
        loop {
            match self.try_to_win(&mut seen).await {
                Ok(true) => return,
                Ok(false) | Err(WriteError::Outdated) => {}
                Err(error) if trouble.is_due(Instant::now()) => {
                    tracing::warn!(api_server = self.api_server, %error, "cannot determine the leading process");
                }
                Err(_) => {}
            }
            sleep(self.duration / 8).await;
        }
    }

    async fn try_to_win(&mut self, seen: &mut Option<Observation>) -> Result<bool, WriteError> {
        let lease = self.read().await?;
        self.note_holder(&lease);
        let must_wait = match self.rival(&lease) {
            Some(holder) => {
                if seen.is_none() {
                    tracing::info!(holder, "another process is the leader; waiting");
                }
                true
            }
            // The holder of a deleted Lease still leads.
            None => lease.spec.is_none() && seen.is_some(),
        };
        if must_wait {
            // The holder goes by its own setting, which may be longer.
            let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
            let stated = seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs().into()));
            let duration = stated.or(seen.as_ref().map(|seen| seen.duration)).unwrap_or_default();
            seen.take_if(|seen| seen.spec != lease.spec);
            let seen = seen.get_or_insert_with(|| Observation {
                spec: lease.spec.clone(),
                since: Instant::now(),
                duration: duration.max(self.duration),
            });
            if seen.since.elapsed() < seen.duration {
                self.blocked_since = None;
                return Ok(false);
            }
        }
        let sent_at = Instant::now();
        if let Err(error) = self.write(lease.clone()).await {
            if error == WriteError::Outdated || !self.win_unleased(lease, sent_at).await {
                return Err(error);
            }
            tracing::warn!(%error, "cannot write the lease; leading without it, because no other process is subscribed");
            return Ok(true);
        }
        if Instant::now() >= self.deadline() {
            return Err(WriteError::Unavailable(
                "it responds too slowly for --lease_duration".to_owned(),
            ));
        }
        Ok(true)
    }

    /// Keeps the Lease; ends when it is lost, or at the deadline, however long a request hangs.
    pub(crate) async fn lose(&mut self) {
        if std::mem::take(&mut self.is_unleased) && !self.regain_lease().await {
            return;
        }
        loop {
            let deadline = self.deadline();
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return tracing::warn!("the lease could not be renewed in time"),
                is_held = self.renew() => if !is_held { return },
            }
        }
    }

    /// The end of this process's leadership, unless it renews the Lease.
    fn deadline(&self) -> Instant {
        self.renewed + self.duration * 3 / 4
    }

    /// Retries until the next renewal succeeds. Returns false if another process has the Lease.
    async fn renew(&mut self) -> bool {
        sleep_until(self.renewed + self.duration / 4).await;
        loop {
            match self.try_to_renew().await {
                Ok(is_held) => return is_held,
                Err(error) => tracing::info!(%error, "cannot renew the lease; retrying"),
            }
            sleep(self.duration / 8).await;
        }
    }

    async fn try_to_renew(&mut self) -> Result<bool, WriteError> {
        match self.write(self.held.clone()).await {
            // The cause may be an earlier renewal whose response was lost, or an operator's edit.
            Err(WriteError::Outdated | WriteError::Gone) => {}
            written => return written.map(|()| true),
        }
        let lease = self.read().await?;
        let is_taken = lease.spec.is_some() && holder(&lease) != Some(&self.identity);
        if !is_taken {
            self.write(lease).await?;
        }
        Ok(!is_taken)
    }

    /// Lets the next process take over at once.
    pub(crate) async fn resign(&mut self) {
        let release = async {
            // An interrupted renewal may have changed it.
            let mut lease = self.api.get(OBJECT).await?;
            if holder(&lease) == Some(&self.identity) {
                lease.spec.get_or_insert_default().holder_identity = None;
                self.api.replace(OBJECT, &PostParams::default(), &lease).await?;
            }
            Ok(())
        };
        if let Err(error) = limited(release).await {
            tracing::info!(%error, "cannot release the lease; it will expire");
        }
    }

    /// The holder, if that is another process.
    fn rival<'a>(&self, lease: &'a Lease) -> Option<&'a str> {
        holder(lease).filter(|holder| *holder != self.identity)
    }

    /// A missing Lease is returned as an empty one.
    async fn read(&self) -> Result<Lease, WriteError> {
        Ok(limited(self.api.get_opt(OBJECT)).await?.unwrap_or_default())
    }

    /// Writes this process into the Lease, if it is still as it was read.
    async fn write(&mut self, mut lease: Lease) -> Result<(), WriteError> {
        let (sent, is_new) = (Instant::now(), lease.metadata.resource_version.is_none());
        lease.metadata.name = Some(OBJECT.to_owned());
        let now = MicroTime(Timestamp::now());
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions = Some(spec.lease_transitions.unwrap_or(0) + 1);
            spec.holder_identity = Some(self.identity.clone());
        }
        spec.renew_time = Some(now);
        spec.lease_duration_seconds = i32::try_from(self.duration.as_millis().div_ceil(1000).max(1)).ok();
        if let Some(contact) = &self.contact {
            lease
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(CONTACT.to_owned(), contact.clone());
        }
        let options = PostParams::default();
        self.held = match is_new {
            true => limited(self.api.create(&options, &lease)).await?,
            false => limited(self.api.replace(OBJECT, &options, &lease)).await?,
        };
        self.renewed = sent;
        self.note_holder(&self.held);
        Ok(())
    }
}

fn holder(lease: &Lease) -> Option<&str> {
    lease
        .spec
        .as_ref()?
        .holder_identity
        .as_deref()
        .filter(|name| !name.is_empty())
}
