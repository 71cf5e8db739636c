//! `stdout` and `stderr`: their rotation, their readers, and a disk that they fill.

use std::process::{Output, Stdio};

use cluster_tests::cluster::binary;

use super::disk::{WAIT_FOR_GO, on_small_disk};
use super::*;

fn mesoraft(stage: &Stage, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.args(arguments).env("MESOS_MASTER", stage.cluster.addresses());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok(command)
}

/// Its output and its errors.
fn texts(output: Output) -> Result<(String, String)> {
    let errors = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{}: {errors}", output.status);
    Ok((String::from_utf8(output.stdout)?, errors))
}

/// What `seq` prints.
fn numbers(last: u32) -> String {
    (1..=last).map(|number| format!("{number}\n")).collect()
}

fn output_files(sandbox: &Path) -> Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(sandbox)? {
        let entry = entry?;
        files.push((
            entry.file_name().to_string_lossy().into_owned(),
            entry.metadata()?.len(),
        ));
    }
    files.retain(|(name, _)| name.contains("stdout"));
    files.sort();
    Ok(files)
}

#[test]
fn every_reader_follows_the_output_across_rotations() -> Result<()> {
    let mut stage = stage(&["--max_stdout_size=16KB", "--max_output_files=20"])?;
    stage.launch(&[shell_task("t", &format!("seq 10000; {WAIT_FOR_GO}; seq 10001 30000"))])?;
    stage.until("t", "TASK_RUNNING")?;
    let mut follower = mesoraft(&stage, &["tasks", "logs", "t", "--follow"])?.spawn()?;
    let mut first = vec![0; numbers(10_000).len()];
    std::io::Read::read_exact(follower.stdout.as_mut().expect("it is piped"), &mut first)?;
    let sandbox = stage.sandbox("t")?;
    sh(&sandbox, "touch go")?;
    let (rest, errors) = texts(follower.wait_with_output()?)?;
    ensure!(
        String::from_utf8(first)? + &rest == numbers(30_000) && errors.is_empty(),
        "{errors}"
    );
    let files = output_files(&sandbox)?;
    ensure!(
        files.len() == 11 && files.iter().all(|(_, size)| *size <= 16 << 10),
        "{files:?}"
    );

    let read = |offset: i64| {
        agent_json(
            &stage,
            &format!("/files/read?path={}/stdout&offset={offset}&length=6", sandbox.display()),
        )
    };
    assert_eq!(read(-1)?["offset"], numbers(30_000).len());
    assert_eq!(read(numbers(12_344).len().try_into()?)?["data"], "12345\n");
    let (last, _) = texts(mesoraft(&stage, &["tasks", "logs", "t", "--tail=20000"])?.output()?)?;
    ensure!(last == numbers(30_000)[numbers(10_000).len()..]);
    stage.scheduler.accepted(json!({"type": "TEARDOWN"}))?;
    let (printed, _) = texts(mesoraft(&stage, &["run", "--command=seq 30000"])?.output()?)?;
    ensure!(printed == numbers(30_000));
    stage.passed()
}

#[test]
fn the_logrotate_module_rotates_while_the_agent_is_down_and_readers_learn_what_is_gone() -> Result<()> {
    const NAME: &str = "org_apache_mesos_LogrotateContainerLogger";
    let parameters = [
        ("max_stdout_size", "1MB"),
        ("logrotate_stdout_options", "rotate 2\ncompress"),
    ];
    let module =
        json!({"name": NAME, "parameters": parameters.map(|(key, value)| json!({"key": key, "value": value}))});
    let modules = json!({"libraries": [{"file": "liblogrotate_container_logger.so", "modules": [module]}]});
    let mut stage = stage(&[&format!("--container_logger={NAME}"), &format!("--modules={modules}")])?;
    ensure!(
        stage.cluster.agents[0]
            .log_text()
            .contains("only 'rotate' has an effect, not 'compress'")
    );
    let mut task = shell_task("t", &format!("{WAIT_FOR_GO}; seq 100000 > /dev/stdout"));
    task["command"]["environment"]["variables"] =
        json!([{"name": "CONTAINER_LOGGER_LOGROTATE_MAX_STDOUT_SIZE", "value": "8KB"}]);
    stage.launch(&[task])?;
    stage.until("t", "TASK_RUNNING")?;
    let sandbox = stage.sandbox("t")?;
    stage.kill_agent()?;
    sh(&sandbox, "touch go")?;
    wait_until("the last line is written", PATIENCE, || {
        Ok(stage.read("t", "stdout")?.ends_with("\n100000\n"))
    })?;
    let (names, sizes): (Vec<_>, Vec<_>) = output_files(&sandbox)?.into_iter().unzip();
    ensure!(
        names == ["stdout", "stdout.1", "stdout.2"] && sizes.iter().all(|size| *size <= 8 << 10),
        "{sizes:?}"
    );
    stage.start_agent()?;
    stage.until("t", "TASK_FINISHED")?;

    let all = numbers(100_000);
    let gone = all.len() - usize::try_from(sizes.iter().sum::<u64>())?;
    let (printed, errors) = texts(mesoraft(&stage, &["tasks", "logs", "t"])?.output()?)?;
    ensure!(
        printed == all[gone..] && errors.contains(&format!("skipped {gone} bytes of stdout")),
        "{errors}"
    );
    let (printed, _) = texts(mesoraft(&stage, &["tasks", "logs", "t", "--tail=90000"])?.output()?)?;
    ensure!(printed == all[gone..]);
    let part = agent_json(
        &stage,
        &format!("/files/read?path={}/stdout&offset=0&length=5", sandbox.display()),
    )?;
    assert_eq!(part, json!({"offset": gone, "data": all[gone..gone + 5]}));
    stage.passed()
}

