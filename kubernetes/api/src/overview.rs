//! The managers and clusters, as the masters report them.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

use crate::{Details, Manager, MemberStatus, Status, Wait};

/// The masters' page with the [`Overview`].
pub const OVERVIEW_PATH: &str = "/ui/kubernetes";

/// All managers, and the clusters that the caller may see.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// Whether the masters run with `--zk_store`, which managers need.
    pub has_store: bool,
    /// Without one, the statuses are stale.
    pub active: Option<Manager>,
    /// Includes the active one.
    pub managers: Vec<Manager>,
    /// Ordered by name.
    pub clusters: Vec<Status>,
    /// Those of `clusters` again, by name. Release 0.7.0 writes and reads only these.
    #[serde(default)]
    pub details: BTreeMap<String, Details>,
}

impl Overview {
    /// Reads the masters' page. Errors: it is not an overview.
    pub fn parse(json: &[u8]) -> serde_json::Result<Overview> {
        let mut overview: Overview = serde_json::from_slice(json)?;
        for cluster in &mut overview.clusters {
            cluster.details = overview.details.get(&cluster.name).cloned().unwrap_or_default();
        }
        Ok(overview)
    }

    /// The cluster with this name.
    pub fn cluster(&self, name: &str) -> Option<&Status> {
        self.clusters.iter().find(|cluster| cluster.name == name)
    }
}

impl Status {
    /// The number of voters whose components are all healthy.
    pub fn healthy_members(&self) -> usize {
        let is_healthy =
            |member: &&MemberStatus| member.role == "voter" && member.components.iter().all(|it| it.healthy);
        self.members.iter().filter(is_healthy).count()
    }
}

impl Display for Manager {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

impl Display for Wait {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "waiting for {}: {}", self.subject, self.reason)
    }
}
