//! The ids that a cluster gives to frameworks and agents.

use xxhash_rust::xxh3::xxh3_64;

use crate::registry::Registry;
use crate::registry::extension::Entity;
use crate::version::UNIQUE_IDS;

const UUID_CHARACTERS: usize = 36;
/// The first two groups of a cluster's id, with which all its ids begin. Anybody may know them; the rest would reveal the ids
/// of releases up to 0.6.0.
const PREFIX_CHARACTERS: usize = 13;
/// Every response to `/redirect` names them.
const ANCESTORS_MAX: usize = 8;

pub(super) fn prefix(cluster_id: &str) -> &str {
    cluster_id.get(..PREFIX_CHARACTERS).unwrap_or(cluster_id)
}

impl Registry {
    /// How the ids of this cluster begin, and after a restore also those of the cluster in the backup and of its ancestors. Empty
    /// before the first leader.
    pub fn lineage(&self) -> impl Iterator<Item = String> + '_ {
        let replaced = self.restoration().and_then(|it| it.cluster_id.as_deref());
        let earlier = (self.extension(&Entity::Cluster).into_iter()).flat_map(|it| it.ancestors.iter().skip(1));
        let ids = [self.cluster().id.as_deref(), replaced].into_iter();
        let ids = ids.chain(earlier.map(|id| Some(id.as_str()))).map_while(|id| id);
        ids.map(|id| prefix(id).to_owned())
    }

    /// A client that has missed this restore must still recognize the next one, whose backup lacks the [`Restoration`].
    ///
    /// [`Restoration`]: crate::registry::Restoration
    pub(super) fn remember_ancestor(&mut self) {
        let replaced = self.restoration().and_then(|it| it.cluster_id.clone());
        if let Some(id) = replaced.filter(|_| self.has(UNIQUE_IDS)) {
            self.extend(Entity::Cluster, |extension| {
                extension.ancestors.insert(0, prefix(&id).to_owned());
                extension.ancestors.truncate(ANCESTORS_MAX);
            });
        }
    }

    /// `UUID-suffix`, as in Apache Mesos.
    ///
    /// The counters go back with an older disk image, and the clock may too. So the UUID has the time, which also keeps the ids
    /// in the order of their creation, and 28 bits that depend on the random id of the leadership.
    pub(super) fn minted(&self, suffix: &str) -> String {
        let cluster = self.cluster();
        let id = cluster.id.as_deref().unwrap_or_default();
        let is_unique = self.has(UNIQUE_IDS) && !planted::Bug::IdsRepeat.is_injected();
        let Some(leader) = (cluster.leader.as_ref()).filter(|_| is_unique && id.len() == UUID_CHARACTERS) else {
            return format!("{id}-{suffix}");
        };
        let random = xxh3_64(&[id.as_bytes(), leader.master.as_bytes(), &cluster.clock.0.to_le_bytes()].concat());
        let digits = format!("{:013x}{:07x}", cluster.clock.0 & ((1 << 52) - 1), random >> 36);
        format!(
            "{}-{}-{}-{}-{suffix}",
            prefix(id),
            &digits[..4],
            &digits[4..8],
            &digits[8..]
        )
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::MasterInfo;

    use super::*;
    use crate::command::AnnounceLeader;
    use crate::encoded::Encoded;
    use crate::fixture::raise_version;
    use crate::machine::Command;
    use crate::registry::Position;
    use crate::timestamp::Timestamp;

    const CLUSTER: &str = "6b9cf8f1-8b0b-4f9b-9d0f-0d5a3e3f7a10";

    /// The first id of a cluster whose leadership `master` began at that time.
    fn first_id(version: u32, master: &str, now: u64) -> String {
        let info = MasterInfo {
            id: master.to_owned(),
            ..MasterInfo::default()
        };
        let announcement = AnnounceLeader {
            node_id: 1,
            term: 1,
            master: Encoded::new(&info),
            cluster_id: CLUSTER.to_owned(),
        };
        let mut registry = Registry::default();
        let commands = [
            Command::new(Timestamp(1), raise_version(version)),
            Command::new(Timestamp(now), announcement),
        ];
        for (index, command) in (1..).zip(&commands) {
            registry.apply_command(Position { term: 1, index }, command);
        }
        registry.minted("0000")
    }

    #[test]
    fn the_same_state_yields_another_id_in_another_leadership_or_at_another_time() {
        let now = 1_800_000_000_000_000;
        assert_eq!(first_id(UNIQUE_IDS.since - 1, "a", now), format!("{CLUSTER}-0000"));
        let [id, other_leader, later] =
            [("a", now), ("b", now), ("a", now + 1)].map(|it| first_id(UNIQUE_IDS.since, it.0, it.1));
        assert!(id != other_leader && id < later && other_leader < later);
        assert!(id.starts_with("6b9cf8f1-8b0b-"), "{id}");
        assert_eq!(Vec::from_iter(id.split('-').map(str::len)), [8, 4, 4, 4, 12, 4]);
    }
}