#[test]
#[ignore = "needs root"]
fn a_nearly_full_disk_costs_the_largest_writer_its_oldest_output() -> Result<()> {
    on_small_disk("--gc_disk_headroom=0.5", |stage, _| {
        let writing = |id, last| shell_task(id, &format!("seq {last}; exec sleep 100"));
        stage.launch(&[writing("quiet", 300_000), writing("loud", 4_000_000)])?;
        let told = "of stdout, because the agent's disk is nearly full";
        wait_until("the task is told", PATIENCE, || {
            let is_counted =
                agent_json(stage, "/metrics/snapshot")?["slave/output_discarded_bytes"].as_f64() > Some(1e6);
            Ok(is_counted
                && stage.read("loud", "stderr")?.contains(told)
                && stage.read("loud", "stdout")?.ends_with("\n4000000\n"))
        })?;
        let (printed, errors) = texts(mesoraft(stage, &["tasks", "logs", "loud"])?.output()?)?;
        ensure!(
            printed.len() > 1 << 19 && numbers(4_000_000).ends_with(&printed) && errors.contains("skipped"),
            "{errors}"
        );
        let download = format!("/files/download?path={}/stdout", stage.sandbox("loud")?.display());
        ensure!(http::get(stage.cluster.agent_port(0), &download, PATIENCE)?.text() == printed);
        ensure!(stage.read("quiet", "stdout")? == numbers(300_000) && stage.read("quiet", "stderr")?.is_empty());
        Ok(())
    })
}

#[test]
#[ignore = "needs root"]
fn an_agent_with_a_full_disk_is_not_offered_until_it_has_space() -> Result<()> {
    on_small_disk("--gc_disk_headroom=0.1", |stage, work_dir| {
        let says = |stage: &Stage, arguments: &[&str], words: &str| {
            let (printed, errors) = texts(mesoraft(stage, arguments)?.output()?)?;
            anyhow::Ok((printed + &errors).contains(words))
        };
        let warning = "cannot start tasks and is not offered: the disk of its work directory is full";
        stage.agent_id()?;
        sh(work_dir, "cat /dev/zero > foreign 2> /dev/null || true")?;
        stage.scheduler.wait_for_type("RESCIND", 0)?;
        wait_until("the cluster is degraded, since it has no other agent", PATIENCE, || {
            let output = mesoraft(stage, &["status"])?.output()?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            let expected = [warning, "no agent can start tasks", "1 of 1 masters healthy, 1 needed"];
            Ok(output.status.code() == Some(1) && expected.iter().all(|words| text.contains(words)))
        })?;
        ensure!(says(stage, &["explain", "--role=apps"], "cannot start tasks")?);
        let metrics = http::get(stage.cluster.port(0), "/metrics/snapshot", PATIENCE)?.json()?;
        assert_eq!(
            (
                metrics["master/slaves_impaired"].as_f64(),
                metrics["master/outstanding_offers"].as_f64()
            ),
            (Some(1.0), Some(0.0))
        );
        sh(work_dir, "rm foreign")?;
        stage.launch(&[shell_task("next", "true")])?;
        stage.until("next", "TASK_FINISHED")?;
        wait_until("it is healthy", PATIENCE, || Ok(!says(stage, &["status"], warning)?))
    })
}
