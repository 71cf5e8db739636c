//! Runs the tests, including those that `cargo test` ignores, after installing what they need.
//!
//! The last line is always `N passed, N failed`.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::programs::{self, CLUSTER_FOLDER, Conditions, Program};
use crate::shards::{self, Part};
use crate::tidy::Untidy;
use crate::{clients, fuzz, hosts, packages, planted, requirements, shell, simulate, tidy};

/// Asks for the linters, too.
const TIDY: &str = "--tidy";
/// Selects [`Suite::System`].
const SYSTEM: &str = "--system";
/// Selects [`Part::Fixed`].
const QUICK: &str = "--quick";
/// Selects a [`Part::Shard`].
const SHARD: &str = "--shard=";
/// Runs [`rest`].
const REST: &str = "--rest";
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
/// The programs whose tests wait for slow links, disks and timeouts, and so run several at a time. Their masters keep two cores
/// busy, so they run alone.
const MOSTLY_WAITING: [&str; 2] = ["availability", "histories"];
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
    /// Test programs, or prefixes of test names that contain `::`; all if it is empty.
    names: Vec<&'a str>,
    parts: Vec<Part>,
}

impl Selection<'_> {
    fn programs(&self) -> Result<Vec<Program>> {
        let mut programs = Vec::new();
        for program in all_programs()? {
            programs.extend(program.select(&self.suite.filter(&program))?);
        }
        if self.suite != Suite::Soak {
            shards::check(&Program::tests(&programs))?;
        } else if self.names.is_empty() {
            programs.retain(|program| !program.is_named(ZOOKEEPER));
        }
        let narrow = |names: &[&str]| {
            Vec::from_iter(programs.iter().filter_map(|program| {
                program.only(|test| {
                    let is_named =
                        |name: &&str| program.is_named(name) || (name.contains("::") && test.starts_with(name));
                    self.parts.contains(&Part::of(test)) && (names.is_empty() || names.iter().any(is_named))
                })
            }))
        };
        for name in &self.names {
            ensure!(!narrow(&[name]).is_empty(), "no selected test matches '{name}'");
        }
        Ok(narrow(&self.names))
    }
}

/// How many tests passed and failed, counted from the summaries of the test programs.
#[derive(Default, PartialEq)]
pub(crate) struct Tally {
    passed: u64,
    failed: u64,
    /// The end of the output of each program that failed.
    pub(crate) recaps: Vec<String>,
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

/// `test [--rest | --system] [--quick] [--shard=N] [--tidy] [NAME...]`. Returns whether everything passed.
pub(crate) fn test(arguments: &[String]) -> Result<bool> {
    let has = |option| arguments.iter().any(|argument| argument == option);
    if has(REST) {
        ensure!(arguments.len() == 1, "{REST} takes no other arguments");
        return Ok(run(rest, false));
    }
    let (shards, others): (Vec<_>, Vec<_>) = arguments.iter().cloned().partition(|it| it.starts_with(SHARD));
    let mut parts = Vec::from_iter(has(QUICK).then_some(Part::Fixed));
    for shard in shards {
        parts.push(Part::shard(&shard[SHARD.len()..])?);
    }
    let selection = Selection {
        suite: if has(SYSTEM) { Suite::System } else { Suite::All },
        names: names(&others, &[SYSTEM, QUICK, TIDY])?,
        parts: if parts.is_empty() { Part::all() } else { parts },
    };
    println!("selected: {:?}", selection.parts);
    Ok(run(|tally| run_tests(&selection, tally), has(TIDY)))
}

/// `soak [NAME...]`. Returns whether everything passed.
pub(crate) fn soak(arguments: &[String]) -> Result<bool> {
    let selection = Selection {
        suite: Suite::Soak,
        names: names(arguments, &[])?,
        parts: Part::all(),
    };
    Ok(run(|tally| run_tests(&selection, tally), false))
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

fn run(tests: impl FnOnce(&mut Tally) -> Result<bool>, with_lints: bool) -> bool {
    let start = Instant::now();
    let mut tally = Tally::default();
    let passed = tests(&mut tally);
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
    tally.recaps.iter().for_each(|recap| println!("\n{recap}"));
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

/// What `cargo test --workspace` adds to the core suite. With `--exclude`, cargo would select other features and compile it all again.
fn rest(tally: &mut Tally) -> Result<bool> {
    let core = programs::build(&["--no-default-features"])?;
    let mut programs = programs::build(&["--workspace"])?;
    programs.retain(|program| !core.contains(program));
    programs::check_shared_build()?;
    let as_cargo = Conditions {
        at_once: 1,
        limit: PROGRAM_LIMIT,
        threads: 4,
        environment: Vec::new(),
    };
    Ok(programs::run(programs, &as_cargo, tally)? & doctests(tally)?)
}

fn run_tests(selection: &Selection, tally: &mut Tally) -> Result<bool> {
    let (suite, parts, programs) = (selection.suite, &selection.parts, selection.programs()?);
    let mut environment = requirements::install(&Program::tests(&programs))?;
    environment.push(("MESORAFT_BIN", shell::target().join("debug/mesoraft")));
    let conditions = Conditions {
        at_once: AT_ONCE,
        limit: PROGRAM_LIMIT,
        threads: 1,
        environment,
    };
    let mut passed = run_programs(programs, conditions, tally)?;
    if !selection.names.is_empty() {
        return Ok(passed);
    }
    let mut checks = Vec::new();
    if suite == Suite::Soak {
        checks.push(fuzz::bounded()?);
    } else {
        checks.push(simulate::bounded(parts)?);
        checks.extend(parts.contains(&Part::Fixed).then(planted::by_unit_tests).transpose()?);
        checks.extend(parts.contains(&Part::Shard(7)).then(fuzz::clippy).transpose()?);
    }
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
    let (alone, mut others): (Vec<_>, Vec<_>) = programs
        .into_iter()
        .partition(|it| MOSTLY_WAITING.iter().any(|name| it.is_named(name)));
    // The longest begins first, so that nobody waits for it at the end; then the light ones, then the heavy ones.
    others.sort_by_key(|program| {
        let heavy = HEAVY.iter().position(|name| program.is_named(name));
        (!program.is_named(LONGEST), heavy)
    });
    let mut passed = programs::run(others, &conditions, tally)?;
    // Together, the long tests of `kubernetes_clusters` take several times the limit of a program.
    for program in exclusive.iter().flat_map(Program::one_per_test) {
        passed &= programs::run(vec![program], &conditions, tally)?;
    }
    Ok(programs::run(
        alone,
        &Conditions {
            at_once: 1,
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
    // Only their names contain this. `--doc` would also run rustdoc for each crate with `doctest = false`.
    let mut command = shell::cargo(["test", "--workspace", "--quiet", "--", "(line"]);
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
