//! The rule for every change of the voters, whether the autopilot, a joining member or an operator wants it.

use std::collections::BTreeSet;

use crate::NodeId;

/// Says why the voters must not change from `before` to `after` while the `failed` members do not work.
pub(crate) fn check_change(
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
    failed: &BTreeSet<NodeId>,
) -> Result<(), String> {
    if let Some(new) = after.difference(before).find(|new| failed.contains(new)) {
        return Err(format!("node {new} does not respond, or its disk is full or hangs"));
    }
    let failed = Vec::from_iter(after.intersection(failed));
    // Once such voters are in the log, nothing else can be committed, not even the change back.
    if !after.is_empty() && 2 * failed.len() >= after.len() {
        return Err(format!(
            "the voters would be {after:?}, of which {failed:?} do not respond, leaving no quorum: restart or remove \
             those members first"
        ));
    }
    // A larger quorum tolerates no further failure, and adds a member that can have one. No cluster grows without that step,
    // but it can wait until all voters work.
    let (quorum, raised) = (before.len() / 2 + 1, after.len() / 2 + 1);
    if raised > quorum && !failed.is_empty() && !planted::Bug::PromoteBesideDeadVoter.is_injected() {
        return Err(format!(
            "another voter would raise the quorum from {quorum} to {raised} while voters {failed:?} do not respond or \
             cannot write: restart or remove those members first"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_quorum(voters: &BTreeSet<NodeId>, failed: &BTreeSet<NodeId>) -> bool {
        2 * voters.difference(failed).count() > voters.len()
    }

    #[test]
    fn a_promotion_beside_a_failed_voter_waits_exactly_if_later_failures_could_make_it_a_mistake() {
        for count in 1..=6 {
            let (before, after) = (BTreeSet::from_iter(1..=count), BTreeSet::from_iter(0..=count));
            let subset = |bits: u64| BTreeSet::from_iter(after.iter().copied().filter(|id| bits >> id & 1 == 1));
            let subsets = Vec::from_iter((0..2 << count).map(subset));
            for failed in subsets.iter().filter(|it| has_quorum(&before, it)) {
                let mut later = subsets.iter().filter(|it| it.is_superset(failed));
                let is_safe = later.all(|it| has_quorum(&after, it) || !has_quorum(&before, it));
                let expected = failed.is_empty() || (is_safe && !failed.contains(&0));
                assert_eq!(
                    check_change(&before, &after, failed).is_ok(),
                    expected,
                    "{before:?} {failed:?}"
                );
            }
        }
    }
}
