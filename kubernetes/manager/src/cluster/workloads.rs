//! The Kubernetes side of a cluster: its first objects, and the state of its nodes. It runs beside the planner, so that a slow API
//! server cannot delay its own repair.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::{StreamExt, stream};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kubernetes_api::{Spec, Wait};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::clients::Clients;
use super::lockout;
use super::node_certificates::Signer;
use crate::addons::{Nodes, Object};
use crate::pki::ADMINS;
use crate::plan::observed::{Agent, Observed};
use crate::programs::Programs;
use crate::record::Record;
use crate::state::{Component, State};
use crate::{API_PORT, addons};

const INTERVAL: Duration = Duration::from_secs(1);
/// Each refresh lists all Nodes.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(30);
const UNSERVED_INTERVAL: Duration = Duration::from_secs(15);
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Nodes that are removed at a time, and that the status names.
const REMOVALS_MAX: usize = 8;

pub(super) const BOOTSTRAP_GROUP: &str = "system:bootstrappers:mesoraft";

/// The parts of a record that the objects and the findings depend on.
fn inputs(record: &Record) -> Value {
    let state = &record.state;
    json!([
        record.spec,
        record.nodes_teardowns,
        state.seed,
        [state.version, state.node_version],
        [state.generation, state.node_generation],
        state.issued_at,
        state.rotation.map(|it| (it.stage, it.is_rolled_out)),
        api_servers(state),
        record.verifies_kubelets(),
    ])
}

fn unlisted() -> Wait {
    Wait::new("the nodes", "the manager has not listed them yet")
}

fn api_servers(state: &State) -> Vec<SocketAddr> {
    state.active().map(|member| (member.ip, API_PORT).into()).collect()
}

#[derive(Clone, Default)]
pub(super) struct Findings {
    pub(super) is_provisioned: bool,
    pub(super) nodes: Nodes,
    pub(super) are_objects_rotated: bool,
    /// See [`Machines::displaced`](crate::record::lockout::Machines::displaced).
    pub(super) displaced: BTreeMap<String, String>,
    /// Warnings about objects that nothing serves.
    pub(super) unserved: Vec<String>,
    unserved_at: Option<Instant>,
    has_addons: bool,
    has_gateway_api: bool,
    /// The objects of [`addons::taken_ports`] that were last applied.
    port_policy: Arc<[Value]>,
    /// The add-on for load balancers is disabled, and no Service has its addresses.
    is_withdrawn: bool,
    /// That of the record whose token and lockout are in force.
    applied_generation: Option<u64>,
}

pub(super) struct Workloads {
    clients: Arc<Clients>,
    base_url: String,
    programs: Programs,
    inputs: Value,
    findings: Findings,
    running: JoinSet<Findings>,
    next_at: Instant,
    /// The agents that had a Node at the last listing, and were not registered.
    absent: BTreeSet<String>,
    /// The names of all Nodes at the last listing, by agent.
    pub(super) names: BTreeMap<String, String>,
    /// The Nodes that an operator has deleted while their agents were not registered, until they are locked out.
    deleted: BTreeSet<String>,
}

impl Workloads {
    pub(super) fn new(record: &Record, base_url: String, programs: Programs) -> Workloads {
        Workloads {
            clients: Arc::new(Clients::new(
                record.keyring().client_trust(|it| &it.kubernetes),
                API_PORT,
            )),
            base_url,
            programs,
            inputs: inputs(record),
            findings: Findings {
                nodes: Nodes {
                    waits: vec![unlisted()],
                    ..Nodes::default()
                },
                ..Findings::default()
            },
            running: JoinSet::new(),
            next_at: Instant::now(),
            absent: BTreeSet::new(),
            names: BTreeMap::new(),
            deleted: BTreeSet::new(),
        }
    }

    /// The names of the Nodes whose machines have left. `active` are those of the active agents.
    pub(super) fn departed(
        &mut self,
        record: &Record,
        observed: &Observed,
        active: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        self.deleted
            .retain(|name| !record.lockout.nodes.contains_key(name) && !active.contains(name));
        let agents = observed.marked_gone.union(&observed.revoked);
        let names = agents.filter_map(|id| self.names.get(id));
        names.chain(&self.deleted).cloned().collect()
    }

    /// Returns the latest findings, and starts to refresh them.
    pub(super) fn poll(&mut self, record: &Record, observed: &Observed) -> Result<Findings> {
        let mut findings = self.refresh(record, observed)?;
        if findings.nodes.are_listed {
            self.absent.clone_from(&findings.nodes.absent);
            let listed = BTreeSet::from_iter(findings.nodes.names.values());
            for (agent, name) in std::mem::replace(&mut self.names, findings.nodes.names.clone()) {
                if !listed.contains(&name) && !observed.agents.contains_key(&agent) {
                    self.deleted.insert(name);
                }
            }
        } else {
            let registered = observed
                .agents
                .iter()
                .filter(|(_, it)| it.should_be_node())
                .map(|(id, _)| id);
            findings.nodes.counts.wanted =
                BTreeSet::from_iter(registered.chain(self.absent.difference(&observed.gone))).len();
        }
        Ok(findings)
    }

