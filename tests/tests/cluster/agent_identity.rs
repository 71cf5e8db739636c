//! An agent keeps its id and volumes when its host changes, and a clone gets neither.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Builder, Cluster, PATIENCE, binary};
use cluster_tests::journal::wait_for_starts;
use cluster_tests::processes::Trace;
use cluster_tests::subscriber::{Subscriber, framework_info};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::{http, master};
use serde_json::{Value, json};

use super::reservations::{reserved, volume};

const DETECTED_MEMORY: &str = "cpus:4;disk:1000";
const DATA: &str = "volumes/roles/db/rows/data";

/// A host as an agent sees it.
#[derive(Clone, Copy)]
struct Host {
    boot: u32,
    hardware: u32,
    installation: u32,
    /// The agent detects 1024 less.
    megabytes: u32,
}

fn host(number: u32) -> Host {
    Host {
        boot: number,
        hardware: number,
        installation: number,
        megabytes: 4096,
    }
}

/// An active agent as the leader lists it.
#[derive(Debug, PartialEq)]
struct Listed {
    id: String,
    memory: f64,
    has_volume: bool,
}

struct Site {
    cluster: Cluster,
    /// The binary of the agents.
    program: PathBuf,
}

impl Site {
    /// One master, and agents with addresses of their own that have not been started.
    fn new(builder: Builder, master: &Path) -> Result<Site> {
        let mut cluster = builder.masters(1).agents(4).lay_out()?;
        for (index, agent) in cluster.agents.iter_mut().enumerate() {
            agent.set_flag("ip", &format!("127.0.0.{}", index + 1));
            agent.set_flag("resources", DETECTED_MEMORY);
        }
        cluster.masters[0].set_program(master);
        cluster.masters[0].start()?;
        cluster.wait_for_leader()?;
        Ok(Site {
            cluster,
            program: binary()?,
        })
    }

    fn work_dir(&self, agent: usize) -> PathBuf {
        self.cluster.folder().join(format!("agent-{}", agent + 1))
    }

