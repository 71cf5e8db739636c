//! Every test: unit tests of all crates, whole clusters of real processes with real clients, and some minutes of simulation.
//!
//! The last line is always `N passed, N failed`.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::programs::{self, Conditions, Program};
use crate::tidy::Untidy;
use crate::{clients, fuzz, kube, mesos_go, packages, planted, shell, simulate, tidy};

/// Asks for the linters, too.
const TIDY: &str = "--tidy";
/// The package whose tests start whole clusters.
const CLUSTER_PACKAGE: &str = "cluster-tests";
/// Its folder.
const CLUSTER_FOLDER: &str = "tests";
/// Test programs at the same time: they mostly wait for clusters, whose timers bear a busy machine.
const AT_ONCE: usize = 3;
/// The test program that takes longest.
const LONGEST: &str = "kubernetes_nodes";
/// The program whose tests wait for slow links and disks, and so run several at a time. Their masters keep two cores busy, so it runs alone.
const MOSTLY_WAITING: &str = "availability";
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

/// How many tests passed and failed, counted from the summaries of the test programs.
#[derive(Default)]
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

/// Runs all tests, or with a name only the cluster test file of that name. With `--tidy` it also looks whether the sources are tidy; what
/// is not counts as failed, and is shown at the end. Returns whether everything passed.
pub(crate) fn test(arguments: &[String]) -> Result<bool> {
    let start = Instant::now();
    let mut tally = Tally::default();
    let (options, names): (Vec<&str>, Vec<&str>) = arguments
        .iter()
        .map(String::as_str)
        .partition(|argument| argument.starts_with("--"));
    ensure!(
        matches!(options[..], [] | [TIDY]),
        "expected [{TIDY}] [NAME], not '{}'",
        arguments.join(" ")
    );
    if names.is_empty() {
        shell::compile_once();
    }
    let passed = everything(names.first().copied(), &mut tally);
    let mut untidy = Vec::new();
    if options.contains(&TIDY) {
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
    Ok(matches!(passed, Ok(true)))
}

/// Installs and builds what the tests run besides the product. Returns the variables that tell them where it is.
fn other_programs() -> Result<Vec<(&'static str, PathBuf)>> {
    let clients = clients::install()?;
    packages::ensure(packages::GO)?;
    packages::ensure(packages::ZOOKEEPER_CLIENT)?;
    packages::ensure(packages::PACKAGING)?;
    packages::ensure(packages::SERVERS)?;
    packages::ensure(packages::NETWORK)?;
    packages::ensure(packages::CURL)?;
    packages::ensure(packages::BROWSER)?;
    Ok(vec![
        ("MESORAFT_PYTHON", clients.python),
        ("MESORAFT_NODE_MODULES", clients.node_modules),
        ("MESORAFT_SINGULARITY", clients.singularity),
        ("MESORAFT_MESOS_GO", mesos_go::build()?),
        ("MESORAFT_KUBE", kube::build_for_nodes()?),
    ])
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

fn everything(only: Option<&str>, tally: &mut Tally) -> Result<bool> {
    // Everything in one go, so that each dependency is compiled once, with the features of the whole workspace. It also
    // makes the binary that the clusters run.
    let workspace = shell::cargo(["build", "--workspace", planted::FEATURE, "--tests", "--bin=mesoraft"]);
    let mut environment = while_compiling(&[workspace], other_programs)?;
    environment.push(("MESORAFT_BIN", shell::target().join("debug/mesoraft")));
    let clusters = Conditions {
        at_once: AT_ONCE,
        limit: PROGRAM_LIMIT,
        arguments: |program| match program.is_named(MOSTLY_WAITING) {
            true => &["--test-threads=6", "--show-output"],
            false => &["--test-threads=1", "--show-output"],
        },
        environment,
    };
    if let Some(name) = only {
        let mut named = programs::build(&["--workspace", planted::FEATURE, "--test", name])?;
        named.retain(|program| program.is_in(CLUSTER_FOLDER));
        ensure!(!named.is_empty(), "there is no file of cluster tests called {name}");
        return programs::run(named, &clusters, tally);
    }
    let (of_clusters, others) = programs::build(&["--workspace", planted::FEATURE, "--tests"])?
        .into_iter()
        .partition(|program| program.is_in(CLUSTER_FOLDER));
    // The longest begins first, so that nobody waits for it at the end; then the light ones, then the heavy ones.
    let of_clusters: Vec<Program> = of_clusters;
    let (alone, mut of_clusters): (Vec<Program>, Vec<Program>) = of_clusters
        .into_iter()
        .partition(|program| program.is_named(MOSTLY_WAITING));
    of_clusters.sort_by_key(|program| {
        let heavy = HEAVY.iter().position(|name| program.is_named(name));
        (!program.is_named(LONGEST), heavy)
    });
    // The fuzzer first: it ends with one crate on one processor, and the clusters have a use for the other.
    let compilations = [fuzz::compilation()?, simulate::compilation()];
    let mut passed = while_compiling(&compilations, || {
        Ok(without_clusters(others, tally)?
            & programs::run(of_clusters, &clusters, tally)?
            & programs::run(alone, &clusters, tally)?)
    })?;
    for (held, broken) in [planted::by_unit_tests()?, simulate::bounded()?, fuzz::bounded()?] {
        tally.passed += held;
        tally.failed += broken;
        passed &= broken == 0;
    }
    Ok(passed)
}

/// The tests of every crate that need no cluster.
pub(crate) fn unit(tally: &mut Tally) -> Result<bool> {
    let selection = ["--workspace", planted::FEATURE, "--tests", "--exclude", CLUSTER_PACKAGE];
    without_clusters(programs::build(&selection)?, tally)
}

fn without_clusters(programs: Vec<Program>, tally: &mut Tally) -> Result<bool> {
    let conditions = Conditions {
        at_once: AT_ONCE,
        limit: PROGRAM_LIMIT,
        arguments: |_| &["--show-output"],
        environment: Vec::new(),
    };
    let passed = programs::run(programs, &conditions, tally)?;
    let mut examples = shell::cargo(["test", "--workspace", planted::FEATURE, "--doc", "--quiet"]);
    Ok(shell::watched(&mut examples, |line| tally.see(line))? && passed)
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
