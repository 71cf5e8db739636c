//! Runs the tests, including those that `cargo test` ignores, after installing what they need.
//!
//! The last line is always `N passed, N failed`.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::programs::{self, CLUSTER_FOLDER, Conditions, Program};
use crate::tidy::Untidy;
use crate::{clients, fuzz, hosts, kube, mesos_go, packages, planted, shell, simulate, slow, tidy};

/// Asks for the linters, too.
const TIDY: &str = "--tidy";
/// Selects [`Suite::System`].
const SYSTEM: &str = "--system";
/// Leaves out the [`slow`] tests.
const QUICK: &str = "--quick";
/// The start of the name of every long test.
const SOAK: &str = "soak_";
/// Not a test: other tests run it as a child process.
const CHILD_PROCESS: &str = "serves_a_file_system";
/// The targets with `test = false` are among these.
const OTHER_TARGETS: [&str; 3] = ["--workspace", "--lib", "--test=*"];
/// Test programs at the same time: they mostly wait for clusters, whose timers bear a busy machine.
const AT_ONCE: usize = 3;
/// The test program whose long tests have a command of their own.
const ZOOKEEPER: &str = "zookeeper_clients";
/// The tests that need a build of Marathon, which no registry has.
const MARATHON: &str = "relays::marathon";
/// The test program that takes longest.
const LONGEST: &str = "kubernetes_nodes";
/// The program whose tests wait for slow links and disks, and so run several at a time. Their masters keep two cores busy, so it runs alone.
const MOSTLY_WAITING: &str = "availability";
/// These run alone too: three control planes need both cores, and other programs would add to the wake-ups that a write is charged with.
const EXCLUSIVE: [&str; 2] = ["kubernetes_clusters", "write_cost"];
/// The other test programs that keep a machine busy, the longest first. Beside two of them, masters with their own election timers hardly
/// keep a leader, so they come when all others have begun.
const HEAVY: [&str; 4] = [
    "kubernetes_under_fire",
    "kubernetes",
    "kubernetes_machines",
    "kubernetes_tools",
];
/// Longest time of one test program: twice what the slowest takes on two busy cores.
const PROGRAM_LIMIT: Duration = Duration::from_secs(40 * 60);

/// A selection of tests. Those that need root or another toolchain, and the long ones, are marked `#[ignore]`.
#[derive(Clone, Copy, PartialEq)]
enum Suite {
    /// Everything but the long tests.
    All,
    /// The same without what `cargo test --workspace` runs.
    System,
    /// The long tests.
    Soak,
}

impl Suite {
    fn filter(self, program: &Program) -> Vec<&'static str> {
        let ignored = match self {
            Suite::Soak => return vec!["--ignored", SOAK],
            Suite::System if program.is_default => "--ignored",
            Suite::All | Suite::System => "--include-ignored",
        };
        let mut filter = vec![
            ignored,
            "--skip",
            SOAK,
            "--skip",
            CHILD_PROCESS,
            "--skip",
            hosts::MODULE,
        ];
        if std::env::var_os("MESORAFT_MARATHON").is_none() {
            filter.extend(["--skip", MARATHON]);
        }
        filter
    }
}

/// The tests of one run.
struct Selection<'a> {
    suite: Suite,
    /// The test programs; all if it is empty.
    names: Vec<&'a str>,
    is_quick: bool,
}

/// How many tests passed and failed, counted from the summaries of the test programs.
#[derive(Default, PartialEq)]
pub(crate) struct Tally {
    passed: u64,
    failed: u64,
}

impl Tally {
    /// Counts a line such as `test result: ok. 12 passed; 0 failed; 1 ignored; …`; other lines are ignored.
    pub(crate) fn see(&mut self, line: &str) {
        let Some(summary) = line.trim_start().strip_prefix("test result:") else {
            return;
        };
        let mut previous = "";
        for word in summary.split_whitespace() {
            match word.trim_end_matches(';') {
                "passed" => self.passed += previous.parse().unwrap_or(0),
                "failed" => self.failed += previous.parse().unwrap_or(0),
                _ => {}
            }
            previous = word;
        }
    }

    /// Adds the counts of another one.
    pub(crate) fn add(&mut self, other: &Tally) {
        self.passed += other.passed;
        self.failed += other.failed;
    }

    /// Counts a failure that no test has reported.
    pub(crate) fn at_least_one_failed(&mut self) {
        self.failed = self.failed.max(1);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} passed, {} failed", self.passed, self.failed)
    }
}

