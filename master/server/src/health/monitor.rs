//! Collects the input of the verdict inside a master. Needs no leader.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::{join, join_all};
use libprocess::{ClientError, HttpClient, Request};
use replicated_log::{Health, Presence, Status};
use seams::{Network, Peek};
use serde::Deserialize;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::{Assessment, Certificates, Finding, FindingKind, Member, Port, Report, Reported, assess, service};
use crate::actor::Context;
use crate::security::exposure::Protection;

/// Between two checks in the background.
const INTERVAL: Duration = Duration::from_secs(3);
/// A member that is next door has this long to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A distant one has this many round trips more: TCP, TLS and the request, with a retransmission.
const RESPONSE_ROUND_TRIPS: u32 = 6;
/// Far above any `/raft/status`.
const STATUS_BYTES_MAX: usize = 1 << 20;

/// Returns the current state of a master's certificates. It must not block.
pub type CertificateSource = Arc<dyn Fn() -> Vec<Certificates> + Send + Sync>;

/// The results of the background checks.
pub(crate) struct Monitor {
    certificates: CertificateSource,
    /// Members with which a new TLS connection cannot be made, with the reason.
    rejections: ArcSwap<BTreeMap<u64, String>>,
    /// For metrics, which must not wait for other members.
    pub(super) assessment: ArcSwap<Assessment>,
    /// Held from a check of the [quorums](super::quorums) until its step is applied, so that two cannot pass at once.
    pub(crate) outages: tokio::sync::Mutex<()>,
}

impl Monitor {
    pub(crate) fn new(certificates: CertificateSource) -> Self {
        Monitor {
            certificates,
            rejections: ArcSwap::default(),
            assessment: ArcSwap::default(),
            outages: tokio::sync::Mutex::default(),
        }
    }

    /// Whether a rotation of the CA can explain the end of a connection made at that microsecond of the wall clock.
    pub(crate) fn has_new_authorities_since(&self, connected_at: u64) -> bool {
        (self.certificates)()
            .iter()
            .any(|it| it.port == Port::Api && it.authorities_changed_at >= Some(connected_at))
    }

    /// Runs the background checks until the log stops.
    pub(crate) fn start(context: &Arc<Context>) {
        let (context, mut status) = (context.clone(), context.log.status());
        seams::spawn(async move {
            tokio::select! {
                biased;
                _ = status.wait_for(|status| !status.running) => {}
                () = keep_checking(&context) => {}
            }
        });
    }
}

async fn keep_checking(context: &Context) {
    loop {
        let ((), responses) = join(check_handshakes(context), Responses::collect(context)).await;
        let status = context.log.status().peek().clone();
        let assessment = assess(responses.leader(), &responses.members(&status));
        context.health.assessment.store(Arc::new(assessment));
        sleep(INTERVAL).await;
    }
}

/// Open connections outlive the certificates and authorities they were made with, so only a new one shows whether two members
/// still accept each other. Other failures are left to the log's own probes.
async fn check_handshakes(context: &Context) {
    let encryption = &context.config.encryption;
    let Some(network) = (encryption.raft_network.as_deref()).filter(|_| encryption.raft != Protection::Plain) else {
        return;
    };
    let status = context.log.status().peek().clone();
    let limit = response_timeout(context);
    let others = status.members().filter(|(node_id, _)| *node_id != status.node_id);
    let attempts = others.map(|(node_id, address)| async move {
        let error = timeout(limit, handshake(network, address)).await.ok()?.err()?;
        (error.kind() == ErrorKind::InvalidData).then(|| (node_id, format!("new connections fail: {error}")))
    });
    let rejections: BTreeMap<u64, String> = join_all(attempts).await.into_iter().flatten().collect();
    let former = context.health.rejections.swap(Arc::new(rejections.clone()));
    for (member, reason) in rejections.iter().filter(|(member, _)| !former.contains_key(member)) {
        tracing::warn!(node_id = status.node_id, member, reason, "TLS with a member fails");
    }
}

async fn handshake(network: &dyn Network, address: &str) -> io::Result<()> {
    let mut stream = network.connect(address).await?;
    stream.shutdown().await?;
    // In TLS 1.3 a client learns only by reading that its certificate was rejected.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

fn response_timeout(context: &Context) -> Duration {
    let slowest = context.log.health().round_trips.into_values().max();
    RESPONSE_TIMEOUT + slowest.unwrap_or_default() * RESPONSE_ROUND_TRIPS
}

/// This master's report.
pub(crate) fn own_report(context: &Context) -> Report {
    let mut report = report_of(context.log.health());
    for (node_id, reason) in context.health.rejections.load().iter() {
        report.unreachable.entry(*node_id).or_insert_with(|| reason.clone());
    }
    report.service = context.service.evidence();
    report.certificates = (context.health.certificates)();
    report
}

fn report_of(health: Health) -> Report {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    Report {
        sync_micros: health.sync_time.map(micros),
        round_trip_micros: (health.round_trips.into_iter().map(|(id, time)| (id, micros(time)))).collect(),
        unreachable: health.unreachable,
        leader: health.leader,
        integrity: health.integrity,
        ..Report::default()
    }
}

/// The responses of the members, this one included, by node id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Responses {
    pub(crate) present: BTreeMap<u64, Presence>,
    pub(crate) reports: BTreeMap<u64, Report>,
    /// They depend on the reader's rights, so [`Responses::collect`] has none.
    pub(crate) findings: BTreeMap<u64, Vec<Finding>>,
}

