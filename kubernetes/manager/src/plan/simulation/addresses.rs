//! Machines that return with other addresses, and which etcd members then reach each other.

use super::*;

impl World {
    /// Either can open the connections, by the address that etcd lists or by a route.
    fn are_linked(&self, a: &Peer, b: &Peer) -> bool {
        let reaches = |from: &Peer, to: &Peer| {
            let mut routes = self
                .running(from.member, Component::Etcd)?
                .address_inputs
                .iter()
                .flat_map(|(_, it)| it);
            let ip = routes
                .find(|(former, _)| *former == to.listed)
                .map_or(to.listed.ip, |(_, ip)| *ip);
            (from.id == to.id || self.running(to.member, Component::Etcd)?.address.ip == ip).then_some(())
        };
        reaches(a, b).or_else(|| reaches(b, a)).is_some()
    }

    pub(super) fn has_leader(&self, peer: &Peer) -> bool {
        let mut voters = self
            .peers
            .iter()
            .filter(|it| !it.is_learner && self.are_linked(it, peer));
        voters.any(|leader| self.is_majority(|it| self.are_linked(leader, it)))
    }

    /// At the address at which the manager looks for it.
    pub(super) fn responds(&self, peer: &Peer) -> bool {
        let process = self.running(peer.member, Component::Etcd);
        process.is_some_and(|it| it.address.ip == self.state.locate(peer.listed)) && self.has_leader(peer)
    }

    pub(super) fn update_peer(&mut self, id: u64, address: PeerAddress) {
        assert!(
            self.peers.iter().all(|it| it.listed != address),
            "etcd rejects a duplicate"
        );
        self.peers
            .iter_mut()
            .find(|it| it.id == id && !it.is_learner)
            .unwrap()
            .listed = address;
    }

    /// The machines lose power, and will boot with each other's addresses or with unused ones.
    pub(super) fn change_addresses(&mut self, ids: &[String], swaps: bool) {
        let former = Vec::from_iter(ids.iter().map(|id| self.machines[id].agent.ip));
        for (id, next) in ids.iter().zip(former.into_iter().cycle().skip(1)) {
            self.crash(id);
            let (unused, machine) = (Ipv4Addr::from_bits(self.rng.random()), self.machine(id));
            (machine.is_on, machine.is_listed, machine.agent.ip) = (false, false, if swaps { next } else { unused });
        }
    }

    pub(super) fn change_some_addresses(&mut self) {
        let (share, swaps) = ([0.3, 0.6, 1.0][self.rng.random_range(0..3)], self.rng.random());
        let ids = Vec::from_iter(self.machines.keys().filter(|_| self.rng.random_bool(share)).cloned());
        self.change_addresses(&ids, swaps);
        for id in &ids {
            if self.rng.random_bool(0.8) {
                self.repair(id);
            }
        }
    }
}

#[test]
fn any_number_of_members_follows_its_machines_without_being_replaced() {
    for (members, moved) in [(1, 1), (3, 1), (3, 2), (3, 3), (5, 2), (5, 5)] {
        let mut world = World::new(0, members, 0);
        world.settle();
        let peers = |world: &World| Vec::from_iter(world.peers.iter().map(|it| it.id));
        let (before, ids) = (
            peers(&world),
            Vec::from_iter(world.machines.keys().take(moved).cloned()),
        );
        for swaps in [false, true, true] {
            world.change_addresses(&ids, swaps);
            ids.iter().for_each(|id| world.repair(id));
            assert_eq!(
                (world.settle().phase, &peers(&world)),
                (Phase::Ready, &before),
                "{world:?}"
            );
            assert!(
                world
                    .processes
                    .iter()
                    .flat_map(|it| &it.address_inputs)
                    .all(|(_, routes)| routes.is_empty())
            );
        }
    }
}

#[test]
fn a_member_takes_the_address_of_one_that_is_missing() {
    let mut world = World::new(0, 3, 0);
    world.settle();
    world.change_addresses(&["0", "1"].map(str::to_owned), true);
    world.repair("0");
    assert_eq!(world.settle().phase, Phase::Degraded);
    world.repair("1");
    assert_eq!(world.settle().phase, Phase::Ready);
}
