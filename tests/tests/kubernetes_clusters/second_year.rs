//! A short form of what happens to a cluster after its first day. The soak tests have each part with three members.

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, text};
use cluster_tests::kube::managed::{Fleet, OLDER_VERSIONS};
use serde_json::json;

use crate::kubernetes_clusters::loaded::{fails, operate};
use crate::kubernetes_clusters::{clients, overload};

/// With the settings of 0.3.0, etcd was killed for good after 364 to 462.
const UPDATES: usize = 600;

fn update(fleet: &Fleet) -> Result<()> {
    let machine = &fleet.machines[0];
    let etcd = machine.processes("etcd");
    fails(fleet, "update prod --pod_cidr=172.20.0.0/16", "each Node keeps")?;
    fails(fleet, "update prod --member_memory=100GB", "needs 99328 more")?;
    fails(
        fleet,
        "update prod --flag=kube-scheduler=--bad",
        "rolled back, because kube-scheduler on agent-1 failed",
    )?;
    let grow = "update prod --member_memory=3500MB --member_disk=9GB --flag=kube-apiserver=--v=1";
    let planned = fleet.mesoraft(&format!("kubernetes {grow} --dry_run"))?;
    ensure!(
        planned.contains("--member_memory: 3072MB -> 3500MB") && !planned.contains("--bad"),
        "{planned}"
    );
    ensure!(machine.processes("etcd") == etcd, "etcd has restarted needlessly");

    operate(fleet, grow)?;
    let details = fleet.status("prod")?["details"].take();
    ensure!(
        details["databases"][0]["quota_mb"] == 437 && details["warnings"] == json!([]),
        "{details}"
    );
    ensure!(json!(fleet.agents()?).to_string().contains("9216"));
    Ok(())
}

/// From the newest scheduled backup.
fn restore(fleet: &mut Fleet, api: &Api) -> Result<()> {
    api.kubectl(&["create", "secret", "generic", "before"])?;
    let (directory, manager) = (fleet.folder.join("backups"), &mut fleet.managers[0]);
    manager.kill9()?;
    manager.set_flag("backup_dir", &directory.display().to_string());
    manager.start()?;
    eventually("a backup is taken", || {
        let backups = fleet.status("prod")?["details"]["backups"].take();
        backups["newest"].as_u64().with_context(|| backups.to_string())
    })?;
    api.kubectl(&["create", "secret", "generic", "after"])?;
    let of_cluster = std::fs::read_dir(directory)?.next().context("no directory")??;
    let backup = std::fs::read_dir(of_cluster.path())?.next().context("no backup")??;
    operate(fleet, &format!("restore prod {} --yes", backup.path().display()))?;
    let secrets = eventually("the API responds", || api.kubectl(&["get", "secrets", "-o", "name"]))?;
    ensure!(secrets == "secret/before\n", "{secrets}");
    Ok(())
}

#[test]
#[ignore = "needs root, containerd, Kubernetes, Java, Python and Node.js"]
fn a_cluster_serves_every_client_and_survives_an_upgrade_a_restore_a_busy_client_and_an_update() -> Result<()> {
    let [old, new] = OLDER_VERSIONS;
    let mut fleet = Fleet::start(1, 1)?;
    let api = fleet.create("prod", &format!("--members=1 --version={old}"))?;
    clients::accept_a_users_kubeconfig(&fleet, &api)?;
    operate(&fleet, &format!("upgrade prod --version={new}"))?;
    eventually_says(new, || {
        Ok(text(&api.get("/api/v1/nodes/agent-1")?["status"]["nodeInfo"]["kubeletVersion"]).to_owned())
    })?;
    restore(&mut fleet, &api)?;

    overload::update_a_large_object(&api, 0..UPDATES)?;
    eventually("the history is compacted, and nothing was killed", || {
        let details = fleet.status("prod")?["details"].take();
        let used_mb = details["databases"][0]["used_mb"].as_u64();
        ensure!(
            details["memory_kills"] == 0 && used_mb.is_some_and(|it| it < 250),
            "{details}"
        );
        Ok(())
    })?;

    update(&fleet)?;
    fleet.passed()
}
