//! Test programs: which there are, and running them side by side, each within its time.
//!
//! `cargo test` runs one after the other and waits for each as long as it takes. Most of ours wait for clusters, so that
//! several at once end sooner; and one that hangs must neither hold up the others nor go unnamed. What a program
//! prints is kept in a file, and shown when it has failed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::shell;
use crate::test::Tally;

/// Between two looks at the running programs.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// Marks everything that a program has started, so that it can be ended with it.
const MARK: &str = "MESORAFT_TEST_PROGRAM";
/// How much of a failure is repeated at the end, which is all that a truncated CI log shows.
const RECAP_LINES: usize = 50;
/// Precede the names of the selected tests.
const SELECTION_FLAGS: [&str; 2] = ["--include-ignored", "--exact"];

/// The folder of the package whose tests start whole clusters.
pub(crate) const CLUSTER_FOLDER: &str = "tests";

/// One test program, built, or one module of the cluster tests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Program {
    /// Package and target, such as `libprocess port`.
    name: String,
    path: PathBuf,
    /// The folder of its package, in which `cargo test` runs it too.
    folder: PathBuf,
    /// Whether `cargo test --workspace` runs it.
    pub(crate) is_default: bool,
    /// The arguments that select its tests.
    selection: Vec<String>,
}

impl Program {
    /// Runs its tests as `cargo test` would.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.selection);
        command
            .current_dir(&self.folder)
            .env("CARGO_MANIFEST_DIR", &self.folder);
        command
    }

    /// The tests that libtest's arguments select. Each module of the cluster tests becomes a program of its own, so that
    /// it can be named and scheduled.
    pub(crate) fn select(&self, filter: &[&str]) -> Result<Vec<Program>> {
        let listed = shell::output(self.command().args(["--list", "--format=terse"]).args(filter))?;
        let has_modules = self.is_in(CLUSTER_FOLDER) && (self.is_named("default") || self.is_named("system"));
        let mut parts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
            let name = match test.split_once("::") {
                Some((module, _)) if has_modules => format!("{CLUSTER_FOLDER} {module}"),
                _ => self.name.clone(),
            };
            let flags = || SELECTION_FLAGS.map(str::to_owned).to_vec();
            parts.entry(name).or_insert_with(flags).push(test.to_owned());
        }
        let part = |(name, selection)| Program {
            name,
            selection,
            ..self.clone()
        };
        Ok(parts.into_iter().map(part).collect())
    }

    /// The names of the tests in the results of [`Program::select`].
    pub(crate) fn tests(programs: &[Program]) -> Vec<&str> {
        let names = programs
            .iter()
            .flat_map(|program| &program.selection[SELECTION_FLAGS.len()..]);
        names.map(String::as_str).collect()
    }

    /// Narrows a result of [`Program::select`]; `None` if no test remains, because without names it would run all.
    pub(crate) fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Option<Program> {
        let mut program = self.clone();
        program
            .selection
            .retain(|word| SELECTION_FLAGS.contains(&word.as_str()) || is_wanted(word));
        (program.selection != SELECTION_FLAGS).then_some(program)
    }

    /// Splits a result of [`Program::select`], so that each test has its own time limit and output file.
    pub(crate) fn one_per_test(&self) -> Vec<Program> {
        let single = |test: &str| {
            Some(Program {
                name: test.to_owned(),
                ..self.only(|other| other == test)?
            })
        };
        let tests = Program::tests(std::slice::from_ref(self));
        tests.into_iter().filter_map(single).collect()
    }

    /// Whether it is of this test file.
    pub(crate) fn is_named(&self, target: &str) -> bool {
        self.name.split(' ').next_back() == Some(target)
    }

    /// Whether its package is the one in that folder of the workspace.
    pub(crate) fn is_in(&self, folder: &str) -> bool {
        self.folder == shell::root().join(folder)
    }
}

