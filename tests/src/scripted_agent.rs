//! An agent that responds to pings, and otherwise says only what a test tells it to.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::cluster::PATIENCE as TIMEOUT;
use crate::http;
use crate::replay::party::Party;
use crate::replay::schema;

/// Messages are JSON with the field names of `mesos.internal`.
pub struct ScriptedAgent {
    party: Party,
    /// The master that it speaks to.
    pub master_port: u16,
    /// The body of its registrations.
    pub description: Value,
}

/// A UUID of version 4 that differs by `number`.
pub fn uuid(number: u8) -> Value {
    let mut bytes = [0x44; 16];
    bytes[0] = number;
    json!({"value": BASE64.encode(bytes)})
}

/// An unreserved amount.
pub fn scalar(name: &str, value: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})
}

impl ScriptedAgent {
    /// Like Apache Mesos 1.11, with 2 cpus and 512 MB. It has not registered yet.
    pub fn new(master_port: u16, hostname: &str) -> Result<Self> {
        let capabilities = [
            "MULTI_ROLE",
            "RESERVATION_REFINEMENT",
            "RESOURCE_PROVIDER",
            "AGENT_OPERATION_FEEDBACK",
        ];
        let description = json!({
            "slave": {"hostname": hostname, "resources": [scalar("cpus", 2.0), scalar("mem", 512.0)]},
            "version": "1.11.0",
            "agent_capabilities": capabilities.map(|name| json!({"type": name})),
            "resource_version_uuid": uuid(0),
        });
        Ok(ScriptedAgent {
            party: Party::start()?,
            master_port,
            description,
        })
    }

    /// Registers and keeps the id.
    pub fn register(&mut self) -> Result<()> {
        self.send("RegisterSlaveMessage", &self.description)?;
        self.description["slave"]["id"] = self.next("SlaveRegisteredMessage")?["slave_id"].take();
        Ok(())
    }

    /// Returns the response.
    pub fn reregister(&self) -> Result<Value> {
        self.send("ReregisterSlaveMessage", &self.description)?;
        self.next("SlaveReregisteredMessage")
    }

    /// Its `AgentID`.
    pub fn id(&self) -> &Value {
        &self.description["slave"]["id"]
    }

    /// `name` is without its package.
    pub fn send(&self, name: &str, message: &Value) -> Result<()> {
        let name = format!("mesos.internal.{name}");
        let body = schema::from_json(schema::message(&name)?, message)?;
        let from = format!("slave(1)@127.0.0.1:{}", self.party.port);
        let (path, headers) = (format!("/master/{name}"), [("Libprocess-From", from.as_str())]);
        let response = http::request(self.master_port, "POST", &path, &headers, &body, TIMEOUT)?;
        ensure!(response.status == 202, "{name}: {}", response.status);
        Ok(())
    }

    /// Skips to the next message with this name.
    pub fn next(&self, name: &str) -> Result<Value> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let told = self
                .party
                .told()
                .recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let told = told.with_context(|| format!("the agent got no {name}"))?;
            if told.name.ends_with(name) {
                return schema::to_json(&schema::message(&told.name)?, &told.bytes);
            }
        }
    }
}
