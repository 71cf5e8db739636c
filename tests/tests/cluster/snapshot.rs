//! The masters are lost with their disks, and a new cluster begins with a snapshot: that of the last one, or an older backup.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::{http, master, processes};
use serde_json::{Value, json};

fn mesoraft(arguments: &[&str]) -> Result<Output> {
    Command::new(binary()?)
        .args(arguments)
        .output()
        .context("cannot start mesoraft")
}

/// What it prints; it has to succeed.
fn printed(arguments: &[&str]) -> Result<String> {
    let output = mesoraft(arguments)?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// What it complains about; it has to fail.
fn complained(arguments: &[&str]) -> Result<String> {
    let output = mesoraft(arguments)?;
    ensure!(!output.status.success(), "{arguments:?} went well");
    Ok(String::from_utf8(output.stderr)?)
}

fn inspected(snapshot: &Path) -> Result<Value> {
    let text = printed(&["snapshot", "inspect", &snapshot.display().to_string(), "-o", "json"])?;
    Ok(serde_json::from_str(&text)?)
}

fn operator(port: u16, call: &Value) -> Result<()> {
    let answer = http::post_json(port, "/api/v1", call, &[])?;
    ensure!((200..300).contains(&answer.status), "{call}: {}", answer.text());
    Ok(())
}

/// Starts a task that notes its process each time it is started. Returns where later offers are.
fn launch(framework: &Subscriber, pids: &Path, id: &str, position: usize) -> Result<usize> {
    let (position, offer) = framework.wait_for_offer(position)?;
    let command = format!("echo $$ >> {}; exec sleep 1000", pids.join(id).display());
    let task = json!({
        "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"], "command": {"value": command},
        "resources": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 32.0}},
        ],
    });
    framework.launch(&offer, &json!([task]))?;
    framework.follow(id, "TASK_RUNNING", 0)?;
    wait_until("the task records its process id", PATIENCE, || {
        Ok(fs::read_to_string(pids.join(id))?.ends_with('\n'))
    })?;
    Ok(position)
}

/// The one process that the task ever had, which runs.
fn only_process(pids: &Path, id: &str) -> Result<u32> {
    let started = fs::read_to_string(pids.join(id))?;
    let pid = started
        .trim()
        .parse()
        .with_context(|| format!("{id} was started as {started:?}"))?;
    ensure!(processes::is_alive(pid), "{id} has ended");
    Ok(pid)
}

fn reserved(port: u16) -> Result<bool> {
    let agents = master::operator(port, "GET_AGENTS")?;
    Ok(agents.to_string().contains("\"role\":\"web\""))
}

