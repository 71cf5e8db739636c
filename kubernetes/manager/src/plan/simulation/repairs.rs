//! Seeded faults, lost members and drains.

use super::*;

const SEEDS: u64 = 90;
/// A learner loses its data, and is launched again while etcd has no quorum.
const RARE_SEED: u64 = 4408;
const FAULTY_STEPS: usize = 250;

#[test]
fn no_plan_costs_the_quorum_and_every_cluster_heals_and_is_deleted_completely() {
    let seeds = std::env::var("MESORAFT_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    for seed in (0..seeds).chain([RARE_SEED]) {
        println!("seed {seed}");
        let members = [1, 3, 5][seed as usize % 3];
        let mut world = World::new(seed, members, seed as usize / 3 % 3);
        for _ in 0..FAULTY_STEPS {
            if world.rng.random_bool(0.1) {
                world.inject_fault(if seed % 2 == 0 { 0..20 } else { 0..21 });
            }
            world.step(0.1);
        }
        world
            .machines
            .keys()
            .cloned()
            .collect::<Vec<_>>()
            .iter()
            .for_each(|id| world.repair(id));
        let has_data = |peer: &Peer| {
            world
                .machines
                .values()
                .any(|it| peer.member.is_some_and(|id| it.data.contains(&id)))
        };
        if !world.is_majority(has_data) && world.state.seed.is_some() {
            assert!(world.settle().waits.iter().any(|wait| wait.reason.contains("restore")));
            world.state.begin_restore(world.state.version);
        }
        let (plan, members) = (world.settle(), world.spec.members);
        for member in world.state.active() {
            let (agent, wanted) = (&world.machines[&member.agent].agent, Size::of(&world.spec));
            assert_eq!(
                (member.size, agent.reserved.memory_mb),
                (wanted, wanted.memory_mb),
                "{world:?}"
            );
        }
        assert_eq!((plan.phase, plan.waits), (Phase::Ready, Vec::new()), "{world:?}");
        assert_eq!(
            (world.peers.len(), world.reservations(), world.processes.len()),
            (members, members, 5 * members)
        );
        assert!(
            world
                .processes
                .iter()
                .all(|it| it.revision.1 + world.spec.certificate_seconds / 2 > world.now)
        );

        world.state.operation = Some(Operation::Delete);
        world.settle();
        assert!(world.is_forgotten && world.reservations() == 0 && world.processes.is_empty());
    }
}

#[test]
fn members_are_spread_over_zones_and_a_lost_one_is_replaced_in_its_zone() {
    let mut world = World::new(0, 3, 3);
    world.settle();
    assert_eq!(world.voters(), ["0", "2", "4"]);
    world.crash("2");
    (world.machine("2").is_on, world.machine("2").is_listed) = (false, false);
    assert_eq!(
        (world.settle().phase, world.voters()),
        (Phase::Ready, vec!["0", "4", "3"])
    );

    world.state.operation = Some(Operation::Delete);
    (0..50).for_each(|_| drop(world.step(0.0)));
    assert!(world.step(0.0).waits[0].reason.contains("agents gone 2") && !world.is_forgotten);
}

#[test]
fn without_a_spare_agent_one_drain_finishes_and_a_second_waits() {
    let mut world = World::new(0, 3, 0);
    world.settle();
    ["0", "1"]
        .iter()
        .for_each(|id| world.machine(id).agent.availability = Availability::Draining);
    assert!(
        world
            .settle()
            .waits
            .iter()
            .any(|wait| wait.reason.contains("would lose its quorum"))
    );
    assert!(matches!(world.step(0.0).actions[..], [Action::Hold { .. }]));
    assert_eq!(world.processes.len(), 5 + 1);
    (0..2).for_each(|_| world.add_machine());
    assert_eq!((world.settle().phase, world.reservations()), (Phase::Ready, 3));
}

#[test]
fn a_record_from_an_old_backup_of_the_masters_follows_etcd() {
    let mut world = World::new(0, 3, 2);
    world.settle();
    let old = world.state.clone();
    ["0", "2"]
        .iter()
        .for_each(|id| world.machine(id).agent.availability = Availability::Draining);
    world.settle();
    let current = std::mem::replace(&mut world.state, old);
    assert_eq!(world.step(0.0).actions, []);
    assert_eq!(world.state, current);
}

#[test]
fn a_deactivated_agent_delays_only_its_own_renewal_and_the_expiry_shows_it() {
    let mut world = World::new(0, 3, 0);
    world.settle();
    world.machine("0").agent.availability = Availability::Deactivated;
    world.now += world.spec.certificate_seconds / 2;
    world.settle();
    for process in &world.processes {
        assert_eq!(process.revision.1 == 0, process.task.agent == "0", "{process:?}");
    }
    assert_eq!(world.state.oldest_issued_at, 0);
    world.repair("0");
    world.settle();
    assert!(world.state.oldest_issued_at >= world.spec.certificate_seconds / 2);
}
