//! Developer commands: `cargo xtask <verb>`. One verb per module; the same commands run here and in continuous integration.
//!
//! Must never be needed to build or run the product itself, and must not depend on any crate of the workspace: it has
//! to work when they do not compile.

mod bench;
mod chaos;
mod clients;
mod deny;
mod fresh_root;
mod fuzz;
mod hosts;
mod kube;
mod linters;
mod mesos_go;
mod package;
mod packages;
mod planted;
mod programs;
mod requirements;
mod revision;
mod shards;
mod shell;
mod simulate;
mod test;
mod tidy;
mod verify;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
usage: cargo xtask <command>

  test [--system] [--quick] [--shard=N] [--tidy] [NAME...]
                  install what the tests need and run all but the long ones; --system leaves out what `cargo test --workspace`
                  runs, --quick selects the fixed set of CI, --shard one of twelve shards (`commit`: that of HEAD), --tidy
                  adds the lints, NAME selects a test program such as leader_lost, or tests such as upgrade::previous
  test --rest     run what `cargo test --workspace` adds to `cargo test --no-default-features`
  lint [--scripts]
                  formatting, clippy and licences, and the linters of newer Python, shell and Go files;
                  --scripts runs only the latter
  verify          lints, unit tests and rustdoc
  fix             format and apply clippy's fixes
  audit           check the dependencies against the RustSec advisories
  soak [NAME...]  the long tests under faults, and a minute of fuzzing
  chaos [--minutes M] [ARGUMENTS]
                  inject faults into clusters of 3 and 5 masters for M minutes (60); further arguments go to
                  `mesoraft chaos run`; histories are kept in target/chaos
  conformance [--nodes=tasks] [--resume] [PATTERN...]
                  the Kubernetes conformance tests (about an hour), or some of them; --resume skips those that have passed
  hosts           an agent and a Kubernetes node in a virtual machine with cgroups v2, systemd, and containerd 1.7 and 2
  zookeeper [FILTER...]
                  test the ZooKeeper store with the suites of kazoo, ZooKeeper and Curator, with Kafka and Flink, and against
                  a real ZooKeeper (about half an hour); FILTER selects tests by name, such as curator
  simulate        many seeds of the simulation: --seeds N [--seed S] [--minutes M]; one seed: simulate run --seed S;
                  search for injected bugs: simulate planted [BUG...] [--seeds-max N]
  planted         check that the unit tests find their injected bugs
  fuzz [--seconds N] [TARGET...]
                  fuzz the decoders and the registry for N seconds in total (60)
  bench [NAME]    run all benchmarks, or one, with release binaries; --quick only checks that they work
                  --against PROGRAM compares the headline figures with another release; --publish updates the manual
  package [--program FILE] [--out DIR] [--quick]
                  build a .deb, a .tar.gz and an OCI image in DIR (target/dist), from a release build or from FILE; --quick
                  compresses less
  clients         install the framework clients and build Kubernetes in target/clients, and print their paths
  fresh-root      set up the minimal Debian in which the tests install the packages, and print its path
  help            this text
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the verb. `Ok(false)` means that it ran and found failures, which it has already printed.
fn run(arguments: &[String]) -> Result<bool> {
    let (verb, rest) = match arguments.split_first() {
        Some((verb, rest)) => (verb.as_str(), rest),
        None => ("help", arguments),
    };
    let builds_the_program = [
        "verify",
        "lint",
        "fix",
        "test",
        "soak",
        "bench",
        "chaos",
        "conformance",
        "hosts",
        "package",
        "zookeeper",
    ]
    .contains(&verb);
    if builds_the_program {
        packages::ensure(packages::OPENSSL)?;
    }
    match verb {
        "verify" => verify::verify(),
        "fix" => verify::fix(),
        "lint" => tidy::lint(rest),
        "audit" => deny::advisories(),
        "test" => test::test(rest),
        "soak" => test::soak(rest),
        "zookeeper" => test::zookeeper(rest),
        "clients" => requirements::install_all().map(|()| true),
        "package" => package::package(rest),
        "fresh-root" => {
            println!("{}", fresh_root::build()?.display());
            Ok(true)
        }
        "bench" => bench::bench(rest),
        "chaos" => chaos::chaos(rest),
        "conformance" => kube::conformance(rest),
        "hosts" => hosts::hosts(),
        "fuzz" => fuzz::fuzz(rest),
        "simulate" => simulate::simulate(rest),
        "planted" => planted::by_unit_tests().map(|(_, missed)| missed == 0),
        "help" | "--help" | "-h" => {
            print!("{USAGE}");
            Ok(true)
        }
        unknown => {
            eprint!("{USAGE}");
            bail!("unknown command '{unknown}'")
        }
    }
}
