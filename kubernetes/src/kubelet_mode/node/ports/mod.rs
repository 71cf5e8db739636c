//! Keeps Services from taking the traffic of Mesos tasks and of the host's other programs.
//!
//! The API server allocates NodePorts without regard to the agents' ports, and the default ranges overlap. Within the
//! agent's ranges, a process that listens on a port therefore takes precedence over kube-proxy. So it does on any
//! port of a Service that has the node's address, as an external IP or from a load balancer.
//!
//! | file | job |
//! | --- | --- |
//! | `listeners.rs` | the ports on which processes listen |
//! | `claims.rs` | the ports that Services use |
//! | `rules.rs` | the nftables table that runs before kube-proxy's rules |
//! | `report.rs` | the Node's condition and taken ports, and events on Services |
//!
//! Must never depend on the API server to prevent a redirection, or affect any other port.

mod claims;
mod listeners;
mod report;
mod rules;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use seams::{Peek, PeekAndUpdate};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use self::claims::Claims;
use self::listeners::Listeners;
use self::report::Status;
use self::rules::Rules;
use super::HOME;
use super::protocol::NodeSettings;
use super::services::has_certificate;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Unchanged rules are written again this often, because reloading a firewall can delete them.
const REWRITE_INTERVAL: Duration = Duration::from_secs(30);
/// Pause after a failed request to the API server.
const RETRY: Duration = Duration::from_secs(10);

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Port {
    number: u16,
    protocol: Protocol,
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.number, self.protocol.name())
    }
}

/// The agent's ports, as inclusive intervals.
#[derive(Clone, Debug, Default, PartialEq)]
struct Ranges(Vec<(u16, u16)>);

impl Ranges {
    /// Mesos accepts numbers that are not ports.
    fn new(intervals: &[(u64, u64)]) -> Self {
        let clamp = |&(first, last): &(u64, u64)| Some((first.try_into().ok()?, last.try_into().unwrap_or(u16::MAX)));
        Ranges(intervals.iter().filter_map(clamp).collect())
    }

    fn contains(&self, port: Port) -> bool {
        self.0
            .iter()
            .any(|(first, last)| (*first..=*last).contains(&port.number))
    }
}

/// The rules are in the kernel, so they stay in force while the executor restarts.
#[derive(Default)]
pub(super) struct PortGuard {
    ranges: Ranges,
    workers: JoinSet<()>,
    claims: Option<watch::Receiver<Claims>>,
}

impl PortGuard {
    /// Starts to protect the agent's ports, unless it does already.
    pub(super) fn keep(&mut self, settings: &NodeSettings) {
        let ranges = Ranges::new(&settings.agent_ports);
        if ranges == self.ranges {
            return;
        }
        let (claims, status) = (
            watch::Sender::new(claims::load()),
            watch::Sender::new(Status::default()),
        );
        (self.workers, self.claims) = (JoinSet::new(), Some(claims.subscribe()));
        self.workers
            .spawn(report::publish(settings.name.clone(), status.subscribe()));
        self.workers
            .spawn(protect(ranges.clone(), settings.ip.clone(), claims.subscribe(), status));
        self.workers
            .spawn(claims::follow(ranges.clone(), settings.ip.clone(), claims));
        self.ranges = ranges;
    }

    /// Whether a Service has the node's address.
    pub(super) fn is_published(&self) -> bool {
        let claims = self.claims.as_ref();
        claims.is_some_and(|all| all.peek().iter().any(|it| it.is_outside))
    }

    /// kube-proxy's rules outlive the node. This leaves only the rules that keep them away from future tasks.
    pub(super) async fn end(&mut self) {
        self.workers.shutdown().await;
        let offered = claims::load().into_iter().filter(|claim| !claim.is_outside);
        let rules = Rules {
            untracked: claims::redirected(&offered.collect()),
            ..Rules::default()
        };
        if let Err(error) = rules.write().await {
            tracing::warn!(%error, "cannot protect the agent's ports from the remaining Service rules");
        }
    }
}

async fn protect(ranges: Ranges, node_ip: String, mut claims: watch::Receiver<Claims>, status: watch::Sender<Status>) {
    let (mut listeners, mut written) = (Listeners::default(), None);
    loop {
        let claimed = claims.peek_and_update().clone();
        let result = update_rules(&ranges, &node_ip, &claimed, &mut listeners, &mut written).await;
        let listening = listeners.ports();
        let (conflicts, mut overlaps): (Claims, Claims) = claimed
            .into_iter()
            .partition(|claim| !claim.is_health_check && listening.contains(&claim.port));
        overlaps.retain(|claim| !claim.is_outside);
        let new = Status {
            taken: listeners.lasting.as_ref().map(|ports| report::taken(&ranges, ports)),
            conflicts,
            overlaps,
            rules: Some(result.map_err(|error| error.to_string())),
        };
        status.send_if_modified(|status| std::mem::replace(status, new) != *status);
        tokio::select! {
            Ok(()) = claims.changed() => {}
            () = sleep(SCAN_INTERVAL) => {}
        }
    }
}

async fn update_rules(
    ranges: &Ranges,
    node_ip: &str,
    claims: &Claims,
    listeners: &mut Listeners,
    written: &mut Option<(Rules, Instant)>,
) -> io::Result<()> {
    let redirected = claims::redirected(claims);
    let (before, scanned, ip, claimed) = (
        listeners.clone(),
        ranges.clone(),
        node_ip.to_owned(),
        redirected.clone(),
    );
    *listeners = spawn_blocking(move || before.rescan(&scanned, &ip, &claimed)).await??;
    let listening = listeners.ports();
    let outside = redirected.iter().filter(|port| !ranges.contains(**port));
    let guarded = ranges
        .0
        .iter()
        .copied()
        .chain(outside.map(|port| (port.number, port.number)));
    let rules = Rules {
        agent: Ranges(Vec::from_iter(guarded.collect::<BTreeSet<_>>())),
        untracked: &listening & &redirected,
        listening: &listening - &listeners.mapped,
        mapped: listeners.mapped.clone(),
    };
    if written
        .as_ref()
        .is_none_or(|(old, at)| *old != rules || at.elapsed() >= REWRITE_INTERVAL)
    {
        rules.write().await?;
        *written = Some((rules, Instant::now()));
    }
    // IPVS takes packets after the hooks that the rules use. kube-proxy creates this interface in that mode.
    if Path::new("/proc/sys/net/ipv4/conf/kube-ipvs0").exists() {
        return Err(io::Error::other(
            "kube-proxy uses IPVS; use its iptables or nftables mode",
        ));
    }
    Ok(())
}

/// A client with the kubelet's current certificate. Waits until it has one.
async fn connect() -> Result<kube::Client, Error> {
    while !has_certificate() {
        sleep(SCAN_INTERVAL).await;
    }
    Ok(crate::connect(Some(&Path::new(HOME).join("kubeconfig")), false)
        .await?
        .client())
}
