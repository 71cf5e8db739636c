//! The unmodified agent of Apache Mesos 1.11.0. `tests/apache/` says how it is started, and what it cannot do.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Builder, Cluster, PATIENCE};
use cluster_tests::framework::{Framework, client, scripts};
use cluster_tests::journal::wait_for_starts;
use cluster_tests::node::Node;
use cluster_tests::relay::Fault;
use cluster_tests::replay::schema;
use cluster_tests::subscriber::Subscriber;
use cluster_tests::testbed::{Conditions, Host};
use cluster_tests::wait::wait_until;
use cluster_tests::{failover, http, master};
use serde_json::{Value, json};

use super::reservations::{
    accept, finished, info, offer_with, reserved, reserved_resources, resources, volume, volume_folder,
};

fn start() -> Result<Cluster> {
    start_with(Cluster::builder().agents(1).own_timers())
}

fn start_with(builder: Builder) -> Result<Cluster> {
    let mut cluster = builder.detection().lay_out()?;
    cluster.agents.iter_mut().try_for_each(make_apache)?;
    cluster.start()?;
    ensure!(master::operator(cluster.leader_port()?, "GET_AGENTS")?["agents"][0]["version"] == "1.11.0");
    Ok(cluster)
}

fn make_apache(agent: &mut Node) -> Result<()> {
    let folder = agent.log().with_extension("files");
    agent.set_program(concat!(env!("CARGO_MANIFEST_DIR"), "/apache/mesos.py"));
    let library = client("MESORAFT_LIBMESOS", "apache/libmesos.so")?;
    agent.set_env("MESORAFT_LIBMESOS", &library.display().to_string());
    for (flag, value) in [
        ("hostname", "127.0.0.1"),
        ("launcher", "posix"),
        ("isolation", "posix/cpu,posix/mem"),
        ("systemd_enable_support", "false"),
    ] {
        agent.set_flag(flag, value);
    }
    for flag in [
        "runtime_dir",
        "fetcher_cache_dir",
        "docker_store_dir",
        "appc_store_dir",
        "docker_registry",
    ] {
        agent.set_flag(flag, &folder.join(flag).display().to_string());
    }
    Ok(())
}

/// Applies an operation to an offer of `consumed`, as a framework that then disconnects.
fn apply(cluster: &mut Cluster, info: &mut Value, consumed: &Value, kind: &str, content: &Value) -> Result<()> {
    let subscriber = Subscriber::open_with_leader(cluster, info)?;
    info["id"] = subscriber.framework_id()?;
    let is_consumed = |it: &Value| {
        ["name", "reservations", "disk"]
            .iter()
            .all(|key| it[key] == consumed[key])
    };
    let (_, offer) = offer_with(&subscriber, kind, 0, |offer| resources(offer).any(is_consumed))?;
    let operations = json!([{"type": kind, "id": {"value": kind}, kind.to_lowercase(): content}]);
    accept(&subscriber, &[offer], &operations)?;
    finished(&subscriber, kind)
}