    fn refresh(&mut self, record: &Record, observed: &Observed) -> Result<Findings> {
        if self.inputs != inputs(record) {
            *self = Workloads {
                absent: std::mem::take(&mut self.absent),
                names: std::mem::take(&mut self.names),
                deleted: std::mem::take(&mut self.deleted),
                ..Workloads::new(record, self.base_url.clone(), self.programs.clone())
            };
        }
        if let Some(findings) = self.running.try_join_next() {
            self.findings = findings?;
        }
        let serves = |member: &&_| {
            [Component::Etcd, Component::ApiServer]
                .iter()
                .all(|it| observed.is_healthy(member, *it))
        };
        let Some(member) = record
            .state
            .voters()
            .find(serves)
            .filter(|_| record.verification.is_none())
        else {
            return Ok(Findings::default());
        };
        let is_current = record.is_committed() && observed.newest_generation() <= record.generation;
        let is_urgent = record.lockout.nodes.values().any(|it| it.is_recent(observed.now));
        if is_current && self.running.is_empty() && (is_urgent || Instant::now() >= self.next_at) {
            self.next_at =
                Instant::now() + INTERVAL + INTERVAL_PER_NODE * self.findings.nodes.counts.wanted.try_into()?;
            let mut refresh = Refresh {
                clients: Arc::clone(&self.clients),
                ip: member.ip,
                record: record.clone(),
                base_url: self.base_url.clone(),
                programs: self.programs.clone(),
                agents: observed.agents.clone(),
                gone: &observed.gone | &observed.revoked,
                findings: Findings {
                    nodes: Nodes::default(),
                    displaced: BTreeMap::new(),
                    unserved: self.findings.unserved.clone(),
                    port_policy: Arc::clone(&self.findings.port_policy),
                    ..self.findings
                },
            };
            self.running.spawn(async move {
                if let Err(error) = refresh.run().await {
                    refresh
                        .findings
                        .nodes
                        .waits
                        .push(Wait::new("the Kubernetes API", format!("{error:#}")));
                }
                refresh.findings
            });
        }
        Ok(self.findings.clone())
    }
}

struct Refresh {
    clients: Arc<Clients>,
    ip: Ipv4Addr,
    record: Record,
    base_url: String,
    programs: Programs,
    agents: BTreeMap<String, Agent>,
    gone: BTreeSet<String>,
    findings: Findings,
}

impl Refresh {
    async fn run(&mut self) -> Result<()> {
        let (client, Record { spec, state, .. }) = (self.clients.get(self.ip)?, &self.record);
        let [framework, token, admins] = objects(&self.record)?;
        if !self.findings.is_provisioned {
            let stored = timeout(OBSERVE_TIMEOUT, Object::read(&client, &framework)).await??;
            // The framework starts before any write is tried, because a webhook may need it to get its own pod.
            if stored.is_current()? {
                self.findings.is_provisioned = true;
                self.findings.nodes.waits.push(unlisted());
                return Ok(());
            }
            timeout(APPLY_TIMEOUT, stored.apply()).await??;
            self.findings.is_provisioned = true;
        }
        let mut applied = Ok(());
        if self.findings.applied_generation != Some(self.record.generation) {
            let apply = async {
                let own = addons::apply_all(&client, &[token]).await;
                own.and(lockout::apply(&client, &self.record.lockout).await)
            };
            applied = timeout(APPLY_TIMEOUT, apply)
                .await
                .context("cannot apply the bootstrap token and the lockout")
                .flatten();
            self.findings.applied_generation = applied.is_ok().then_some(self.record.generation);
        }
        if !self.findings.has_addons {
            let (release, servers) = (self.record.release(state.node_version)?, api_servers(state));
            let apply = async {
                let own = addons::apply_all(&client, &[admins]).await;
                own.and(addons::apply(&client, &self.record, release, &self.base_url, &servers).await)
            };
            let outcome = timeout(APPLY_TIMEOUT, apply).await.context("cannot apply the add-ons");
            self.findings.has_addons = matches!(outcome, Ok(Ok(())));
            applied = applied.and(outcome.flatten());
        }
        self.findings.nodes = timeout(
            OBSERVE_TIMEOUT,
            addons::observe(&client, spec, state, &self.agents, &self.gone),
        )
        .await
        .context("cannot list the nodes")??;
        let removals = self.remove_nodes(&client).await;
        self.findings.nodes.waits.extend(removals);
        let names = self.findings.nodes.names.iter();
        let signer = Signer {
            client: &client,
            record: &self.record,
            addresses: names
                .filter_map(|(id, name)| Some((name.as_str(), self.agents.get(id)?.ip)))
                .collect(),
        };
        let signed = timeout(APPLY_TIMEOUT, signer.sign_pending())
            .await
            .context("cannot sign the nodes' certificates")??;
        self.findings.displaced = signed.displaced;
        self.findings.nodes.waits.extend(signed.waits);
        // A webhook that rejects a user's Service must not hold up a rotation.
        let protected = self.protect_ports(&client).await;
        let balanced = self.balance(&client).await;
        applied?;
        let Record { spec, state, .. } = &self.record;
        // An Ingress works without it, so no operation waits for a download.
        let mut gateway = Ok(());
        if spec.has_addon(Spec::INGRESS) && !self.findings.has_gateway_api {
            gateway = timeout(APPLY_TIMEOUT, addons::gateway::install(&client, &self.programs)).await?;
            self.findings.has_gateway_api = gateway.is_ok();
            self.findings.unserved_at.take_if(|_| gateway.is_ok());
        }
        if let Some(rotation) = state
            .rotation
            .filter(|it| it.is_rolled_out && !self.findings.are_objects_rotated)
        {
            super::rotation::migrate(&client, &self.record, rotation).await?;
            self.findings.are_objects_rotated = true;
        }
        if self
            .findings
            .unserved_at
            .is_none_or(|at| at.elapsed() >= UNSERVED_INTERVAL)
        {
            self.findings.unserved_at = Some(Instant::now());
            self.findings.unserved = timeout(OBSERVE_TIMEOUT, addons::unserved(&client, spec)).await??;
            let warning = gateway
                .err()
                .map(|it| format!("the Gateway API is not installed: {it:#}"));
            self.findings.unserved.extend(warning);
        }
        timeout(
            APPLY_TIMEOUT,
            addons::label_members(&client, &self.findings.nodes.mislabeled),
        )
        .await??;
        protected.and(balanced)
    }

