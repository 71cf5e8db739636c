//! Renews certificates and rotates secrets during the faults, by the procedures in `docs/security/`.
//!
//! Each step waits until it has taken effect on every running server. One that is down reads the files when it starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use client::{Encoding, Operator, OperatorError};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::Security;
use super::certificates::{Holder, LIFETIMES};
use super::identities::Identities;
use super::secrets::Generation;
use crate::fault::FaultKind;
use crate::history::{Coverage, Record};
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::cluster::agent::Agent;
use crate::run::cluster::master::Master;
use crate::run::faults::{self, FaultError};

const ROUND_PAUSE: Duration = Duration::from_secs(45);
/// A new key needs a rolling restart, during which the faults of masters and links pause.
const ROUNDS_PER_KEY: usize = 5;
/// Longer than faults keep a running server from responding.
const STEP_LIMIT: Duration = Duration::from_secs(120);
const REQUEST_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(250);
const METRICS: &str = "/metrics/snapshot";
const DAY_SECONDS: f64 = 86_400.0;
/// More than the clocks of a run differ.
const TOLERANCE_DAYS: f64 = 30.0;

/// Does nothing unless the cluster is secured.
pub(in crate::run) async fn run(arena: &Arc<Arena>, faults_end: &CancellationToken) -> Result<(), FaultError> {
    let Some(security) = &arena.cluster.security else {
        return Ok(());
    };
    let wandering = async {
        if let Some(identities) = Identities::of(arena) {
            count(arena, "agent-moved", identities.wander(faults_end).await?);
        }
        Ok(())
    };
    tokio::try_join!(run_rounds(arena, security, faults_end), wandering).map(drop)
}

fn count(arena: &Arena, what: &str, count: usize) {
    let (name, count) = (format!("rotation/{what}"), count as u64);
    arena.recorder.record(Record::Coverage(Coverage { name, count }));
}

/// Runs at least one round, and further ones until `faults_end`.
async fn run_rounds(arena: &Arc<Arena>, security: &Security, faults_end: &CancellationToken) -> Result<(), FaultError> {
    let rotation = Rotation { arena, security };
    let mut current = security.secrets.first.clone();
    let (mut rounds, mut renewals, mut keys, identities) = (0, 0, 0, Identities::of(arena));
    let mut moves = 0;
    loop {
        rounds += 1;
        // The bounds of `--partial` do not allow for restarts.
        if arena.config.partial.is_none() {
            moves += usize::from(move_master(arena, rounds, faults_end).await?);
        }
        let renewal = async {
            let Some(identities) = &identities else {
                return rotation
                    .renew_certificates(LIFETIMES[rounds % LIFETIMES.len()], (rounds > 1).then_some(faults_end))
                    .await;
            };
            identities.visit(rounds as u32, faults_end).await?;
            // The bounds of `--partial` do not allow for the connections that a rotation closes.
            match arena.config.partial {
                None => identities.rotate(faults_end).await.map(|()| true),
                Some(_) => Ok(false),
            }
        };
        let (next, is_renewed) = tokio::try_join!(rotation.rotate_secrets(&current), renewal)?;
        current = next;
        renewals += usize::from(is_renewed);
        tracing::info!(rounds, is_renewed, "rotated the secrets");
        if faults_end.run_until_cancelled(sleep(ROUND_PAUSE)).await.is_none() {
            break;
        }
        if rounds % ROUNDS_PER_KEY == 1 && arena.config.partial.is_none() {
            let Some(_calm) = faults_end.run_until_cancelled(arena.calm.write()).await else {
                break;
            };
            security.secrets.add_key()?;
            let restart = faults::rolling_restart(arena, Random::new(rounds as u64));
            faults::complete_procedure(arena, FaultKind::Upgrade, restart).await?;
            keys += 1;
        }
    }
    let if_issued = |count| identities.as_ref().map_or(0, |_| count);
    for (what, times) in [
        ("certificates", renewals),
        ("credentials", rounds),
        ("secrets-key", keys),
        ("authority", if_issued(renewals)),
        ("joined-and-revoked", if_issued(rounds)),
        ("left-and-rejoined", if_issued(rounds)),
        ("master-moved", moves),
    ] {
        count(arena, what, times);
    }
    Ok(())
}

/// Returns whether a master has moved.
async fn move_master(arena: &Arc<Arena>, round: usize, faults_end: &CancellationToken) -> Result<bool, FaultError> {
    let Some(_calm) = faults_end.run_until_cancelled(arena.calm.write()).await else {
        return Ok(false);
    };
    match faults::move_master(arena, Random::new(arena.config.seed ^ round as u64)).await {
        Err(FaultError::NotNow(reason)) => {
            tracing::info!(reason, "no master moves in this round");
            Ok(false)
        }
        begun => faults::complete_procedure(arena, FaultKind::ReplaceMember, begun?)
            .await
            .map(|()| true),
    }
}

