//! What `import` finds before and after a migration.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::node::Node;
use cluster_tests::scripted_agent::scalar;
use cluster_tests::testbed::{Conditions, Host};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::{Value, json};

use super::{OldMaster, listen};
use crate::cluster::domains::{domain, start_all};

fn push(list: &mut Value, item: Value) {
    list.as_array_mut().unwrap().push(item);
}

fn flag(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

/// The captured cluster in region `east`, with an agent that reports these flags.
fn old_cluster(agent_flags: &[(&str, &str)], change: impl Fn(&str, &mut Value)) -> Result<OldMaster> {
    let flags = Vec::from_iter(agent_flags.iter().map(|(name, value)| flag(name, value)));
    let agent = listen(vec![(
        "GET_FLAGS",
        json!({"type": "GET_FLAGS", "get_flags": {"flags": flags}}),
    )])?;
    OldMaster::start_with(|call, answer| {
        match call {
            "GET_MASTER" => answer["master_info"]["domain"] = domain("east", "a"),
            "GET_AGENTS" => {
                answer["agents"][0]["pid"] = json!(format!("slave(1)@{agent}"));
                answer["agents"][0]["agent_info"]["domain"] = domain("east", "b");
            }
            _ => {}
        }
        change(call, answer);
    })
}

/// The level of the finding with these words.
fn level<'a>(part: &'a Value, words: &str) -> Result<&'a str> {
    let mut findings = part["findings"].as_array().into_iter().flatten();
    let finding = findings.find(|it| it["text"].as_str().is_some_and(|text| text.contains(words)));
    let finding = finding.with_context(|| format!("no '{words}' in {part:#}"))?;
    ensure!(
        finding["level"] == "works" || finding["remedy"].is_string(),
        "{finding}"
    );
    finding["level"].as_str().context("no level")
}

#[test]
fn a_plain_cluster_is_ready_and_no_default_is_shown() -> Result<()> {
    let old = old_cluster(
        &[("gc_delay", "2days"), ("isolation", "posix/cpu,posix/mem")],
        |_, _| {},
    )?;
    let output = old.import(&["--dry_run"])?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{text}");
    for words in [
        "the masters: ready",
        "region 'east' stays local",
        "--gc_delay=2days",
        "--agent_ping_timeout=3secs",
    ] {
        ensure!(text.contains(words), "no '{words}' in {text}");
    }
    ensure!(
        !text.contains("isolation") && !text.contains("registry_store_timeout"),
        "a default is shown: {text}"
    );
    ensure!(
        !text.contains("--registry_max_agent_age:"),
        "a default is a finding: {text}"
    );
    Ok(())
}

#[test]
#[ignore = "needs root, FUSE and TUN"]
fn the_printed_commands_start_a_cluster_on_separate_hosts() -> Result<()> {
    let mut cluster = Cluster::builder().agents(0).under(Conditions::default()).lay_out()?;
    let agent_flags = [
        ("attributes", "wiki:http://w/page?id=1;rack:a"),
        ("isolation", "disk/du,namespaces/pid"),
    ];
    let port = local_cluster::ports::free_port();
    let old = old_cluster(&agent_flags, |call, answer| {
        if call == "GET_FLAGS" {
            let is_local = |it: &Value| {
                ["ip", "hostname", "port", "log_dir"]
                    .iter()
                    .any(|name| it["name"] == *name)
            };
            answer["flags"].as_array_mut().unwrap().retain(|it| !is_local(it));
            push(&mut answer["flags"], flag("port", &port.to_string()));
        }
    })?;
    let folder = cluster.folder().to_owned();
    ensure!(
        old.import(&["--to", &folder.join("state.json").display().to_string()])?
            .status
            .success()
    );
    let mut text = String::from_utf8(old.import(&["--dry_run"])?.stdout)?.replace("\\\n", "");
    ensure!(text.contains("--isolation=disk/du "), "{text}");
    let masters = [0, 1, 2].map(Host::member);
    for (number, host) in (1..).zip(masters) {
        text = text.replace(&format!("m{number}:"), &format!("{}:", host.ip()));
    }
    let commands = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("  mesoraft ")));
    let mut nodes = Vec::new();
    for (number, host) in (1..).zip(masters.into_iter().chain([Host::Agents])) {
        let command = commands[usize::from(host == Host::Agents)]
            .replace("NEW_DIRECTORY", &format!("host-{number}"))
            .replace("=N ", &format!("={number} "))
            .replace("HOST_IP", &host.ip().to_string());
        let script = format!("cd {folder:?} && exec {:?} {command}", binary()?);
        let mut node = Node::new(
            command,
            "sh",
            vec!["-c".to_owned(), script],
            folder.join(format!("host-{number}.log")),
        );
        node.set_host(cluster.testbed().namespace(host)?);
        node.start()?;
        nodes.push(node);
    }
    let mut hosts = masters.iter().cycle();
    wait_until("the agent has registered with its attributes", PATIENCE, || {
        http::set_host(port, hosts.next().context("no host")?.ip());
        Ok(master::operator(port, "GET_AGENTS")?
            .to_string()
            .contains("http://w/page?id=1"))
    })?;
    ensure!(nodes.iter_mut().all(Node::is_running));
    drop(nodes);
    cluster.masters.clear();
    cluster.passed()
}

