//! `mesoraft chaos` as an operator and a pipeline use it: bounded runs of real processes with kills of the
//! leading master, and what it says when it is asked for nonsense.

mod existing;
mod export;
mod lifecycle;
mod partial;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::node::Node;
use cluster_tests::processes;
use cluster_tests::releases::previous_binary;
use cluster_tests::wait::{wait_for, wait_until};
use local_cluster::ports::free_port;
use nix::sys::signal::Signal;
use serde_json::Value;

/// Bounds a command that has nothing to wait for.
const PROMPT: Duration = Duration::from_secs(90);
/// Bounds the run; it injects faults for three minutes, and up to nine on a machine so busy that it takes as long to kill the
/// leader ten times.
const RUN: Duration = Duration::from_secs(840);

/// Runs `mesoraft chaos` to its end.
fn chaos(arguments: &[&str], bound: Duration) -> Result<Output> {
    chaos_with(&[], arguments, bound)
}

fn chaos_with(environment: &[(&str, &str)], arguments: &[&str], bound: Duration) -> Result<Output> {
    let child = Command::new(binary()?)
        .envs(environment.iter().copied())
        .arg("chaos")
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start mesoraft")?;
    let pid = child.id();
    let (done, ended) = std::sync::mpsc::sync_channel(1);
    let waiting = std::thread::spawn(move || done.send(child.wait_with_output()));
    let output = ended.recv_timeout(bound);
    if output.is_err() {
        processes::signal(pid, Signal::SIGKILL)?;
    }
    let sent = waiting.join();
    ensure!(sent.is_ok(), "the thread that waits for mesoraft broke down");
    match output {
        Ok(output) => output.context("cannot wait for mesoraft"),
        Err(_) => bail!("mesoraft chaos {} does not end within {bound:?}", arguments.join(" ")),
    }
}

/// Runs a test in a temporary folder. If it fails, the folder stays, with the histories and logs in it.
fn in_folder<T>(test: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let folder = tempfile::tempdir()?.keep();
    let value = test(&folder).with_context(|| format!("see {}", folder.display()))?;
    std::fs::remove_dir_all(&folder)?;
    Ok(value)
}

/// Output and complaints.
fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Runs it, and checks exit code and words.
fn expect(arguments: &[&str], code: i32, words: &[&str]) -> Result<()> {
    let output = chaos(arguments, PROMPT)?;
    let said = said(&output);
    ensure!(
        output.status.code() == Some(code),
        "{arguments:?}: expected exit code {code}, got {}: {said}",
        output.status
    );
    for word in words {
        ensure!(said.contains(word), "{arguments:?} does not name '{word}': {said}");
    }
    ensure!(!said.contains("panicked"), "{said}");
    Ok(())
}

/// Whether the table of verdicts has this row.
fn has_verdict(said: &str, verdict: &str, check: &str) -> bool {
    let mut lines = said.lines();
    lines.any(|line| line.split_whitespace().take(2).eq([verdict, check]))
}

fn history(path: &Path) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("no history at {}", path.display()))?;
    let records = text.lines().map(serde_json::from_str).collect::<Result<_, _>>();
    records.context("the history holds a line that is no JSON")
}

#[test]
fn real_masters_lose_nothing_in_a_short_run() -> Result<()> {
    let output = checked_run(30, 2, &["--faults=kill,pause,partition", "--secure"])?;
    ensure!(
        [
            "authority ",
            "credentials ",
            "joined-and-revoked ",
            "left-and-rejoined ",
            "agent-moved ",
            "master-moved "
        ]
        .iter()
        .all(|it| output.contains(it) && !output.contains(&format!("{it}0"))),
        "{output}"
    );
    Ok(())
}

