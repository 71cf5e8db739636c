//! The fuzzer: libFuzzer, guided by coverage, built with the stable toolchain.
//!
//! The flags are those of `cargo fuzz run --sanitizer none`: LLVM's coverage can be switched on without a nightly compiler, its
//! sanitizers cannot. They would find little here: the product has no unsafe code.

use std::fs::File;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{packages, shell};

/// The workspace of the fuzzer.
const FOLDER: &str = "tests/fuzz";
/// Its programs.
const TARGETS: [&str; 8] = [
    "libprocess_requests",
    "detection_sessions",
    "zookeeper_requests",
    "enrollment_calls",
    "authentication_sessions",
    "agent_messages",
    "scheduler_calls",
    "stored_bytes",
];
/// Seconds of all targets together in the soak tests; each processor takes one target at a time.
const SECONDS: u64 = 60;
/// Memory that an input may take, in megabytes; a tenth of it is normal.
const MEMORY: u64 = 1024;
/// Seconds that a single input may take.
const INPUT_SECONDS: u64 = 10;
/// What makes the compiler count which code an input reaches.
const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1";

/// Where the soak tests begin, so that they do the same each time; 0 begins anywhere.
const SEED: u32 = 1;

/// The profile of the soak tests, and that of longer runs.
const BOUNDED_PROFILE: &str = "bounded";
const PROFILE: &str = "release";

/// The run of the soak tests: how many targets passed and failed.
pub(crate) fn bounded() -> Result<(u64, u64)> {
    run(BOUNDED_PROFILE, &TARGETS, SECONDS, SEED)
}

/// `fuzz [--seconds N] [TARGET…]`. Returns whether nothing was found.
pub(crate) fn fuzz(arguments: &[String]) -> Result<bool> {
    let mut seconds = SECONDS;
    let mut targets = Vec::new();
    let mut rest = arguments.iter().map(String::as_str);
    while let Some(argument) = rest.next() {
        let value = match argument {
            "--seconds" => rest.next(),
            _ => argument.strip_prefix("--seconds="),
        };
        if let Some(value) = value {
            seconds = value
                .parse()
                .with_context(|| format!("--seconds: '{value}' is no number"))?;
        } else if let Some(target) = TARGETS.into_iter().find(|target| *target == argument) {
            targets.push(target);
        } else {
            bail!(
                "there is no target '{argument}': expected one of {}",
                TARGETS.join(", ")
            );
        }
    }
    let targets = if targets.is_empty() { &TARGETS[..] } else { &targets };
    Ok(run(PROFILE, targets, seconds, 0)?.1 == 0)
}

fn run(profile: &str, targets: &[&str], seconds: u64, seed: u32) -> Result<(u64, u64)> {
    let programs = target().join(host()?).join(profile);
    shell::must(&mut compilation_in(profile)?)?;
    let (programs, seconds) = (&programs, (seconds / targets.len() as u64).max(1));
    let mut failed = 0;
    for together in targets.chunks(std::thread::available_parallelism()?.get()) {
        failed += std::thread::scope(|scope| {
            let start = |name| scope.spawn(move || look(name, programs, seconds, seed));
            let looking: Vec<_> = together.iter().copied().map(start).collect();
            let verdicts = looking
                .into_iter()
                .map(|looking| looking.join().unwrap_or_else(|panic| resume_unwind(panic)));
            verdicts.map(|passed| Ok(u64::from(!passed?))).sum::<Result<u64>>()
        })?;
    }
    Ok((targets.len() as u64 - failed, failed))
}

fn compilation_in(profile: &str) -> Result<Command> {
    packages::ensure(packages::CPP)?;
    Ok(cargo(&["build", "--profile", profile, "--quiet", "--target", &host()?]))
}

/// Cargo in the workspace of the fuzzer, with its flags.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = shell::cargo(arguments);
    command
        .current_dir(folder())
        .env("CARGO_TARGET_DIR", target())
        .env("RUSTFLAGS", FLAGS);
    command
}

/// Clippy in that workspace. It checks the product's crates once more for seven one-line programs, so one shard of the system tests
/// runs it instead of the lints. Returns how many checks passed and failed.
pub(crate) fn clippy() -> Result<(u64, u64)> {
    packages::ensure(packages::CPP)?;
    let mut command = shell::cargo(["clippy", "--", "-D", "warnings"]);
    // Without the coverage flags and in the shared target folder, most dependencies are checked already.
    command.current_dir(folder()).env("CARGO_TARGET_DIR", shell::target());
    let passed = shell::succeeds(&mut command)?;
    Ok((passed.into(), (!passed).into()))
}

/// Fuzzes one target. What it learns stays below `target/`; what breaks it is left there, to be added to `tests/fuzz/regressions/`.
fn look(name: &str, programs: &Path, seconds: u64, seed: u32) -> Result<bool> {
    let learned = target().join("corpus").join(name);
    let broken = target().join("found").join(name);
    for folder in [&learned, &broken] {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    }
    let mut command = Command::new(programs.join(name));
    command.arg(&learned);
    let kept = ["corpus", "regressions"].map(|kind| folder().join(kind).join(name));
    command.args(kept.iter().filter(|folder| folder.exists()));
    command.args([
        format!("-seed={seed}"),
        format!("-max_total_time={seconds}"),
        format!("-rss_limit_mb={MEMORY}"),
        format!("-timeout={INPUT_SECONDS}"),
        format!("-artifact_prefix={}/", broken.display()),
        "-print_final_stats=1".to_owned(),
    ]);
    // It says much, which nobody needs while nothing is found.
    let said = target().join(format!("{name}.txt"));
    let file = File::create(&said).with_context(|| format!("cannot create {}", said.display()))?;
    let passed = shell::succeeds(command.stdout(file.try_clone()?).stderr(file))?;
    let text = std::fs::read(&said).with_context(|| format!("cannot read {}", said.display()))?;
    let text = String::from_utf8_lossy(&text);
    let is_shown = |line: &&str| !passed || line.starts_with("stat::number_of_executed_units");
    let shown: Vec<&str> = text.lines().filter(is_shown).collect();
    println!("{name}: {}", shown.join("\n"));
    Ok(passed)
}

fn folder() -> PathBuf {
    shell::root().join(FOLDER)
}

fn target() -> PathBuf {
    shell::target().join("fuzz")
}

/// The triple of this machine. Naming it keeps the flags away from build scripts.
fn host() -> Result<String> {
    let version = shell::output(Command::new("rustc").arg("-vV"))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("rustc does not say its host")
}
