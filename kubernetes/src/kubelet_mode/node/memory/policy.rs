//! Chooses the pods to evict. Source of the order: `rankMemoryPressure` in Kubernetes's `pkg/kubelet/eviction`.

use std::cmp::Reverse;

/// The priority from which Kubernetes never evicts a pod.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;

pub(super) struct Candidate {
    pub(super) uid: String,
    pub(super) used_bytes: u64,
    pub(super) guaranteed_bytes: u64,
    pub(super) priority: i32,
    /// It was killed a moment ago, and its memory is about to be freed.
    pub(super) is_dying: bool,
}

impl Candidate {
    fn excess(&self) -> u64 {
        self.used_bytes.saturating_sub(self.guaranteed_bytes)
    }

    pub(super) fn is_critical(&self) -> bool {
        self.priority >= CRITICAL_PRIORITY
    }

    pub(super) fn reason(&self) -> String {
        format!(
            "The node was low on memory. The pod was using {} MB, and its request is {} MB.",
            self.used_bytes.div_ceil(1 << 20),
            self.guaranteed_bytes >> 20
        )
    }
}

/// The pods to kill in order to free `shortfall` bytes. A pod within its guarantee is never among them.
pub(super) fn victims(mut pods: Vec<Candidate>, mut shortfall: u64) -> Vec<Candidate> {
    pods.sort_by_key(|pod| (!pod.is_dying, pod.priority, Reverse(pod.excess())));
    pods.retain(|pod| {
        let is_victim = shortfall > 0 && pod.excess() > 0;
        if is_victim || pod.is_dying {
            shortfall = shortfall.saturating_sub(pod.used_bytes);
        }
        is_victim
    });
    pods
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(shortfall: u64, dying: &str) -> Vec<String> {
        let pods = [
            ("within", 900, 900, -5),
            ("important", 800, 100, 10),
            ("large", 500, 450, 0),
            ("greedy", 200, 10, 0),
        ];
        let pods = pods.map(|(uid, used_bytes, guaranteed_bytes, priority)| Candidate {
            uid: uid.to_owned(),
            used_bytes,
            guaranteed_bytes,
            priority,
            is_dying: uid == dying,
        });
        victims(pods.into(), shortfall).into_iter().map(|pod| pod.uid).collect()
    }

    #[test]
    fn pods_above_their_request_go_by_priority_and_then_by_excess() {
        assert!(chosen(0, "").is_empty());
        assert_eq!(chosen(200, ""), ["greedy"]);
        assert_eq!(chosen(201, ""), ["greedy", "large"]);
        assert_eq!(chosen(u64::MAX, ""), ["greedy", "large", "important"]);
    }

    #[test]
    fn memory_that_is_being_freed_costs_no_further_pod() {
        assert_eq!(chosen(800, "important"), ["important"]);
        assert!(chosen(900, "within").is_empty());
        assert_eq!(chosen(901, "within"), ["greedy"]);
    }
}
