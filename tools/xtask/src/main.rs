//! Developer commands: `cargo xtask <verb>`. One verb per module; the same commands run here and in continuous integration.
//!
//! Must never be needed to build or run the product itself, and must not depend on any crate of the workspace: it has
//! to work when they do not compile.

mod bench;
mod chaos;
mod clients;
mod fresh_root;
mod fuzz;
mod kube;
mod mesos_go;
mod package;
mod packages;
mod planted;
mod programs;
mod shell;
mod simulate;
mod test;
mod tidy;
mod verify;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
usage: cargo xtask <verb>

  verify          formatting, clippy, unit tests, documentation; writes nothing to the sources
  fix             format and apply what clippy can repair
  test [NAME]     every test: installs the clients it needs, builds, runs unit tests and whole clusters;
                  with NAME only the cluster test file tests/tests/NAME.rs; with --tidy formatting and linters count, too
  clients         set up the framework clients (from PyPI, npm, Maven and the Go modules, under target/clients) and the Kubernetes control
                  plane, and print where they are
  package [--program FILE] [--out DIR] [--quick]
                  a .deb, a .tar.gz and an OCI image in DIR (target/dist), from a release build or from FILE; --quick hardly
                  compresses them
  fresh-root      set up the minimal Debian in which the tests install the packages, and print where it is
  bench [NAME]    run the benchmarks (or one of them) with release binaries and print their tables, with all goals at
                  the end; --quick runs them small and short
  chaos [--minutes M] [ARGUMENTS]
                  clusters of real processes under faults, with 3 and with 5 masters in turn, for M minutes (60); further
                  arguments go to `mesoraft chaos run`; histories are left under target/chaos
  conformance [--nodes=tasks] [--resume] [PATTERN...]
                  Kubernetes's own specifications on a local cluster (the better part of an hour), or some of them;
                  --resume runs only what has not passed in the run before
  simulate        many seeds of the simulation on all cores: --seeds N [--seed S] [--minutes M]; one of them again:
                  simulate run --seed S [...]; the test of the tests: simulate planted [BUG...] [--seeds-max N]
  planted         whether unit tests find the planted bugs that are theirs
  fuzz [--seconds N] [TARGET...]
                  feed decoders and the registry with broken and odd messages for N seconds altogether (60)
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
    let builds_the_program = ["verify", "fix", "test", "bench", "chaos", "conformance", "package"].contains(&verb);
    if builds_the_program {
        packages::ensure(packages::OPENSSL)?;
    }
    match verb {
        "verify" => verify::verify(),
        "fix" => verify::fix(),
        "test" => test::test(rest),
        "clients" => {
            let clients = clients::install()?;
            println!("{}\n{}", clients.python.display(), clients.node_modules.display());
            println!("{}", clients.singularity.display());
            println!("{}", mesos_go::build()?.display());
            println!("{}", kube::build()?.display());
            Ok(true)
        }
        "package" => package::package(rest),
        "fresh-root" => {
            println!("{}", fresh_root::build()?.display());
            Ok(true)
        }
        "bench" => bench::bench(rest),
        "chaos" => chaos::chaos(rest),
        "conformance" => kube::conformance(rest),
        "fuzz" => fuzz::fuzz(rest),
        "simulate" => simulate::simulate(rest),
        "planted" => planted::by_unit_tests().map(|(_, missed)| missed == 0),
        "help" | "--help" | "-h" => {
            print!("{USAGE}");
            Ok(true)
        }
        unknown => {
            eprint!("{USAGE}");
            bail!("there is no verb '{unknown}'")
        }
    }
}
