//! Fault domains on real masters and agents.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE as TIMEOUT, binary};
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::wait_until;
use cluster_tests::{http, master};
use serde_json::{Value, json};

pub(super) fn domain(region: &str, zone: &str) -> Value {
    json!({"fault_domain": {"region": {"name": region}, "zone": {"name": zone}}})
}

/// Standard output and standard error of a command; `arguments` begin with its name.
pub(super) fn printed(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(binary()?);
    let output = command
        .args(arguments)
        .env("MESOS_MASTER", cluster.addresses())
        .output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

pub(super) fn wait_for_status(cluster: &Cluster, words: &str) -> Result<()> {
    wait_until(words, TIMEOUT, || {
        let status = printed(cluster, &["status"])?;
        ensure!(status.contains(words), "{status}");
        Ok(true)
    })
}

/// The host names in all offers so far, once there are `count`.
pub(super) fn offered_hosts(framework: &Subscriber, count: usize) -> Result<Vec<String>> {
    let hosts = || {
        let events = framework.events();
        let offers = events
            .iter()
            .filter_map(|it| it["offers"]["offers"].as_array())
            .flatten();
        BTreeSet::from_iter(offers.filter_map(|offer| Some(offer["hostname"].as_str()?.to_owned())))
    };
    wait_until("the offers arrive", TIMEOUT, || Ok(hosts().len() >= count))?;
    Ok(Vec::from_iter(hosts()))
}

pub(super) fn start_all(cluster: &mut Cluster, agents: usize) -> Result<u16> {
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        node.start()?;
    }
    cluster.wait_for_agents(agents)?;
    cluster.leader_port()
}

/// Agents named `east`, `west` and, without a domain, `plain`.
fn lay_out(masters: usize) -> Result<Cluster> {
    let mut cluster = Cluster::builder().masters(masters).agents(3).lay_out()?;
    for (agent, name) in cluster.agents.iter_mut().zip(["east", "west", "plain"]) {
        agent.set_flag("hostname", name);
        if name != "plain" {
            agent.set_flag("domain", &domain(name, "a").to_string());
        }
    }
    Ok(cluster)
}

#[test]
fn remote_agents_go_to_region_aware_frameworks_whichever_master_leads() -> Result<()> {
    let mut cluster = lay_out(3)?;
    for (master, region) in cluster.masters.iter_mut().zip(["east", "east", "west"]) {
        master.set_flag("domain", &domain(region, "a").to_string());
    }
    start_all(&mut cluster, 3)?;
    wait_for_status(&cluster, "zone 'a' of region 'east' holds 2 of 3 voters")?;
    let raft = format!("--raft=127.0.0.1:{}", cluster.raft_port(0));
    printed(&cluster, &["members", &raft, "transfer-leader", "3"])?;
    wait_until("the western master leads", TIMEOUT, || Ok(cluster.leader()? == Some(2)))?;
    cluster.wait_for_agents(3)?;
    let port = cluster.port(2);

    let local = Subscriber::open(port, &framework_info("local"))?;
    assert_eq!(
        local.wait_for_type("SUBSCRIBED", 0)?.1["subscribed"]["master_info"]["domain"],
        domain("east", "a")
    );
    assert_eq!(offered_hosts(&local, 2)?, ["east", "plain"]);
    let ran = printed(
        &cluster,
        &["run", "--attributes=@region:west;@zone:a", "--", "echo far away"],
    )?;
    ensure!(ran.contains("far away"), "{ran}");
    let mut info = framework_info("aware");
    info["capabilities"]
        .as_array_mut()
        .context("no list")?
        .push(json!({"type": "REGION_AWARE"}));
    let aware = Subscriber::open(port, &info)?;
    assert_eq!(aware.wait_for_offer(0)?.1["domain"], domain("west", "a"));
    assert_eq!(offered_hosts(&local, 2)?, ["east", "plain"]);

    for (arguments, words) in [
        (&["status"][..], "region    east is local"),
        (&["agents", "list"], "west/a"),
        (&["agents", "show", "west"], "west/a (remote)"),
    ] {
        let text = printed(&cluster, arguments)?;
        ensure!(text.contains(words), "no '{words}' in {text}");
    }
    for (path, words) in [("/", "Local region"), ("/ui/agents", "west/a (remote)")] {
        let page = http::request(port, "GET", path, &[("Accept", "text/html")], b"", TIMEOUT)?.text();
        ensure!(page.contains(words), "no '{words}' in {page}");
    }
    assert_eq!(
        http::get(port, "/state", TIMEOUT)?.json()?["domain"],
        domain("east", "a")
    );
    assert!(http::get(port, "/slaves", TIMEOUT)?.text().contains("\"fault_domain\""));
    assert_eq!(
        http::get(cluster.agent_port(1), "/state", TIMEOUT)?.json()?["domain"],
        domain("west", "a")
    );
    cluster.passed()
}

#[test]
fn all_agents_are_local_without_a_domain_and_status_names_a_framework_without_offers() -> Result<()> {
    let mut cluster = lay_out(1)?;
    let port = start_all(&mut cluster, 3)?;
    let mut info = framework_info("marathon");
    let framework = Subscriber::open(port, &info)?;
    assert_eq!(offered_hosts(&framework, 3)?, ["east", "plain", "west"]);
    info["id"] = framework.framework_id()?;

    cluster.masters[0].kill9()?;
    cluster.masters[0].set_flag("domain", &domain("north", "a").to_string());
    cluster.masters[0].set_flag("require_agent_domain", "true");
    cluster.masters[0].start()?;
    let _framework = Subscriber::open_with_leader(&mut cluster, &info)?;
    wait_for_status(
        &cluster,
        "cannot get any from any agent: it lacks the capability REGION_AWARE (2)",
    )?;
    assert_eq!(
        master::operator(port, "GET_AGENTS")?["recovered_agents"][0]["hostname"],
        "plain"
    );

    // An agent may gain a domain, but not change it.
    for (index, starts) in [(2, true), (0, false)] {
        let agent = &mut cluster.agents[index];
        agent.kill9()?;
        agent.set_flag("reconfiguration_policy", "additive");
        agent.set_flag("domain", &domain("north", "b").to_string());
        agent.start()?;
        if starts {
            cluster.wait_for_agents(3)?;
        } else {
            ensure!(!agent.wait_for_exit(TIMEOUT)?.success() && agent.log_text().contains("--domain changed"));
        }
    }
    wait_until("the warning ends", TIMEOUT, || {
        Ok(!printed(&cluster, &["status"])?.contains("cannot get any"))
    })?;
    cluster.passed()
}