/// How programs are run.
pub(crate) struct Conditions {
    /// Programs at the same time.
    pub(crate) at_once: usize,
    /// A program that has not ended by then is killed and counts as failed.
    pub(crate) limit: Duration,
    /// Tests at the same time in each program.
    pub(crate) threads: usize,
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
}

impl Program {
    /// Runs the one test of that name with a variable of the environment. Returns whether it passed; a test that does not end
    /// in time has not.
    ///
    /// Errors: there is no such test, or the program cannot be run.
    pub(crate) fn passes(&self, test: &str, variable: (&str, &str), limit: Duration) -> Result<bool> {
        let output = shell::target().join("test-output").join("one-test.txt");
        let folder = output.parent().context("the path was made of two parts")?;
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let file = File::create(&output).with_context(|| format!("cannot create {}", output.display()))?;
        let mut child = self
            .command()
            .args(["--exact", test])
            .env(variable.0, variable.1)
            .env(MARK, &output)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("cannot start {}", self.path.display()))?;
        let started = Instant::now();
        let status = loop {
            match child.try_wait()? {
                Some(status) => break Some(status),
                None if started.elapsed() >= limit => {
                    end_everything(&mut child, &output)?;
                    break None;
                }
                None => sleep(LOOK_AGAIN),
            }
        };
        let said = fs::read_to_string(&output).with_context(|| format!("cannot read {}", output.display()))?;
        if !said.contains("running 1 test") {
            bail!("{} has no test {test}; it printed:\n{said}", self.name);
        }
        Ok(status.is_some_and(|status| status.success()))
    }
}

/// Builds the test programs of the packages that `selection`, arguments of `cargo test`, names.
pub(crate) fn build(selection: &[&str]) -> Result<Vec<Program>> {
    let messages = compile(&[&["test", "--no-run"], selection].concat())?;
    Ok(messages.iter().filter_map(program).collect())
}

/// Returns cargo's messages.
fn compile(arguments: &[&str]) -> Result<Vec<Value>> {
    let mut command = shell::cargo(arguments);
    println!("$ {}", shell::line(&command));
    let output = shell::output(command.arg("--message-format=json-render-diagnostics"))?;
    let messages = output.lines().map(serde_json::from_str);
    messages
        .collect::<Result<_, _>>()
        .context("cargo printed something that is not JSON")
}

/// Fails if the tests recompile a library that `cargo run` has compiled, with or without the default features.
pub(crate) fn check_shared_build() -> Result<()> {
    let crates = |arguments| -> Result<BTreeSet<String>> {
        let messages = compile(arguments)?;
        let files = messages
            .iter()
            // The binary's own library has the features that differ.
            .filter(|it| it["target"]["name"] != "mesoraft")
            .filter_map(|it| it["filenames"].as_array())
            .flatten()
            .filter_map(Value::as_str);
        Ok(files
            .filter(|file| file.ends_with(".rmeta"))
            .map(str::to_owned)
            .collect())
    };
    let built =
        &crates(&["build", "--bin=mesoraft", "--no-default-features"])? | &crates(&["build", "--bin=mesoraft"])?;
    // Last, so that `debug/mesoraft` is the full binary again.
    let recompiled = &built - &crates(&["test", "--no-run", "--workspace"])?;
    ensure!(
        recompiled.is_empty(),
        "the tests compile these crates again; see tools/features:\n{}",
        Vec::from_iter(recompiled).join("\n")
    );
    Ok(())
}

/// The test program that a message of cargo tells of.
fn program(message: &Value) -> Option<Program> {
    let is_test = message["profile"]["test"].as_bool() == Some(true);
    let path = PathBuf::from(message["executable"].as_str().filter(|_| is_test)?);
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_path_buf();
    let package = folder
        .strip_prefix(shell::root())
        .unwrap_or(&folder)
        .display()
        .to_string();
    let target = message["target"]["name"].as_str()?;
    Some(Program {
        name: format!("{package} {target}"),
        path,
        folder,
        is_default: message["target"]["test"].as_bool()?,
        selection: Vec::new(),
    })
}

