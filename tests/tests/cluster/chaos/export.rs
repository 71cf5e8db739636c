//! `mesoraft chaos export`, judged by a checker and a model that are not ours: Porcupine, with its model of Jepsen's etcd test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{PROMPT, RUN, chaos, chaos_with, in_folder, said};

const REGISTERS: [&str; 2] = ["znode/a", "znode/b"];

fn succeed(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", said(&output));
    Ok(output.stdout)
}

/// The model is in Porcupine's test files, so these are compiled together with a reader of EDN.
fn build_checker(folder: &Path) -> Result<PathBuf> {
    let ours = Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos/porcupine");
    let download = ["mod", "download", "-json", "github.com/anishathalye/porcupine"];
    let module: Value = serde_json::from_slice(&succeed(Command::new("go").current_dir(ours).args(download))?)?;
    let (theirs, sources) = (module["Dir"].as_str().context("no module")?, folder.join("porcupine"));
    succeed(
        Command::new("cp")
            .args(["-r", "--no-preserve=mode", theirs])
            .arg(&sources),
    )?;
    std::fs::write(sources.join("export_test.go"), include_str!("export_test.go"))?;
    succeed(
        Command::new("go")
            .current_dir(&sources)
            .args(["test", "-vet=all", "-c", "-o", "checker"]),
    )?;
    Ok(sources.join("checker"))
}

/// Returns the exports of a run with this bug, and whether each is linearizable.
fn judge(checker: &Path, work: &Path, bug: &str, code: i32) -> Result<Vec<(String, bool)>> {
    let arguments = [
        "run",
        "--seconds=20",
        "--agents=1",
        "--workloads=zk-registers",
        "--faults=kill",
        "--faults_per_minute=40",
        "--logging_level=WARNING",
        &format!("--work_dir={}", work.display()),
    ];
    let output = chaos_with(&[("MESORAFT_PLANTED_BUG", bug)], &arguments, RUN)?;
    ensure!(output.status.code() == Some(code), "{bug}: {}", said(&output));
    let (history, file) = (
        work.join("history.jsonl").display().to_string(),
        work.join("export.edn"),
    );
    let judge = |register| {
        let export = chaos(&["export", &history, "--register", register], PROMPT)?;
        ensure!(export.status.success(), "{}", said(&export));
        std::fs::write(&file, &export.stdout)?;
        let flags = ["-test.run=^TestExport$", "-test.timeout=2m"];
        let verdict = String::from_utf8(succeed(Command::new(checker).args(flags).env("EXPORT", &file))?)?;
        let verdict = verdict.lines().find_map(|line| line.strip_prefix("linearizable: "));
        Ok((said(&export), verdict.context("no verdict")?.parse()?))
    };
    REGISTERS.into_iter().map(judge).collect()
}

#[test]
#[ignore = "needs Go"]
fn a_published_model_accepts_a_good_run_and_rejects_an_injected_bug() -> Result<()> {
    in_folder(|folder| {
        let checker = build_checker(folder)?;
        let good = judge(&checker, &folder.join("good"), "", 0)?;
        ensure!(good.iter().all(|(_, is_linearizable)| *is_linearizable));
        for function in [":f :read", ":f :write", ":f :cas"] {
            ensure!(
                good.iter().any(|(export, _)| export.contains(function)),
                "no {function}"
            );
        }
        let bad = judge(&checker, &folder.join("bad"), "zk-version-ignored", 1)?;
        ensure!(bad.iter().any(|(_, is_linearizable)| !is_linearizable));
        Ok(())
    })
}