#[test]
#[ignore = "needs root, Python and Apache's libmesos"]
fn its_tasks_and_operations_survive_failovers() -> Result<()> {
    let mut cluster = start()?;
    let executor = format!("--executor={}", scripts().join("executor.py").display());
    let mut framework = Framework::start(&cluster, "durable", &["--long=3", "--agents=1", "--shorts", &executor])?;
    framework.wait_for_running(3)?;

    let (mut info, disk, store) = (info("web"), reserved("disk", 64.0, "web"), volume(64.0, "store", "web"));
    for (kind, consumed, content, reserved_mb) in [
        (
            "RESERVE",
            &json!({"name": "disk"}),
            json!({"resources": [disk]}),
            Some(64.0),
        ),
        ("CREATE", &disk, json!({"volumes": [store]}), Some(64.0)),
        ("DESTROY", &store, json!({"volumes": [store]}), Some(64.0)),
        ("UNRESERVE", &disk, json!({"resources": [disk]}), None),
    ] {
        apply(&mut cluster, &mut info, consumed, kind, &content)?;
        cluster.fail_over()?;
        cluster.wait_for_agents(1)?;
        framework.wait_for_progress(3)?;
        let state = http::get(cluster.agent_port(0), "/state", http::TIMEOUT)?.json()?;
        for roles in [&state["reserved_resources"], &reserved_resources(&mut cluster)?] {
            ensure!(roles["web"]["disk"].as_f64() == reserved_mb, "after {kind}: {roles}");
        }
        ensure!(
            volume_folder(&cluster, "web", "store").exists() == (kind == "CREATE"),
            "after {kind}"
        );
    }

    failover::disturb(&mut cluster, &mut framework, |cluster, _| cluster.fail_over())?;
    cluster.wait_for_agents(1)?;
    framework.wait_for_progress(3)?;
    framework.wind_down()?;
    framework.check()?;
    let task = framework.journal()?.running_long().pop_first().unwrap_or_default();
    let process = wait_for_starts(framework.pids(), &task)?[0];
    framework.command(&format!("kill {task}"))?;
    wait_until("a task is killed", PATIENCE, || {
        Ok(!process.is_alive() && framework.journal()?.states()[&task] == "TASK_KILLED")
    })?;
    wait_until("it responds to a sender that it has not detected", PATIENCE, || {
        let status = http::get(cluster.leader_port()?, "/raft/status", http::TIMEOUT)?.json()?;
        Ok(status["health"]["service"]["agents"]["responding"] == 1)
    })?;
    ensure!(cluster.agents[0].is_running(), "the agent has exited");
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE, TUN, nftables and Apache's libmesos"]
fn a_leader_hands_over_if_its_large_packets_do_not_reach_them() -> Result<()> {
    let mut cluster = start_with(Cluster::builder().agents(3).under(Conditions::default()))?;
    let old = cluster.wait_for_leader()?;
    let rule = format!("ip saddr {} ip length > 1400", Host::member(old).ip());
    cluster.testbed().set_firewall(Host::Agents, &[rule])?;
    wait_until("it hands over", PATIENCE, || Ok(cluster.wait_for_leader()? != old))?;
    cluster.wait_for_agents(3)?;
    ensure!(
        cluster.masters[old]
            .log_text()
            .contains("cannot exchange messages with most agents")
    );
    cluster.passed()
}

/// The last two steps of "Apache Mesos agents and drivers" in `docs/security.md`.
#[test]
#[ignore = "needs root, Python, and Apache's libmesos with OpenSSL 1.0.2"]
fn with_tls_it_and_the_driver_require_and_present_client_certificates() -> Result<()> {
    let builder = Cluster::builder().masters(1).agents(1).tls().detection();
    let mut cluster = builder.master_flag("--ssl_require_client_cert=true").lay_out()?;
    let (own, folder) = (
        cluster.pki().context("no TLS")?.path("agent"),
        cluster.folder().join("driver"),
    );
    let info = json!({"name": "strict", "user": "root"}).to_string();
    let arguments = vec![cluster.directory(), folder.display().to_string(), info];
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/apache/driver.py");
    let library = client("MESORAFT_LIBMESOS", "apache/libmesos.so")?.display().to_string();
    let mut driver = Node::new("driver", program, arguments, folder.with_extension("log"))
        .env("MESORAFT_LIBMESOS", library)
        .env("LIBPROCESS_IP", "127.0.0.1");
    make_apache(&mut cluster.agents[0])?;
    cluster.agents[0].remove_flag("tls_dir");
    for node in [&mut cluster.agents[0], &mut driver] {
        for name in [
            "SSL_ENABLED",
            "SSL_REQUIRE_CLIENT_CERT",
            "SSL_VERIFY_IPADD",
            "REQUIRE_PEER_ADDRESS_IP_MATCH",
        ] {
            node.set_env(&format!("LIBPROCESS_{name}"), "true");
        }
        for (name, file) in [("CERT", "cert.pem"), ("KEY", "key.pem"), ("CA", "ca.pem")] {
            node.set_env(&format!("LIBPROCESS_SSL_{name}_FILE"), &format!("{own}/{file}"));
        }
    }
    http::present(&own)?;
    cluster.start()?;
    std::fs::create_dir(&folder)?;
    let task = json!({"executor": {"executor_id": {"value": "brief"}, "command": {"value": "exit 3"}}});
    std::fs::write(folder.join("brief.task"), task.to_string())?;
    driver.start()?;
    wait_until("the driver hears of its task from the agent", PATIENCE, || {
        Ok(driver
            .log_text()
            .contains("update brief TASK_FAILED Executor terminated"))
    })?;
    cluster.passed()
}

/// Launches a task whose executor never registers, like one with a large image.
fn slow_launch(offer: &Value, resource: &Value) -> Value {
    let executor = json!({"executor_id": {"value": "slow"}, "command": {"value": "exec sleep 50"}});
    let task = json!({
        "name": "slow", "task_id": {"value": "slow"}, "agent_id": offer["agent_id"], "resources": [resource], "executor": executor,
    });
    json!({"type": "LAUNCH", "launch": {"task_infos": [task]}})
}

fn wait_for_log(cluster: &Cluster, words: &str) -> Result<()> {
    wait_until(words, PATIENCE, || Ok(cluster.agents[0].log_text().contains(words)))
}

fn reserved_at_agent(cluster: &Cluster) -> Result<Option<f64>> {
    let state = http::get(cluster.agent_port(0), "/state", http::TIMEOUT)?.json()?;
    Ok(state["reserved_resources"]["web"]["mem"].as_f64())
}

#[test]
#[ignore = "needs root, FUSE, TUN, nftables and Apache's libmesos"]
fn operations_on_the_delayed_links_of_former_leaders_are_applied_once() -> Result<()> {
    let mut cluster = start_with(Cluster::builder().agents(1).under(Conditions::default()))?;
    let (mut info, memory) = (info("web"), reserved("mem", 32.0, "web"));
    // A killed leader's copy never arrives, so its successor sends one after the fence.
    for (round, fault) in (1..).zip([Fault::Transfer, Fault::Stop, Fault::Transfer, Fault::Kill]) {
        let (old, id) = (cluster.wait_for_leader()?, format!("round-{round}"));
        let framework = Subscriber::open(cluster.port(old), &info)?;
        info["id"] = framework.framework_id()?;
        let (_, offer) = framework.wait_for_offer(0)?;
        let rule = format!(
            "ip saddr {} tcp dport {}",
            Host::member(old).ip(),
            cluster.agent_port(0)
        );
        cluster.testbed().set_firewall(Host::Agents, &[rule])?;
        let mut operations = vec![json!({"type": "RESERVE", "id": {"value": id}, "reserve": {"resources": [memory]}})];
        let everything = reserved("mem", f64::from(round) * 32.0, "web");
        operations.extend((fault == Fault::Kill).then(|| slow_launch(&offer, &everything)));
        accept(&framework, &[offer], &json!(operations))?;
        fault.inject(&mut cluster, old)?;
        let new = cluster.wait_for_other_leader(old)?;
        cluster.wait_for_agents(1)?;
        let framework = Subscriber::open(cluster.port(new), &info)?;
        framework.framework_id()?;
        cluster.testbed().set_firewall(Host::Agents, &[])?;
        wait_until("the agent has it", 2 * PATIENCE, || {
            Ok(reserved_at_agent(&cluster)? >= everything["scalar"]["value"].as_f64())
        })?;
        ensure!(cluster.masters[new].log_text().contains("delaying an operation"));
        finished(&framework, &id)?;
        cluster_tests::relay::repair(&mut cluster)?;
    }
    wait_for_log(&cluster, "Queued task 'slow'")?;
    ensure!(reserved_at_agent(&cluster)? == Some(128.0) && reserved_resources(&mut cluster)?["web"]["mem"] == 128.0);
    cluster.passed()
}

/// Sends the test's agent a message under the name of a former leadership.
fn send_as_former_leader(cluster: &Cluster, name: &str, message: &Value) -> Result<()> {
    let (name, from) = (
        format!("mesos.internal.{name}"),
        format!("master(0)@127.0.0.1:{}", cluster.port(0)),
    );
    let (path, headers) = (format!("/slave(1)/{name}"), [("Libprocess-From", from.as_str())]);
    let body = schema::from_json(schema::message(&name)?, message)?;
    let response = http::request(cluster.agent_port(0), "POST", &path, &headers, &body, PATIENCE)?;
    ensure!(response.status == 202, "{response:?}");
    Ok(())
}

/// Confirms rows of `docs/internals/messages.md`.
#[test]
#[ignore = "needs root and Apache's libmesos"]
fn it_treats_late_and_repeated_messages_as_the_masters_assume() -> Result<()> {
    let mut cluster = start_with(Cluster::builder().masters(1).agents(1).own_timers())?;
    let framework = Subscriber::open(cluster.port(0), &info("web"))?;
    let (_, offer) = framework.wait_for_offer(0)?;
    let launch = slow_launch(&offer, &cluster_tests::scripted_agent::scalar("cpus", 0.1));
    accept(&framework, std::slice::from_ref(&offer), &json!([launch]))?;
    wait_for_log(&cluster, "Already reregistered")?;
    ensure!(
        !cluster.agents[0].log_text().contains("Forcing re-registration"),
        "for a slow launch"
    );

    send_as_former_leader(&cluster, "ShutdownMessage", &json!({}))?;
    wait_for_log(&cluster, "Ignoring shutdown message")?;
    send_as_former_leader(&cluster, "PingSlaveMessage", &json!({"connected": false}))?;
    wait_for_log(&cluster, "Re-registered with master")?;
    ensure!(
        !json!(framework.events()).to_string().contains("TASK_"),
        "the slow task was disturbed"
    );

    let memory = resources(&offer)
        .find(|it| it["name"] == "mem")
        .and_then(|it| it["scalar"]["value"].as_f64());
    let uuid = json!({"value": "QEBAQEBAQEBAQEBAQEBAQA=="});
    let operation = json!({
        "operation_info": {"type": "RESERVE", "reserve": {"resources": [reserved("mem", memory.unwrap(), "web")]}},
        "operation_uuid": uuid, "resource_version_uuid": {"uuid": uuid},
    });
    send_as_former_leader(&cluster, "ApplyOperationMessage", &operation)?;
    wait_until("it applies it", PATIENCE, || Ok(reserved_at_agent(&cluster)? == memory))?;
    let sent = send_as_former_leader(&cluster, "ApplyOperationMessage", &operation);
    let status = cluster.agents[0].wait_for_exit(PATIENCE)?;
    ensure!(
        cluster.agents[0].log_text().contains("CHECK_SOME(resources)"),
        "{status}, {sent:?}"
    );
    cluster.passed()
}