/// A program that has been started.
struct Running {
    program: Program,
    child: Child,
    output: PathBuf,
    started: Instant,
}

/// Runs the programs, the first ones first, and counts their tests. Returns whether all passed.
pub(crate) fn run(programs: Vec<Program>, conditions: &Conditions, tally: &mut Tally) -> Result<bool> {
    let folder = shell::target().join("test-output");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let mut waiting = VecDeque::from(programs);
    let mut running: Vec<Running> = Vec::new();
    let mut passed = true;
    while !waiting.is_empty() || !running.is_empty() {
        while running.len() < conditions.at_once.max(1)
            && let Some(program) = waiting.pop_front()
        {
            running.push(start(program, conditions, &folder)?);
        }
        let mut index = 0;
        while index < running.len() {
            let status = running[index].child.try_wait()?;
            if status.is_none() && running[index].started.elapsed() < conditions.limit {
                index += 1;
                continue;
            }
            passed &= ended(running.swap_remove(index), status, tally)?;
        }
        sleep(LOOK_AGAIN);
    }
    Ok(passed)
}

fn start(program: Program, conditions: &Conditions, folder: &Path) -> Result<Running> {
    let output = folder.join(format!("{}.txt", program.name.replace(['/', ' '], "-")));
    let file = File::create(&output).with_context(|| format!("cannot create {}", output.display()))?;
    let child = program
        .command()
        .arg(format!("--test-threads={}", conditions.threads))
        .envs(conditions.environment.iter().map(|(name, value)| (name, value)))
        .env(MARK, &output)
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {}", program.path.display()))?;
    Ok(Running {
        program,
        child,
        output,
        started: Instant::now(),
    })
}

/// Counts and reports a program that has ended, or ends one whose time is over (`status` is `None`).
fn ended(mut running: Running, status: Option<ExitStatus>, tally: &mut Tally) -> Result<bool> {
    let seconds = running.started.elapsed().as_secs_f64();
    let name = &running.program.name;
    if status.is_none() {
        end_everything(&mut running.child, &running.output)?;
    }
    let output = fs::read(&running.output).with_context(|| format!("cannot read {}", running.output.display()))?;
    let output = String::from_utf8_lossy(&output);
    let mut own = Tally::default();
    // Its own summary is the last one: what its tests have printed may look like others.
    if let Some(summary) = output.lines().rfind(|line| line.starts_with("test result:")) {
        own.see(summary);
    }
    let passed = status.is_some_and(|status| status.success());
    if passed {
        if own != Tally::default() {
            println!("{name}: {own} in {seconds:.1} s");
        }
    } else {
        let how = status.map_or("killed: its time is over".to_owned(), |status| status.to_string());
        println!("\n---- {name} FAILED after {seconds:.1} s ({how}); it printed:\n{output}\n---- end of {name}");
        own.at_least_one_failed();
        let lines = Vec::from_iter(output.lines().map(|line| format!("{line:.400}")));
        let end = lines[lines.len().saturating_sub(RECAP_LINES)..].join("\n");
        tally.recaps.push(format!(
            "---- {name} FAILED; the end of {}:\n{end}",
            running.output.display()
        ));
    }
    tally.add(&own);
    Ok(passed)
}

