//! The seeded simulation, which is a workspace of its own because it is built with flags of its own.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{shell, slow};

/// The folder of that workspace.
const FOLDER: &str = "chaos/simulation";
/// Its profile: as fast as a release, with every assertion.
const PROFILE: &str = "simulation";
/// The profile of the tests and lints, for which compiling takes longer than running.
const BOUNDED_PROFILE: &str = "bounded";
/// Always the same seeds, so that a failure is one of the change; fewer on a slow machine.
const SEEDS: &[&str] = &["--seed=2001", "--seeds=300", "--minutes=1"];
/// The same with real agents and an operator.
const LIFECYCLE_SEEDS: &[&str] = &["--seed=1000000", "--seeds=600", "--minutes=1"];
/// Planted bugs that few seeds find, and how many seeds they get.
const CHEAP_BUGS: &[&str] = &[
    "snapshot-not-synced",
    "truncate-too-much",
    "purge-too-much",
    "snapshot-claims-less",
    "snapshot-skips-task",
    "skip-term-check",
    "wiped-votes",
    "nondeterministic-apply",
    "send-before-commit",
    "update-before-commit",
    "acknowledge-for-framework",
    "task-update-dropped",
    "reuse-offer-id",
    "old-offer-honoured",
    "reply-to-wrong-caller",
    "fixed-timers",
    "zk-local-sync",
    "zk-read-overtakes-write",
    "zk-version-ignored",
    "zk-sequence-reused",
    "zk-ephemeral-survives",
    "zk-orphan-never-expires",
    "zk-reader-expires",
    "zk-event-lost",
    "zk-missed-change-ignored",
    "agent-shutdown-outlives",
    "agent-exit-unreported",
    "agent-executor-unreported",
    "agent-volume-wiped",
    "agent-kill-ignored",
    "agent-process-left",
    "agent-task-restarted",
];
const CHEAP_SEEDS: &[&str] = &["--seeds-max=200"];
/// Planted bugs that few seeds of certain faults find.
const BUGS_OF_FAULTS: &[(&str, &str)] = &[
    ("acknowledge-before-sync", "--faults=disk-lost"),
    ("apply-twice", "--faults=kill,snapshot"),
    ("stale-read", "--faults=pause,partition"),
    ("forget-vote", "--faults=disk-lost,kill,transfer,stop"),
    ("cut-damaged-log", "--faults=corrupt,kill,snapshot"),
    ("zk-resend-applied", "--faults=kill,transfer,stop"),
];
/// What the simulator can do by name; anything else is meant for `many`.
const COMMANDS: [&str; 4] = ["run", "many", "planted", "summary"];

/// What the tests of every change run: some minutes of seeds, always the same ones, and the planted
/// bugs that few seeds find. Returns how many of these checks passed and failed.
pub(crate) fn bounded(is_quick: bool) -> Result<(u64, u64)> {
    let program = build(BOUNDED_PROFILE)?;
    let unit = shell::succeeds(&mut cargo(&["test", "--quiet", "--profile", BOUNDED_PROFILE]))?;
    let seeds = shell::succeeds(Command::new(&program).arg("many").args(SEEDS))?;
    let lifecycle = shell::succeeds(Command::new(&program).arg("many").args(LIFECYCLE_SEEDS))?;
    let is_wanted = |bug: &str| !(is_quick && slow::leaves_out_bug(bug));
    let bugs = CHEAP_BUGS.iter().filter(|bug| is_wanted(bug));
    let mut planted = shell::succeeds(Command::new(&program).arg("planted").args(CHEAP_SEEDS).args(bugs))?;
    for (bug, faults) in BUGS_OF_FAULTS.iter().filter(|(bug, _)| is_wanted(bug)) {
        let mut command = Command::new(&program);
        planted &= shell::succeeds(command.arg("planted").args(CHEAP_SEEDS).args([bug, faults]))?;
    }
    let results = [unit, seeds, lifecycle, planted];
    let passed = results.iter().filter(|passed| **passed).count() as u64;
    Ok((passed, results.len() as u64 - passed))
}

/// Clippy in that workspace.
pub(crate) fn clippy() -> [Command; 2] {
    ["--bins", "--tests"].map(|targets| shell::linting(cargo(&["rustc", "--profile", BOUNDED_PROFILE, targets])))
}

/// Compiles all that [`bounded`] runs.
pub(crate) fn compilation() -> Command {
    cargo(&["build", "--quiet", "--all-targets", "--profile", BOUNDED_PROFILE])
}

/// Builds the simulator and says where it is.
fn build(profile: &str) -> Result<PathBuf> {
    shell::must(&mut cargo(&["build", "--quiet", "--profile", profile]))?;
    Ok(target().join(profile).join("simulate"))
}

fn target() -> PathBuf {
    shell::target().join("simulation")
}

/// Cargo in that workspace.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = shell::cargo(arguments);
    command
        .current_dir(shell::root().join(FOLDER))
        .env("CARGO_TARGET_DIR", target());
    // A variable would silently take the place of the flags in the folder's own configuration.
    for variable in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_RUSTFLAGS"] {
        command.env_remove(variable);
    }
    command
}

/// Builds the simulator and hands it the arguments. Ends this process with its exit code: 0 held, 1 a rule was broken,
/// 2 the arguments make no sense, 3 the simulation itself failed or a checker gave up.
pub(crate) fn simulate(arguments: &[String]) -> Result<bool> {
    if arguments.is_empty() {
        bail!(
            "say how many: cargo xtask simulate --seeds=1000 [--seed=1] [--minutes=5], or one: cargo xtask simulate run --seed=1"
        );
    }
    let program = build(PROFILE)?;
    let mut command = Command::new(&program);
    let named = arguments
        .first()
        .is_some_and(|first| COMMANDS.contains(&first.as_str()));
    if !named {
        command.arg("many");
    }
    command.args(arguments);
    let status = command
        .status()
        .with_context(|| format!("cannot start {}", program.display()))?;
    match status.code() {
        Some(0) => Ok(true),
        Some(code) => std::process::exit(code),
        None => bail!("the simulator was killed: {status}"),
    }
}