#[test]
fn what_blocks_is_named_for_masters_and_agents_and_no_secret_is_printed() -> Result<()> {
    let agent_flags = [
        ("isolation", "cgroups/cpu,network/port_mapping"),
        ("master", "zk://ops:hush@zk:2181/mesos"),
        ("executor_environment_variables", r#"{"TOKEN":"hush"}"#),
    ];
    let old = old_cluster(&agent_flags, |call, answer| match call {
        "GET_FLAGS" => push(&mut answer["flags"], flag("hooks", "org_example")),
        "GET_FRAMEWORKS" => answer["frameworks"][0]["framework_info"]["checkpoint"] = json!(false),
        "GET_TASKS" => {
            let docker = json!({"image": "nginx", "parameters": [{"key": "link", "value": "db"}]});
            answer["tasks"][0]["container"] = json!({"type": "DOCKER", "docker": docker});
        }
        "GET_AGENTS" => {
            let mut reserved = scalar("gadgets", 1.0);
            push(&mut answer["agents"][0]["agent_info"]["resources"], reserved.clone());
            reserved["reservations"] = json!([{"type": "DYNAMIC", "role": "web"}]);
            push(&mut answer["agents"][0]["total_resources"], reserved);
            let mut silent = answer["agents"][0].clone();
            (silent["pid"], silent["version"]) = (json!("slave(1)@127.0.0.1:0"), json!("0.28.2"));
            (silent["agent_info"]["hostname"], silent["agent_info"]["id"]) = (json!("old"), json!({"value": "S9"}));
            push(&mut answer["agents"], silent);
        }
        _ => {}
    })?;
    let output = old.import(&["--dry_run", "-o", "json"])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(
        !output.status.success() && !report.to_string().contains("hush"),
        "{report}"
    );
    for (part, words, expected) in [
        ("masters", "--hooks: modules cannot be loaded", "blocks"),
        ("masters", "does not checkpoint", "blocks"),
        ("masters", "0.28.2", "blocks"),
        ("masters", "--zk: masters find each other", "differs"),
        ("agents", "network/port_mapping", "blocks"),
        ("agents", "Docker parameter 'link'", "blocks"),
        ("agents", "persistent volumes", "blocks"),
        ("agents", "flags cannot be read", "unknown"),
        ("agents", "containerd", "differs"),
    ] {
        assert_eq!(level(&report[part], words)?, expected, "{words}");
    }
    Ok(())
}

#[test]
fn the_region_is_imported_and_the_comparison_shows_lost_offers_before_an_agent_moves() -> Result<()> {
    let old = old_cluster(&[], |_, _| {})?;
    let mut cluster = Cluster::builder().masters(1).agents(0).lay_out()?;
    let file = cluster.folder().join("state.json").display().to_string();
    ensure!(old.import(&["--to", &file])?.status.success());
    cluster.masters[0].set_flag("initial_state", &file);
    let port = start_all(&mut cluster, 0)?;
    assert_eq!(
        master::operator(port, "GET_MASTER")?["master_info"]["domain"],
        domain("east", "a")
    );
    let compare = |cluster: &Cluster| {
        let arguments = ["import", "--from", &file, "--compare", &cluster.addresses()];
        crate::cluster::domains::printed(cluster, &arguments)
    };
    let table = compare(&cluster)?;
    ensure!(table.contains("not here yet") && table.lines().count() == 2, "{table}");

    cluster.masters[0].kill9()?;
    cluster.masters[0].set_flag("domain", &domain("East", "a").to_string());
    start_all(&mut cluster, 0)?;
    crate::cluster::domains::wait_for_status(&cluster, "region    East is local")?;
    let table = compare(&cluster)?;
    ensure!(
        table.contains("0 agents; 1 excluded: it lacks the capability REGION_AWARE"),
        "{table}"
    );
    cluster.passed()
}
