//! The system tests and planted bugs that `--quick` leaves out, so that CI ends in time on a slow machine.

use anyhow::{Result, ensure};

use crate::programs::Program;

/// Prefixes of test names.
const TESTS: &[&str] = &[
    // All that run Kubernetes. Compiling it and running them takes longer than all other system tests together.
    "kubernetes::",
    "kubernetes_clusters::",
    "kubernetes_machines::",
    "kubernetes_nodes::",
    "kubernetes_tools::",
    "tls::apis::kubernetes_",
    // These need a bootstrapped Debian, and the packages.
    "install::",
    // pymesos, mesos-framework and mesos-go remain.
    "clients::toil::",
    "singularity::",
    // Chaos runs also check that memory and descriptors return.
    "endurance::tests::",
];
/// The planted bugs that take the simulation dozens of seeds.
const BUGS: [&str; 3] = ["zk-local-sync", "zk-resend-applied", "cut-damaged-log"];

/// Removes the slow tests from `programs` and prints their names.
pub(crate) fn leave_out(programs: &mut Vec<Program>) -> Result<()> {
    for prefix in TESTS {
        let removed = Program::remove_tests(programs, prefix);
        ensure!(!removed.is_empty(), "{}: no test starts with '{prefix}'", file!());
        for test in removed {
            println!("not run with --quick: {test}");
        }
    }
    Ok(())
}

/// Whether a planted bug is left out, which it prints.
pub(crate) fn leaves_out_bug(bug: &str) -> bool {
    let is_slow = BUGS.contains(&bug);
    if is_slow {
        println!("not run with --quick: planted bug {bug}");
    }
    is_slow
}
