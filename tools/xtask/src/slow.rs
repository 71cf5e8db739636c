//! The system tests that `--quick` leaves out, so that CI ends in time on a slow machine.

use anyhow::{Result, ensure};

use crate::programs::Program;

/// Prefixes of test names. Each group names the tests of its subject that still run.
const SLOW: &[&str] = &[
    // Remaining: `addons` creates a cluster and uses it, and `rejections`.
    "kubernetes_clusters::failures::",
    "kubernetes_clusters::local::",
    "kubernetes_clusters::second_year::",
    // Remaining: `under_fire`, `workloads`, `sharing` and `poor_hosts`.
    "kubernetes_nodes::contention::",
    "kubernetes_nodes::leaving::",
    "kubernetes_nodes::memory::",
    "kubernetes_nodes::node_ports::",
    "kubernetes_nodes::pod_tasks::",
    // Remaining for pods that run as tasks: `kubernetes`.
    "kubernetes_machines::",
    "kubernetes_tools::",
    // Remaining: pymesos, mesos-framework and mesos-go.
    "clients::toil::",
    "singularity::",
    // Remaining: the package, the tarball and the image.
    "install::the_manual_",
    // Remaining: chaos runs check that memory and descriptors return.
    "endurance::tests::",
];

/// Removes the slow tests from `programs` and prints their names.
pub(crate) fn leave_out(programs: &mut Vec<Program>) -> Result<()> {
    for prefix in SLOW {
        let removed = Program::remove_tests(programs, prefix);
        ensure!(!removed.is_empty(), "{}: no test starts with '{prefix}'", file!());
        for test in removed {
            println!("not run with --quick: {test}");
        }
    }
    Ok(())
}
