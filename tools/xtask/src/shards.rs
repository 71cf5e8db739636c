//! Divides the system tests into a fixed set, which every CI run has, and shards, of which it has one.

use anyhow::{Context, Result, ensure};

use crate::revision;

/// Prefixes of test names, as are the shards. The longest one that matches decides.
const FIXED: &[&str] = &[
    "cluster::apache_",
    "kubernetes_clusters::failover::",
    "upgrade::previous::",
];
/// Each has to fit into one run of CI. They keep tests with the same [requirements](crate::requirements) together.
const SHARDS: [&[&str]; 12] = [
    // Every test that is not named elsewhere.
    &[""],
    &["availability::", "cluster::chaos::partial::", "endurance::"],
    &["kubernetes_clusters::addons::", "kubernetes_clusters::rejections::"],
    &[
        "install::",
        "kubernetes::",
        "kubernetes_machines::",
        "kubernetes_tools::",
        "tls::apis::kubernetes_",
    ],
    &["kubernetes_nodes::"],
    &[
        "kubernetes_clusters::",
        "kubernetes_nodes::contention::",
        "kubernetes_nodes::under_fire::",
        "kubernetes_nodes::workloads::",
    ],
    &[
        "clients::toil::",
        "cluster::zk_commands::",
        "kubernetes_clusters::disasters::",
        "relays::",
        "singularity::",
        "zookeeper_clients::",
    ],
    &["histories::", "procedures::"],
    &["kubernetes_clusters::upkeep::"],
    &["kubernetes_clusters::failures::", "kubernetes_clusters::machines::"],
    &["kubernetes_clusters::second_year::"],
    &["kubernetes_clusters::cold_start::", "kubernetes_clusters::installed::"],
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Part {
    Fixed,
    /// Numbered from 1.
    Shard(usize),
}

impl Part {
    pub(crate) fn all() -> Vec<Part> {
        [Part::Fixed]
            .into_iter()
            .chain((1..=SHARDS.len()).map(Part::Shard))
            .collect()
    }

    /// Parses the value of `--shard`.
    pub(crate) fn shard(value: &str) -> Result<Part> {
        if value == "commit" {
            let hash = revision::commit("HEAD")?;
            return Ok(Part::spread(usize::from_str_radix(&hash[..7], 16)?));
        }
        let number = value.parse().ok().filter(|it| (1..=SHARDS.len()).contains(it));
        let expected = || format!("--shard={value}: expected 1 to {}, or 'commit'", SHARDS.len());
        number.map(Part::Shard).with_context(expected)
    }

    /// Assigns consecutive numbers to the shards in turn.
    pub(crate) fn spread(number: usize) -> Part {
        Part::Shard(number % SHARDS.len() + 1)
    }

    pub(crate) fn of(test: &str) -> Part {
        let matching = prefixes().filter(|(_, prefix)| test.starts_with(prefix));
        let longest = matching.max_by_key(|(_, prefix)| prefix.len());
        longest.expect("the empty prefix matches every test").0
    }
}

fn prefixes() -> impl Iterator<Item = (Part, &'static str)> {
    let parts = Part::all().into_iter().zip([FIXED].into_iter().chain(SHARDS));
    parts.flat_map(|(part, prefixes)| prefixes.iter().map(move |prefix| (part, *prefix)))
}

/// Fails if a prefix matches none of the system tests: a renamed test would leave the fixed set unnoticed.
pub(crate) fn check(tests: &[&str]) -> Result<()> {
    for (_, prefix) in prefixes() {
        let is_used = tests.iter().any(|test| test.starts_with(prefix));
        ensure!(is_used, "{}: no test starts with '{prefix}'", file!());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_test_is_in_exactly_one_part() {
        assert_eq!(Part::of("new_module::test"), Part::Shard(1));
        for (part, prefix) in prefixes() {
            assert_eq!(Part::of(&format!("{prefix}test")), part, "{prefix}");
        }
    }

    #[test]
    fn a_prefix_without_a_test_is_an_error() {
        let tests = Vec::from_iter(prefixes().map(|(_, prefix)| prefix));
        assert!(check(&tests).is_ok());
        assert!(check(&tests[1..]).unwrap_err().to_string().contains(FIXED[0]));
    }

    #[test]
    fn only_existing_shards_can_be_selected() {
        assert_eq!(Vec::from_iter((12..24).map(Part::spread)), Part::all()[1..]);
        assert_eq!(Part::shard("7").unwrap(), Part::Shard(7));
        assert!(["0", "13", ""].into_iter().all(|value| Part::shard(value).is_err()));
    }
}