impl Responses {
    /// Asks over the Raft port, which knows nothing of the other members' certificates.
    pub(crate) async fn collect(context: &Context) -> Self {
        let limit = response_timeout(context);
        let (present, health) = join(context.log.roll_call(limit), context.log.health_of_members(limit)).await;
        let mut reports: BTreeMap<_, _> = health.into_iter().map(|(id, it)| (id, report_of(it))).collect();
        for (node_id, evidence) in service::others(context).0 {
            reports
                .entry(node_id)
                .and_modify(|report| report.service = Some(evidence));
        }
        reports.insert(context.config.node_id, own_report(context));
        Responses {
            present,
            reports,
            findings: BTreeMap::new(),
        }
    }

    /// Adds this master's [findings](super::reported::own).
    pub(crate) fn add_own(&mut self, context: &Context, findings: Vec<Finding>) {
        let node_id = context.config.node_id;
        self.findings.insert(node_id, findings);
    }

    /// Adds the other members' certificates and findings from their HTTP ports. Masters have no principal, so the request carries
    /// the reader's `authorization`, like a page that is forwarded to the leader.
    pub(crate) async fn add_others(&mut self, context: &Context, client: &HttpClient, authorization: Option<&str>) {
        let encryption = &context.config.encryption;
        let has_certificates = (encryption.api, encryption.raft) != (Protection::Plain, Protection::Plain);
        let (present, limit) = (&self.present, RESPONSE_TIMEOUT + response_timeout(context));
        let others = self.reports.iter_mut().filter(|(id, _)| **id != context.config.node_id);
        let fetched = join_all(others.map(|(&node_id, report)| async move {
            let address = present.get(&node_id)?.client_address.as_deref()?;
            let error = match timeout(limit, fetch_report(client, node_id, address, authorization)).await {
                Ok(Ok((complete, findings))) => {
                    *report = complete;
                    return Some((node_id, findings));
                }
                Ok(Err(FetchError::Client(ClientError::Connect { source, .. })))
                    if source.kind() == ErrorKind::InvalidData =>
                {
                    report.certificates.push(Certificates {
                        defects: vec![format!("new connections to {address} fail: {source}")],
                        ..Certificates::new(Port::Api)
                    });
                    return None;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("{address} does not respond within {limit:.1?}"),
            };
            if has_certificates {
                report.certificates_error = Some(error);
                return None;
            }
            let mut unknown = Finding::warning(FindingKind::Incomplete, format!("its findings are not known: {error}"));
            unknown.node_id = Some(node_id);
            Some((node_id, vec![unknown]))
        }));
        self.findings.extend(fetched.await.into_iter().flatten());
    }

    /// The verdict's findings, and then those of each member.
    pub(crate) fn list(&self, verdict: &Assessment) -> Vec<Finding> {
        let reported = self.findings.values().flatten();
        verdict.findings.iter().chain(reported).cloned().collect()
    }

    /// The member that says it leads. A deposed leader that has not noticed yet has an older term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leaders = self.present.iter().filter(|(id, it)| it.leader == Some(**id));
        leaders.max_by_key(|(_, it)| it.term).map(|(id, _)| *id)
    }

    /// Every member of `status`, in the order of [`Status::members`].
    pub(crate) fn members(&self, status: &Status) -> Vec<Member> {
        let longest = self.present.values().filter_map(|it| it.last_log).max().unwrap_or(0);
        let member = |(node_id, address): (u64, &str)| {
            let mut member = Member::new(
                node_id,
                format!("master {node_id}"),
                status.voters.contains_key(&node_id),
            );
            let Some(presence) = self.present.get(&node_id) else {
                member.failure = Some(format!("does not respond at {address}"));
                return member;
            };
            member.disk_full = presence.disk_full == Some(true);
            member.leaderless = presence.leader.is_none();
            member.lag = Some(longest - presence.last_log.unwrap_or(0));
            member.health = self.reports.get(&node_id).cloned();
            member.findings = self.findings.get(&node_id).cloned().unwrap_or_default();
            member
        };
        status.members().map(member).collect()
    }
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("its HTTP port responds with status {0}")]
    Status(u16),
    #[error("its response cannot be read: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("master {0} responds at its HTTP address")]
    OtherMaster(u64),
}

async fn fetch_report(
    client: &HttpClient,
    node_id: u64,
    address: &str,
    authorization: Option<&str>,
) -> Result<(Report, Vec<Finding>), FetchError> {
    #[derive(Deserialize)]
    struct RaftStatus {
        node_id: u64,
        health: Report,
        #[serde(flatten)]
        reported: Reported,
    }
    let mut request = Request::get("/raft/status");
    if let Some(authorization) = authorization {
        request = request.header("Authorization", authorization);
    }
    let response = client.request(address, request).await?;
    if response.status != 200 {
        return Err(FetchError::Status(response.status));
    }
    let status: RaftStatus = serde_json::from_slice(&response.body.collect(STATUS_BYTES_MAX).await?)?;
    if status.node_id != node_id {
        return Err(FetchError::OtherMaster(status.node_id));
    }
    Ok((status.health, status.reported.findings))
}
