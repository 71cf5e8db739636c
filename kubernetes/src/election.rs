//! Which of several processes is the framework: the holder of a Lease. The others wait, and take over within seconds.
//!
//! Clocks need not agree: a waiting process goes by how long it has itself seen the Lease unchanged.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use recurring::Recurring;
use seams::Peek;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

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
    api_server: String,
    /// How this process is reached.
    contact: Option<String>,
    /// How the holder is, while that is another process.
    holder: watch::Sender<Option<String>>,
}

impl Election {
    pub(crate) fn new(cluster: &Cluster, namespace: &str, identity: String, duration: Duration) -> Self {
        Election {
            api: cluster.in_namespace(namespace),
            identity,
            duration,
            held: Lease::default(),
            api_server: cluster.address(),
            contact: None,
            holder: watch::Sender::new(None),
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
        let mut seen: Option<(Option<LeaseSpec>, Instant)> = None;
        let mut trouble = Recurring::default();
        loop {
            match limited(self.api.get_opt(OBJECT)).await {
                Ok(None) => {
                    let new = Lease {
                        metadata: ObjectMeta {
                            name: Some(OBJECT.to_owned()),
                            ..ObjectMeta::default()
                        },
                        ..Lease::default()
                    };
                    if self.write(new, true).await.is_ok() {
                        return;
                    }
                }
                Ok(Some(lease)) => {
                    self.note_holder(&lease);
                    let since = match &seen {
                        Some((spec, since)) if *spec == lease.spec => *since,
                        _ => {
                            let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
                            if seen.is_none() {
                                tracing::info!(holder, "another process is the leader; waiting");
                            }
                            Instant::now()
                        }
                    };
                    let spec = lease.spec.as_ref();
                    let is_free = spec
                        .and_then(|spec| spec.holder_identity.as_deref())
                        .is_none_or(str::is_empty);
                    if (is_free || since.elapsed() >= self.duration) && self.write(lease.clone(), false).await.is_ok() {
                        return;
                    }
                    seen = Some((lease.spec, since));
                }
                Err(error) if trouble.is_due(Instant::now()) => {
                    tracing::warn!(api_server = self.api_server, %error, "cannot determine the leading process");
                }
                Err(_) => {}
            }
            sleep(self.duration / 8).await;
        }
    }

    /// Keeps the Lease; ends when it is lost.
    pub(crate) async fn lose(&mut self) {
        let mut renewed = Instant::now();
        loop {
            sleep(self.duration / 4).await;
            let asked = Instant::now();
            match self.write(self.held.clone(), false).await {
                Ok(()) => renewed = asked,
                Err(WriteError::Outdated | WriteError::Gone) => return,
                Err(error) if renewed.elapsed() >= self.duration * 3 / 4 => {
                    tracing::warn!(%error, "the lease could not be renewed in time");
                    return;
                }
                Err(_) => {}
            }
        }
    }

    /// Lets the next process take over at once.
    pub(crate) async fn resign(&mut self) {
        let mut free = self.held.clone();
        if let Some(spec) = &mut free.spec {
            spec.holder_identity = None;
        }
        if let Err(error) = limited(self.api.replace(OBJECT, &PostParams::default(), &free)).await {
            tracing::info!(%error, "cannot release the lease; it will expire");
        }
    }

    /// Writes this process into the Lease, if it is still as it was read.
    async fn write(&mut self, mut lease: Lease, is_new: bool) -> Result<(), WriteError> {
        let now = MicroTime(Timestamp::now());
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions = Some(spec.lease_transitions.unwrap_or(0) + 1);
            spec.holder_identity = Some(self.identity.clone());
        }
        spec.renew_time = Some(now);
        spec.lease_duration_seconds = i32::try_from(self.duration.as_secs().max(1)).ok();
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
        self.note_holder(&self.held);
        Ok(())
    }
}
