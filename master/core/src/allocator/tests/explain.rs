//! Each reason why something is not offered, and that explanations agree with runs.

use proptest::prelude::*;
use proto::v1::scheduler::attribute_constraint::{Predicate, Selector, predicate, selector};
use proto::v1::scheduler::offer_constraints::{RoleConstraints, role_constraints};

use super::*;

fn demand(role: &str, units: &[(&str, i64)]) -> Demand {
    Demand {
        role: role.into(),
        amounts: amounts(units),
        framework: None,
    }
}

/// What speaks against so many cpus for role `a` on the first agent.
fn cpus(allocator: &mut Allocator, units: i64) -> Finding {
    allocator
        .explain(0, &demand("a", &[("cpus", units)]), &[agent_id(0)])
        .remove(0)
        .0
}

fn left(units: i64) -> Shortage {
    Shortage {
        name: "cpus".into(),
        left: units * 1_000,
    }
}

fn with_agent(total: &str) -> Allocator {
    let mut allocator = cluster(0, &[&["a"]]);
    allocator.add_agent(agent_id(0), agent_facts(), resources(total), &[]);
    allocator
}

fn use_up(allocator: &mut Allocator, used: &str) {
    allocator.use_unoffered(&framework_id(0), &agent_id(0), &resources(used).allocated_to("a"));
}

#[test]
fn what_fits_is_offered_and_what_is_declined_is_filtered_until_its_time() {
    let mut allocator = cluster(1, &[&["a"]]);
    assert_eq!(cpus(&mut allocator, 4), Finding::Fits);
    let offers = allocator.allocate(0, 0, None);
    assert_eq!(cpus(&mut allocator, 4), Finding::Offered);
    decline_all(&mut allocator, 0, &offers, Some(5 * SECOND));
    assert_eq!(cpus(&mut allocator, 4), Finding::Filtered(5 * SECOND));
    let declined = |now| allocator.declined(now, &framework_id(0), &[agent_id(0)]);
    assert_eq!(declined(0)[0].resources, resources("cpus:4;mem:4096"));
    assert!(declined(5 * SECOND).is_empty());
    assert_eq!(
        allocator.explain(5 * SECOND, &demand("a", &[]), &[agent_id(0)])[0].0,
        Finding::Fits
    );
}

#[test]
fn an_agent_is_too_small_in_use_or_out_of_use() {
    let mut allocator = cluster(1, &[&["a"]]);
    assert_eq!(cpus(&mut allocator, 5), Finding::TooSmall(left(4)));
    use_up(&mut allocator, "cpus:3");
    assert_eq!(cpus(&mut allocator, 2), Finding::InUse(left(1)));
    allocator.deactivate_agent(&agent_id(0));
    assert_eq!(cpus(&mut allocator, 1), Finding::AgentInactive);
}

#[test]
fn a_reservation_of_another_role_is_named() {
    let mut allocator = with_agent("cpus:1;cpus(a):1;cpus(db):6");
    assert_eq!(cpus(&mut allocator, 2), Finding::Fits);
    assert_eq!(cpus(&mut allocator, 3), Finding::Reserved(left(2), "db".into()));
    use_up(&mut allocator, "cpus:1");
    assert_eq!(cpus(&mut allocator, 2), Finding::Reserved(left(1), "db".into()));
}

#[test]
fn who_sits_on_an_offer_is_named() {
    let mut allocator = cluster(1, &[&["b"]]);
    allocator.allocate(0, 0, None);
    allocator.add_framework(framework_id(1), facts(&["a"]), true);
    for units in [&[("cpus", 1)][..], &[]] {
        let explained = allocator.explain(0, &demand("a", units), &[agent_id(0)]);
        assert_eq!(explained, [(Finding::OfferedToOther, Some(framework_id(0)))]);
    }
}

#[test]
fn a_limit_is_told_from_a_guarantee_of_others() {
    let mut allocator = cluster(1, &[&["a"]]);
    allocator.set_quota("a", &amounts(&[]), &amounts(&[("cpus", 2)]));
    assert_eq!(cpus(&mut allocator, 2), Finding::Fits);
    assert_eq!(cpus(&mut allocator, 3), Finding::QuotaLimit(left(2)));
    allocator.set_quota("b", &amounts(&[("cpus", 3)]), &amounts(&[]));
    assert_eq!(cpus(&mut allocator, 2), Finding::QuotaGuarantee(left(1)));
}