#[test]
#[ignore = "needs the previous release"]
fn a_secured_cluster_of_two_releases_repairs_itself() -> Result<()> {
    let other = format!("--other_binary={}", previous_binary()?.display());
    in_folder(|folder| {
        let work = format!("--work_dir={}", folder.display());
        let load = [
            "--agents=2",
            "--workloads=registers,zk-registers",
            "--logging_level=WARNING",
        ];
        let run = [
            "run",
            "--seconds=40",
            "--faults=wipe",
            "--faults_per_minute=50",
            "--secure",
            &other,
            &work,
        ];
        let output = chaos(&[&run[..], &load].concat(), RUN)?;
        ensure!(output.status.success(), "{}: {}", output.status, said(&output));
        let records = history(&folder.join("history.jsonl"))?;
        let is_replaced = records
            .iter()
            .any(|it| it["operation"]["change"] == "remove" && it["operation"]["node"].as_u64() <= Some(3));
        ensure!(!is_replaced, "a master was replaced instead of repaired");
        Ok(())
    })
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_real_masters_lose_nothing_while_their_leader_is_killed_ten_times_and_more() -> Result<()> {
    let output = checked_run(
        180,
        10,
        &["--faults=kill,pause,partition,delay,loss,framework-kill,overload"],
    )?;
    ensure!(output.contains(" calls acknowledged, "), "no progress line: {output}");
    Ok(())
}

/// Returns what the run has printed.
fn checked_run(seconds: u64, leader_kills: usize, flags: &[&str]) -> Result<String> {
    in_folder(|folder| checked_run_in(folder, seconds, leader_kills, flags))
}

fn checked_run_in(folder: &Path, seconds: u64, leader_kills: usize, flags: &[&str]) -> Result<String> {
    let (file, work) = (folder.join("history.jsonl"), folder.join("work"));
    let (file_flag, work_flag) = (
        format!("--history={}", file.display()),
        format!("--work_dir={}", work.display()),
    );
    let arguments = [
        "run",
        &format!("--seconds={seconds}"),
        &format!("--leader_kills={leader_kills}"),
        "--masters=3",
        "--agents=8",
        "--real_agents=1",
        "--workloads=tasks,frameworks,events,registers,zk-registers,zk-locks,zk-ephemerals,zk-watches",
        "--faults_per_minute=50",
        "--logging_level=WARNING",
        &file_flag,
        &work_flag,
    ];
    let output = chaos(&[&arguments, flags].concat(), RUN)?;
    let said = said(&output);
    ensure!(output.status.success(), "{}: {said}", output.status);
    ensure!(said.contains("verdict: everything held"), "{said}");
    // The history says the same to whoever reads it without us.
    let records = history(&file)?;
    let of = |kind: &str| {
        records
            .iter()
            .filter(move |record| record["record"] == *kind)
            .collect::<Vec<_>>()
    };
    let run = records.first().context("the history is empty")?;
    ensure!(run["record"] == "run" && run["harness"] == "processes", "{run}");
    let kills = of("fault")
        .into_iter()
        .filter(|fault| fault["kind"] == "kill" && fault["detail"] == "leads" && fault["ended"] == false);
    let kills = kills.count();
    ensure!(kills >= leader_kills, "only {kills} kills of the leader:\n{said}");
    let accepted = of("call")
        .into_iter()
        .filter(|call| call["outcome"]["is"] == "ok")
        .count();
    ensure!(accepted >= 100, "only {accepted} calls were acknowledged:\n{said}");
    let phases: Vec<&str> = of("phase").iter().filter_map(|phase| phase["phase"].as_str()).collect();
    ensure!(phases == ["begin", "faults", "healed", "end"], "{phases:?}");
    ensure!(
        of("coverage").iter().any(|coverage| coverage["name"] == "fault/kill"),
        "no coverage"
    );
    // Judged again, from the file alone.
    let path = file.display().to_string();
    let idle = "; nothing to check for: nothing-out-of-use-launches";
    expect(&["check", &path], 0, &["verdict: everything held", idle])?;
    let exported = [":type :invoke", ":f :cas, :value [\"znode/a\" ["];
    expect(&["export", &path], 0, &exported)?;
    expect(&["export", &path, "--register=none"], 2, &["no register 'none'"])?;
    let pages = folder.join("pages");
    expect(&["report", &path, &format!("--out={}", pages.display())], 0, &[])?;
    let report: Value = serde_json::from_slice(&std::fs::read(pages.join("report.json"))?)?;
    let checks = report["checks"].as_array().context("the report has no checks")?;
    // Not `zk-sessions`: on a loaded machine, no session may stay in close enough contact.
    for name in ["liveness", "zk-order", "zk-locks", "zk-ephemerals", "zk-watches"] {
        let held = |check: &Value| check["check"] == name && check["is"] == "held";
        ensure!(checks.iter().any(held), "{name} was not checked: {said}");
    }
    // How much of the time was available depends on the load of the machine, so only the report's arithmetic is checked.
    let availability = &report["availability"];
    let span = |from: &Value, to: &Value| Some(to.as_f64()? - from.as_f64()?);
    let outages = availability["outages"].as_array().into_iter().flatten();
    let lost: Option<f64> = outages.map(|outage| span(&outage[0], &outage[1])).sum();
    let expected = lost.zip(span(&availability["from"], &availability["to"]));
    let error = expected.zip(availability["share"].as_f64());
    let error = error.map(|((lost, whole), share)| (1.0 - lost / whole - share).abs());
    ensure!(error.is_some_and(|error| error < 1e-9), "{availability}");
    let is_probe = |call: &&Value| {
        call["client"]
            .as_str()
            .is_some_and(|it| it.starts_with("liveness-probe"))
    };
    let probes = of("call").into_iter().filter(is_probe);
    let probes = probes.filter(|call| call["outcome"]["is"] == "ok").count();
    ensure!(probes > leader_kills, "only {probes} probes were acknowledged:\n{said}");
    Ok(said)
}

#[test]
fn nonsense_is_refused_with_exit_code_2_and_what_there_is() -> Result<()> {
    expect(&["run", "--faults=kill,kil"], 2, &["'kil'", "partition-majority-ring"])?;
    expect(&["run", "--workloads=task"], 2, &["'task'", "tasks"])?;
    expect(&["run", "--masters=2"], 2, &["--masters=2", "3 to 7"])?;
    expect(&["run", "--spares=3"], 2, &["--spares=3", "0 to 2"])?;
    expect(&["run", "--faults=host-outage"], 2, &["needs --spares"])?;
    expect(&["run", "--faults=one-port"], 2, &["needs --network=namespaces"])?;
    expect(&["run", "--faults=flipped-memory"], 2, &["simulator only"])?;
    expect(&["run", "--seconds=0"], 2, &["--seconds=0"])?;
    expect(&["run", "--faults_per_minute=0"], 2, &["--faults_per_minute"])?;
    expect(&["run", "--seconds=18446744073709551615"], 2, &["at most 604800"])?;
    expect(
        &["run", "--leader_kills=1", "--faults=pause"],
        2,
        &["--leader_kills=1", "'kill'"],
    )?;
    expect(&["run", "--other_binary=/nowhere/mesoraft"], 2, &["/nowhere/mesoraft"])?;
    let nobody = format!("--cluster=127.0.0.1:{}", free_port());
    expect(&["run", &nobody], 2, &["there is no cluster", &nobody])?;
    expect(&["run", &nobody, "--secure"], 2, &["--secure", "existing cluster"])?;
    expect(&["run", &nobody, "--faults=kill"], 2, &["--hook"])
}

#[test]
fn a_wrong_history_is_refused_with_exit_code_2() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("history");
    let name = path.display().to_string();
    expect(&["check", &name], 2, &[&name])?;
    std::fs::write(&path, "alice secret\n")?;
    expect(&["check", &name], 2, &["expected a chaos history", "credentials"])?;
    std::fs::write(&path, "this is no history\n")?;
    expect(&["check", &name], 2, &["line 1", "not a record"])?;
    std::fs::write(&path, "")?;
    expect(&["check", &name], 2, &["does not begin"])
}

