//! The commands of docs/kubernetes/troubleshooting.md as written, and the remedy for members that cannot follow a move.

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::fleet::{eventually, eventually_says};
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};
use cluster_tests::releases::binary_of_0_5;

use crate::kubernetes_clusters::loaded::operate;

const PAGE: &str = include_str!("../../../docs/kubernetes/troubleshooting.md");

fn commands() -> Vec<&'static str> {
    let blocks = PAGE.split("```sh\n").skip(1);
    blocks.filter_map(|it| Some(it.split_once("\n```")?.0)).collect()
}

/// `host` takes the place of the page's example.
fn run(fleet: &Fleet, command: &str, host: &str) -> Result<String> {
    let words = command.strip_prefix("mesoraft ").context("not a command of mesoraft")?;
    fleet.mesoraft(&words.replace("web-7", host))
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_each_remedy_works() -> Result<()> {
    let [status, restart, gone, grow_etcd, grow_memory, backup, reactivate] = commands()[..] else {
        anyhow::bail!("the page has other commands: {:#?}", commands());
    };
    let mut fleet = Fleet::start_with(1, 2, |fleet| {
        fleet.machines[0].set_flag("resources", "cpus:4;mem:10240;disk:30000;ports:[31000-32000]");
    })?;
    let api = fleet.create("prod", &format!("--members=1 --version={}", OLDER_VERSIONS[1]))?;
    api.kubectl(&["create", "secret", "generic", "kept"])?;

    fleet.managers[0].kill9()?;
    eventually_says("no manager is active", || {
        let warnings = fleet.command("kubernetes status prod")?.output()?.stderr;
        Ok(String::from_utf8(warnings)?)
    })?;
    // These machines have no systemd; `install` tests the unit.
    ensure!(restart == "systemctl restart mesoraft-kubernetes-manager");
    fleet.managers[0].start()?;
    eventually_says("2/2 ready", || run(&fleet, status, ""))?;

    fleet.machines[1].power_off()?;
    eventually_says("1/2 ready", || run(&fleet, status, ""))?;
    run(&fleet, gone, "agent-2")?;
    eventually_says("1/1 ready", || run(&fleet, status, ""))?;

    let quota = || anyhow::Ok(fleet.status("prod")?["details"]["databases"][0]["quota_mb"].as_u64());
    let before = quota()?;
    run(&fleet, grow_memory, "")?;
    run(&fleet, grow_etcd, "")?;
    ensure!(before.is_some() && quota()? > before, "etcd's quota has not grown");

    run(&fleet, backup, "")?;
    ensure!(std::fs::metadata(fleet.folder.join("prod.backup"))?.len() > 0);

    fleet.mesoraft("agents deactivate agent-1")?;
    run(&fleet, reactivate, "agent-1")?;
    ensure!(fleet.agents()?[0]["deactivated"] != true);
    eventually_says("secret/kept", || api.kubectl(&["get", "secrets", "-o", "name"]))?;
    fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_a_member_of_0_5_0_is_rebuilt_at_its_new_address() -> Result<()> {
    let executor = binary_of_0_5()?.display().to_string();
    let mut fleet = Fleet::start_with(1, 1, |fleet| fleet.managers[0].set_flag("executor", &executor))?;
    let api = fleet.create("prod", &format!("--members=1 --version={}", OLDER_VERSIONS[1]))?;
    api.kubectl(&["create", "secret", "generic", "kept"])?;
    // A rebuild ignores the write-ahead log; recovery.md states that limit.
    let volumes = fleet.machines[0].work_dir.join("volumes");
    let search = format!("grep -rq --include=db secrets/default/kept {}", volumes.display());
    eventually("etcd has flushed the write", || fleet.machines[0].run(&search))?;

    fleet.machines[0].power_off()?;
    fleet.machines[0].set_ip("10.213.0.21");
    fleet.machines[0].power_on()?;
    eventually_says("10.213.0.21", || Ok(fleet.status("prod")?.to_string()))?;
    eventually("the rebuild is accepted", || operate(&fleet, "rebuild prod --yes"))?;
    eventually_says("secret/kept", || api.kubectl(&["get", "secrets", "-o", "name"]))?;
    fleet.passed()
}
