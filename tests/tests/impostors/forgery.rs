//! Messages of every type, generated from their descriptors and filled with the ids of a real task.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::replay::schema;
use prost_reflect::prost::Message;
use prost_reflect::{Cardinality, DynamicMessage, MessageDescriptor, Value};

/// Names of all types that travel as libprocess messages, and some more.
pub(crate) fn message_names() -> Result<Vec<String>> {
    let file = schema::message("mesos.internal.PingSlaveMessage")?.parent_file();
    let internal = file.messages().map(|message| message.full_name().to_owned());
    Ok(internal.chain(["mesos.scheduler.Call".to_owned()]).collect())
}

/// What the forged messages are about.
pub(crate) struct Ids {
    pub(crate) agent: String,
    pub(crate) framework: String,
    pub(crate) task: &'static str,
}

impl Ids {
    /// A message with all required fields, and every id that it has room for.
    pub(crate) fn body(&self, name: &str) -> Result<Vec<u8>> {
        Ok(self.fill(&schema::message(name)?).encode_to_vec())
    }

    fn id_of(&self, message: &MessageDescriptor) -> Option<&str> {
        match message.name() {
            "AgentID" | "SlaveID" => Some(&self.agent),
            "FrameworkID" => Some(&self.framework),
            "TaskID" | "ExecutorID" => Some(self.task),
            _ => None,
        }
    }

    fn fill(&self, descriptor: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        if let Some(id) = self.id_of(descriptor) {
            message.set_field_by_name("value", Value::String(id.to_owned()));
            return message;
        }
        for field in descriptor.fields().filter(|field| !field.is_list() && !field.is_map()) {
            let is_required = field.cardinality() == Cardinality::Required;
            let value = match field.kind().as_message() {
                Some(inner) if is_required || self.id_of(inner).is_some() => Value::Message(self.fill(inner)),
                None if field.name() == "uuid" => Value::Bytes(vec![7; 16].into()),
                None if is_required => Value::default_value_for_field(&field),
                _ => continue,
            };
            message.set_field(&field, value);
        }
        message
    }
}

/// Somebody who claims to be `from`.
pub(crate) struct Impostor<'a> {
    pub(crate) from: &'a str,
    /// The loopback address that it connects from.
    pub(crate) source: &'a str,
    pub(crate) token: Option<&'a str>,
}

impl Impostor<'_> {
    /// Sends a message to the actor with the pid `to`.
    pub(crate) fn send(&self, to: &str, name: &str, body: &[u8]) -> Result<()> {
        let (actor, address) = to.split_once('@').context("not a pid")?;
        let mut curl = Command::new("curl");
        curl.args([
            "-fsS",
            "--noproxy",
            "*",
            "--interface",
            self.source,
            "--data-binary",
            "@-",
        ]);
        curl.args(["-H", &format!("Libprocess-From: {}", self.from)]);
        if let Some(token) = self.token {
            curl.args(["-H", &format!("Mesoraft-Token: {token}")]);
        }
        curl.arg(format!("http://{address}/{actor}/{name}"));
        let mut curl = curl.stdin(Stdio::piped()).spawn().context("cannot start curl")?;
        curl.stdin.take().context("curl has no input")?.write_all(body)?;
        ensure!(curl.wait()?.success(), "{name} did not reach {to}");
        Ok(())
    }
}
