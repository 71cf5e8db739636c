//! Nomad without TLS and ACLs, as it comes. Jobs go to its HTTP API, and run with `raw_exec`, its fastest driver.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cluster_tests::framework::client;
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for, wait_for_slowly};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{System, TIMEOUT};

const SERVERS: u16 = 3;

pub(crate) struct Nomad {
    /// The servers, and then the client.
    nodes: Vec<Node>,
    /// The index of a server that is not killed.
    follower: u16,
    jobs: usize,
    _folder: TempDir,
}

fn program() -> Result<PathBuf> {
    client("MESORAFT_NOMAD", "conda-nomad/bin/nomad")
}

/// Those for RPC and for Serf follow it.
fn http_port(index: u16) -> u16 {
    4646 + 10 * index
}

fn node(folder: &TempDir, index: u16) -> Result<Node> {
    let (name, port) = (format!("nomad-{index}"), http_port(index));
    let servers = |offset| Vec::from_iter((0..SERVERS).map(|it| format!("127.0.0.1:{}", http_port(it) + offset)));
    let mut settings = json!({
        "name": name,
        "data_dir": folder.path().join(&name),
        "bind_addr": "127.0.0.1",
        "advertise": {"http": "127.0.0.1", "rpc": "127.0.0.1", "serf": "127.0.0.1"},
        "ports": {"http": port, "rpc": port + 1, "serf": port + 2},
        "disable_update_check": true,
        "consul": {"auto_advertise": false, "server_auto_join": false, "client_auto_join": false},
    });
    if index < SERVERS {
        let join = json!({"retry_join": servers(2), "retry_interval": "1s"});
        settings["server"] = json!({"enabled": true, "bootstrap_expect": SERVERS, "server_join": join});
    } else {
        let options = json!({"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"});
        settings["client"] =
            json!({"enabled": true, "servers": servers(1), "network_interface": "lo", "options": options});
        settings["plugin"] = json!([{"raw_exec": [{"config": [{"enabled": true}]}]}]);
    }
    let file = folder.path().join(format!("{name}.json"));
    std::fs::write(&file, settings.to_string())?;
    let arguments = vec!["agent".to_owned(), format!("-config={}", file.display())];
    Ok(Node::new(name, program()?, arguments, file.with_extension("log")))
}

impl Nomad {
    pub(crate) fn start() -> Result<Nomad> {
        let folder = tempfile::tempdir()?;
        Ok(Nomad {
            nodes: (0..=SERVERS).map(|index| node(&folder, index)).collect::<Result<_>>()?,
            follower: 0,
            jobs: 0,
            _folder: folder,
        })
    }

    fn get(&self, path: &str) -> Result<Value> {
        let response = http::get(http_port(self.follower), path, TIMEOUT)?;
        ensure!(response.status == 200, "{path}: {}", response.text());
        response.json()
    }
}

impl System for Nomad {
    fn program(&self) -> Result<PathBuf> {
        program()
    }

    fn submit(&mut self, command: &str, count: usize) -> Result<()> {
        self.jobs += 1;
        let task = json!({
            "Name": "task",
            "Driver": "raw_exec",
            "Config": {"command": "/bin/sh", "args": ["-c", command]},
            "Resources": {"CPU": 1, "MemoryMB": 16},
        });
        let group = json!({"Name": "group", "Count": count, "Tasks": [task]});
        let job = json!({"Job": {"ID": format!("job-{}", self.jobs), "Type": "batch", "TaskGroups": [group]}});
        wait_for("Nomad accepts the job", TIMEOUT, || {
            let response = http::post_json(http_port(self.follower), "/v1/jobs", &job, &[])?;
            ensure!(response.status == 200, "{}", response.text());
            Ok(Some(()))
        })
    }

    fn settle(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if !node.is_running() {
                node.start()?;
            }
        }
        wait_for_slowly("Nomad is healthy and idle", TIMEOUT, || {
            let health = self.get("/v1/operator/autopilot/health")?;
            ensure!(health["Healthy"] == true && health["FailureTolerance"] == 1, "{health}");
            for index in 0..SERVERS {
                let status = http::get(http_port(index), "/v1/agent/health", TIMEOUT)?.status;
                ensure!(status == 200, "server {index} responds with {status}");
            }
            let (nodes, jobs) = (self.get("/v1/nodes")?, self.get("/v1/jobs")?);
            ensure!(nodes[0]["Status"] == "ready", "{nodes}");
            let mut jobs = jobs.as_array().into_iter().flatten();
            Ok(jobs.all(|job| job["Status"] == "dead").then_some(()))
        })
    }

    fn leader_pid(&mut self) -> Result<u32> {
        let address = self.get("/v1/status/leader")?;
        let leader = (0..SERVERS).find(|it| address == format!("127.0.0.1:{}", http_port(*it) + 1));
        let leader = leader.with_context(|| format!("no server is at {address}"))?;
        self.follower = (leader + 1) % SERVERS;
        self.nodes[usize::from(leader)].pid().context("the leader has ended")
    }
}
