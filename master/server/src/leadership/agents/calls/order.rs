//! The order in which absent agents are called. No I/O.

use std::collections::BTreeMap;

use master_core::ids::AgentId;
use master_core::registry::Agent;
use master_core::resources::Resources;
use xxhash_rust::xxh3::xxh3_64;

/// Alternates between the emptiest agents and those with free reservations, of one role after another. So the first offers
/// suit most frameworks. The last of the result comes first.
pub(super) fn by_usefulness<'a>(agents: impl Iterator<Item = &'a Agent>) -> Vec<AgentId> {
    let free_cpus = |it: &Agent| it.total.scalar("cpus") - it.used.scalar("cpus");
    // The hash spreads the agents of a rack, which have consecutive ids and may all be dead.
    let mut agents = Vec::from_iter(agents.map(|it| (-free_cpus(it), xxh3_64(it.id.as_str().as_bytes()), it)));
    agents.sort_unstable_by_key(|(cpus, hash, _)| (*cpus, *hash));
    let (mut counts, mut reserved, mut others) = (BTreeMap::<String, usize>::new(), Vec::new(), Vec::new());
    for (_, _, agent) in agents {
        let has_reservations = agent.total.iter().any(|it| it.kind().reservation_role().is_some());
        let free = has_reservations.then(|| agent.free());
        let roles = free
            .iter()
            .flat_map(Resources::iter)
            .filter_map(|it| it.kind().reservation_role());
        match roles.min_by_key(|role| counts.get(*role)) {
            Some(role) => {
                let count = counts.entry(role.to_owned()).or_default();
                *count += 1;
                reserved.push((*count, &agent.id));
            }
            None => others.push(&agent.id),
        }
    }
    reserved.sort_by_key(|(count, _)| *count);
    let (mut reserved, mut order) = (reserved.into_iter().map(|(_, id)| id), Vec::new());
    for id in others {
        order.extend([id].into_iter().chain(reserved.next()).cloned());
    }
    order.extend(reserved.cloned());
    order.reverse();
    order
}
