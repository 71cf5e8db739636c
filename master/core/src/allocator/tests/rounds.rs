//! Declined resources go to the next framework at once.

use super::*;

/// Everybody declines everything after one regular run. Returns who got offers, in order.
fn round(allocator: &mut Allocator, now: u64, refuse: Option<u64>) -> Vec<FrameworkId> {
    let (mut offers, mut order) = (allocator.allocate(now, 0, None), Vec::new());
    while !offers.is_empty() {
        for offer in offers {
            decline(allocator, now, &offer, refuse);
            allocator.note_decline(now, &offer.framework_id, &offer.role, &offer.agent_id);
            order.push(offer.framework_id);
        }
        assert!(order.len() < 10_000, "a busy loop");
        offers = allocator.allocate_declined(now);
    }
    check(allocator);
    order
}

/// Framework 0 is busy, and 100 others are idle.
fn crowded(agents: usize) -> Allocator {
    let mut allocator = cluster(agents, &[&["a"][..]; 101]);
    allocator.use_unoffered(&framework_id(0), &agent_id(0), &resources("cpus:1").allocated_to("a"));
    allocator
}

#[test]
fn each_framework_gets_one_turn_and_the_busiest_the_last() {
    for (refuse, offers_a_second_later) in [(None, 101), (Some(5 * MICROS_PER_SECOND), 0)] {
        let mut allocator = crowded(1);
        let order = round(&mut allocator, 0, refuse);
        assert_eq!((order.len(), BTreeSet::from_iter(&order).len()), (101, 101));
        assert_eq!(order.last(), Some(&framework_id(0)));
        assert_eq!(
            round(&mut allocator, MICROS_PER_SECOND, refuse).len(),
            offers_a_second_later
        );
        assert_eq!(round(&mut allocator, 5 * MICROS_PER_SECOND, refuse).len(), 101);
    }
}

#[test]
fn in_a_large_fleet_some_agents_go_all_the_way() {
    let order = round(&mut crowded(300), 0, None);
    assert!(order.len() < 6_000 && order.iter().filter(|id| **id == framework_id(0)).count() >= 50);
}

#[test]
fn rounds_become_fewer_until_one_leads_to_a_launch() {
    let mut allocator = crowded(100);
    let complete_rounds = |allocator: &mut Allocator, second| {
        let order = round(allocator, second * MICROS_PER_SECOND, None);
        order.iter().filter(|id| **id == framework_id(0)).count()
    };
    let rounds = [0, 1, 2, 3, 4, 5].map(|second| complete_rounds(&mut allocator, second));
    assert_eq!(rounds, [50, 50, 25, 13, 10, 10]);

    let now = 6 * MICROS_PER_SECOND;
    for offer in allocator.allocate(now, 0, None) {
        decline(&mut allocator, now, &offer, None);
        allocator.note_decline(now, &offer.framework_id, &offer.role, &offer.agent_id);
    }
    let offer = allocator.allocate_declined(now).remove(0);
    assert!(
        allocator
            .allocated(&offer.framework_id, &offer.agent_id, &offer.resources)
            .is_empty()
    );
    assert_eq!(complete_rounds(&mut allocator, 7), 50);
}

#[test]
fn a_role_at_its_limit_gets_no_turn() {
    let mut allocator = cluster(1, &[&["a"], &["b"], &["c"]]);
    allocator.set_quota("b", &Amounts::new(), &amounts(&[("cpus", 0), ("mem", 0)]));
    assert_eq!(round(&mut allocator, 0, None), [0, 2].map(framework_id));
}
