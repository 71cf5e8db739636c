//! Sums of scalar resources by name, from which what was added can be taken away again exactly.

use std::collections::BTreeMap;

use master_core::resources::{Resources, THOUSANDTHS_PER_UNIT, Value};

/// Thousandths by name, without zeros. Wide enough for every agent to claim the largest amount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums(BTreeMap<String, i128>);

impl Sums {
    pub(crate) fn of(resources: &Resources) -> Sums {
        let mut sums = Sums::default();
        sums.count(resources, 1);
        sums
    }

    pub(crate) fn add(&mut self, name: &str, thousandths: i128) {
        match self.0.get_mut(name) {
            _ if thousandths == 0 => {}
            Some(sum) if *sum + thousandths != 0 => *sum += thousandths,
            Some(_) => drop(self.0.remove(name)),
            None => drop(self.0.insert(name.to_owned(), thousandths)),
        }
    }

    /// Adds `resources` so many `times`; -1 takes them away.
    pub(crate) fn count(&mut self, resources: &Resources, times: i128) {
        for entry in resources.iter() {
            self.add(entry.kind().name(), i128::from(entry.scalar()) * times);
        }
    }

    /// Adds scalars, and the number of items in ranges and sets.
    pub(crate) fn add_quantities(&mut self, resources: &Resources) {
        let unit = i128::from(THOUSANDTHS_PER_UNIT);
        for entry in resources.iter() {
            let quantity = match entry.value() {
                Value::Ranges(ranges) => i128::from(ranges.count()) * unit,
                Value::Set(items) => items.len() as i128 * unit,
                Value::Scalar(_) | Value::Shared(_) => i128::from(entry.scalar()),
            };
            self.add(entry.kind().name(), quantity);
        }
    }

    pub(crate) fn merge(&mut self, other: &Sums) {
        for (name, thousandths) in &other.0 {
            self.add(name, *thousandths);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In whole units.
    pub(crate) fn get(&self, name: &str) -> f64 {
        self.0
            .get(name)
            .map_or(0.0, |sum| *sum as f64 / THOUSANDTHS_PER_UNIT as f64)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// In whole units.
    pub(crate) fn amounts(&self) -> BTreeMap<String, f64> {
        self.names().map(|name| (name.to_owned(), self.get(name))).collect()
    }
}

impl<'a> std::iter::Sum<&'a Sums> for Sums {
    fn sum<I: Iterator<Item = &'a Sums>>(parts: I) -> Sums {
        let mut all = Sums::default();
        parts.for_each(|part| all.merge(part));
        all
    }
}
