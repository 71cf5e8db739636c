//! What is left of an offer while pods are placed on it.

use proto::ext::resource::{allocated, scalar};
use proto::v1::Resource;
use proto::v1::value::{Range, Ranges};

use crate::pod::demand::{Demand, Wish};
use crate::pod::ports::Assigned;

/// Smallest amount that Mesos tells apart.
const THOUSANDTH: f64 = 0.001;
/// Name of the resource that ports are.
const PORTS: &str = "ports";

/// What an offer does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Missing {
    /// Enough of this.
    Amount(&'static str),
    /// This port.
    Port(u16),
    /// So many ports.
    Ports,
}

/// Amounts and ports of one role at one agent. What is reserved is used before what anybody could have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pool {
    resources: Vec<Resource>,
}

impl Pool {
    /// The plain amounts and the ports of an offer; volumes, revocable and shared resources are left alone.
    pub(crate) fn new(offered: &[Resource]) -> Self {
        let is_plain = |resource: &&Resource| {
            (resource.scalar.is_some() || resource.name == PORTS)
                && resource.disk.is_none()
                && resource.revocable.is_none()
                && resource.shared.is_none()
                && resource.provider_id.is_none()
        };
        let mut resources: Vec<Resource> = offered.iter().filter(is_plain).cloned().collect();
        resources.sort_by_key(|resource| std::cmp::Reverse(resource.reservations.len()));
        Pool { resources }
    }

    /// So much, and these ports, unreserved.
    pub(crate) fn of(amounts: Demand, ports: &[(u64, u64)]) -> Self {
        let scalars = amounts.amounts().map(|(name, amount)| scalar(name, amount));
        let ports = (!ports.is_empty()).then(|| proto::ext::resource::ranges(PORTS, ports));
        Pool {
            resources: scalars.chain(ports).map(|resource| allocated(resource, "*")).collect(),
        }
    }

    /// How much of this there is.
    pub(crate) fn amount(&self, name: &str) -> f64 {
        let named = self.resources.iter().filter(|resource| resource.name == name);
        named.map(value).sum()
    }

    /// The first thing that is wanted and not there.
    pub(crate) fn lacks(&self, wish: &Wish) -> Option<Missing> {
        if let Some(name) = self.lacks_amount(&wish.amounts) {
            return Some(Missing::Amount(name));
        }
        if let Some(port) = wish.ports.fixed.iter().find(|port| !self.has_port(**port)) {
            return Some(Missing::Port(*port));
        }
        let enough = wish.ports.any.len() + wish.ports.fixed.len();
        (self.free_ports().take(enough).count() < enough).then_some(Missing::Ports)
    }

    fn lacks_amount(&self, demand: &Demand) -> Option<&'static str> {
        let mut amounts = demand.amounts();
        amounts.find_map(|(name, wanted)| (self.amount(name) + THOUSANDTH / 2.0 < wanted).then_some(name))
    }

    fn has_port(&self, port: u16) -> bool {
        self.intervals().any(|interval| contains(interval, port))
    }

    fn intervals(&self) -> impl Iterator<Item = &Range> {
        let ports = self.resources.iter().filter(|resource| resource.name == PORTS);
        ports.flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range))
    }

    fn free_ports(&self) -> impl Iterator<Item = u16> {
        self.intervals()
            .flat_map(|interval| interval.begin..=interval.end)
            .filter_map(|port| u16::try_from(port).ok())
    }

    /// Takes everything out that a pod wants, and says which ports it was given; `None`, and nothing is taken, if it does not fit.
    /// `turn` is any number: pods of different turns get different ports, so that one does not meet what the last user of a port left.
    pub(crate) fn place(&mut self, wish: &Wish, turn: u64) -> Option<Assigned> {
        if self.lacks(wish).is_some() {
            return None;
        }
        self.take(&wish.amounts)?;
        let fixed: Vec<u16> = wish.ports.fixed.iter().copied().collect();
        self.take_ports(&fixed)?;
        let free: Vec<u16> = self.free_ports().collect();
        let first = usize::try_from(turn).unwrap_or_default() % free.len().max(1);
        let free = free.iter().cycle().skip(first).copied();
        let assigned: Assigned = wish.ports.any.iter().cloned().zip(free).collect();
        let given: Vec<u16> = assigned.values().copied().collect();
        self.take_ports(&given).map(|_| assigned)
    }

    /// Takes amounts out; `None`, and nothing is taken, if they are not there.
    pub(crate) fn take(&mut self, demand: &Demand) -> Option<Vec<Resource>> {
        if self.lacks_amount(demand).is_some() {
            return None;
        }
        let mut taken = Vec::new();
        for (name, wanted) in demand.amounts() {
            let mut wanted = rounded(wanted);
            for resource in self.resources.iter_mut().filter(|resource| resource.name == name) {
                let left = value(resource);
                let part = left.min(wanted);
                if part < THOUSANDTH / 2.0 {
                    continue;
                }
                taken.push(with(resource, part));
                *resource = with(resource, rounded(left - part));
                wanted = rounded(wanted - part);
            }
        }
        Some(taken)
    }

    /// Takes ports out; `None`, and nothing is taken, if one of them is not there.
    pub(crate) fn take_ports(&mut self, wanted: &[u16]) -> Option<Vec<Resource>> {
        if !wanted.iter().all(|port| self.has_port(*port)) {
            return None;
        }
        let mut taken = Vec::new();
        for resource in self.resources.iter_mut().filter(|resource| resource.name == PORTS) {
            let range = |begin: u64, end: u64| Range { begin, end };
            let mut ours = Vec::new();
            for port in wanted {
                let intervals = resource.ranges.get_or_insert_default();
                let Some(place) = intervals.range.iter().position(|interval| contains(interval, *port)) else {
                    continue;
                };
                let Range { begin, end } = intervals.range.remove(place);
                let port = u64::from(*port);
                ours.push(range(port, port));
                let rest = [(begin, port.wrapping_sub(1)), (port + 1, end)];
                let rest = rest.into_iter().filter(|(first, last)| first <= last && *last <= end);
                intervals.range.extend(rest.map(|(first, last)| range(first, last)));
            }
            if !ours.is_empty() {
                taken.push(Resource {
                    ranges: Some(Ranges { range: ours }),
                    ..resource.clone()
                });
            }
        }
        Some(taken)
    }
}

