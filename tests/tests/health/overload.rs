//! Clients that send more than the leader can serve.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Result, anyhow, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use serde_json::json;

use super::{status, status_becomes, status_clears};

/// Repeats `request` on this many threads until `check` has returned.
fn flood(threads: usize, request: impl Fn() -> Result<()> + Sync, check: impl FnOnce() -> Result<()>) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let client = || {
        while !is_over.load(Ordering::Relaxed) {
            request()?;
        }
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..threads).map(|_| scope.spawn(client)));
        let checked = check();
        is_over.store(true, Ordering::Relaxed);
        let mut outcomes = clients
            .into_iter()
            .map(|it| it.join().map_err(|_| anyhow!("a client panicked"))?);
        outcomes.try_for_each(|outcome| outcome).and(checked)
    })
}

#[test]
fn status_names_the_sender_of_wrong_passwords_and_right_ones_still_work() -> Result<()> {
    let credentials = tempfile::NamedTempFile::new()?;
    std::fs::write(credentials.path(), "ops secret\n")?;
    let cluster = Cluster::builder()
        .own_timers()
        .masters(1)
        .master_flag(&format!("--credentials={}", credentials.path().display()))
        .master_flag("--authenticate_http_frameworks")
        .start()?;
    let subscribe = |basic: &str| {
        let headers = [("Authorization", basic)];
        http::post_json(cluster.port(0), "/api/v1/scheduler", &json!({}), &headers).map(|it| it.status)
    };
    let wrong = || {
        ensure!(subscribe("Basic b3BzOndyb25n")? == 401);
        Ok(())
    };
    flood(4, wrong, || {
        status_becomes(&cluster, &[0], 0, &["heavy load from 127.0.0.1: ", "wrong credential"])?;
        ensure!(subscribe("Basic b3BzOnNlY3JldA==")? == 400);
        Ok(())
    })?;
    status_clears(&cluster, &[0], "heavy load")?;
    cluster.passed()
}

/// Each read cancels a request to the slower follower.
#[test]
fn many_reads_close_no_connection_between_masters() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().start()?;
    let (port, reads) = (cluster.leader_port()?, AtomicUsize::new(0));
    let read = || {
        http::get(port, "/weights", PATIENCE)?;
        reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    let are_enough = || Ok(reads.load(Ordering::Relaxed) >= 6_000);
    flood(2, read, || wait_until("the reads are served", 5 * PATIENCE, are_enough))?;
    for master in &cluster.masters {
        ensure!(!master.log_text().contains("locally-reset streams reached limit"));
    }
    cluster.passed()
}

#[test]
fn a_reconciliation_of_several_turns_is_answered_completely_and_in_order() -> Result<()> {
    let cluster = Cluster::builder().own_timers().masters(1).start()?;
    let framework = Subscriber::open(cluster.port(0), &framework_info("reconciler"))?;
    let names = Vec::from_iter((0..1_000).map(|number| format!("task-{number}")));
    let tasks = Vec::from_iter(names.iter().map(|name| json!({"task_id": {"value": name}})));
    let call = json!({"type": "RECONCILE", "reconcile": {"tasks": tasks}});
    ensure!(framework.call(call)?.status == 202);
    let answered = || {
        let ids = framework
            .events()
            .into_iter()
            .map(|it| it["update"]["status"]["task_id"]["value"].clone());
        Vec::from_iter(ids.filter_map(|id| id.as_str().map(str::to_owned)))
    };
    wait_until("each task has its update", PATIENCE, || {
        Ok(answered().len() >= names.len())
    })?;
    ensure!(answered() == names);
    cluster.passed()
}

#[test]
fn a_leader_with_a_backlog_stops_in_order_and_its_successors_serve_again() -> Result<()> {
    let mut cluster = Cluster::builder().start()?;
    let tasks = Vec::from_iter((0..500).map(|number| json!({"task_id": {"value": format!("task-{number}")}})));
    let reconcile = json!({"type": "RECONCILE", "reconcile": {"tasks": tasks}});
    let mut info = framework_info("busy");
    info["failover_timeout"] = 3_600.into();
    for (earlier, is_killed) in [false, true, false].into_iter().enumerate() {
        let busy = Subscriber::open_with_leader(&mut cluster, &info)?;
        busy.framework_id()?;
        let (leader, accepted) = (cluster.wait_for_leader()?, AtomicUsize::new(0));
        // Calls fail once the leader has gone.
        let call = || {
            let is_accepted = busy.call(reconcile.clone()).is_ok_and(|it| it.status == 202);
            accepted.fetch_add(is_accepted.into(), Ordering::Relaxed);
            Ok(())
        };
        flood(2, call, || {
            wait_until("the calls are accepted", PATIENCE, || {
                Ok(accepted.load(Ordering::Relaxed) >= 10)
            })?;
            busy.wait_for_update("task-499", 0)?;
            let fleet = &status_becomes(&cluster, &[0, 1, 2], 0, &[])?["fleet"];
            ensure!(fleet["frameworks_connected"] == 1, "{fleet}");
            ensure!(fleet["frameworks_disconnected"] == earlier, "{fleet}");
            match is_killed {
                true => cluster.masters[leader].kill9(),
                false => cluster.terminate_master(leader),
            }
        })?;
        cluster.wait_for_other_leader(leader)?;
        cluster.masters[leader].start()?;
        cluster.wait_until_follows(leader)?;
    }
    cluster.passed()
}

#[test]
fn status_counts_the_same_with_and_without_its_endpoint() -> Result<()> {
    let rules = r#"--firewall_rules={"disabled_endpoints": {"paths": ["/master/state-counts"]}}"#;
    let mut fleets = BTreeSet::new();
    for (flag, expected) in [("--firewall_rules={}", 200), (rules, 403)] {
        let mut cluster = Cluster::builder().masters(1).agents(1).master_flag(flag).start()?;
        cluster.wait_for_agents(1)?;
        let framework = Subscriber::open(cluster.port(0), &framework_info("counted"))?;
        framework.framework_id()?;
        ensure!(http::get(cluster.port(0), "/state-counts", PATIENCE)?.status == expected);
        let report: serde_json::Value = serde_json::from_str(&status(&cluster, &[0], "json")?.1)?;
        ensure!(report["fleet"]["agents_active"] == 1 && report["fleet"]["frameworks_connected"] == 1);
        fleets.insert(report["fleet"].to_string());
        cluster.passed()?;
    }
    ensure!(fleets.len() == 1, "{fleets:?}");
    Ok(())
}