#[derive(Clone, Copy)]
enum Server<'a> {
    Master(&'a Master),
    Agent(&'a Agent),
}

impl Server<'_> {
    async fn pid(self) -> Option<i32> {
        match self {
            Server::Master(master) => master.pid().await,
            Server::Agent(agent) => agent.pid().await,
        }
    }
}

type Response = Result<bytes::Bytes, OperatorError>;

fn is_unauthorized(response: &Response) -> bool {
    matches!(response, Err(OperatorError::Refused { status: 401, .. }))
}

fn has_lifetime(response: &Response, days: u32) -> bool {
    let metrics = response
        .as_ref()
        .ok()
        .and_then(|body| serde_json::from_slice(body).ok());
    let metrics: BTreeMap<String, f64> = metrics.unwrap_or_default();
    ["tls/api/expires_in_secs", "tls/raft/expires_in_secs"]
        .iter()
        .all(|name| {
            metrics
                .get(*name)
                .is_some_and(|left| (left / DAY_SECONDS - f64::from(days)).abs() < TOLERANCE_DAYS)
        })
}

struct Rotation<'a> {
    arena: &'a Arena,
    security: &'a Security,
}

impl Rotation<'_> {
    fn client(&self, credential: credentials::Credential) -> Operator {
        let masters = self.arena.masters.clone().with_credential(Some(credential));
        Operator::new(&masters, Encoding::Json, masters.seams()).with_limit(REQUEST_LIMIT)
    }

    /// Generating keys is slow on a busy machine, so it gives up at `end`. Returns whether it has completed.
    async fn renew_certificates(&self, days: u32, end: Option<&CancellationToken>) -> Result<bool, FaultError> {
        let (cluster, authority) = (&self.arena.cluster, &self.security.authority);
        let client = self.client(self.security.client_credential());
        let masters = Vec::from_iter(cluster.members());
        let mut servers = Vec::from_iter(masters.iter().map(|it| (Server::Master(it), Holder::master(it))));
        servers.extend(cluster.all_agents().map(|it| (Server::Agent(it), Holder::agent(it))));
        for (server, holder) in servers {
            if end.is_some_and(CancellationToken::is_cancelled) {
                return Ok(false);
            }
            authority.issue(&holder, days).await?;
            // One that is starting could read a new key with the old certificate.
            await_step(server, &client, "respond", Response::is_ok).await?;
            authority.install(&holder)?;
        }
        authority.issue(&Holder::harness(), days).await?;
        authority.install(&Holder::harness())?;
        for master in masters {
            let is_renewed = |response: &Response| has_lifetime(response, days);
            await_step(Server::Master(master), &client, "use its new certificates", is_renewed).await?;
        }
        Ok(true)
    }

    async fn rotate_secrets(&self, old: &Generation) -> Result<Generation, FaultError> {
        let (cluster, secrets, new) = (&self.arena.cluster, &self.security.secrets, Generation::new());
        let [with_old, with_new] = [old, &new].map(|it| self.client(it.operator.credential()));
        secrets.give_to_masters(&[old, &new])?;
        for master in &cluster.masters {
            await_step(
                Server::Master(master),
                &with_new,
                "accept a new secret",
                Response::is_ok,
            )
            .await?;
        }
        secrets.give_to_agents(&new)?;
        self.arena.admission.state().credential = Some(Arc::new(new.agent.credential()));
        for agent in cluster.all_agents() {
            await_step(Server::Agent(agent), &with_new, "accept a new secret", Response::is_ok).await?;
        }
        secrets.give_to_masters(&[&new])?;
        for master in &cluster.masters {
            await_step(
                Server::Master(master),
                &with_old,
                "reject a removed secret",
                is_unauthorized,
            )
            .await?;
        }
        Ok(new)
    }
}

/// Waits until a server is down or responds as expected. An agent that does not know the client's secret gets SIGHUP.
async fn await_step(
    server: Server<'_>,
    client: &Operator,
    what: &str,
    is_expected: impl Fn(&Response) -> bool,
) -> Result<(), FaultError> {
    let (name, address) = match server {
        Server::Master(master) => (master.name(), master.address.inner_http()),
        Server::Agent(agent) => (agent.name(), agent.address.inner()),
    };
    let deadline = Instant::now() + STEP_LIMIT;
    while let Some(pid) = server.pid().await {
        let response = client.get_from(&address.to_string(), METRICS).await;
        if is_expected(&response) {
            break;
        }
        // The signal would end a successor that has not installed its handler yet.
        if let Server::Agent(agent) = server
            && is_unauthorized(&response)
            && server.pid().await == Some(pid)
        {
            agent.signal(Signal::SIGHUP).await?;
        }
        if Instant::now() > deadline {
            let error = response.err().map(|error| format!(": {error}")).unwrap_or_default();
            return Err(FaultError::Defect(format!(
                "{name} does not {what} within {STEP_LIMIT:?}{error}"
            )));
        }
        sleep(POLL).await;
    }
    Ok(())
}
