//! The masters are restored from a backup that is older than the cluster's keys and version.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::cluster::binary;
use cluster_tests::kube::fleet::{eventually, eventually_says, output, text};
use cluster_tests::kube::managed::{Fleet, Machine, OLDER_VERSIONS};
use cluster_tests::node::Node;
use serde_json::json;

use crate::kubernetes_clusters::failures::services;
use crate::kubernetes_clusters::ingress;
use crate::kubernetes_clusters::loaded::{Loaded, operate};
use crate::kubernetes_nodes::deployment;

pub(crate) const SAVE_MASTERS: &str = "snapshot save masters.snapshot";

/// A power cut in which all masters lose their disks, and the manual's restore. Returns the time of the election.
pub(crate) fn lose_masters_and_power(fleet: &mut Fleet) -> Result<Instant> {
    services(fleet).try_for_each(Node::kill9)?;
    fleet.machines.iter_mut().try_for_each(Machine::power_off)?;
    for master in &mut fleet.masters {
        fs::remove_dir_all(fleet.folder.join(master.name()))?;
        master.set_flag(
            "initial_state",
            &fleet.folder.join("masters.snapshot").display().to_string(),
        );
        master.set_flag("agent_reregister_timeout", "1hrs");
    }
    fleet.machines.iter_mut().try_for_each(Machine::power_on)?;
    services(fleet).try_for_each(Node::start)?;
    eventually("a master is elected", || fleet.agents())?;
    Ok(Instant::now())
}

fn create_objects(Loaded { api, fleet, .. }: &Loaded) -> Result<()> {
    let request = "req -x509 -newkey rsa:2048 -nodes -keyout policy.key -out policy.crt -subj /CN=policy \
                   -addext subjectAltName=DNS:policy.default.svc";
    output(
        Command::new("openssl")
            .args(request.split(' '))
            .current_dir(&fleet.folder),
    )?;
    let objects = include_str!("worst_day.yaml")
        .replace("FOLDER", &fleet.folder.display().to_string())
        .replace(
            "AUTHORITY",
            &BASE64_STANDARD.encode(fs::read(fleet.folder.join("policy.crt"))?),
        );
    api.kubectl_with(&["apply", "-f", "-"], &objects)?;
    eventually("the volume is written", || {
        api.kubectl(&["exec", "store-0", "--", "sh", "-c", "echo from-the-volume >/data/word"])
    })?;
    eventually("the webhook responds", || {
        api.kubectl(&["create", "secret", "generic", "reviewed"])
    })
    .map(drop)
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_all_data_survives_a_power_cut_and_masters_from_before_a_rotation_and_an_upgrade() -> Result<()> {
    let [old, new] = OLDER_VERSIONS;
    let mut cluster = Loaded::start(3, &format!("--version={old}"))?;
    create_objects(&cluster)?;
    cluster.fleet.mesoraft(SAVE_MASTERS)?;
    cluster.operate("rotate prod --yes")?;
    cluster.reconnect()?;
    cluster.operate(&format!("upgrade prod --version={new}"))?;
    cluster.recovers("the rotation and the upgrade")?;

    let (elected_at, api) = (lose_masters_and_power(&mut cluster.fleet)?, &cluster.api);
    eventually("a Deployment is created", || api.apply(&deployment("after", 1, "24Mi")))?;
    eventually("its pod runs", || api.wait_for_ready("after", 1))?;
    println!("from the election to a new pod: {:.1?}", elected_at.elapsed());
    eventually_says("from-the-volume\nfrom-the-secret", || {
        api.kubectl(&["exec", "store-0", "--", "cat", "/data/word", "/secret/word"])
    })?;
    eventually("the webhook responds", || {
        api.kubectl(&["create", "secret", "generic", "after"])
    })?;
    cluster.start_requests()?;
    cluster.recovers("the restore")?;
    cluster.pods_are_ready()?;
    ensure!(cluster.list("/api/v1/namespaces/default/secrets")?.len() == 3);
    ensure!(api.get("/apis/policy/v1/namespaces/default/poddisruptionbudgets/web")?["spec"]["minAvailable"] == 2);
    ensure!(text(&api.get("/version")?["gitVersion"]).contains(new));
    for node in cluster.list("/api/v1/nodes")? {
        ensure!(
            text(&node["status"]["nodeInfo"]["kubeletVersion"]).contains(new),
            "{node}"
        );
    }
    cluster.fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_a_cluster_of_the_previous_release_is_taken_over_without_a_restart_of_its_pods() -> Result<()> {
    let mut fleet = Fleet::start(1, 1)?;
    fleet.install_managers(&cluster_tests::releases::previous_binary()?)?;
    let api = fleet.create("prod", &format!("--members=1 --version={}", OLDER_VERSIONS[1]))?;
    api.kubectl(&["create", "secret", "generic", "kept"])?;
    api.apply(&deployment("web", 1, "24Mi"))?;
    eventually("the pod runs", || api.wait_for_ready("web", 1))?;
    fleet.mesoraft(SAVE_MASTERS)?;

    // The kubelet restarts once, for its signed certificate.
    let processes = |fleet: &Fleet| fleet.machines[0].processes("httpd");
    let before = processes(&fleet);
    fleet.install_managers(&binary()?)?;
    eventually("the member has a copy", || {
        let (machine, status) = (&fleet.machines[0], fleet.status("prod")?);
        machine.run(&format!(
            "find {}/volumes -name record | grep .",
            machine.work_dir.display()
        ))?;
        ensure!(
            status["phase"] == "ready" && status["details"]["warnings"] == json!([]),
            "{status}"
        );
        Ok(())
    })?;
    operate(&fleet, "rotate prod --keys=secrets")?;
    ensure!(processes(&fleet) == before && !before.is_empty(), "{before:?}");

    // The upgrade has opened no port.
    let services = api.kubectl(&["get", "services", "-A"])?;
    ensure!(!services.contains("LoadBalancer"), "{services}");
    operate(&fleet, "update prod --enable_addons=load-balancer,ingress")?;
    eventually("the Gateway API is there", || {
        api.kubectl(&["get", "gatewayclass", "traefik"])
    })?;
    ingress::deploy(&fleet, &api)?;
    ingress::serves(&fleet, &api)?;
    eventually_says("room for system pods", || fleet.mesoraft("api /tasks"))?;

    lose_masters_and_power(&mut fleet)?;
    eventually_says("secret/kept", || api.kubectl(&["get", "secrets", "-o", "name"]))?;
    fleet.passed()
}
