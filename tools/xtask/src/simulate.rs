//! The seeded simulation. tokio schedules tasks by a seed only if it is compiled with `--cfg tokio_unstable`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::shards::Part;
use crate::shell;

/// As fast as a release, with every assertion. Tests use the `dev` profile, because for them compiling takes longer than running.
const PROFILE: &str = "simulation";
/// Always the same seeds, so that a failure is one of the change; fewer on a slow machine, and more if a guarantee needs them.
const SEEDS: &[&str] = &["--seed=1", "--seeds=60", "--minutes=3", "--exercise-all"];
/// Seeds that have found faults of the product or a checker. A change of the plans gives them other meanings.
const REGRESSIONS: &[u64] = &[
    426, 548, 569, 753, 1367, 1923, 2091, 2288, 2625, 3402, 4287, 5631, 6223, 6454, 8236, 10134, 11798, 12580, 12667,
    12671, 14901, 15241, 17228, 17408, 17541, 17923, 22538, 23808, 30876, 31690, 31820, 32766, 34607, 35357, 39129,
    46072,
];
/// Planted bugs that few seeds find, and how many seeds they get. The simulator knows the faults for those of a guarantee.
const CHEAP_BUGS: &[&str] = &[
    "purge-too-much",
    "snapshot-claims-less",
    "snapshot-skips-task",
    "nondeterministic-apply",
    "send-before-commit",
    "update-before-commit",
    "acknowledge-for-framework",
    "task-update-dropped",
    "reuse-offer-id",
    "reply-to-wrong-caller",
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
    "agent-process-left",
    "agent-task-restarted",
    "partial-leader-stays",
    "partial-blind-status",
    "partial-hasty-handover",
    "partial-outage-ignored",
    "acknowledge-before-sync",
    "stale-read",
    "repair-older-image-trusted",
    "repair-histories-ignored",
    "restore-served-in-part",
    "restore-yields",
    "status-ignores-split",
    "ids-repeat",
    "promote-beside-dead-voter",
    "transfer-to-dead-voter",
];
const CHEAP_SEEDS: &[&str] = &["--seeds-max=200"];
/// Planted bugs that few seeds of certain faults find. A first seed only shortens the search.
const BUGS_OF_FAULTS: &[(&str, &str)] = &[
    ("apply-twice", "--faults=kill,snapshot --seed=79"),
    ("forget-vote", "--faults=disk-lost,kill,transfer,stop"),
    ("cut-damaged-log", "--faults=corrupt,kill,snapshot"),
    ("unfenced-operation", "--faults=transfer --seed=109"),
    ("snapshot-not-synced", "--faults=disk-lost,snapshot"),
    ("wiped-votes", "--faults=wipe,reset"),
    ("truncate-too-much", "--faults=partition,kill"),
    ("skip-term-check", "--faults=pause,partition,transfer"),
    ("fixed-timers", "--seed=191"),
    ("repair-recovering-votes", "--faults=wipe,partition,kill"),
    ("repair-no-fence", "--faults=unmounted-volume,partition"),
    ("repair-fills-by-index", "--faults=damaged-entries,partition --seed=194"),
    ("repair-needs-leader", "--faults=damaged-entries,snapshot,reset"),
    ("repair-hashes-ignored", "--faults=flipped-memory,reset"),
    ("old-offer-honoured", "--faults=kill,transfer"),
    ("agent-kill-ignored", "--seed=1010"),
    ("partial-no-forwarding", "--seed=224"),
    ("partial-small-probes", "--seed=1979"),
    ("repair-limits-restarts", "--faults=flipped-memory,snapshot"),
    ("learner-needs-join", "--faults=replace-all-masters,wipe"),
    ("client-leaves-restore", "--faults=forgotten-process"),
];
/// What the simulator can do by name; anything else is meant for `many`.
const COMMANDS: [&str; 4] = ["run", "many", "planted", "summary"];

/// The fixed set has the simulator's own tests and the seeds, and the shards share the injected bugs. Returns how many checks passed
/// and failed.
pub(crate) fn bounded(parts: &[Part]) -> Result<(u64, u64)> {
    shell::must(&mut cargo("build"))?;
    let simulator = || Command::new(target().join("debug/simulate"));
    let mut results = Vec::new();
    if parts.contains(&Part::Fixed) {
        // A run draws random numbers and task ids that belong to the whole process.
        results.push(shell::succeeds(cargo("test").args(["--", "--test-threads=1"]))?);
        results.push(shell::succeeds(simulator().arg("many").args(SEEDS))?);
        for seed in REGRESSIONS {
            results.push(shell::succeeds(simulator().args([
                "many",
                "--seeds=1",
                &format!("--seed={seed}"),
            ]))?);
        }
    }
    let bugs = CHEAP_BUGS.iter().map(|bug| vec![*bug]);
    let bugs = bugs.chain(
        BUGS_OF_FAULTS
            .iter()
            .map(|(bug, flags)| flags.split(' ').chain([*bug]).collect()),
    );
    for (_, bug) in bugs
        .enumerate()
        .filter(|(index, _)| parts.contains(&Part::spread(*index)))
    {
        results.push(shell::succeeds(simulator().arg("planted").args(CHEAP_SEEDS).args(bug))?);
    }
    let passed = results.iter().filter(|passed| **passed).count() as u64;
    Ok((passed, results.len() as u64 - passed))
}

/// If everything is compiled with the flag, as in CI, the simulator shares the build of the tests.
fn target() -> PathBuf {
    match cfg!(tokio_unstable) {
        true => shell::target(),
        false => shell::target().join("simulation"),
    }
}

fn cargo(verb: &str) -> Command {
    let mut command = shell::cargo([verb, "--quiet", "--workspace", "--bin=simulate"]);
    if cfg!(tokio_unstable) {
        // Without its dependencies among the targets, cargo would compile those of build scripts, and all their dependents, again.
        command.arg("--bin=mesoraft");
    } else {
        command.env("CARGO_TARGET_DIR", target());
        command.env("CARGO_ENCODED_RUSTFLAGS", "--cfg=tokio_unstable");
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
    shell::must(cargo("build").args(["--profile", PROFILE]))?;
    let program = target().join(PROFILE).join("simulate");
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
