//! The containers and network rules of the machines, according to containerd and the kernel.
//!
//! All machines share the host's containerd and bridge. A container's label names its agent; a rule names only the bridge.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use local_cluster::run;

/// The agent's records of containers, networks and images, below its work directory.
pub(super) const RUNTIME_STATE: &str = "meta/runtime";
/// The agent's built-in bridge, and the addresses of its default `--bridge_subnet`.
const BRIDGE: &str = "mesoraft0";
const BRIDGE_ADDRESSES: &str = " 172.29.";

/// What the host had before the run.
#[derive(Debug)]
pub(super) struct Containers {
    former: BTreeSet<String>,
}

impl Containers {
    /// Fails unless containerd and the firewall can be inspected.
    pub(super) fn inspect() -> Result<Containers> {
        run("ctr", &["version"], "")?;
        Ok(Containers { former: network()? })
    }

    /// The containers of the agent with this work directory, and whatever the bridge network has gained.
    pub(super) fn leftovers(&self, work_dir: &Path) -> Result<Vec<String>> {
        let owner = work_dir.join(RUNTIME_STATE).display().to_string();
        let filter = format!(r#"labels."mesoraft/agent"=={owner:?}"#);
        let ids = run(
            "ctr",
            &["--namespace=k8s.io", "containers", "list", "--quiet", &filter],
            "",
        )?;
        let containers = ids.lines().map(|id| format!("container {id}"));
        Ok(containers.chain(network()?.difference(&self.former).cloned()).collect())
    }
}

/// The rules and links of containers on the bridge.
fn network() -> Result<BTreeSet<String>> {
    let rules = run("iptables-save", &[], "")?;
    let rules = rules.lines().filter(|rule| rule.contains(BRIDGE_ADDRESSES));
    // The bridge does not exist before its first container.
    let links = run("ip", &["-oneline", "link", "show", "type", "veth"], "")?;
    let links = links
        .lines()
        .filter(|link| link.contains(&format!(" master {BRIDGE} ")));
    let links = links.filter_map(|link| Some(format!("network link {}", link.split(": ").nth(1)?)));
    Ok(rules.map(|rule| format!("network rule {rule}")).chain(links).collect())
}
