//! What exporters and collectors read: metrics of the agent, and what its containers use.

use std::collections::HashSet;

use authorization::{Action, Rights};
use libprocess::HttpResponse;
use metrics::{Sample, prometheus};
use proto::json::JsonMessage;
use proto::v1::ResourceStatistics;
use serde_json::{Map, Value, json};
use tokio::sync::oneshot;

use super::guard::root_of;
use super::{JSON, Port, stopping};
use crate::actor::Input;
use crate::book::ListedContainer;
use crate::statistics;

impl Port {
    /// Everything measured, by name; `None` when the agent is stopping.
    pub(super) async fn metrics(&self) -> Option<Vec<Sample>> {
        let (reply, answer) = oneshot::channel();
        self.put(Input::Metrics { reply }).await;
        let mut samples = answer.await.ok()?;
        samples.push(Sample::counter("logging/dropped_lines", log_file::dropped_lines()));
        samples.push(Sample::counter("audit/lost_lines", self.access.audit_log.lost_lines()));
        samples.push(Sample::gauge(
            "system/host_warnings",
            seams::stalls::warnings().len() as f64,
        ));
        samples.sort_by(|a, b| a.name.cmp(&b.name));
        Some(samples)
    }

    /// `/metrics/snapshot`: a flat object of name to number.
    pub(super) async fn metrics_snapshot(&self) -> HttpResponse {
        let Some(samples) = self.metrics().await else {
            return stopping();
        };
        let samples: Map<String, Value> = samples
            .into_iter()
            .map(|sample| (sample.name, json!(sample.value)))
            .collect();
        HttpResponse::ok(JSON, Value::Object(samples).to_string())
    }

    /// `/metrics`.
    pub(super) async fn metrics_for_prometheus(&self) -> HttpResponse {
        match self.metrics().await {
            Some(samples) => HttpResponse::ok(prometheus::CONTENT_TYPE, prometheus::text(&samples)),
            None => stopping(),
        }
    }

    /// `/monitor/statistics`, and `/containers`, which also says where each one is.
    pub(super) async fn container_usage(&self, rights: &Rights, with_status: bool) -> HttpResponse {
        match self.containers(rights, false).await {
            Ok(containers) => {
                let rows = containers.into_iter().map(|listed| usage(listed, with_status));
                HttpResponse::ok(JSON, Value::Array(rows.collect()).to_string())
            }
            Err(refused) => refused,
        }
    }

    /// Containers with what they use. Errors: the answer to give instead.
    pub(super) async fn containers(
        &self,
        rights: &Rights,
        show_nested: bool,
    ) -> Result<Vec<ListedContainer>, HttpResponse> {
        let (reply, answer) = oneshot::channel();
        self.put(Input::ListContainers { show_nested, reply }).await;
        let mut containers = answer.await.map_err(|_| stopping())?;
        if let Some(runs) = self.permitted(rights, Action::ViewContainers).await {
            let roots: HashSet<String> = runs.into_iter().map(|run| run.container_id).collect();
            containers.retain(|listed| roots.contains(root_of(&listed.container.container_id)));
        }
        // Microseconds of this century are far below 2^53: exact.
        let timestamp = self.clock.now_micros() as f64 / 1e6;
        let filled = tokio::task::spawn_blocking(move || {
            statistics::fill(&mut containers, timestamp);
            containers
        });
        filled.await.map_err(|_| HttpResponse::status(500))
    }
}

/// One container as Mesos agents show it. Exporters take it for granted that there are statistics.
fn usage(listed: ListedContainer, with_status: bool) -> Value {
    let container = listed.container;
    let statistics = container.resource_statistics.unwrap_or(ResourceStatistics {
        cpus_limit: listed.limits.0,
        ..Default::default()
    });
    let mut row = json!({
        "framework_id": container.framework_id.map(|id| id.value).unwrap_or_default(),
        "executor_id": container.executor_id.map(|id| id.value).unwrap_or_default(),
        "executor_name": container.executor_name.unwrap_or_default(),
        "source": listed.source.unwrap_or_default(),
        "container_id": container.container_id.value,
        "statistics": value_of(&statistics),
    });
    if with_status && let Some(status) = &container.container_status {
        row["status"] = value_of(status);
    }
    row
}

fn value_of(message: &impl JsonMessage) -> Value {
    // What was just written as JSON can be read.
    serde_json::from_slice(&proto::json::to_vec(message)).unwrap_or_default()
}
