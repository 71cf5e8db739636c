//! Calls CNI plugins. Source: the CNI specification 1.0, "Execution Protocol".

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{NAMESPACE, masquerade};
use crate::containers::lease::Lease;
use crate::containers::{namespace, read_record, write_record};
use crate::spec::PROCESS_PATH;
use crate::spec::container::{Attached, Attachment, Dns, NetworkSpec};

/// Plugins queue for the lock of iptables when many containers start.
const PLUGIN_TIMEOUT: Duration = Duration::from_mins(2);

/// The plugins that set up one interface, each with its complete configuration.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Chain {
    interface: String,
    plugins_dir: String,
    plugins: Vec<Value>,
}

impl Chain {
    /// Errors: a plugin is missing, so that neither ADD nor DEL could succeed.
    pub(super) fn new(spec: &NetworkSpec, interface: String, plugins: Vec<Value>) -> Result<Chain, String> {
        let chain = Chain {
            interface,
            plugins_dir: spec.plugins_dir.clone(),
            plugins,
        };
        for plugin in &chain.plugins {
            chain.program(plugin)?;
            if plugin["ipam"]["type"].is_string() {
                chain.program(&plugin["ipam"])?;
            }
        }
        Ok(chain)
    }

    fn program(&self, plugin: &Value) -> Result<PathBuf, String> {
        let name = plugin["type"].as_str().unwrap_or_default();
        let mut candidates = std::env::split_paths(&self.plugins_dir).map(|directory| directory.join(name));
        candidates.find(|path| path.is_file()).ok_or_else(|| {
            format!(
                "no CNI plugin '{name}' in --network_cni_plugins_dir={}",
                self.plugins_dir
            )
        })
    }

    pub(super) fn add(&self, lease: &Lease) -> Result<Value, String> {
        let mut result = None;
        for plugin in &self.plugins {
            result = self.call("ADD", plugin, result.as_ref(), lease)?.or(result);
            // Some plugins need it to undo their work.
            write_record(&lease.path(&self.interface), &result)?;
        }
        Ok(result.unwrap_or_default())
    }

    /// Calls all plugins, even if one fails.
    pub(super) fn delete(&self, lease: &Lease) -> Result<(), String> {
        let result: Option<Value> = read_record(&lease.path(&self.interface))?.flatten();
        let outcomes: Vec<_> = self
            .plugins
            .iter()
            .rev()
            .map(|plugin| self.call("DEL", plugin, result.as_ref(), lease))
            .collect();
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))?;
        let mut masquerading = self.plugins.iter().filter(|plugin| plugin["ipMasq"] == true);
        masquerading.try_for_each(|plugin| masquerade::remove(plugin["name"].as_str().unwrap_or_default(), &lease.id()))
    }

    fn call(
        &self,
        verb: &str,
        plugin: &Value,
        previous: Option<&Value>,
        lease: &Lease,
    ) -> Result<Option<Value>, String> {
        let failed = |cause: String| {
            format!(
                "CNI plugin {} of network {} failed in {verb}: {cause}",
                plugin["type"], plugin["name"]
            )
        };
        let mut input = plugin.clone();
        if let Some(previous) = previous {
            input["prevResult"] = previous.clone();
        }
        let namespace = Some(lease.path(NAMESPACE)).filter(|path| namespace::exists(path));
        let mut command = Command::new(self.program(plugin)?);
        command
            .env_clear()
            .env("PATH", PROCESS_PATH)
            .env("CNI_COMMAND", verb)
            .env("CNI_CONTAINERID", lease.id())
            .env("CNI_NETNS", namespace.unwrap_or_default())
            .env("CNI_IFNAME", &self.interface)
            .env("CNI_PATH", &self.plugins_dir)
            // A plugin that outlives a killed supervisor keeps the lease, so DEL cannot overtake ADD.
            .stderr(lease.file.try_clone().map_err(|error| failed(error.to_string()))?);
        let output = run(command, &input.to_string()).map_err(|error| failed(error.to_string()))?;
        let result: Option<Value> = serde_json::from_slice(&output.stdout).ok();
        if output.status.success() {
            return Ok(result);
        }
        let error = result.unwrap_or_default();
        let parts: Vec<_> = ["msg", "details"]
            .iter()
            .filter_map(|key| error[key].as_str())
            .collect();
        Err(failed(if parts.is_empty() {
            output.status.to_string()
        } else {
            parts.join(": ")
        }))
    }
}

pub(super) fn run(mut command: Command, input: &str) -> std::io::Result<Output> {
    let exchange = async {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut stdin = child.stdin.take().expect("it is piped");
        match stdin.write_all(input.as_bytes()).await {
            // A plugin that exits early says why in its output.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => return Err(error),
            _ => drop(stdin),
        }
        child.wait_with_output().await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(PLUGIN_TIMEOUT, exchange).await? })
}

/// Reads a result of any version; those before 0.3 have `ip4` and `ip6`.
pub(super) fn attached(attachment: &Attachment, result: &Value) -> Attached {
    let listed = result["ips"].as_array().into_iter().flatten().map(|ip| &ip["address"]);
    let parse = |cidr: &Value| cidr.as_str()?.split('/').next()?.parse::<IpAddr>().ok();
    Attached {
        attachment: attachment.clone(),
        ips: listed
            .chain([&result["ip4"]["ip"], &result["ip6"]["ip"]])
            .filter_map(parse)
            .collect(),
        dns: Dns::deserialize(&result["dns"]).unwrap_or_default(),
    }
}
