//! The nftables table `inet mesoraft`. It works with kube-proxy's iptables and nftables modes, which use the same hooks.
//!
//! kube-proxy can take a connection in two ways:
//!
//! * It translates the destination to an endpoint. The kernel applies only the first translation of a connection, so an
//!   earlier chain translates the destination to itself. That has no other effect, and is done for every listening port.
//! * It rejects new connections if the Service has no endpoints. No other table can overrule that, but an untracked packet
//!   is not a new connection. Stateful firewalls notice this too, so it is done only for ports that are in conflict.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::{Port, Ranges};

const NFT_TIMEOUT: Duration = Duration::from_secs(10);
/// An executor's `PATH` may lack this directory.
const NFT: &str = "/usr/sbin/nft";
/// Deleting a missing table is an error.
const DELETE: &str = "add table inet mesoraft\ndelete table inet mesoraft\n";
/// Connection tracking has priority -200, and kube-proxy's translation -100.
///
/// `socket` looks up the receiving socket for each new connection, so a task is protected as soon as it listens. In the
/// output hook it would find the sender's socket, so connections from this host need the set `listening`.
const CHAINS: &str = "
chain keep_destination {
  meta nfproto ipv4 dnat ip to ip daddr
  meta nfproto ipv6 dnat ip6 to ip6 daddr
}
chain nat_prerouting {
  type nat hook prerouting priority -105
  meta l4proto . th dport @mapped return
  meta l4proto { tcp, udp } th dport @agent fib daddr type local socket transparent <= 1 goto keep_destination
}
chain nat_output {
  type nat hook output priority -105
  meta l4proto . th dport @listening fib daddr type local goto keep_destination
}
chain raw_prerouting {
  type filter hook prerouting priority -300
  meta l4proto . th dport @bypass fib daddr type local notrack
}
chain raw_output {
  type filter hook output priority -300
  meta l4proto . th dport @bypass fib daddr type local notrack
}
";

#[derive(Debug, Default, PartialEq)]
pub(super) struct Rules {
    /// The ports on which a listener takes precedence.
    pub(super) agent: Ranges,
    pub(super) listening: BTreeSet<Port>,
    /// Ports whose translation to a container has to keep working.
    pub(super) mapped: BTreeSet<Port>,
    pub(super) untracked: BTreeSet<Port>,
}

impl Rules {
    fn script(&self) -> String {
        if *self == Rules::default() {
            return DELETE.to_owned();
        }
        let ranges = self.agent.0.iter().map(|(first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        });
        let mut sets = set("agent", "inet_service; flags interval; auto-merge", ranges.collect());
        for (name, ports) in [
            ("listening", &self.listening),
            ("mapped", &self.mapped),
            ("bypass", &self.untracked),
        ] {
            let ports = ports
                .iter()
                .map(|port| format!("{} . {}", port.protocol.name(), port.number));
            sets += &set(name, "inet_proto . inet_service", ports.collect());
        }
        format!("{DELETE}table inet mesoraft {{\n{sets}{CHAINS}}}\n")
    }

    /// Replaces the table in one transaction.
    pub(super) async fn write(&self) -> io::Result<()> {
        let mut nft = Command::new(if Path::new(NFT).exists() { NFT } else { "nft" })
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot start nft ({error}); install nftables")))?;
        let mut input = nft.stdin.take().expect("stdin is piped");
        let send = async move { input.write_all(self.script().as_bytes()).await };
        let (sent, output) = timeout(NFT_TIMEOUT, async { tokio::join!(send, nft.wait_with_output()) })
            .await
            .map_err(|_| io::Error::other(format!("nft timed out after {NFT_TIMEOUT:?}")))?;
        let output = output?;
        if !output.status.success() {
            let printed = String::from_utf8_lossy(&output.stderr);
            let first = printed.lines().next().unwrap_or_default();
            return Err(io::Error::other(format!(
                "nft failed ({first}); it needs Linux 5.2 or newer, with nft_socket"
            )));
        }
        sent
    }
}

fn set(name: &str, kind: &str, elements: Vec<String>) -> String {
    match elements.is_empty() {
        true => format!("set {name} {{ type {kind}; }}\n"),
        false => format!(
            "set {name} {{ type {kind}; elements = {{ {} }}; }}\n",
            elements.join(", ")
        ),
    }
}