#[test]
fn a_run_too_short_to_say_anything_is_no_pass_and_no_violation() -> Result<()> {
    in_folder(|folder| {
        let work = format!("--work_dir={}", folder.display());
        let arguments = [
            "run",
            "--seconds=1",
            "--faults=kill,pause,partition",
            "--faults_per_minute=1",
            "--logging_level=WARNING",
            &work,
        ];
        let words = ["too short: ", "faults not tested: 'kill', '", "verdict: not decided"];
        expect(&arguments, 3, &words)?;
        // Whoever judges the history hears the same.
        let history = folder.join("history.jsonl");
        expect(&["check", &history.display().to_string()], 3, &words)
    })
}

/// How many processes have the text on their command line, this one aside.
fn processes_with(text: &str) -> Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        count += usize::from(pid != std::process::id() && line.contains(text) && processes::is_alive(pid));
    }
    Ok(count)
}

#[test]
fn ctrl_c_ends_every_process_and_is_no_verdict() -> Result<()> {
    in_folder(|folder| {
        let work = folder.join("work").display().to_string();
        let arguments = [
            "chaos",
            "run",
            "--seconds=600",
            "--real_agents=1",
            "--faults=kill,pause,partition",
        ];
        let mut arguments: Vec<String> = arguments.map(str::to_owned).to_vec();
        arguments.extend([format!("--work_dir={work}"), "--logging_level=WARNING".to_owned()]);
        let mut run = Node::new("chaos", binary()?, arguments, folder.join("log"));
        run.start()?;
        let history = Path::new(&work).join("history.jsonl");
        wait_until("a fault has begun", PROMPT, || {
            let text = std::fs::read_to_string(&history).unwrap_or_default();
            Ok(text.contains("\"record\":\"fault\""))
        })?;
        processes::signal(run.pid().context("it runs")?, Signal::SIGINT)?;
        let status = run.wait_for_exit(PROMPT)?;
        let said = run.log_text();
        ensure!(status.code() == Some(3), "{status}: {said}");
        ensure!(said.contains("not valid: interrupted"), "{said}");
        // Executors look from time to time whether the run that started their agent is still there.
        wait_until("every process has ended", PROMPT, || Ok(processes_with(&work)? == 0))
    })
}

