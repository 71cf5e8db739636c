//! Keeps the memory of a node's pods within what the other tasks of the agent leave.
//!
//! The kernel's OOM killer knows neither pods nor priorities, and the kubelet samples too rarely and does not know the
//! other frameworks. So while pods may burst, the kernel only holds them at a ceiling, and `guard.rs` picks the victims.

mod cgroup;
mod guard;
mod policy;
mod status;

use std::collections::BTreeMap;
use std::io;

use self::cgroup::MemoryGroup;
use self::guard::Guard;
use super::groups::Groups;
use super::protocol::{DAEMONS_MEGABYTES, NODE_MEGABYTES, NodeSettings, Share};

/// The part of the node's task that is available to pods.
const MARGIN_BYTES: u64 = (NODE_MEGABYTES - DAEMONS_MEGABYTES) << 20;

/// What Mesos has allocated to each pod, by uid.
type Guarantees = BTreeMap<String, Share>;

fn total_bytes(guarantees: &Guarantees) -> u64 {
    guarantees.values().map(|share| share.megabytes << 20).sum()
}

/// Memory enforcement of one node.
#[derive(Default)]
pub(super) struct Memory {
    guard: Option<Guard>,
}

impl Memory {
    /// Applies the mode and the guarantees. Call it regularly: systemd and the kubelet reset cgroup files.
    ///
    /// After an error, the memory of tasks that are missing from `guarantees` must not return to Mesos yet.
    pub(super) fn keep(
        &mut self,
        groups: &Groups,
        settings: &NodeSettings,
        bursts: bool,
        guarantees: Guarantees,
    ) -> io::Result<()> {
        let pods = MemoryGroup::new(groups, groups.memory());
        let shared_limit = total_bytes(&guarantees) + MARGIN_BYTES;
        let fits = || Ok::<_, io::Error>(pods.used()? <= shared_limit);
        // A node that stops bursting keeps its guard until the shared limit would kill nobody.
        if bursts || (pods.has_ceiling()? && !fits()?) {
            return match &self.guard {
                Some(guard) => guard.update(guarantees),
                None => Guard::start(groups, settings, guarantees).map(|guard| self.guard = Some(guard)),
            };
        }
        self.guard = None;
        if pods.limit()? > shared_limit && !fits()? {
            return Err(io::Error::other(format!(
                "pods use more than the {} MB that they request, so terminated pods keep their tasks: set memory limits",
                shared_limit >> 20
            )));
        }
        pods.set_hard_limit(shared_limit)
    }
}
