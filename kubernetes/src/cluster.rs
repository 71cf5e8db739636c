//! What this framework asks of the API server. Everything it writes goes through here, with preconditions, so that nothing is
//! overwritten that it has not seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use futures_util::future::try_join_all;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Binding, ConfigMap, ObjectReference, Pod, Secret, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{NamespaceResourceScope, Status};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource};
use seams::RecurringBy;
use serde_json::json;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::names::{AGENT, ATTEMPT, PORTS};
use crate::task_mode::pod::sources::{Needed, Sources, needed};
use crate::task_mode::pod::{Intent, node, ports, title, uid};

/// Name of this framework in events, leases and managed fields.
pub(crate) const MANAGER: &str = "mesoraft-kubernetes";
/// Limit of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent requests about pods. Each takes a TLS connection, and hundreds of handshakes at once would delay the renewal
/// of the Lease until it is lost.
const POD_REQUESTS_MAX: usize = 16;
/// Events have a separate limit, so that they never delay a launch.
const EVENTS_MAX: usize = 4;

/// Why something was not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WriteError {
    /// The object is gone, or another one has its name.
    #[error("the object no longer exists")]
    Gone,
    /// It has changed since it was read.
    #[error("the object was modified concurrently")]
    Outdated,
    /// The API server will not take it, however often it is asked.
    #[error("rejected: {0}")]
    Refused(String),
    /// Nobody answered in time; it may have been written.
    #[error("the API server is unavailable: {0}")]
    Unavailable(String),
}

impl From<kube::Error> for WriteError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.is_not_found() => WriteError::Gone,
            // An object with another uid is answered like an outdated one.
            kube::Error::Api(status) if status.is_conflict() => WriteError::Outdated,
            kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 429 => {
                WriteError::Refused(status.message.clone())
            }
            other => WriteError::Unavailable(with_causes(&other)),
        }
    }
}

/// An error with what caused it: that of a request alone does not say whether its server refused, was silent or is unknown.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |mut text, cause| {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        text
    })
}

/// Limits the number of concurrent requests.
#[derive(Clone)]
pub(crate) struct Slots {
    permits: Arc<Semaphore>,
    wait_max: Duration,
}

impl Slots {
    pub(crate) fn new(count: usize, wait_max: Duration) -> Self {
        Slots {
            permits: Arc::new(Semaphore::new(count)),
            wait_max,
        }
    }

    /// The wait has its own timeout. Otherwise, in a long queue, each request would be cancelled just after it was sent.
    pub(crate) async fn run<T>(&self, request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, WriteError> {
        let _permit = timeout(self.wait_max, self.permits.acquire())
            .await
            .map_err(|_| WriteError::Unavailable("too many requests are waiting".to_owned()))?;
        limited(request).await
    }
}

/// The API server.
#[derive(Clone)]
pub(crate) struct Cluster {
    client: Client,
    recorder: Recorder,
    pod_requests: Slots,
    events: Slots,
    /// Throttles the warning for each reason.
    lost_events: Arc<Mutex<RecurringBy<&'static str>>>,
    /// Host and port, as this process reaches it.
    api_server: Option<(String, String)>,
}

impl Cluster {
    pub(crate) fn new(client: Client, url: &Uri) -> Self {
        let recorder = Recorder::new(client.clone(), Reporter::from(MANAGER));
        let port = url.port_u16().unwrap_or(443).to_string();
        let host = url.host().map(|host| host.trim_matches(['[', ']']).to_owned());
        Cluster {
            client,
            recorder,
            pod_requests: Slots::new(POD_REQUESTS_MAX, REQUEST_TIMEOUT),
            events: Slots::new(EVENTS_MAX, REQUEST_TIMEOUT),
            lost_events: Arc::default(),
            api_server: host.map(|host| (host, port)),
        }
    }

