//! Machines that are only partly broken. The masters have long election timers, so that only a handover changes the leader.

use std::io::Write;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Builder, Cluster, binary};
use cluster_tests::containers::{Stage, shell_task};
use cluster_tests::framework::{Framework, Library};
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use cluster_tests::testbed::{Conditions, Host};
use cluster_tests::wait::wait_for_slowly;
use cluster_tests::{http, master};
use serde_json::{Value, json};

use crate::availability::scenario::LIMIT;

fn fleet() -> Builder {
    Cluster::builder().agents(3).under(Conditions::default())
}

fn block(cluster: &Cluster, index: usize, matches: &[String]) -> Result<()> {
    cluster.testbed().set_firewall(Host::member(index), matches)
}

fn from_agents() -> String {
    format!("ip saddr {}", Host::Agents.ip())
}

/// Repeats a command until it exits with `code` and prints `words` to standard error.
fn eventually(cluster: &Cluster, arguments: &[&str], code: i32, words: &str) -> Result<()> {
    wait_for_slowly(
        &format!("{arguments:?} exits with {code} and says {words:?}"),
        LIMIT,
        || {
            let mut command = Command::new("timeout");
            command.arg("60").arg(binary()?).args(arguments);
            command.args(["--master", &cluster.addresses()]);
            let output = command.args(cluster.pki().map(|pki| pki.flag("operator"))).output()?;
            let says = String::from_utf8_lossy(&output.stderr).contains(words);
            ensure!(output.status.code() == Some(code) && says, "{output:?}");
            Ok(Some(()))
        },
    )
}

fn launches(cluster: &Cluster) -> Result<()> {
    eventually(
        cluster,
        &["run", "--resources=cpus:0.1;mem:32", "--command=true"],
        0,
        "",
    )
}

fn metrics(cluster: &Cluster, index: usize) -> Result<Value> {
    http::get(cluster.port(index), "/metrics/snapshot", http::TIMEOUT)?.json()
}

fn until_metric(cluster: &Cluster, index: usize, name: &str, expected: f64) -> Result<()> {
    wait_for_slowly(&format!("{name} is {expected}"), LIMIT, || {
        Ok((metrics(cluster, index)?[name].as_f64() == Some(expected)).then_some(()))
    })
}

