//! Reads container statistics from the endpoints that Apache Mesos agents have.
//!
//! GET_CONTAINERS comes first, because only it lists the nested containers of task groups. It is in the read-write realm, so a
//! reader who is rejected there gets the read-only `/containers`.

use bytes::Bytes;
use libprocess::Request;
use master_core::Registry;
use master_core::ids::AgentId;
use prost::Message;
use proto::v1::agent::{Call, Response, call};
use serde::Deserialize;

use super::NOT_CONNECTED;
use crate::http::web::agent_client::AgentClient;
use crate::http::web::query::Query;
use crate::http::web::scene::agent_address;
use crate::http::web::{Web, respond};

/// Of one response: several thousand containers.
const BYTES_MAX: usize = 2 << 20;

/// How the last request succeeded. Remembered, because an agent writes each `401` to its audit log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Access {
    pub(super) is_challenged: bool,
    pub(super) is_read_only: bool,
}

/// An entry of `/containers`. A nested container has no executor id.
#[derive(Debug, Deserialize)]
pub(super) struct Container {
    pub(super) container_id: String,
    pub(super) framework_id: Option<String>,
    pub(super) executor_id: Option<String>,
    #[serde(default)]
    pub(super) statistics: Statistics,
}

/// The agent's isolators decide which fields are set.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Statistics {
    pub(super) timestamp: f64,
    pub(super) cpus_user_time_secs: Option<f64>,
    pub(super) cpus_system_time_secs: Option<f64>,
    pub(super) mem_rss_bytes: Option<u64>,
    pub(super) mem_total_bytes: Option<u64>,
}

/// The body to [`decode`]. Errors: a message for the reader.
pub(super) async fn containers(
    web: &Web,
    query: &Query,
    registry: &Registry,
    id: &AgentId,
    mut access: Access,
) -> Result<(Bytes, Access), String> {
    let mut agent = AgentClient::new(web, query, agent_address(registry, id).ok_or(NOT_CONNECTED)?);
    agent.is_challenged = access.is_challenged;
    let call = Call {
        r#type: Some(call::Type::GetContainers.into()),
        get_containers: Some(call::GetContainers {
            show_nested: Some(true),
            show_standalone: None,
        }),
        ..Call::default()
    };
    loop {
        let response = if access.is_read_only {
            agent.request(|| Request::get("/containers"), BYTES_MAX).await
        } else {
            agent.call(&call, BYTES_MAX).await
        };
        access.is_challenged = agent.is_challenged;
        match response.map_err(|error| respond::sentence(&error))? {
            (200, body) => return Ok((body, access)),
            (401, _) if !access.is_read_only => access.is_read_only = true,
            (401, _) => return Err(respond::sentence(&agent.unauthorized())),
            (403, _) => return Err("The agent's ACLs do not let you view containers.".to_owned()),
            (status, _) => return Err(format!("The agent responded with status {status}.")),
        }
    }
}

pub(super) fn decode(body: Bytes, access: Access) -> Result<Vec<Container>, String> {
    let invalid = |error: String| {
        format!(
            "The agent's response is invalid: {}.",
            user_text::printable(&error, 200)
        )
    };
    if access.is_read_only {
        return serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()));
    }
    let response = Response::decode(body).map_err(|error| invalid(error.to_string()))?;
    let containers = response
        .get_containers
        .unwrap_or_default()
        .containers
        .into_iter()
        .map(|container| {
            let (id, statistics) = (
                container.container_id,
                container.resource_statistics.unwrap_or_default(),
            );
            Container {
                framework_id: container.framework_id.map(|id| id.value),
                // Of a nested container, Apache Mesos names neither parent nor executor, and mesoraft both.
                executor_id: container.executor_id.filter(|_| id.parent.is_none()).map(|id| id.value),
                container_id: id.value,
                statistics: Statistics {
                    timestamp: statistics.timestamp,
                    cpus_user_time_secs: statistics.cpus_user_time_secs,
                    cpus_system_time_secs: statistics.cpus_system_time_secs,
                    mem_rss_bytes: statistics.mem_rss_bytes,
                    mem_total_bytes: statistics.mem_total_bytes,
                },
            }
        });
    Ok(containers.collect())
}