/// Kills a program and all that it has started: its clusters would otherwise go on beside the tests that follow.
fn end_everything(child: &mut Child, mark: &Path) -> Result<()> {
    let mark = format!("{MARK}={}", mark.display());
    let is_marked = |folder: &Path| {
        let environment = fs::read(folder.join("environ")).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|variable| variable == mark.as_bytes())
    };
    child.kill()?;
    child.wait()?;
    for process in fs::read_dir("/proc")?.flatten() {
        let id = process.file_name().to_string_lossy().into_owned();
        if id.bytes().all(|byte| byte.is_ascii_digit()) && is_marked(&process.path()) {
            // It may have ended by itself meanwhile.
            shell::quietly(Command::new("sh").args(["-c", &format!("kill -KILL {id}")]));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell_program(name: &str, script: &str) -> Program {
        let folder = shell::target().join("test-output");
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join(format!("{name}-{}.sh", std::process::id()));
        // A child writes it. A file that this process has open leaks into the forks of other tests, and cannot be executed then.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$2" && chmod +x "$2""#;
        let written = Command::new("sh").args(["-c", write, "sh", script]).arg(&path).status();
        assert!(written.unwrap().success());
        Program {
            name: name.to_owned(),
            path,
            folder,
            is_default: true,
            selection: Vec::new(),
        }
    }

    fn run_all(programs: Vec<Program>, limit: Duration) -> (bool, String) {
        let scripts: Vec<PathBuf> = programs.iter().map(|program| program.path.clone()).collect();
        let conditions = Conditions {
            at_once: 2,
            limit,
            threads: 1,
            environment: Vec::new(),
        };
        let mut tally = Tally::default();
        let passed = run(programs, &conditions, &mut tally).unwrap();
        for script in scripts {
            fs::remove_file(script).unwrap();
        }
        (passed, tally.to_string())
    }

    #[test]
    fn results_of_all_programs_are_counted_and_one_that_dies_has_failed() {
        let good = "echo 'test result: ok. 3 passed; 0 failed; 0 ignored'";
        let programs = vec![
            shell_program("counted-good", good),
            shell_program("counted-dies", "kill -ABRT $$"),
            shell_program(
                "counted-bad",
                "echo 'test result: FAILED. 1 passed; 2 failed'; exit 101",
            ),
        ];
        assert_eq!(
            run_all(programs, Duration::from_secs(60)),
            (false, "4 passed, 3 failed".to_owned())
        );
    }

    #[test]
    fn each_module_of_the_cluster_tests_is_a_program_with_exactly_its_tests() {
        let script = shell_program(
            "listed",
            "printf 'tls::a: test\\ncluster::tls::a: test\\ntls::b: test\\n'",
        );
        let program = Program {
            name: "tests default".to_owned(),
            folder: shell::root().join(CLUSTER_FOLDER),
            ..script
        };
        let parts = program.select(&[]).unwrap();
        fs::remove_file(program.path).unwrap();
        let tests = |parts: &[Program]| -> Vec<String> {
            let describe = |it: &Program| format!("{}: {}", it.name, it.selection[2..].join(" "));
            parts.iter().map(describe).collect()
        };
        assert_eq!(
            tests(&parts),
            ["tests cluster: cluster::tls::a", "tests tls: tls::a tls::b"]
        );

        assert_eq!(Program::tests(&parts), ["cluster::tls::a", "tls::a", "tls::b"]);
        assert_eq!(tests(&parts[1].one_per_test()), ["tls::a: tls::a", "tls::b: tls::b"]);
        let parts = Vec::from_iter(parts.iter().filter_map(|it| it.only(|test| test == "tls::b")));
        assert_eq!(tests(&parts), ["tests tls: tls::b"]);
    }

    #[test]
    fn a_program_that_hangs_is_ended_with_what_it_has_started() {
        let folder = shell::target().join("test-output");
        let started = folder.join(format!("started-{}", std::process::id()));
        let script = format!("setsid sleep 600 & echo $! > {}; wait", started.display());
        let (passed, tally) = run_all(vec![shell_program("hanging", &script)], Duration::from_secs(1));
        assert_eq!((passed, tally.as_str()), (false, "0 passed, 1 failed"));
        let id = fs::read_to_string(&started).unwrap();
        let state = fs::read_to_string(format!("/proc/{}/stat", id.trim())).unwrap_or_default();
        // Gone, or dead and not yet collected by the init process.
        assert!(state.is_empty() || state.contains(" Z "), "{state}");
        fs::remove_file(started).unwrap();
    }
}