/// Blocks packets to the leader, expects a handover that every surface explains with `reason`, and repairs the fault.
fn hands_over(cluster: &mut Cluster, reason: &str, rule: impl Fn(&Cluster, usize) -> String) -> Result<()> {
    let old = cluster.wait_for_leader()?;
    block(cluster, old, &[rule(cluster, old)])?;
    let new = wait_for_slowly("another master leads", LIMIT, || {
        Ok((0..3).find(|it| *it != old && master::is_elected(cluster.port(*it)).unwrap_or(false)))
    })?;
    launches(cluster)?;
    eventually(cluster, &["status"], 1, reason)?;
    until_metric(cluster, new, &format!("raft/peer/{}/unfit", old + 1), 1.0)?;
    for page in ["/ui/failovers", "/ui/masters"] {
        wait_for_slowly(&format!("{page} says {reason:?}"), LIMIT, || {
            Ok(http::get(cluster.port(new), page, LIMIT)?
                .text()
                .contains(reason)
                .then_some(()))
        })?;
    }
    block(cluster, old, &[])?;
    eventually(cluster, &["status"], 0, "")?;
    cluster.wait_for_agents(3)?;
    until_metric(cluster, new, "master/slave_removals", 0.0)?;
    ensure!(!cluster.masters[new].log_text().contains("unfit to lead"));
    Ok(())
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn a_leader_hands_over_if_authenticated_agents_with_tls_cannot_send_to_it() -> Result<()> {
    let mut secrets = tempfile::NamedTempFile::new()?;
    writeln!(secrets, "agent secret")?;
    let file = secrets.path().display();
    let builder = fleet().tls().master_flag("--authenticate_agents");
    let builder = builder.master_flag(&format!("--credentials={file}"));
    let mut cluster = builder.agent_flag(&format!("--credential={file}")).start()?;
    hands_over(
        &mut cluster,
        "cannot exchange messages with most agents",
        |cluster, leader| format!("{} tcp dport {}", from_agents(), cluster.port(leader)),
    )?;
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn a_leader_hands_over_if_its_http_port_accepts_no_new_connection() -> Result<()> {
    let mut cluster = fleet().start()?;
    hands_over(&mut cluster, "cannot connect to its HTTP port", |cluster, leader| {
        format!("tcp dport {} tcp flags syn", cluster.port(leader))
    })?;
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn a_leader_hands_over_if_its_zookeeper_port_is_unreachable() -> Result<()> {
    let mut cluster = fleet().detection().start()?;
    hands_over(
        &mut cluster,
        "cannot connect to its ZooKeeper port",
        |cluster, leader| format!("tcp dport {}", cluster.zk_port(leader)),
    )?;
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn a_leader_with_a_lesser_defect_stays_and_so_does_one_that_an_operator_chose() -> Result<()> {
    let mut cluster = fleet().detection().start()?;
    let leader = cluster.wait_for_leader()?;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others
        .iter()
        .try_for_each(|index| block(&cluster, *index, &[from_agents()]))?;
    block(&cluster, leader, &[format!("tcp dport {}", cluster.zk_port(leader))])?;
    let keeps = |cluster: &Cluster, why: &str| {
        let note = format!(
            "node {} keeps the leadership although the other masters cannot connect to its ZooKeeper port: {why}",
            leader + 1
        );
        wait_for_slowly(&note, LIMIT, || {
            Ok(http::get(cluster.port(leader), "/ui/masters", LIMIT)?
                .text()
                .contains(&note)
                .then_some(()))
        })
    };
    eventually(&cluster, &["status"], 1, "cannot exchange messages with most agents")?;
    keeps(&cluster, "no other voter is known to be better")?;
    launches(&cluster)?;
    ensure!(!cluster.masters[leader].log_text().contains("transferring leadership"));

    block(&cluster, others[0], &[])?;
    ensure!(cluster.wait_for_other_leader(leader)? == others[0]);
    let raft = format!("--raft={}", http::address(cluster.raft_port(leader)));
    let transfer = ["members", &raft, "transfer-leader", &(leader + 1).to_string()];
    ensure!(Command::new(binary()?).args(transfer).output()?.status.success());
    keeps(&cluster, "an operator chose it")?;
    launches(&cluster)?;
    cluster.passed()
}

/// Returns the leader and a follower.
fn cut_off_frameworks(cluster: &mut Cluster) -> Result<(usize, usize)> {
    let leader = cluster.wait_for_leader()?;
    block(cluster, leader, &[format!("ip saddr {}", Host::Clients.ip())])?;
    Ok((leader, (leader + 1) % 3))
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn frameworks_of_the_v1_api_that_cannot_reach_the_leader_are_forwarded_without_an_election() -> Result<()> {
    let mut cluster = fleet().start()?;
    let (leader, follower) = cut_off_frameworks(&mut cluster)?;
    launches(&cluster)?;

    let (port, info) = (cluster.port(follower), framework_info("unmodified"));
    ensure!(http::post_json(port, "/api/v1/scheduler", &subscribe_call(&info), &[])?.status == 307);
    let scheduler = wait_for_slowly("a retry is forwarded", LIMIT, || {
        Subscriber::open(port, &info).map(Some)
    })?;
    let (position, offer) = scheduler.wait_for_offer(0)?;
    let mut task = shell_task("forwarded", "true");
    task["agent_id"] = offer["agent_id"].clone();
    scheduler.launch(&offer, &json!([task]))?;
    scheduler.follow("forwarded", "TASK_FINISHED", position)?;
    until_metric(&cluster, follower, "system/host_warnings", 1.0)?;
    scheduler.close();
    until_metric(&cluster, follower, "system/host_warnings", 0.0)?;
    block(&cluster, leader, &[])?;
    ensure!(cluster.wait_for_leader()? == leader);
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE and TUN"]
fn a_job_that_reaches_the_leader_is_redirected_however_often_it_runs() -> Result<()> {
    let mut cluster = fleet().agents(0).start()?;
    let (leader, info) = (cluster.wait_for_leader()?, framework_info("job"));
    let (follower, began) = (cluster.port((leader + 1) % 3), Instant::now());
    wait_for_slowly("its runs could pass for retries", LIMIT, || {
        let status = http::post_json(follower, "/api/v1/scheduler", &subscribe_call(&info), &[]).map(|it| it.status);
        Subscriber::open(cluster.port(leader), &info)?;
        Ok((!matches!(status, Ok(307)) || began.elapsed().as_secs() > 5).then_some(status))
    })?
    .map(|status| assert_eq!(status, 307))?;
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN, nftables and Go"]
fn a_leader_hands_over_if_it_is_cut_off_from_a_driver_with_tasks() -> Result<()> {
    let mut cluster = fleet().detection().start()?;
    let options = [
        "--long=2",
        "--agents=2",
        "--shorts",
        &format!("--ip={}", Host::Clients.ip()),
    ];
    let mut framework = Framework::start_on(
        Library::MesosGo("v0"),
        &cluster,
        &cluster.directory(),
        "driver",
        &options,
    )?;
    framework.wait_for_running(2)?;
    let position = framework.journal()?.len();
    let (old, follower) = cut_off_frameworks(&mut cluster)?;
    until_metric(&cluster, follower, "raft/health/drivers_unreachable/findings", 1.0)?;
    wait_for_slowly("the driver moves", LIMIT, || {
        framework.wait_for_subscription(position).map(Some)
    })?;
    framework.wait_for_progress(3)?;
    block(&cluster, old, &[])?;
    eventually(&cluster, &["status"], 0, "")?;
    framework.check_long()?;
    cluster.passed()
}

/// The outage lasts until the links time out, which is five times the ping timeout.
#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn agents_that_vanish_together_cause_no_handover_and_no_removal() -> Result<()> {
    let mut cluster = fleet().master_flag("--agent_ping_timeout=1secs").start()?;
    let leader = cluster.wait_for_leader()?;
    let mut info = framework_info("cut-off");
    info["failover_timeout"] = json!(0);
    let framework = Subscriber::open_with_leader(&mut cluster, &info)?;
    info["id"] = framework.framework_id()?;
    let rules = [
        from_agents(),
        format!("tcp sport {}", framework.local_address()?.port()),
    ];
    (0..3).try_for_each(|index| block(&cluster, index, &rules))?;
    eventually(&cluster, &["status"], 1, "leads and reaches no agent")?;
    eventually(
        &cluster,
        &["status"],
        1,
        "removals of agents and frameworks are suspended",
    )?;
    until_metric(&cluster, leader, "master/frameworks_disconnected", 1.0)?;
    until_metric(&cluster, leader, "master/slaves_disconnected", 3.0)?;
    until_metric(&cluster, leader, "master/slave_removals", 0.0)?;
    // A removed framework would be rejected.
    Subscriber::open_with_leader(&mut cluster, &info)?.close();
    (0..3).try_for_each(|index| block(&cluster, index, &[]))?;
    cluster.wait_for_agents(3)?;
    eventually(&cluster, &["status"], 0, "")?;
    launches(&cluster)?;
    let log = cluster.masters[leader].log_text();
    ensure!(
        log.contains("no agent responds") && !log.contains("a healthier member"),
        "{log}"
    );
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN and nftables"]
fn forgotten_connections_are_replaced_and_cost_no_task_even_without_checkpointing() -> Result<()> {
    let mut stage = Stage::new(fleet().masters(1).agents(1).start()?)?;
    let mut info = framework_info("volatile");
    info["checkpoint"] = json!(false);
    stage.scheduler.close();
    stage.scheduler = Subscriber::open_with_leader(&mut stage.cluster, &info)?;
    stage.launch(&[shell_task("before", "exec sleep 1000")])?;
    stage.until("before", "TASK_RUNNING")?;
    stage.agent_id()?;
    let vanishing = Subscriber::open_with_leader(&mut stage.cluster, &framework_info("vanishing"))?;
    until_metric(&stage.cluster, 0, "master/frameworks_connected", 2.0)?;

    let host = stage.cluster.testbed().namespace(Host::member(0))?;
    let agents = Host::Agents.ip().to_string();
    let sockets = host.within(|| local_cluster::run("ss", &["-Htn", "dst", &agents], ""))??;
    let mut flows = vec![format!("tcp sport {}", vanishing.local_address()?.port())];
    for line in sockets.lines() {
        let mut ports = line.split_whitespace().filter_map(|word| Some(word.split_once(':')?.1));
        let (ours, theirs) = ports.next().zip(ports.next()).context("a socket without ports")?;
        flows.push(format!("tcp sport {theirs} tcp dport {ours}"));
    }
    block(&stage.cluster, 0, &flows)?;
    stage.launch(&[shell_task("during", "true")])?;
    until_metric(&stage.cluster, 0, "master/frameworks_connected", 1.0)?;
    stage.until("during", "TASK_FINISHED")?;
    ensure!(stage.cluster.masters[0].log_text().contains("agent disconnected"));
    stage.kill("before")?;
    stage.until("before", "TASK_KILLED")?;
    stage.passed()
}
