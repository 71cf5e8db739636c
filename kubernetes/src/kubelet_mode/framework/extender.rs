//! The scheduler extender: `POST /filter`, `/preempt` and `/bind`. Source of the messages: `k8s.io/kube-scheduler/extender/v1`.
//!
//! Every process answers the kube-scheduler of its own machine, on 127.0.0.1. A standby hands the question to the leader over TLS.
//! The leader's address, certificate and token are on the Lease, so only who may read that can ask from another machine.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, Request, StatusCode, header};
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use seams::{Peek, PeekAndUpdate};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::KubeletsConfig;
use super::pod::{Facts, PodName};
use super::state::{Bind, Filter, Input, Preempt};
use crate::cluster::with_causes;
use crate::election::Election;
use crate::plain_port::Port;
use crate::{Config, RunError, server_tls as tls};

/// Longer than the leader takes for a bind, shorter than kube-scheduler waits.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(27);
const NO_NODE_CACHE: &str = "the Mesos extender needs 'nodeCacheCapable: true' in kube-scheduler's configuration";

/// How a process is reached by the others.
#[derive(Serialize, Deserialize)]
struct Contact {
    address: SocketAddr,
    /// DER in base64.
    certificate: String,
    token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FilterArgs {
    pod: Pod,
    node_names: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BindArgs {
    pod_name: String,
    pod_namespace: String,
    #[serde(rename = "PodUID")]
    pod_uid: String,
    node: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PreemptArgs {
    pod: Pod,
    node_name_to_meta_victims: Option<BTreeMap<String, MetaVictims>>,
}

#[derive(Serialize, Deserialize)]
struct MetaVictims {
    #[serde(rename = "Pods")]
    pods: Vec<MetaPod>,
    #[serde(rename = "NumPDBViolations")]
    budget_violations: i64,
}

#[derive(Serialize, Deserialize)]
struct MetaPod {
    #[serde(rename = "UID")]
    uid: String,
}

pub(crate) struct Extender {
    address: SocketAddr,
    container_megabytes: u64,
    /// The way into the loop; closed unless this process leads.
    inputs: watch::Sender<mpsc::Sender<Input>>,
    token: String,
    /// What the holder of the Lease says of itself.
    leader: watch::Receiver<Option<String>>,
    /// The client that was made of that text.
    client: Mutex<Option<(String, kube::Client)>>,
}

impl Extender {
    /// Opens both ports; they are served until `beside` is dropped.
    pub(crate) async fn open(
        config: &KubeletsConfig,
        framework: &Config,
        election: &mut Election,
        beside: &mut JoinSet<()>,
    ) -> Result<Arc<Self>, RunError> {
        let refused =
            |address, flag, problem| RunError::Settings(format!("cannot listen at {address} ({flag}): {problem}"));
        let (local, address) = (
            SocketAddr::from((Ipv4Addr::LOCALHOST, config.extender_port)),
            framework.kubelet,
        );
        let plain = Port::bind(local, framework.gate.as_ref())
            .await
            .map_err(|error| refused(local, "--extender_port", error.to_string()))?;
        let (secure, certificate) = tls::listen_self_signed(address)
            .await
            .map_err(|problem| refused(address, "--ip, --port", problem))?;
        let contact = Contact {
            address,
            certificate: STANDARD.encode(certificate),
            token: uuid::Uuid::new_v4().to_string(),
        };
        let extender = Arc::new(Extender {
            address,
            container_megabytes: config.container_megabytes,
            inputs: watch::Sender::new(mpsc::channel(1).0),
            leader: election.exchange_contacts(json!(contact).to_string()),
            token: contact.token,
            client: Mutex::default(),
        });
        let routes = |handler| {
            Router::new()
                .route("/{verb}", handler)
                .with_state(Arc::clone(&extender))
        };
        let (plain, secure) = (
            plain.serve(routes(post(from_scheduler))),
            axum::serve(secure, routes(post(from_standby))),
        );
        beside.spawn(async move {
            if let Err(error) = tokio::try_join!(plain, secure.into_future()) {
                tracing::error!(%error, "the scheduler extender stopped");
            }
        });
        Ok(extender)
    }

    /// Questions go there from now on, as long as it is open.
    pub(super) fn lead(&self, inputs: mpsc::Sender<Input>) {
        self.inputs.send_replace(inputs);
    }

    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Input) -> Result<T, String> {
        const NOT_LEADING: &str = "the Mesos framework is changing its leader, or has not reached a master yet";
        let (inputs, (reply, answer)) = (self.inputs.peek().clone(), oneshot::channel());
        inputs.send(question(reply)).await.map_err(|_| NOT_LEADING)?;
        Ok(answer.await.map_err(|_| NOT_LEADING)?)
    }

    async fn answer(&self, verb: &str, body: &[u8]) -> Result<Value, String> {
        let malformed = |error| format!("invalid arguments for {verb}: {error}");
        match verb {
            "filter" => {
                let FilterArgs { pod, node_names } = serde_json::from_slice(body).map_err(malformed)?;
                let nodes = node_names.ok_or(NO_NODE_CACHE)?;
                let pod = Facts::of(&pod, self.container_megabytes);
                let verdicts = self
                    .ask(|reply| Input::Filter(Box::new(Filter { pod, nodes, reply })))
                    .await?;
                Ok(match verdicts {
                    Ok(fitting) => json!({"NodeNames": fitting}),
                    // Unresolvable: on a node that has room by its own count, kube-scheduler finds no victims and fails.
                    Err(reasons) => json!({"NodeNames": [], "FailedAndUnresolvableNodes": reasons}),
                })
            }
            "preempt" => {
                let args: PreemptArgs = serde_json::from_slice(body).map_err(malformed)?;
                let mut proposed = args.node_name_to_meta_victims.ok_or(NO_NODE_CACHE)?;
                let pod = Facts::of(&args.pod, self.container_megabytes);
                let uids = |victims: &MetaVictims| victims.pods.iter().map(|pod| pod.uid.clone()).collect();
                let victims = proposed
                    .iter()
                    .map(|(node, victims)| (node.clone(), uids(victims)))
                    .collect();
                let approved = self
                    .ask(|reply| Input::Preempt(Box::new(Preempt { pod, victims, reply })))
                    .await?;
                proposed.retain(|node, _| approved.contains(node));
                Ok(json!({"NodeNameToMetaVictims": proposed}))
            }
            "bind" => {
                let args: BindArgs = serde_json::from_slice(body).map_err(malformed)?;
                let pod = PodName {
                    namespace: args.pod_namespace,
                    name: args.pod_name,
                    uid: args.pod_uid,
                };
                self.ask(|reply| {
                    Input::Bind(Bind {
                        pod,
                        node: args.node,
                        reply,
                    })
                })
                .await??;
                Ok(json!({}))
            }
            _ => Err(format!(
                "the Mesos extender supports the verbs filter, preempt and bind, not '{verb}'"
            )),
        }
    }

    async fn forward(&self, verb: &str, body: Bytes) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let mut leader = self.leader.clone();
        let text = leader.peek_and_update().clone().ok_or("there is currently no leader")?;
        let client = match &mut *self.client.lock().await {
            Some((made_of, client)) if *made_of == text => client.clone(),
            outdated => {
                let contact: Contact = serde_json::from_str(&text)?;
                if contact.address == self.address {
                    return Err(
                        "it has this process's address: it has died and its Lease has not expired yet, or --ip is not \
                         set"
                        .into(),
                    );
                }
                let mut settings = kube::Config::new(format!("https://{}", contact.address).parse()?);
                settings.root_cert = Some(vec![STANDARD.decode(contact.certificate)?]);
                settings.auth_info.token = Some(contact.token.into());
                outdated.insert((text, settings.try_into()?)).1.clone()
            }
        };
        let request = Request::post(format!("/{verb}")).body(body.to_vec())?;
        tokio::select! {
            answer = timeout(FORWARD_TIMEOUT, client.request(request)) => Ok(answer??),
            _ = leader.changed() => Err("another process has taken over".into()),
        }
    }
}

/// kube-scheduler shows the field `Error` on the pod; of an HTTP error it would show only the status.
fn respond(answer: Result<Value, String>) -> Json<Value> {
    Json(answer.unwrap_or_else(|problem| json!({"Error": problem})))
}

async fn from_scheduler(State(extender): State<Arc<Extender>>, Path(verb): Path<String>, body: Bytes) -> Json<Value> {
    if extender.leader.peek().is_none() {
        return respond(extender.answer(&verb, &body).await);
    }
    let answer = extender.forward(&verb, body).await;
    respond(answer.map_err(|error| {
        format!(
            "cannot reach the leading process of the Mesos framework: {}",
            with_causes(&*error)
        )
    }))
}

async fn from_standby(
    State(extender): State<Arc<Extender>>,
    Path(verb): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Value>, StatusCode> {
    // Digests, so that the time of the comparison says nothing about the token.
    let shown = headers.get(header::AUTHORIZATION).map(Sha256::digest);
    if shown != Some(Sha256::digest(format!("Bearer {}", extender.token))) {
        return Err(StatusCode::UNAUTHORIZED);
    }
    Ok(respond(extender.answer(&verb, &body).await))
}
