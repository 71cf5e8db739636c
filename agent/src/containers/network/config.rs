//! The plugins of a network: from `--network_cni_config_dir`, which is read at each launch, or the built-in bridge.

use serde_json::{Value, json};

use super::BRIDGE;
use crate::containers::{cannot, entries, read_or_empty};
use crate::spec::container::{Attachment, NetworkSpec};

/// The network of Marathon's mode `container/bridge`.
const MESOS_BRIDGE: &str = "mesos-bridge";
/// Apache Mesos's own plugin, which wraps another one. `portmap` takes its place.
const MESOS_PORT_MAPPER: &str = "mesos-cni-port-mapper";
/// For files without a version: the first that has chains.
const DEFAULT_VERSION: &str = "0.3.0";

pub(super) fn loopback() -> Vec<Value> {
    vec![json!({"cniVersion": DEFAULT_VERSION, "name": "loopback", "type": "loopback"})]
}

/// The complete input of each plugin.
pub(super) fn plugins(spec: &NetworkSpec, attachment: &Attachment) -> Result<Vec<Value>, String> {
    let network = find(spec, &attachment.name)?;
    let mut plugins = match network["plugins"].as_array() {
        Some(plugins) => plugins.clone(),
        None if network["type"] == MESOS_PORT_MAPPER => vec![network["delegate"].clone()],
        None => vec![network.clone()],
    };
    let is_valid = |plugin: &Value| {
        let extended = [&plugin["args"], &plugin["args"]["cni"], &plugin["runtimeConfig"]];
        plugin["type"].is_string() && extended.iter().all(|value| value.is_null() || value.is_object())
    };
    if plugins.is_empty() || !plugins.iter().all(is_valid) {
        return Err(format!(
            "the CNI configuration of network '{}' is invalid: expected plugins with a type",
            attachment.name
        ));
    }
    let maps_ports = |plugin: &Value| plugin["capabilities"]["portMappings"] == true;
    if !attachment.ports.is_empty() && !plugins.iter().any(maps_ports) {
        plugins.push(json!({"type": "portmap", "capabilities": {"portMappings": true}}));
    }
    for plugin in &mut plugins {
        plugin["name"] = network["name"].clone();
        plugin["cniVersion"] = network["cniVersion"].as_str().unwrap_or(DEFAULT_VERSION).into();
        plugin["args"]["org.apache.mesos"] = json!({"network_info": attachment.info});
        if !attachment.requested_ips.is_empty() {
            plugin["args"]["cni"]["ips"] = json!(attachment.requested_ips);
        }
        if maps_ports(plugin) {
            plugin["runtimeConfig"]["portMappings"] = json!(attachment.ports);
        }
    }
    Ok(plugins)
}

fn find(spec: &NetworkSpec, name: &str) -> Result<Value, String> {
    let mut problems = vec![format!(
        "this agent has no network '{name}' in --network_cni_config_dir"
    )];
    let files = spec.config_dir.as_deref().map(entries).transpose()?;
    for path in files.iter().flatten().filter(|path| path.is_file()) {
        match read_or_empty(path).and_then(|text| serde_json::from_str::<Value>(&text).map_err(cannot("decode", path)))
        {
            Ok(network) if network["name"] == name => return Ok(network),
            Ok(_) => {}
            Err(problem) => problems.push(problem),
        }
    }
    if ![BRIDGE, MESOS_BRIDGE].contains(&name) {
        return Err(problems.join("; "));
    }
    // In /run, so that a reboot frees all addresses.
    let ipam = json!({"type": "host-local", "subnet": spec.bridge_subnet, "dataDir": "/run/cni/networks"});
    Ok(json!({"cniVersion": "0.4.0", "name": "mesoraft", "plugins": [
        {"type": "bridge", "bridge": "mesoraft0", "isDefaultGateway": true, "ipMasq": true, "hairpinMode": true,
         "ipam": ipam},
        // Docker and firewalld drop forwarded packets by default.
        {"type": "firewall"},
    ]}))
}
