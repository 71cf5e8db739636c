//! The partial partitions that the simulation and real runs inject.

/// Which masters do not reach which. Masters are named by their position in an order that the harness draws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialPartition {
    /// The first reaches only the second.
    OnePeer,
    /// Nothing passes in one direction between the first and the second, or all others.
    OneWay {
        /// Whether the first does not receive, as opposed to not being heard.
        inbound: bool,
        /// Whether all its links are affected.
        all_links: bool,
    },
    /// Each reaches only its neighbours in a row.
    Chain,
    /// The same in a ring. A ring of three would have every link, so it is a chain.
    Ring,
    /// Each reaches a different majority.
    MajorityRing,
}

impl PartialPartition {
    /// The directions that are cut among these masters, as sender and receiver.
    pub fn cuts<T: Copy>(self, masters: &[T]) -> Vec<(T, T)> {
        let count = masters.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let cut = pairs.filter(|(from, to)| from != to && self.is_cut(*from, *to, count));
        cut.map(|(from, to)| (masters[from], masters[to])).collect()
    }

    fn is_cut(self, from: usize, to: usize, count: usize) -> bool {
        let in_row = from.abs_diff(to);
        let in_ring = if count > 3 { in_row.min(count - in_row) } else { in_row };
        match self {
            PartialPartition::OnePeer => from.min(to) == 0 && from.max(to) > 1,
            PartialPartition::OneWay { inbound, all_links } => {
                let (victim, other) = if inbound { (to, from) } else { (from, to) };
                victim == 0 && (all_links || other == 1)
            }
            PartialPartition::Chain => in_row > 1,
            PartialPartition::Ring => in_ring > 1,
            PartialPartition::MajorityRing => in_ring > (count / 2).div_ceil(2),
        }
    }

    /// For histories.
    pub fn description(self) -> &'static str {
        match self {
            PartialPartition::OnePeer => "reaches one other master only",
            PartialPartition::OneWay { inbound, all_links } => match (inbound, all_links) {
                (true, true) => "hears no other master",
                (true, false) => "does not hear one other master",
                (false, true) => "is heard by no other master",
                (false, false) => "is not heard by one other master",
            },
            PartialPartition::Chain => "a chain",
            PartialPartition::Ring => "a ring",
            PartialPartition::MajorityRing => "each has a majority of its own",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_cuts_its_links() {
        let three = ['a', 'b', 'c'];
        let ends = [('a', 'c'), ('c', 'a')];
        for shape in [
            PartialPartition::OnePeer,
            PartialPartition::Chain,
            PartialPartition::Ring,
        ] {
            assert_eq!(shape.cuts(&three), ends, "{shape:?}");
        }
        let one_way = |inbound, all_links| PartialPartition::OneWay { inbound, all_links }.cuts(&three);
        assert_eq!(one_way(true, true), [('b', 'a'), ('c', 'a')]);
        assert_eq!(one_way(false, false), [('a', 'b')]);
    }

    #[test]
    fn in_a_majority_ring_each_master_reaches_a_majority_but_not_all() {
        for count in 4..=7 {
            let masters: Vec<usize> = (0..count).collect();
            let cuts = PartialPartition::MajorityRing.cuts(&masters);
            for master in masters {
                let reached = count - cuts.iter().filter(|(from, _)| *from == master).count();
                assert!((count / 2 + 1..count).contains(&reached), "{reached} of {count}");
            }
        }
    }
}
