//! Whether all sources are formatted and the linters find nothing: the workspace, the fuzzer's workspace, and the Go programs.
//! Also checks the licences of dependencies, and newer scripts with their [`linters`].

use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::{deny, fuzz, linters, packages, shell};

/// Folders with Go programs.
const GO_FOLDERS: [&str; 3] = ["chaos/porcupine", "tests/clients/mesos-go", "tests/kube"];

/// A check that has failed, with all that it printed.
pub(crate) struct Untidy {
    name: &'static str,
    said: String,
}

impl Untidy {
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn show(&self) {
        println!(
            "\n---- {} FAILED; it printed:\n{}\n---- end of {}",
            self.name, self.said, self.name
        );
    }
}

/// Runs every check, also after one has failed. Returns how many passed, and those that failed or could not be made.
pub(crate) fn check() -> (u64, Vec<Untidy>) {
    run().unwrap_or_else(|error| {
        let said = format!("{error:#}");
        (0, vec![Untidy { name: "tidiness", said }])
    })
}

/// `cargo xtask lint [--scripts]`. Prints the failures, and returns whether there were none.
pub(crate) fn lint(arguments: &[String]) -> Result<bool> {
    let (passed, failed) = match arguments {
        [] => check(),
        [flag] if flag == "--scripts" => {
            packages::ensure(packages::GO)?;
            run_each(linters::checks()?)?
        }
        _ => bail!("usage: cargo xtask lint [--scripts]"),
    };
    failed.iter().for_each(Untidy::show);
    println!("lints: {passed} passed, {} failed", failed.len());
    Ok(failed.is_empty())
}

fn run() -> Result<(u64, Vec<Untidy>)> {
    packages::ensure(packages::GO)?;
    let clippy = |targets: &[&str]| shell::cargo([&["clippy"], targets, &["--", "-D", "warnings"]].concat());
    let checks = [
        ("format", shell::cargo(["fmt", "--all", "--check"])),
        ("format of the fuzzer", fuzz::cargo(&["fmt", "--check"])),
        (
            "clippy without default features",
            clippy(&["--workspace", "--examples", "--bin=mesoraft", "--no-default-features"]),
        ),
        // `--all-targets` leaves out those with `test = false`.
        ("clippy of the system tests", clippy(&["--workspace", "--test=*"])),
        // The last long step that locks the build directory. Tests that run beside the lints wait for it only once.
        ("clippy", clippy(&["--workspace", "--all-targets"])),
        ("format of the Go programs", go_format()),
        ("cargo-deny", deny::lint()?),
    ];
    run_each(checks.into_iter().chain(linters::checks()?))
}

fn run_each(checks: impl IntoIterator<Item = (&'static str, Command)>) -> Result<(u64, Vec<Untidy>)> {
    let (mut passed, mut failed) = (0, Vec::new());
    for (name, command) in checks {
        match output_of_failure(command)? {
            None => passed += 1,
            Some(said) => failed.push(Untidy { name, said }),
        }
    }
    Ok((passed, failed))
}

/// `gofmt` names the files that it would change, and succeeds all the same.
fn go_format() -> Command {
    let mut command = Command::new("sh");
    command
        .args([
            "-c",
            "unformatted=$(gofmt -d \"$@\") || exit; [ -z \"$unformatted\" ] || { echo \"$unformatted\"; exit 1; }",
            "gofmt",
        ])
        .args(GO_FOLDERS)
        .current_dir(shell::root());
    command
}

/// Runs the command; what it printed if it has failed.
fn output_of_failure(mut command: Command) -> Result<Option<String>> {
    println!("$ {}", shell::line(&command));
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start: {}", shell::line(&command)))?;
    if output.status.success() {
        return Ok(None);
    }
    let said = [output.stdout, output.stderr].concat();
    Ok(Some(String::from_utf8_lossy(&said).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell_line(line: &str) -> Option<String> {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        output_of_failure(command).unwrap()
    }

    #[test]
    fn what_a_failed_check_prints_is_kept() {
        assert_eq!(shell_line("echo fine"), None);
        assert_eq!(
            shell_line("echo one; echo two >&2; exit 1"),
            Some("one\ntwo".to_owned())
        );
    }
}
