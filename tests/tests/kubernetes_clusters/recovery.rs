//! Rotations of keys, a rebuild from one survivor, and a machine on which a member keeps failing.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::fleet::{eventually, eventually_says, output, text};
use cluster_tests::kube::kubectl_program;
use cluster_tests::kube::managed::Fleet;

use crate::kubernetes_clusters::loaded::{Loaded, fails};

fn kubectl(fleet: &Fleet, words: &str) -> Result<String> {
    let mut command = Command::new(kubectl_program()?);
    output(command.args(words.split(' ')).current_dir(&fleet.folder))
}

/// The API server and the kubelets, each with a kubeconfig from before the rotation, and the API server with a token.
fn accepts_leaked(cluster: &Loaded, token: &str) -> [bool; 3] {
    let (fleet, leaked) = (&cluster.fleet, "--kubeconfig=leaked --insecure-skip-tls-verify");
    let kubelet = format!(
        "{leaked} --server=https://{}:10250 get --raw=/pods",
        fleet.machines[0].ip
    );
    let server = format!(
        "--server=https://{}:16443 --insecure-skip-tls-verify",
        Fleet::manager_ip(0)
    );
    let account = format!("--kubeconfig=/dev/null {server} --token={token} get --raw=/api");
    [format!("{leaked} get --raw=/api"), kubelet, account].map(|words| kubectl(fleet, &words).is_ok())
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_a_rotation_under_load_ends_leaked_credentials_and_an_older_backup_does_not_revive_them() -> Result<()> {
    let mut cluster = Loaded::start(3, "--version=1.34.3")?;
    std::fs::copy(cluster.api.kubeconfig(), cluster.fleet.folder.join("leaked"))?;
    let token = cluster.api.kubectl(&["create", "token", "default", "--duration=10h"])?;
    cluster
        .api
        .kubectl(&["create", "secret", "generic", "kept", "--from-literal=key=value"])?;
    let written = cluster.written();
    cluster.fleet.mesoraft("kubernetes backup prod old.backup")?;

    cluster.operate("rotate prod --keep_old --yes")?;
    cluster.recovers("the first part of the rotation")?;
    ensure!(accepts_leaked(&cluster, token.trim()) == [true; 3]);
    cluster.reconnect()?;
    cluster.operate("rotate prod --yes")?;
    let check = |cluster: &Loaded, after: &str| {
        cluster.recovers(after)?;
        ensure!(accepts_leaked(cluster, token.trim()) == [false; 3]);
        ensure!(cluster.api.get("/api/v1/namespaces/default/secrets/kept")?["data"]["key"] == "dmFsdWU=");
        Ok(())
    };
    check(&cluster, "the rotation")?;
    println!("the longest time without a write: {:.1?}", cluster.longest_pause());
    cluster.api.kubectl(&["logs", "deployment/web"])?;
    eventually_says("Mi", || cluster.api.kubectl(&["top", "nodes"]))?;

    cluster.operate("restore prod old.backup --yes")?;
    cluster.rewind(&written);
    check(&cluster, "the restore")?;
    cluster.fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_a_failing_member_moves_and_one_survivor_rebuilds_the_cluster_without_losing_a_write() -> Result<()> {
    let fleet = Fleet::start_with(2, 4, |fleet| {
        let directory = fleet.folder.join("backups").display().to_string();
        for manager in &mut fleet.managers {
            [
                ("backup_dir", &*directory),
                ("backup_interval", "20secs"),
                ("backups_kept", "2"),
            ]
            .into_iter()
            .for_each(|(flag, value)| manager.set_flag(flag, value));
        }
    })?;
    let mut cluster = Loaded::start_on(fleet, "--version=1.34.3")?;
    fails(&cluster.fleet, "rebuild prod --yes", "etcd has a quorum")?;

    let first = &cluster.fleet.machines[0];
    first.run(
        "for program in /proc/[0-9]*/cwd/kube-scheduler; do [ ! -e $program ] || ln -sf /bin/false $program; done",
    )?;
    first.kill("kube-scheduler")?;
    eventually("the member moves", || {
        let voters = cluster.voters()?;
        ensure!(
            voters.iter().all(|it| text(&it["hostname"]) != first.name),
            "{voters:?}"
        );
        Ok(())
    })?;
    cluster.recovers("the move")?;
    let of_cluster = std::fs::read_dir(cluster.fleet.folder.join("backups"))?
        .next()
        .context("no backups")??;
    eventually("two backups are kept", || {
        ensure!(std::fs::read_dir(of_cluster.path())?.count() == 2);
        Ok(())
    })?;

    // The last machine sends the requests to the Service.
    for machine in &mut cluster.fleet.machines[1..3] {
        machine.power_off()?;
    }
    eventually_says("mesoraft kubernetes rebuild", || {
        cluster.fleet.mesoraft("kubernetes status prod")
    })?;
    eventually_says("the last backup failed", || {
        cluster.fleet.mesoraft("kubernetes status prod")
    })?;
    cluster.operate("rebuild prod --yes")?;
    for machine in &mut cluster.fleet.machines[1..3] {
        machine.power_on()?;
    }
    cluster.recovers("the rebuild")?;
    cluster.fleet.passed()
}