/// `test [--system] [--quick] [--tidy] [NAME...]`. Returns whether everything passed.
pub(crate) fn test(arguments: &[String]) -> Result<bool> {
    let has = |option| arguments.iter().any(|argument| argument == option);
    let suite = if has(SYSTEM) { Suite::System } else { Suite::All };
    let selection = Selection {
        suite,
        names: names(arguments, &[SYSTEM, QUICK, TIDY])?,
        is_quick: has(QUICK),
    };
    Ok(run(&selection, has(TIDY)))
}

/// `soak [NAME...]`. Returns whether everything passed.
pub(crate) fn soak(arguments: &[String]) -> Result<bool> {
    let selection = Selection {
        suite: Suite::Soak,
        names: names(arguments, &[])?,
        is_quick: false,
    };
    Ok(run(&selection, false))
}

/// `zookeeper [FILTER...]`. Returns whether everything passed.
pub(crate) fn zookeeper(arguments: &[String]) -> Result<bool> {
    let filters = names(arguments, &[])?;
    packages::ensure(packages::NETWORK)?;
    clients::zookeeper::install()?;
    // With a test among the targets, dependencies have the features that `cargo test` compiles them with.
    shell::must(&mut shell::cargo([
        "build",
        "--workspace",
        "--bin=mesoraft",
        "--test=system",
    ]))?;
    let programs = programs::build(&["--workspace", "--test=system"])?;
    let system = programs.first().context("the system tests were not built")?;
    let selected = system.select(&[&["--ignored"], &filters[..]].concat())?;
    let program = selected.iter().find(|it| it.is_named(ZOOKEEPER));
    let mut command = program.context("no test matches the selection")?.command();
    let mut tally = Tally::default();
    let passed = shell::watched(command.args(["--nocapture", "--test-threads=1"]), |line| {
        tally.see(line)
    })?;
    println!("{tally}");
    Ok(passed)
}

/// The arguments that are not among the `options`.
fn names<'a>(arguments: &'a [String], options: &[&str]) -> Result<Vec<&'a str>> {
    let names = arguments
        .iter()
        .map(String::as_str)
        .filter(|word| !options.contains(word));
    names
        .map(|name| {
            ensure!(!name.starts_with('-'), "unknown option '{name}'");
            Ok(name)
        })
        .collect()
}

fn run(selection: &Selection, with_lints: bool) -> bool {
    let start = Instant::now();
    let mut tally = Tally::default();
    let passed = run_tests(selection, &mut tally);
    let mut untidy = Vec::new();
    if with_lints {
        println!("the tests took {} s", start.elapsed().as_secs());
        let tidy;
        (tidy, untidy) = tidy::check();
        tally.passed += tidy;
        tally.failed += untidy.len() as u64;
    }
    let passed = passed.map(|passed| passed && untidy.is_empty());
    untidy.iter().for_each(Untidy::show);
    match &passed {
        Ok(true) => {}
        Ok(false) => println!("\nsome tests failed, see above"),
        Err(error) => println!("\nthe tests could not be completed: {error:#}"),
    }
    println!("took {} s", start.elapsed().as_secs());
    // A run that could not be completed is never a run without failures.
    if !matches!(passed, Ok(true)) {
        tally.at_least_one_failed();
    }
    println!("{tally}");
    matches!(passed, Ok(true))
}

/// Installs and builds what the tests run besides the product. Returns the variables that tell them where it is.
fn other_programs(selection: &Selection) -> Result<Vec<(&'static str, PathBuf)>> {
    if selection.suite == Suite::Soak {
        kube::build_for_specifications()?;
    }
    let clients = clients::install()?;
    packages::ensure(packages::GO)?;
    packages::ensure(packages::ZOOKEEPER_CLIENT)?;
    packages::ensure(packages::PACKAGING)?;
    packages::ensure(packages::SERVERS)?;
    packages::ensure(packages::NODES)?;
    packages::ensure(packages::NETWORK)?;
    packages::ensure(packages::CURL)?;
    packages::ensure(packages::JQ)?;
    packages::ensure(packages::STRACE)?;
    packages::ensure(packages::BROWSER)?;
    let mut variables = vec![
        ("MESORAFT_PYTHON", clients.python),
        ("MESORAFT_NODE_MODULES", clients.node_modules),
        ("MESORAFT_ZOOKEEPER", clients.zookeeper),
        ("MESORAFT_MESOS_GO", mesos_go::build()?),
    ];
    if !selection.is_quick {
        variables.extend([
            ("MESORAFT_SINGULARITY", clients::singularity::install()?),
            ("MESORAFT_TOIL_PYTHON", clients::toil::install()?),
            ("MESORAFT_KUBE", kube::build_for_nodes()?),
        ]);
    }
    Ok(variables)
}