#[test]
fn a_cluster_whose_masters_are_lost_comes_back_with_everything_that_runs() -> Result<()> {
    let mut old = Cluster::builder().agents(2).start()?;
    let leader = old.wait_for_leader()?;
    let port = old.port(leader);
    let pids = old.folder().join("pids");
    fs::create_dir(&pids)?;
    let quota = json!([{"role": "web", "limits": {"cpus": {"value": 3.0}}}]);
    operator(
        port,
        &json!({"type": "UPDATE_QUOTA", "update_quota": {"force": true, "quota_configs": quota}}),
    )?;
    let agents = master::active_agents(port)?;
    let disk = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 100.0},
        "reservations": [{"type": "DYNAMIC", "role": "web"}]});
    operator(
        port,
        &json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
            "agent_id": {"value": agents[0]}, "resources": [disk]}}),
    )?;
    wait_until("the agent has made the reservation", PATIENCE, || {
        let operations = master::operator(port, "GET_OPERATIONS")?;
        Ok(operations["operations"].as_array().is_none_or(Vec::is_empty))
    })?;
    let mut info = framework_info("service");
    let framework = Subscriber::open(port, &info)?;
    info["id"] = framework.framework_id()?;
    let position = launch(&framework, &pids, "early", 0)?;

    // Any member gives a backup; a running one is not read behind its back.
    let follower = (0..3).find(|index| *index != leader).unwrap();
    let backup = old.folder().join("backup.snapshot");
    let named = |path: &Path| path.display().to_string();
    let masters = format!("--master=127.0.0.1:{}", old.port(follower));
    printed(&["snapshot", "save", &named(&backup), &masters])?;
    ensure!(complained(&["snapshot", "save", &named(&backup), &masters])?.contains("already exists"));
    let last = old.folder().join("last.snapshot");
    let work_dir = format!("--work_dir={}", named(&old.master_folder(leader)));
    ensure!(complained(&["snapshot", "save", &named(&last), &work_dir])?.contains("stop this master first"));
    launch(&framework, &pids, "late", position)?;

    for master in &mut old.masters[..3] {
        master.kill9()?;
    }
    for index in (0..3).filter(|index| *index != leader) {
        fs::remove_dir_all(old.master_folder(index))?;
    }
    printed(&["snapshot", "save", &named(&last), &work_dir])?;
    let (before, after) = (inspected(&backup)?, inspected(&last)?);
    assert_eq!((&before["tasks"], &after["tasks"]), (&json!(1), &json!(2)));
    ensure!(before["index"].as_u64() < after["index"].as_u64());

    let processes = (only_process(&pids, "early")?, only_process(&pids, "late")?);
    // The older one does not know the second task, which its agent brings along.
    for (snapshot, younger) in [(&last, 0), (&backup, 1)] {
        begin_anew(&mut old, snapshot, &info, &agents, younger)?;
        assert_eq!((only_process(&pids, "early")?, only_process(&pids, "late")?), processes);
    }
    old.passed()
}

/// Three masters at other addresses begin with the snapshot; the old agents find them, and a new one.
fn begin_anew(old: &mut Cluster, snapshot: &Path, info: &Value, agents: &[String], younger: u64) -> Result<()> {
    let mut new = Cluster::builder()
        .agents(1)
        .master_flag(&format!("--initial_state={}", snapshot.display()))
        .start()?;
    let port = new.leader_port()?;
    let quota = master::operator(port, "GET_QUOTA")?;
    assert_eq!(quota["status"]["configs"][0]["limits"]["cpus"]["value"], 3.0);
    let framework = Subscriber::open(port, info)?;
    assert_eq!(framework.framework_id()?, info["id"]);
    for agent in &mut old.agents {
        agent.kill9()?;
        agent.set_flag("master", &new.addresses());
        agent.start()?;
    }
    for id in ["early", "late"] {
        let (_, status) = framework.wait_for_update(id, 0)?;
        assert_eq!(status["state"], "TASK_RUNNING", "{status}");
    }
    new.wait_for_agents(3)?;
    ensure!(reserved(port)?, "the reservation is gone");

    // No id is given twice.
    let (known, all) = (agents.iter(), master::active_agents(port)?);
    assert_eq!(known.filter(|id| all.contains(id)).count(), 2, "{all:?}");
    let other = Subscriber::open(port, &framework_info("other"))?;
    let former = &info["id"]["value"].as_str().unwrap()[..13];
    let is_former = |id: &str| id.starts_with(former);
    ensure!(!is_former(other.framework_id()?["value"].as_str().unwrap()));
    assert_eq!(all.iter().filter(|id| is_former(id)).count(), 2, "{all:?}");

    let status = http::get(port, "/raft/status", PATIENCE)?.json()?;
    assert_eq!(status["began_with"]["younger_tasks"], younger, "{status}");
    let status = mesoraft(&["status", &format!("--master={}", new.addresses())])?;
    ensure!(String::from_utf8_lossy(&status.stdout).contains("restored  from a snapshot"));
    new.passed()
}