    async fn protect_ports(&mut self, client: &Client) -> Result<()> {
        let objects = addons::taken_ports::objects(&self.findings.nodes.entrances, &self.other_hosts())?;
        if *self.findings.port_policy != objects {
            timeout(APPLY_TIMEOUT, addons::apply_all(client, &objects))
                .await
                .context("cannot protect the hosts' ports")??;
            self.findings.port_policy = objects.into();
        }
        Ok(())
    }

    async fn balance(&mut self, client: &Client) -> Result<()> {
        if self.findings.is_withdrawn {
            return Ok(());
        }
        let (is_enabled, all) = (
            self.record.spec.has_addon(Spec::LOAD_BALANCER),
            &self.findings.nodes.entrances,
        );
        let is_settled = timeout(
            APPLY_TIMEOUT,
            addons::balance(client, if is_enabled { all } else { &[] }),
        )
        .await
        .context("cannot serve the load balancers")??;
        self.findings.is_withdrawn = !is_enabled && is_settled;
        Ok(())
    }

    /// The addresses of the managers, which run beside the masters, and of the agents that are not nodes.
    fn other_hosts(&self) -> BTreeSet<String> {
        let managers = self.record.api_names.iter().filter_map(|it| it.parse().ok());
        let mut hosts = BTreeSet::<Ipv4Addr>::from_iter(managers.chain(self.agents.values().map(|it| it.ip)));
        for agent in self.findings.nodes.names.keys().filter_map(|id| self.agents.get(id)) {
            hosts.remove(&agent.ip);
        }
        hosts.iter().map(Ipv4Addr::to_string).collect()
    }

    /// Returns what the removal of the locked out nodes waits for.
    async fn remove_nodes(&self, client: &Client) -> Vec<Wait> {
        let agents = BTreeMap::from_iter(self.findings.nodes.names.iter().map(|(agent, name)| (name, agent)));
        let due = self
            .record
            .lockout
            .nodes
            .iter()
            .filter(|(name, departure)| match agents.get(name) {
                Some(agent) => !self.agents.contains_key(*agent),
                None => departure.is_recent(crate::now()),
            });
        let removals = Vec::from_iter(due.map(|(name, departure)| lockout::remove_node(client, name, departure)));
        let mut waits: Vec<_> = stream::iter(removals)
            .buffered(REMOVALS_MAX)
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .flatten()
            .collect();
        waits.truncate(REMOVALS_MAX);
        waits
    }
}

pub(super) fn token_name(record: &Record) -> String {
    let (id, _) = record.bootstrap_token();
    format!("bootstrap-token-{id}")
}

/// kube-controller-manager deletes the tokens that have expired.
fn objects(record: &Record) -> Result<[Value; 3]> {
    let (id, secret) = record.bootstrap_token();
    let mut token = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": token_name(record), "namespace": "kube-system"},
        "type": "bootstrap.kubernetes.io/token",
        "data": {
            "token-id": BASE64_STANDARD.encode(id),
            "token-secret": BASE64_STANDARD.encode(secret),
            "expiration": BASE64_STANDARD.encode(Timestamp::from_second(record.expires_at().try_into()?)?.to_string()),
            "usage-bootstrap-authentication": BASE64_STANDARD.encode("true"),
            "auth-extra-groups": BASE64_STANDARD.encode(BOOTSTRAP_GROUP),
        },
    });
    if let at @ 1.. = record.lockout.token_replaced_at {
        token["metadata"]["annotations"][lockout::TOKEN_REPLACED_AT] = at.to_string().into();
    }
    let framework = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "mesoraft-framework", "namespace": "kube-system"},
        "data": {"framework_id": record.nodes_framework(), "nodes": "kubelets"},
    });
    let admins = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": ADMINS},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": ADMINS}],
    });
    Ok([framework, token, admins])
}