/// Does `work` while the commands compile with what it leaves of the processors: downloads and clusters mostly wait.
fn while_compiling<T>(compilations: &[Command], work: impl FnOnce() -> Result<T>) -> Result<T> {
    std::thread::scope(|scope| {
        let compiler = scope.spawn(|| compilations.iter().try_for_each(|it| shell::must(&mut shell::nice(it))));
        let done = work();
        compiler
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        done
    })
}

fn run_tests(selection: &Selection, tally: &mut Tally) -> Result<bool> {
    let (suite, names) = (selection.suite, &selection.names);
    // The build of `cargo test --workspace`, with the binary that the clusters run.
    let workspace = shell::cargo(["test", "--workspace", "--no-run", "--quiet"]);
    let others = shell::cargo([&["test", "--no-run", "--quiet"], &OTHER_TARGETS[..]].concat());
    let mut environment = while_compiling(&[workspace, others], || other_programs(selection))?;
    environment.push(("MESORAFT_BIN", shell::target().join("debug/mesoraft")));
    let conditions = Conditions {
        at_once: AT_ONCE,
        limit: PROGRAM_LIMIT,
        threads: 1,
        environment,
    };
    let mut programs = Vec::new();
    for program in all_programs()? {
        programs.extend(program.select(&suite.filter(&program))?);
    }
    if selection.is_quick {
        slow::leave_out(&mut programs)?;
    }
    if !names.is_empty() {
        for name in names {
            ensure!(
                programs.iter().any(|it| it.is_named(name)),
                "no test of this suite is in a program named '{name}'"
            );
        }
        programs.retain(|program| names.iter().any(|name| program.is_named(name)));
        return run_programs(programs, conditions, tally);
    }
    let (mut passed, checks) = match suite {
        Suite::Soak => {
            programs.retain(|program| !program.is_named(ZOOKEEPER));
            (run_programs(programs, conditions, tally)?, vec![fuzz::bounded()?])
        }
        Suite::All | Suite::System => (
            while_compiling(&[simulate::compilation()], || run_programs(programs, conditions, tally))?,
            vec![planted::by_unit_tests()?, simulate::bounded(selection.is_quick)?],
        ),
    };
    for (held, broken) in checks {
        tally.passed += held;
        tally.failed += broken;
        passed &= broken == 0;
    }
    if suite == Suite::All {
        passed &= doctests(tally)?;
    }
    Ok(passed)
}

/// The programs of `cargo test --workspace`, and those that it does not build.
fn all_programs() -> Result<Vec<Program>> {
    let mut programs = programs::build(&["--workspace"])?;
    programs.extend(programs::build(&OTHER_TARGETS)?.into_iter().filter(|it| !it.is_default));
    Ok(programs)
}

fn run_programs(programs: Vec<Program>, conditions: Conditions, tally: &mut Tally) -> Result<bool> {
    let is_exclusive = |program: &Program| EXCLUSIVE.iter().any(|name| program.is_named(name));
    let (exclusive, programs): (Vec<_>, Vec<_>) = programs.into_iter().partition(is_exclusive);
    let (alone, mut others): (Vec<_>, Vec<_>) = programs.into_iter().partition(|it| it.is_named(MOSTLY_WAITING));
    // The longest begins first, so that nobody waits for it at the end; then the light ones, then the heavy ones.
    others.sort_by_key(|program| {
        let heavy = HEAVY.iter().position(|name| program.is_named(name));
        (!program.is_named(LONGEST), heavy)
    });
    let mut passed = programs::run(others, &conditions, tally)?;
    for program in exclusive {
        passed &= programs::run(vec![program], &conditions, tally)?;
    }
    Ok(programs::run(
        alone,
        &Conditions {
            threads: 6,
            ..conditions
        },
        tally,
    )? && passed)
}

/// The tests outside the package of cluster tests that are not ignored.
pub(crate) fn unit(tally: &mut Tally) -> Result<bool> {
    let mut programs = all_programs()?;
    programs.retain(|program| !program.is_in(CLUSTER_FOLDER));
    let conditions = Conditions {
        at_once: AT_ONCE,
        limit: PROGRAM_LIMIT,
        threads: 2,
        environment: Vec::new(),
    };
    Ok(programs::run(programs, &conditions, tally)? & doctests(tally)?)
}

fn doctests(tally: &mut Tally) -> Result<bool> {
    let mut command = shell::cargo(["test", "--workspace", "--doc", "--quiet"]);
    shell::watched(&mut command, |line| tally.see(line))
}

#[cfg(test)]
mod tests {
    use super::Tally;

    #[test]
    fn summaries_of_several_test_programs_add_up() {
        let mut tally = Tally::default();
        tally.see("running 3 tests");
        tally.see("test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s");
        tally.see("test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 0 filtered out");
        tally.see("test failed_is_only_a_word ... ok");
        assert_eq!(tally.to_string(), "14 passed, 3 failed");
    }
}