    /// Restarts an agent in a mount namespace that shows it this host.
    fn boot(&mut self, agent: usize, host: Host) -> Result<()> {
        self.stop(agent)?;
        let Host {
            boot,
            hardware,
            installation,
            megabytes,
        } = host;
        let (kilobytes, program) = (megabytes * 1024, self.program.display());
        let script = format!(
            r#"#!/bin/sh
            exec unshare -m sh -ec 'mount -t tmpfs none /sys/class; cd /sys/class; mkdir -p dmi/id
            echo {hardware:032} >dmi/id/product_uuid
            echo {boot} >boot; mount --bind boot /proc/sys/kernel/random/boot_id
            echo {installation:032} >machine; mount --bind machine /etc/machine-id
            echo "MemTotal: {kilobytes} kB" >memory; mount --bind memory /proc/meminfo
            exec "$0" "$@"' {program} "$@""#
        );
        let path = self.work_dir(agent).with_extension("sh");
        // Written by a child: a descriptor of this process could leak into another test's fork, and cause ETXTBSY.
        let written = Command::new("sh")
            .args(["-c", r#"echo "$0" >"$1""#, &script])
            .arg(&path)
            .status()?;
        ensure!(written.success());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        self.cluster.agents[agent].set_program(path);
        self.cluster.agents[agent].start()
    }

    fn join(&mut self, agent: usize, host: Host) -> Result<Listed> {
        self.boot(agent, host)?;
        self.registered(agent)
    }

    fn stop(&mut self, agent: usize) -> Result<()> {
        self.cluster.agents[agent].kill9()?;
        wait_until("the agent is disconnected", PATIENCE, || {
            Ok(self.listed(agent)?.is_none())
        })
    }

    fn listed(&self, agent: usize) -> Result<Option<Listed>> {
        let port = self.cluster.agent_port(agent);
        let state = http::get(self.cluster.port(0), "/slaves", http::TIMEOUT)?.json()?;
        let mut agents = state["slaves"].as_array().into_iter().flatten();
        let Some(found) = agents.find(|it| it["port"] == port && it["active"] == true) else {
            return Ok(None);
        };
        Ok(Some(Listed {
            id: found["id"].as_str().context("no id")?.to_owned(),
            memory: found["resources"]["mem"].as_f64().context("no memory")?,
            has_volume: found["reserved_resources_full"].to_string().contains("persistence"),
        }))
    }

    /// Waits until the agent has also stored its id and its memory.
    fn registered(&self, agent: usize) -> Result<Listed> {
        let (port, ip) = (self.cluster.agent_port(agent), self.cluster.agents[agent].flag("ip"));
        http::set_host(port, ip.context("no --ip")?.parse()?);
        let listed = wait_for("the agent is active", PATIENCE, || self.listed(agent))?;
        wait_until("the agent has stored its registration", PATIENCE, || {
            let metrics = http::get(port, "/metrics/snapshot", http::TIMEOUT)?.json()?;
            let record = fs::read(self.work_dir(agent).join("meta/agent"))?;
            let has = |bytes: &[u8]| record.windows(bytes.len()).any(|it| it == bytes);
            Ok(metrics["slave/registered"] == 1.0 && has(listed.id.as_bytes()) && has(&listed.memory.to_le_bytes()))
        })?;
        Ok(listed)
    }

    fn logs(&self, agent: usize, text: &str) -> Result<()> {
        wait_until(text, PATIENCE, || {
            Ok(self.cluster.agents[agent].log_text().contains(text))
        })
    }

    fn refuses(&mut self, host: Host, text: &str) -> Result<()> {
        self.boot(0, host)?;
        // systemd does not retry after 2.
        ensure!(self.cluster.agents[0].wait_for_exit(PATIENCE)?.code() == Some(1));
        self.logs(0, text)
    }

    /// Carries out an operation on the first agent.
    fn operate(&self, kind: &str, field: &str, resources: &[Value]) -> Result<()> {
        let (port, id) = (self.cluster.port(0), self.registered(0)?.id);
        let call = json!({"type": kind, kind.to_lowercase(): {"agent_id": {"value": id}, field: resources}});
        let response = http::post_json(port, "/api/v1", &call, &[])?;
        ensure!(response.status == 202, "{kind}: {}", response.text());
        wait_until("the agent has confirmed it", PATIENCE, || {
            Ok(master::operator(port, "GET_OPERATIONS")?["operations"][0].is_null())
        })
    }

    fn create_volume(&self) -> Result<Listed> {
        self.operate("RESERVE_RESOURCES", "resources", &[reserved("disk", 64.0, "db")])?;
        self.operate("CREATE_VOLUMES", "volumes", &[volume(64.0, "rows", "db")])?;
        fs::write(self.work_dir(0).join(DATA), "rows")?;
        let listed = self.registered(0)?;
        ensure!(listed.has_volume);
        Ok(listed)
    }

    /// Starts a task with 2 GB on the only active agent.
    fn run_task(&self) -> Result<Trace> {
        let framework = Subscriber::open(self.cluster.port(0), &framework_info("service"))?;
        let (position, offer) = framework.wait_for_offer(0)?;
        let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
        let pids = self.cluster.folder().join("pids");
        fs::create_dir(&pids)?;
        let task = json!({
            "name": "long", "task_id": {"value": "long"}, "agent_id": offer["agent_id"],
            "command": {"value": format!("touch {}/long.$$; exec sleep 100000", pids.display())},
            "resources": [scalar("cpus", 0.1), scalar("mem", 2048.0)],
        });
        framework.launch(&offer, &json!([task]))?;
        framework.follow("long", "TASK_RUNNING", position)?;
        wait_for_starts(&pids, "long")?.pop().context("no process")
    }

    fn check_running(&self, task: &Trace) -> Result<()> {
        let tasks = master::operator(self.cluster.port(0), "GET_TASKS")?;
        ensure!(
            task.is_alive() && tasks["tasks"][0]["state"] == "TASK_RUNNING",
            "{tasks}"
        );
        Ok(())
    }

    /// Stops the first agent, and copies its work directory.
    fn copy_to(&mut self, agent: usize) -> Result<()> {
        self.stop(0)?;
        let copied = Command::new("cp")
            .arg("-a")
            .args([self.work_dir(0), self.work_dir(agent)])
            .status()?;
        ensure!(copied.success());
        Ok(())
    }

    fn storage(&self, agent: usize, words: &[&str]) -> Result<Output> {
        let mut command = Command::new(binary()?);
        Ok(command
            .arg("storage")
            .args(words)
            .arg("--work_dir")
            .arg(self.work_dir(agent))
            .output()?)
    }

    fn has_orphan(&self, agent: usize) -> Result<bool> {
        let rows: Value = serde_json::from_slice(&self.storage(agent, &["list", "-o", "json"])?.stdout)?;
        ensure!(fs::read(self.work_dir(agent).join(DATA))? == b"rows");
        Ok(rows[0]["kind"] == "orphaned-volume" && rows[0]["name"] == "db/rows")
    }

    fn check_is_new(&self, agent: usize, original: &Listed) -> Result<()> {
        let clone = self.registered(agent)?;
        ensure!(clone.id != original.id && !clone.has_volume, "{clone:?}");
        Ok(())
    }
}

/// The first host after a reboot.
fn rebooted(boot: u32, megabytes: u32) -> Host {
    Host {
        boot,
        megabytes,
        ..host(1)
    }
}

#[test]
#[ignore = "needs root"]
fn detected_resources_change_under_one_id_and_a_shortage_drops_nothing() -> Result<()> {
    let mut site = Site::new(Cluster::builder(), &binary()?)?;
    site.join(0, host(1))?;
    let id = site.create_volume()?.id;
    let same = |memory| Listed {
        id: id.clone(),
        memory,
        has_volume: true,
    };
    let memory = [reserved("mem", 3000.0, "db")];
    site.operate("RESERVE_RESOURCES", "resources", &memory)?;
    ensure!(site.join(0, rebooted(2, 4092))? == same(3068.0));
    ensure!(site.join(0, rebooted(2, 5024))? == same(4000.0));

    let small = rebooted(3, 3924);
    site.refuses(small, "mem:100 is missing")?;
    site.cluster.agents[0].set_flag("resources", "cpus:4;disk:1000;mem:4000");
    ensure!(site.join(0, small)? == same(4000.0));
    site.operate("UNRESERVE_RESOURCES", "resources", &memory)?;
    site.cluster.agents[0].set_flag("resources", DETECTED_MEMORY);
    ensure!(site.join(0, small)? == same(2900.0));

    // Amounts that the operator has set follow the policy, also when they are removed.
    site.cluster.agents[0].set_flag("resources", "cpus:4");
    site.refuses(small, "--resources changed")?;
    site.cluster.agents[0].set_flag("resources", "cpus:4;disk:60");
    site.refuses(rebooted(4, 4096), "disk:4 is missing")?;
    site.cluster.agents[0].set_flag("resources", "cpus:3;disk:1000");
    let next = site.join(0, rebooted(4, 4096))?;
    ensure!(next.id != id && next.has_volume && !site.has_orphan(0)?, "{next:?}");

    let task = site.run_task()?;
    ensure!(
        site.join(0, rebooted(4, 2048))? == next,
        "it has less memory than its task"
    );
    site.check_running(&task)?;
    site.cluster.passed()
}

#[test]
#[ignore = "needs root"]
fn clones_become_new_agents_and_keep_the_copied_volumes_on_disk() -> Result<()> {
    let mut site = Site::new(Cluster::builder(), &binary()?)?;
    site.join(0, host(1))?;
    site.copy_to(1)?;
    site.join(0, host(1))?;
    let original = site.create_volume()?;
    site.copy_to(2)?;
    site.join(0, host(1))?;
    let task = site.run_task()?;
    site.copy_to(3)?;

    // The images include /etc/machine-id.
    let clone = |number| Host {
        installation: 1,
        ..host(number)
    };
    for number in 2..=4 {
        site.boot(number as usize - 1, clone(number))?;
    }
    site.check_is_new(1, &original)?;
    site.logs(2, "has been used on another machine")?;
    site.logs(3, "may still return")?;
    site.boot(3, clone(4))?;
    site.cluster.masters[0].kill9()?;
    site.cluster.masters[0].start()?;
    site.cluster.wait_for_leader()?;
    wait_until("both claims have reached the new leader", PATIENCE, || {
        Ok(site.cluster.masters[0]
            .log_text()
            .matches("reregisters from another address")
            .count()
            >= 4)
    })?;

    ensure!(site.join(0, host(1))? == original);
    site.check_is_new(2, &original)?;
    site.check_is_new(3, &original)?;
    let second = site.registered(3)?;
    ensure!(site.join(3, clone(4))? == second);
    site.check_running(&task)?;

    // A disk image outlives its template.
    let template = site.registered(1)?;
    site.stop(1)?;
    let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": {"value": template.id}}});
    ensure!(http::post_json(site.cluster.port(0), "/api/v1", &call, &[])?.status == 200);
    site.cluster.agents[1].set_flag("ip", "127.0.1.2");
    site.boot(1, host(5))?;
    site.check_is_new(1, &template)?;

    ensure!(site.storage(3, &["prune", "--volumes", "--yes"])?.status.success());
    ensure!(!site.storage(3, &["prune", "db/rows", "--yes"])?.status.success());
    ensure!(site.has_orphan(3)? && !site.has_orphan(0)?);
    site.stop(3)?;
    fs::remove_dir_all(site.work_dir(3).join("meta"))?;
    ensure!(site.has_orphan(3)?);
    site.cluster.passed()
}

#[test]
#[ignore = "needs root"]
fn a_moved_agent_keeps_its_id_and_a_displaced_one_its_tasks() -> Result<()> {
    // A replacement host waits for five times as long.
    let mut site = Site::new(Cluster::builder().master_flag("--agent_ping_timeout=1secs"), &binary()?)?;
    site.cluster.agents[0].set_flag("hostname", "first");
    site.join(0, host(1))?;
    let original = site.create_volume()?;

    let new_container = Host {
        installation: 2,
        ..host(1)
    };
    for (ip, host) in [
        ("127.0.1.1", new_container),
        (
            "127.0.1.2",
            Host {
                boot: 2,
                ..new_container
            },
        ),
    ] {
        site.cluster.agents[0].set_flag("ip", ip);
        ensure!(site.join(0, host)? == original);
    }
    ensure!(!site.cluster.agents[0].log_text().contains("waiting to reregister"));

    site.cluster.agents[0].set_flag("ip", "127.0.0.1");
    site.cluster.agents[0].set_flag("hostname", "replacement");
    ensure!(site.join(0, host(3))? == original);

    // An exact copy cannot be told from a replacement if the original stays away.
    let task = site.run_task()?;
    site.copy_to(1)?;
    ensure!(site.join(1, host(4))? == original);
    site.boot(0, host(3))?;
    site.logs(0, "is running at 127.0.0.2")?;
    site.stop(1)?;
    ensure!(site.registered(0)? == original && task.is_alive());
    site.cluster.passed()
}
