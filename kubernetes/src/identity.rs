//! The id of the framework at the master. It is kept in one object of the API server: with another id, every running pod would be lost.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, PostParams};
use proto::v1::FrameworkId;
use tokio::time::sleep;

use crate::RunError;
use crate::cluster::{Cluster, WriteError, limited};

/// Pause before the id is read or written again.
const RETRY: std::time::Duration = std::time::Duration::from_secs(1);
/// Name of the ConfigMap.
const OBJECT: &str = "mesoraft-framework";
/// Its key.
const KEY: &str = "framework_id";
/// The key for the kind of nodes. A framework of release 0.1.0, which had only tasks, has none.
const NODES_KEY: &str = "nodes";

/// The id, as far as it is known, and where it is kept.
pub(crate) struct Identity {
    api: Api<ConfigMap>,
    namespace: String,
    nodes: &'static str,
    framework_id: Option<FrameworkId>,
}

impl Identity {
    /// Reads the id, if there is one, as soon as the API server answers. `nodes` is the value of `--nodes`.
    ///
    /// # Errors
    /// The framework has nodes of the other kind, whose tasks this process would not understand.
    pub(crate) async fn read(cluster: &Cluster, namespace: &str, nodes: &'static str) -> Result<Self, RunError> {
        let api: Api<ConfigMap> = cluster.in_namespace(namespace);
        let mut data = loop {
            match limited(api.get_opt(OBJECT)).await {
                Ok(stored) => break stored.and_then(|stored| stored.data).unwrap_or_default(),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the framework id from the API server; retrying")
                }
            }
            sleep(RETRY).await;
        };
        let id = data.remove(KEY);
        let stored = data.get(NODES_KEY).map_or("tasks", String::as_str);
        if let Some(id) = id.as_ref().filter(|_| stored != nodes) {
            return Err(RunError::Settings(format!(
                "framework {id} was started with --nodes={stored}, which this process needs too; nothing was changed. To change to --nodes={nodes}, tear it down, which \
                 stops its pods, and delete its Nodes and the ConfigMap {namespace}/{OBJECT}"
            )));
        }
        Ok(Identity {
            api,
            namespace: namespace.to_owned(),
            nodes,
            framework_id: id.map(FrameworkId::from),
        })
    }

    pub(crate) fn framework_id(&self) -> Option<FrameworkId> {
        self.framework_id.clone()
    }

    /// Writes the id down before anything is launched under it.
    ///
    /// # Errors
    /// It could not be written, or another framework has the place.
    pub(crate) async fn keep(&mut self, framework_id: &FrameworkId) -> Result<(), RunError> {
        if self.framework_id.as_ref() == Some(framework_id) {
            return Ok(());
        }
        let object = ConfigMap {
            metadata: ObjectMeta {
                name: Some(OBJECT.to_owned()),
                ..ObjectMeta::default()
            },
            data: Some(
                [
                    (KEY.to_owned(), framework_id.value.clone()),
                    (NODES_KEY.to_owned(), self.nodes.to_owned()),
                ]
                .into(),
            ),
            ..ConfigMap::default()
        };
        // Nothing else can be done before: no pod may be launched under an id that the next process does not know.
        loop {
            match limited(self.api.create(&PostParams::default(), &object)).await {
                Ok(_) => {
                    self.framework_id = Some(framework_id.clone());
                    return Ok(());
                }
                Err(WriteError::Outdated) => {
                    return Err(RunError::Second {
                        object: format!("{}/{OBJECT}", self.namespace),
                        framework_id: framework_id.value.clone(),
                    });
                }
                Err(WriteError::Unavailable(reason)) => {
                    tracing::warn!(reason, "the framework id is not persisted yet");
                    sleep(RETRY).await;
                }
                Err(error) => return Err(RunError::Identity(error.to_string())),
            }
        }
    }

    /// What the end of the framework means, and what to do.
    pub(crate) fn ended(&self, reason: String) -> RunError {
        RunError::Ended {
            framework_id: self
                .framework_id
                .as_ref()
                .map(|id| id.value.clone())
                .unwrap_or_default(),
            reason,
            object: format!("{}/{OBJECT}", self.namespace),
        }
    }
}