#[test]
fn a_framework_is_in_another_role_inactive_or_has_suppressed_offers() {
    let mut allocator = cluster(1, &[&["b"]]);
    assert_eq!(cpus(&mut allocator, 1), Finding::NotSubscribed);
    allocator.add_framework(framework_id(1), facts(&["a"]), false);
    assert_eq!(cpus(&mut allocator, 1), Finding::FrameworkInactive);
    allocator.activate_framework(&framework_id(1));
    allocator.suppress(&framework_id(1), &[]);
    assert_eq!(cpus(&mut allocator, 1), Finding::Suppressed);
}

#[test]
fn the_one_framework_that_wants_offers_is_found_among_many() {
    let mut allocator = cluster(1, &[&["a"][..]; 100]);
    (0..99).for_each(|number| allocator.suppress(&framework_id(number), &[]));
    let mut demand = demand("a", &[]);
    assert_eq!(
        allocator.explain(0, &demand, &[agent_id(0)]),
        [(Finding::Fits, Some(framework_id(99)))]
    );
    demand.framework = Some(framework_id(50));
    assert_eq!(allocator.explain(0, &demand, &[agent_id(0)])[0].0, Finding::Suppressed);
}

#[test]
fn a_missing_capability_is_named() {
    assert_eq!(
        cpus(&mut with_agent("cpus:4;gpus:1"), 1),
        Finding::FrameworkLacks("GPU_RESOURCES")
    );
    let mut allocator = cluster(1, &[&["a"]]);
    allocator.update_agent_total(&agent_id(0), Resources::from_proto(&[shared_volume()]).unwrap());
    let explained = allocator.explain(0, &demand("a", &[("disk", 100)]), &[agent_id(0)]);
    assert_eq!(explained[0].0, Finding::FrameworkLacks("SHARED_RESOURCES"));
    allocator.add_agent(agent_id(0), AgentFacts::default(), resources("cpus:4"), &[]);
    assert_eq!(cpus(&mut allocator, 1), Finding::AgentLacks("MULTI_ROLE"));
}

#[test]
fn a_frameworks_own_minimum_and_constraints_hold_it_back() {
    let mut allocator = cluster(1, &[&["a"]]);
    let mut choosy = facts(&["a"]);
    choosy
        .min_allocatable
        .insert("a".into(), MinAllocatable(vec![[("cpus".into(), 8_000)].into()]));
    allocator.update_framework(&framework_id(0), choosy.clone());
    assert_eq!(cpus(&mut allocator, 1), Finding::BelowMinimum);
    let attribute_constraints = vec![v1::scheduler::AttributeConstraint {
        selector: Selector {
            selector: Some(selector::Selector::AttributeName("rack".into())),
        },
        predicate: Predicate {
            predicate: Some(predicate::Predicate::Exists(Default::default())),
        },
    }];
    let groups = vec![role_constraints::Group { attribute_constraints }];
    choosy.constraints.insert("a".into(), RoleConstraints { groups });
    allocator.update_framework(&framework_id(0), choosy);
    assert_eq!(cpus(&mut allocator, 1), Finding::Constraints);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn it_fits_exactly_when_the_next_run_offers_it(
        (free, own, foreign, used) in (1..8_i64, 0..3_i64, 0..3_i64, 0..3_i64),
        (guarantee, beyond, of_others) in (0..4_i64, prop::option::of(0..4_i64), 0..6_i64),
        (wanted, declines) in (0..6_i64, any::<bool>()),
    ) {
        let positive = |units| if units > 0 { amounts(&[("cpus", units)]) } else { Amounts::new() };
        let mut allocator = with_agent(&format!("cpus:{free};cpus(a):{own};cpus(c):{foreign}"));
        use_up(&mut allocator, &format!("cpus:{}", used.min(free)));
        let limit = beyond.map(|beyond| amounts(&[("cpus", guarantee + beyond)]));
        allocator.set_quota("a", &positive(guarantee), &limit.unwrap_or_default());
        if declines {
            let offers = allocator.allocate(0, 0, None);
            decline_all(&mut allocator, 0, &offers, Some(SECOND));
        }
        allocator.set_quota("b", &positive(of_others), &Amounts::new());
        let demand = Demand { amounts: positive(wanted), ..demand("a", &[]) };
        let (finding, _) = allocator.explain(0, &demand, &[agent_id(0)]).remove(0);
        let offers = allocator.allocate(0, 0, None);
        let is_offered = offers.iter().any(|offer| offer.resources.scalar("cpus") >= wanted * 1_000);
        prop_assert_eq!(finding == Finding::Fits, is_offered, "{:?}, {:?}", finding, texts(&offers));
    }
}