/// The network name spaces of all processes for which `matches`, given their command lines.
fn name_spaces(matches: impl Fn(&str) -> bool) -> Result<BTreeSet<PathBuf>> {
    let processes = std::fs::read_dir("/proc")?.flatten().filter(|process| {
        let line = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        matches(&String::from_utf8_lossy(&line))
    });
    // Of a process that has just ended none is known.
    Ok(processes
        .filter_map(|process| std::fs::read_link(process.path().join("ns/net")).ok())
        .collect())
}

#[test]
#[ignore = "needs root, ip and TUN"]
fn masters_in_name_spaces_survive_lost_packets_and_leave_nothing_behind() -> Result<()> {
    in_folder(|folder| {
        let arguments = |work: &Path| {
            let arguments = [
                "run",
                "--network=namespaces",
                "--seconds=20",
                "--agents=4",
                "--real_agents=1",
                "--faults=partition,partition-one-way,partition-clients,delay,kill",
                "--workloads=tasks,registers",
                "--faults_per_minute=40",
                "--logging_level=WARNING",
            ];
            let work = format!("--work_dir={}", work.display());
            arguments
                .map(str::to_owned)
                .into_iter()
                .chain([work])
                .collect::<Vec<_>>()
        };
        let work = folder.join("whole");
        let whole = arguments(&work);
        let output = chaos(&whole.iter().map(String::as_str).collect::<Vec<_>>(), RUN)?;
        let said = said(&output);
        ensure!(output.status.success(), "{}: {said}", output.status);
        let dropped = history(&work.join("history.jsonl"))?
            .iter()
            .find(|record| record["name"] == "network/packets_dropped")
            .and_then(|record| record["count"].as_u64());
        ensure!(
            dropped.is_some_and(|count| count > 0),
            "{dropped:?} packets were dropped"
        );

        // A run that is killed cannot clean up: the system does.
        let work = folder.join("killed");
        let mut words = arguments(&work);
        words.insert(0, "chaos".to_owned());
        let mut run = Node::new("chaos", binary()?, words, folder.join("log"));
        run.start()?;
        let ours = work.display().to_string();
        let made = wait_for("masters and an agent are in name spaces of their own", PROMPT, || {
            let made = name_spaces(|line| line.contains(&ours))?;
            // Besides these there is the one of the run itself.
            Ok((made.len() >= 5).then_some(made))
        })?;
        run.kill9()?;
        wait_until("nobody is left in them", PROMPT, || {
            Ok(processes_with(&ours)? == 0 && name_spaces(|_| true)?.is_disjoint(&made))
        })
    })
}

#[test]
fn a_network_that_lacks_a_tool_is_refused_with_its_package() -> Result<()> {
    let refused = Command::new(binary()?)
        .args(["chaos", "run", "--network=namespaces"])
        .env("PATH", "/nowhere")
        .output()?;
    let said = said(&refused);
    let reason = match nix::unistd::geteuid().is_root() {
        true => "needs the program 'ip' (Debian package iproute2)",
        false => "needs root",
    };
    ensure!(refused.status.code() == Some(2), "{}: {said}", refused.status);
    ensure!(said.contains(reason), "{said}");
    expect(&["run", "--network=string"], 2, &["'string'", "namespaces"])
}

#[test]
fn faults_and_workloads_are_listed_with_where_they_work() -> Result<()> {
    expect(
        &["faults"],
        0,
        &["kill-all", "partition-ring", "disk-lost", "host-outage", "works"],
    )?;
    expect(&["workloads"], 0, &["tasks", "registers"])
}