/// Lists `/mesos` as a ZooKeeper client that has seen the zxid `seen`. Returns the current zxid and the only child.
fn leader_znode(port: u16, seen: i64) -> Result<(i64, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut exchange = |fields: &[&[u8]]| -> Result<Vec<u8>> {
        let request = fields.concat();
        stream.write_all(&u32::try_from(request.len())?.to_be_bytes())?;
        stream.write_all(&request)?;
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut reply = vec![0; u32::from_be_bytes(length).try_into()?];
        stream.read_exact(&mut reply)?;
        Ok(reply)
    };
    let int = i32::to_be_bytes;
    // Connect: version, zxid, timeout, session, password. Then getChildren: xid, opcode, path, no watch.
    exchange(&[&int(0), &seen.to_be_bytes(), &int(10_000), &[0; 8], &int(16), &[0; 16]])?;
    let reply = exchange(&[&int(1), &int(8), &int(6), b"/mesos", &[0]])?;
    Ok((
        i64::from_be_bytes(reply[4..12].try_into()?),
        String::from_utf8(reply[24..].to_vec())?,
    ))
}

#[test]
fn a_restore_in_place_changes_the_znode_and_invents_no_state_for_a_task_that_ended() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).detection().start()?;
    let (port, zk_port) = (cluster.leader_port()?, cluster.zk_port(0));
    let framework = Subscriber::open(port, &framework_info("service"))?;
    launch(&framework, cluster.folder(), "ended", 0)?;
    let backup = cluster.folder().join("backup.snapshot").display().to_string();
    printed(&["snapshot", "save", &backup, &format!("--master=127.0.0.1:{port}")])?;
    let position = framework.events().len();
    framework.accepted(json!({"type": "KILL", "kill": {"task_id": {"value": "ended"}}}))?;
    framework.follow("ended", "TASK_KILLED", position)?;
    wait_until("the agent has the acknowledgement", PATIENCE, || {
        Ok(master::operator(cluster.agent_port(0), "GET_TASKS")?["completed_tasks"][0].is_object())
    })?;
    let (zxid, former) = leader_znode(zk_port, 0)?;

    cluster.masters[0].kill9()?;
    fs::remove_dir_all(cluster.master_folder(0).join("replicated_log"))?;
    cluster.masters[0].set_flag("initial_state", &backup);
    cluster.masters[0].start()?;
    // Also for a client that saw many more terms of the former cluster.
    let (_, name) = wait_for("the znode", PATIENCE, || Ok(leader_znode(zk_port, zxid + 10_000).ok()))?;
    assert_ne!(name, former);
    cluster.wait_for_agents(1)?;
    let tasks = master::operator(port, "GET_TASKS")?.to_string();
    ensure!(!tasks.contains("ended"), "{tasks}");
    cluster.passed()
}

#[test]
fn the_data_of_every_release_can_be_saved() -> Result<()> {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases");
    let mut archives: Vec<PathBuf> = fs::read_dir(releases)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_>>()?;
    archives.retain(|path| {
        let name = path.to_string_lossy();
        name.ends_with("-log.tar.gz") || name.ends_with("-snapshot.tar.gz")
    });
    ensure!(archives.len() >= 4, "{archives:?}");
    for archive in archives {
        let folder = tempfile::tempdir()?;
        let unpacked = Command::new("tar")
            .arg("-xzf")
            .arg(&archive)
            .arg("-C")
            .arg(folder.path())
            .status()?;
        ensure!(unpacked.success(), "{} cannot be unpacked", archive.display());
        let work_dir = fs::read_dir(folder.path())?.next().context("an empty archive")??.path();
        let snapshot = folder.path().join("a.snapshot");
        let work_dir = format!("--work_dir={}", work_dir.display());
        printed(&["snapshot", "save", &snapshot.display().to_string(), &work_dir])?;
        let contents = inspected(&snapshot)?;
        for (what, count) in [
            ("agents", 1),
            ("tasks", 5),
            ("tasks_completed", 7),
            ("quotas", 1),
            ("weights", 2),
        ] {
            assert_eq!(contents[what], count, "{what} of {}: {contents}", archive.display());
        }
    }
    Ok(())
}