fn contains(interval: &Range, port: u16) -> bool {
    (interval.begin..=interval.end).contains(&u64::from(port))
}

fn value(resource: &Resource) -> f64 {
    resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value)
}

fn with(resource: &Resource, amount: f64) -> Resource {
    let mut changed = resource.clone();
    if let Some(scalar) = &mut changed.scalar {
        scalar.value = amount;
    }
    changed
}

/// Sums of amounts such as 0.1 stay exact in thousandths.
fn rounded(amount: f64) -> f64 {
    (amount / THOUSANDTH).round() * THOUSANDTH
}

/// An amount in thousandths, for people.
pub(crate) fn short(amount: f64) -> String {
    format!("{}", (amount * 1000.0).round() / 1000.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::v1::resource::ReservationInfo;

    use super::*;
    use crate::pod::ports::Wanted;

    fn demand(cpus: f64, mem: f64) -> Demand {
        Demand {
            cpus,
            mem,
            ..Demand::default()
        }
    }

    #[test]
    fn reserved_resources_are_used_first_and_keep_their_reservation() {
        let mut reserved = allocated(scalar("cpus", 1.0), "kube");
        reserved.reservations.push(ReservationInfo {
            role: Some("kube".to_owned()),
            ..ReservationInfo::default()
        });
        let offered = [allocated(scalar("cpus", 2.0), "kube"), reserved.clone()];
        let mut pool = Pool::new(&offered);
        let taken = pool.take(&demand(1.5, 0.0)).unwrap();
        assert_eq!(taken.len(), 2);
        assert_eq!(taken[0], reserved);
        assert!((pool.amount("cpus") - 1.5).abs() < 1e-9);
        let more = Wish {
            amounts: demand(2.0, 0.0),
            ..Wish::default()
        };
        assert_eq!(pool.lacks(&more), Some(Missing::Amount("cpus")));
    }

    #[test]
    fn each_port_is_given_once() {
        let mut pool = Pool::of(demand(1.0, 0.0), &[(80, 80), (31_000, 31_002)]);
        let wish = |fixed: &[u16], any: &[&str]| Wish {
            ports: Wanted {
                fixed: fixed.iter().copied().collect(),
                any: any.iter().map(|name| (*name).to_owned()).collect(),
            },
            ..Wish::default()
        };
        assert_eq!(pool.lacks(&wish(&[81], &[])), Some(Missing::Port(81)));
        assert_eq!(pool.lacks(&wish(&[80], &["a", "b", "c", "d"])), Some(Missing::Ports));
        let assigned = pool.place(&wish(&[31_001], &["a", "b"]), 7).unwrap();
        let given: Vec<u16> = assigned.into_values().collect();
        assert!(given[0] != given[1] && !given.contains(&31_001), "{given:?}");
        assert_eq!(pool.free_ports().count(), 1);
        assert_eq!(pool.place(&wish(&[], &["a", "b"]), 0), None);
        assert_eq!(pool.free_ports().count(), 1, "nothing was taken");
        let last = pool.free_ports().next().unwrap();
        let taken = pool.take_ports(&[last]).unwrap();
        assert_eq!(
            taken[0].ranges.as_ref().unwrap().range,
            [Range {
                begin: last.into(),
                end: last.into()
            }]
        );
        assert_eq!(pool.take_ports(&[last]), None);
    }

    proptest! {
        /// Nothing of an offer is lost or used twice, whatever is taken from it.
        #[test]
        fn an_offer_is_accounted_for_to_the_last_thousandth(
            wanted in prop::collection::vec((1_u32..3_000, 1_u32..2_000), 1..20)
        ) {
            let mut pool = Pool::of(demand(8.0, 4096.0), &[]);
            let mut used = demand(0.0, 0.0);
            for (cpus, mem) in wanted {
                let wish = demand(f64::from(cpus) / 1000.0, f64::from(mem));
                let fits = used.cpus + wish.cpus <= 8.0 + 1e-9 && used.mem + wish.mem <= 4096.0 + 1e-9;
                match pool.take(&wish) {
                    Some(taken) => {
                        prop_assert!(fits);
                        let sum = |name: &str| taken.iter().filter(|it| it.name == name).map(value).sum::<f64>();
                        prop_assert!((sum("cpus") - wish.cpus).abs() < 1e-6 && (sum("mem") - wish.mem).abs() < 1e-6);
                        used = used.plus(wish);
                    }
                    None => prop_assert!(!fits),
                }
                prop_assert!((pool.amount("cpus") + used.cpus - 8.0).abs() < 1e-6);
                prop_assert!((pool.amount("mem") + used.mem - 4096.0).abs() < 1e-6);
            }
        }
    }
}
