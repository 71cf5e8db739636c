//! Installs what the selected tests run besides the product, and nothing else: some of it takes longer than the tests.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Result;

use crate::clients::{apache, node, singularity, toil, zookeeper};
use crate::packages::{self, Need};
use crate::revision::{PREVIOUS, RELEASE_0_6};
use crate::{clients, kube, mesos_go};

/// Prefixes of test names. One that starts with `!` is an exception.
type Tests = &'static [&'static str];
type Install = fn() -> Result<PathBuf>;

const PACKAGES: &[(&[Need], Tests)] = &[
    (packages::NODES, &[""]),
    (packages::GO, &[""]),
    (packages::CURL, &[""]),
    (packages::JQ, &[""]),
    (packages::STRACE, &[""]),
    (packages::ZOOKEEPER_CLIENT, &["detection::"]),
    (packages::JAVA, &["identities::verifiers::"]),
    (packages::PACKAGING, &["install::"]),
    (packages::SERVERS, &["install::"]),
    (packages::HAPROXY, &["procedures::access::", "procedures::by_hand::"]),
    (packages::BROWSER, &["procedures::access::", "web_ui::"]),
    (packages::PROMETHEUS, &["prometheus::", "kubernetes_clusters::upkeep::"]),
];

/// Each with the variable that tells the tests where it is.
const PROGRAMS: &[(&str, Install, Tests)] = &[
    ("MESORAFT_PYTHON", clients::install_python, &[""]),
    ("MESORAFT_LIBMESOS", apache::install, &["cluster::apache_"]),
    (
        "MESORAFT_LIBMESOS",
        apache::install_with_tls,
        &["cluster::apache_agent::with_tls_", "identities::apache_"],
    ),
    (
        PREVIOUS.variable,
        || PREVIOUS.binary(),
        &[
            "upgrade::previous::",
            "upgrade::floor::",
            "histories::",
            "identities::",
            "procedures::masters::",
            "cluster::chaos::a_secured_cluster_of_two_",
        ],
    ),
    // After the smaller build, which it replaces.
    (
        PREVIOUS.variable,
        || PREVIOUS.binary_with_kubernetes(),
        &[
            "kubernetes_clusters::installed::soak_",
            "kubernetes_clusters::worst_day::",
        ],
    ),
    (
        RELEASE_0_6.variable,
        || RELEASE_0_6.binary(),
        &["identities::", "upgrade::floor::"],
    ),
    (
        "MESORAFT_NODE_MODULES",
        node::install,
        &["clients::", "kubernetes_clusters::second_year::"],
    ),
    (
        "MESORAFT_SINGULARITY",
        singularity::install,
        &[
            "kubernetes_clusters::disasters::the_key_",
            "relays::installed::",
            "singularity::",
        ],
    ),
    (
        "MESORAFT_TOIL_PYTHON",
        toil::install,
        &["clients::toil::", "relays::installed::"],
    ),
    (
        "MESORAFT_ZOOKEEPER",
        zookeeper::install,
        &[
            "relays::",
            "singularity::",
            "cluster::zk_commands::migration::",
            "zookeeper_clients::",
        ],
    ),
    (
        "MESORAFT_MESOS_GO",
        mesos_go::build,
        &[
            "authentication::",
            "availability::gray::",
            "impostors::",
            "mesos_go::",
            "relays::",
            "tls::replacing::",
            "tls::switching_on::",
            "containers::v0_executors::",
        ],
    ),
    (KUBE, kube::build, COMPILED_KUBERNETES),
    (
        KUBE,
        kube::build_for_specifications,
        &["kubernetes_nodes::conformance::"],
    ),
    (KUBE, kube::build_addons, ADDONS),
    (KUBE, kube::install_clients, &["kubernetes_clusters::second_year::"]),
    // After `build`, whose program it includes.
    (KUBE, kube::build_mirror, &["kubernetes_clusters::", "install::"]),
];
const KUBE: &str = "MESORAFT_KUBE";
/// These test the default version, which conda-forge lacks.
const COMPILED_KUBERNETES: Tests = &[
    "install::",
    "kubernetes::",
    "kubernetes_clusters::day_two::",
    "kubernetes_clusters::local::",
    "kubernetes_clusters::side_by_side::",
    "kubernetes_machines::",
    "kubernetes_nodes::",
    "kubernetes_tools::",
    "kubernetes_under_fire::",
    "tls::apis::kubernetes_",
];
const ADDONS: Tests = &[
    "install::soak_",
    "kubernetes_clusters::",
    "!kubernetes_clusters::disasters::",
    "!kubernetes_clusters::failover::",
    "!kubernetes_clusters::installed::",
    "!kubernetes_clusters::runbook::soak_each_",
    "!kubernetes_clusters::upkeep::",
    "kubernetes_nodes::workloads::",
];

fn matches(patterns: Tests, test: &str) -> bool {
    let mut exceptions = patterns.iter().filter_map(|pattern| pattern.strip_prefix('!'));
    patterns.iter().any(|prefix| test.starts_with(prefix)) && !exceptions.any(|prefix| test.starts_with(prefix))
}

/// Returns the variables for these tests.
pub(crate) fn install(tests: &[&str]) -> Result<Vec<(&'static str, PathBuf)>> {
    let is_needed = |patterns| tests.iter().any(|test| matches(patterns, test));
    for (needs, _) in PACKAGES.iter().filter(|(_, patterns)| is_needed(patterns)) {
        packages::ensure(needs)?;
    }
    // A test that is missing above then fails also on a machine that has the program from an earlier run.
    let unlisted = PathBuf::from(concat!("/add-this-test-to/", file!()));
    let mut variables = BTreeMap::from_iter(PROGRAMS.iter().map(|(name, ..)| (*name, unlisted.clone())));
    for (name, install, _) in PROGRAMS.iter().filter(|(.., patterns)| is_needed(patterns)) {
        variables.insert(name, install()?);
    }
    Ok(variables.into_iter().collect())
}

/// `cargo xtask clients`.
pub(crate) fn install_all() -> Result<()> {
    for (name, install, _) in PROGRAMS {
        println!("{name}={}", install()?.display());
    }
    Ok(())
}