#[test]
fn a_master_keeps_its_newest_backups_and_reports_a_failure() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).lay_out()?;
    let (directory, port) = (cluster.folder().join("backups"), cluster.port(0));
    // In the way of the directory.
    fs::write(&directory, "")?;
    for (flag, value) in [
        ("backup_dir", &*directory.to_string_lossy()),
        ("backup_interval", "1secs"),
        ("backups_kept", "2"),
    ] {
        cluster.masters[0].set_flag(flag, value);
    }
    cluster.masters[0].start()?;
    let warnings = || anyhow::Ok(http::get(port, "/raft/status", PATIENCE)?.json()?["warnings"].to_string());
    wait_until("the failure is reported", PATIENCE, || {
        Ok(warnings()?.contains("the last backup failed"))
    })?;
    let metrics = || http::get(port, "/metrics", PATIENCE).map(|response| response.text());
    ensure!(
        metrics()?.contains("mesoraft_backup_age_seconds ") && !metrics()?.contains("mesoraft_backup_failures_total 0")
    );

    let staged = cluster.folder().join("staged");
    let foreign = "mesoraft-00000000-node1-2020-01-01T000000Z.snapshot";
    fs::create_dir(&staged)?;
    fs::write(staged.join(foreign), "")?;
    cluster.terminate_master(0)?;
    fs::remove_file(&directory)?;
    fs::rename(staged, &directory)?;
    cluster.masters[0].start()?;
    wait_until("four backups are written", PATIENCE, || {
        Ok(cluster.masters[0].log_text().matches("wrote a backup").count() >= 4)
    })?;
    ensure!(!warnings()?.contains("backup"));
    cluster.terminate_master(0)?;
    let mut names: Vec<_> = fs::read_dir(&directory)?
        .map(|entry| entry.unwrap().file_name())
        .collect();
    names.sort();
    ensure!(names.len() == 3 && names[0] == foreign, "{names:?}");
    for name in &names[1..] {
        inspected(&directory.join(name))?;
    }
    cluster.passed()
}

#[test]
#[ignore = "needs root"]
fn backups_that_fill_their_disk_replace_the_oldest_but_other_data_costs_none() -> Result<()> {
    let mut cluster = Cluster::builder()
        .masters(1)
        .master_flag("--backup_interval=1secs")
        .lay_out()?;
    let directory = cluster.folder().join("backups");
    let path = directory.to_string_lossy();
    fs::create_dir(&directory)?;
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
    local_cluster::run("mount", &["--make-rprivate", "/"], "")?;
    // The 128 MiB that stay free, and a page for each of four backups.
    local_cluster::run("mount", &["-t", "tmpfs", "-o", "size=131088k", "none", &path], "")?;
    cluster.masters[0].set_flag("backup_dir", &path);
    cluster.start()?;
    let until_logged = |words: &str, count: usize| {
        wait_until(&format!("{words:?} is logged {count} times"), PATIENCE, || {
            Ok(cluster.masters[0].log_text().matches(words).count() >= count)
        })
    };
    until_logged("wrote a backup", 6)?;
    until_logged("deleting a backup early", 2)?;

    fs::write(directory.join("other"), vec![1; 1 << 20])?;
    until_logged("cannot write a backup", 3)?;
    cluster.terminate_master(0)?;
    let files = fs::read_dir(&directory)?.map(|entry| entry.unwrap().path());
    let backups = Vec::from_iter(files.filter(|path| path.extension().is_some_and(|it| it == "snapshot")));
    ensure!(backups.len() >= 2, "{backups:?}");
    backups.iter().try_for_each(|path| inspected(path).map(drop))?;
    local_cluster::run("umount", &[&path], "")?;
    cluster.passed()
}