    /// `host:port`, for people.
    pub(crate) fn address(&self) -> String {
        let address = self.api_server.as_ref().map(|(host, port)| format!("{host}:{port}"));
        address.unwrap_or_default()
    }

    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Objects of one namespace.
    pub(crate) fn in_namespace<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client(), namespace)
    }

    fn pods(&self, pod: &Pod) -> Api<Pod> {
        self.in_namespace(pod.metadata.namespace.as_deref().unwrap_or_default())
    }

    /// Stores the status of a pod as it is in `pod`, if nothing else of it has changed since. Returns the pod as it is now.
    pub(crate) async fn store_status(&self, pod: &Pod) -> Result<Pod, WriteError> {
        let name = name(pod);
        self.pod_requests
            .run(self.pods(pod).replace_status(name, &PostParams::default(), pod))
            .await
    }

    /// Writes down what is about to be launched, and binds the pod if it has no node yet: both or nothing. Fails if the pod has
    /// changed since it was read.
    pub(crate) async fn intend(&self, pod: &Pod, intent: &Intent, node_name: &str) -> Result<(), WriteError> {
        let mut annotations = BTreeMap::from([
            (ATTEMPT.to_owned(), intent.attempt.number.to_string()),
            (AGENT.to_owned(), intent.agent_id.clone()),
        ]);
        if !intent.ports.is_empty() {
            annotations.insert(PORTS.to_owned(), ports::text(&intent.ports));
        }
        if node(pod).is_some() {
            let patch = json!({"metadata": {
                "uid": uid(pod),
                "resourceVersion": pod.metadata.resource_version,
                "annotations": annotations,
            }});
            let (api, patch) = (self.pods(pod), Patch::Merge(&patch));
            return self
                .pod_requests
                .run(api.patch(name(pod), &PatchParams::default(), &patch))
                .await
                .map(drop);
        }
        let binding = Binding {
            // The API server takes the annotations over to the pod, and the rest as preconditions.
            metadata: ObjectMeta {
                name: pod.metadata.name.clone(),
                namespace: pod.metadata.namespace.clone(),
                uid: pod.metadata.uid.clone(),
                resource_version: pod.metadata.resource_version.clone(),
                annotations: Some(annotations),
                ..ObjectMeta::default()
            },
            target: ObjectReference {
                kind: Some("Node".to_owned()),
                name: Some(node_name.to_owned()),
                ..ObjectReference::default()
            },
        };
        let api = self.pods(pod);
        let created = PostParams::default();
        let bound = api.create_subresource::<Binding, Status>("binding", name(pod), &created, &binding);
        self.pod_requests.run(bound).await.map(drop)
    }

    /// Removes a deleted pod for good, now that nothing of it runs.
    pub(crate) async fn remove(&self, pod: &Pod) -> Result<(), WriteError> {
        let preconditions = Preconditions {
            uid: pod.metadata.uid.clone(),
            resource_version: None,
        };
        let now = DeleteParams::default().grace_period(0).preconditions(preconditions);
        match self.pod_requests.run(self.pods(pod).delete(name(pod), &now)).await {
            Ok(_) | Err(WriteError::Gone | WriteError::Outdated) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Reads everything that the pod takes values from. What does not exist is left out.
    pub(crate) async fn sources(&self, pod: &Pod) -> Result<Sources, WriteError> {
        let Needed {
            config_maps,
            secrets,
            tokens,
        } = needed(pod);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let (maps, hidden) = (
            self.in_namespace::<ConfigMap>(namespace),
            self.in_namespace::<Secret>(namespace),
        );
        let config_maps = config_maps.into_iter().map(async |name| {
            let found = self.pod_requests.run(maps.get_opt(&name)).await?;
            Ok::<_, WriteError>(found.map(|found| (name, found)))
        });
        let secrets = secrets.into_iter().map(async |name| {
            let found = self.pod_requests.run(hidden.get_opt(&name)).await?;
            Ok::<_, WriteError>(found.map(|found| (name, found)))
        });
        let tokens = tokens.into_iter().map(async |(audience, seconds)| {
            let token = self.token(pod, audience.as_ref(), seconds).await?;
            Ok::<_, WriteError>(token.map(|token| (audience, token)))
        });
        Ok(Sources {
            config_maps: try_join_all(config_maps).await?.into_iter().flatten().collect(),
            secrets: try_join_all(secrets).await?.into_iter().flatten().collect(),
            tokens: try_join_all(tokens).await?.into_iter().flatten().collect(),
            api_server: self.api_server.clone(),
        })
    }

    /// A token of the pod's service account, good as long as the pod exists.
    async fn token(&self, pod: &Pod, audience: Option<&String>, seconds: i64) -> Result<Option<String>, WriteError> {
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let request = TokenRequest {
            spec: Some(TokenRequestSpec {
                audiences: audience.map(|audience| vec![audience.clone()]),
                bound_object_ref: Some(k8s_openapi::api::authentication::v1::BoundObjectReference {
                    api_version: Some("v1".to_owned()),
                    kind: Some("Pod".to_owned()),
                    name: pod.metadata.name.clone(),
                    uid: pod.metadata.uid.clone(),
                }),
                expiration_seconds: Some(seconds),
            }),
            ..TokenRequest::default()
        };
        let accounts = self.in_namespace::<ServiceAccount>(pod.metadata.namespace.as_deref().unwrap_or_default());
        let account = account.unwrap_or("default");
        match self
            .pod_requests
            .run(accounts.create_token_request(account, &PostParams::default(), &request))
            .await
        {
            Ok(made) => Ok(made.status.and_then(|status| status.token)),
            Err(WriteError::Gone) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes an event in the background, so that it delays nothing. It is not retried, because nothing depends on it.
    pub(crate) fn tell(&self, pod: &Pod, is_warning: bool, reason: &'static str, note: String) {
        let event = Event {
            type_: if is_warning {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: reason.to_owned(),
            note: Some(note.chars().take(1_000).collect()),
            action: reason.to_owned(),
            secondary: None,
        };
        let (cluster, about, pod) = (self.clone(), pod.object_ref(&()), title(pod));
        seams::spawn(async move {
            if let Err(error) = cluster.events.run(cluster.recorder.publish(&event, &about)).await
                && cluster.lost_events.lock().await.is_due_at_once(&reason)
            {
                tracing::warn!(pod, reason, %error, "cannot write an event; others with this reason may be missing too");
            }
        });
    }
}

fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Waits for an answer, but not for ever.
pub(crate) async fn limited<T>(request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, WriteError> {
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(answer) => answer.map_err(WriteError::from),
        Err(_) => Err(WriteError::Unavailable(format!(
            "no response within {REQUEST_TIMEOUT:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_slot_and_then_gets_its_full_time() {
        let slots = Slots::new(1, REQUEST_TIMEOUT);
        let slow = || {
            slots.run(async {
                sleep(REQUEST_TIMEOUT * 3 / 4).await;
                Ok(())
            })
        };
        let rejected = Err(WriteError::Unavailable("too many requests are waiting".to_owned()));
        assert_eq!(join_all([slow(), slow(), slow()]).await, [Ok(()), Ok(()), rejected]);

        assert!(slots.run::<()>(pending()).await.is_err());
        assert_eq!(slots.run(ready(Ok(()))).await, Ok(()));
    }
}
