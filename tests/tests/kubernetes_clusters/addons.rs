//! The nodes and add-ons of a cluster whose machines start with nothing but containerd.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, text};
use cluster_tests::kube::managed::{Fleet, HOST, MASTER_PORTS, OLDER_VERSIONS};

const VOLUMES: &str = "/var/lib/mesoraft-volumes/prod";

fn kubectl(api: &Api, words: &str) -> Result<String> {
    api.kubectl(&words.split(' ').collect::<Vec<_>>())
}

fn create(fleet: &Fleet, flags: &str) -> Result<Api> {
    let api = fleet.create("prod", &format!("--members=1 --version={} {flags}", OLDER_VERSIONS[0]))?;
    api.kubectl_with(&["apply", "-f", "-"], include_str!("addons.yaml"))?;
    Ok(api)
}

/// Both pods reach `web-0` by its Service's name, and its volume has seen so many starts.
fn expect_service(api: &Api, starts: usize) -> Result<()> {
    api.wait_for_ready("web", 2)?;
    for pod in ["web-1", "web-0"] {
        eventually(&format!("{pod} reaches the Service"), || {
            let page = kubectl(api, &format!("exec {pod} -- timeout 10 wget -qO- http://first"))?;
            ensure!(page == "web-0\n".repeat(starts), "{page}");
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn a_cluster_comes_with_a_network_dns_metrics_and_storage() -> Result<()> {
    let fleet = Fleet::start(1, 2)?;
    // As between subnets, the machines reach each other only through a router that has no routes to pods.
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
    for (machine, other) in fleet.machines.iter().zip(fleet.machines.iter().rev()) {
        machine.run("echo 0 | tee /proc/sys/net/ipv4/conf/*/accept_redirects")?;
        machine.run(&format!("ip route add {} via {HOST}", other.ip))?;
    }
    let api = create(
        &fleet,
        "--pod_cidr=172.20.0.0/16 --service_cidr=172.21.0.0/20 --flag=kube-proxy=--proxy-mode=iptables",
    )?;
    expect_service(&api, 1)?;
    ensure!(kubectl(&api, "exec web-0 -- hostname -i")?.starts_with("172.20."));
    // The response finds its way back only if the request was masqueraded.
    kubectl(
        &api,
        &format!(
            "exec web-0 -- timeout 30 wget -qO- http://{HOST}:{}/version",
            MASTER_PORTS[0]
        ),
    )?;
    for machine in &fleet.machines {
        let page = fleet.machines[0].run(&format!("curl -sSfm 30 --noproxy '*' {}:31080", machine.ip))?;
        assert_eq!(page, machine.run(&format!("cat {VOLUMES}/*/index.html"))?);
    }

    kubectl(
        &api,
        "delete statefulset/web pvc/data-web-0 pvc/data-web-1 --wait=false",
    )?;
    for machine in &fleet.machines {
        eventually("the volume is removed", || {
            machine.run(&format!("test -z \"$(ls {VOLUMES})\""))
        })?;
        eventually_says("Mi", || kubectl(&api, &format!("top node {}", machine.name)))?;
    }
    fleet.passed()
}

fn upgrade_past_a_budget(fleet: &Fleet, api: &Api) -> Result<()> {
    kubectl(
        api,
        "-n kube-system annotate deployment coredns mesoraft/unmanaged=true",
    )?;
    kubectl(api, "-n kube-system scale deployment coredns --replicas=1")?;
    kubectl(api, "delete storageclass local-path")?;
    kubectl(api, "create pdb strict --selector=app=web --min-available=2")?;
    let mut upgrade = fleet.spawn(
        "upgrade",
        &format!("kubernetes upgrade prod --version={}", OLDER_VERSIONS[1]),
    )?;
    let obstacle = "the PodDisruptionBudget strict does not allow evicting pod default/web-";
    eventually_says(obstacle, || Ok(fleet.status("prod")?["waits"].to_string()))?;
    expect_service(api, 1)?;
    kubectl(api, r#"patch pdb strict -p {"spec":{"minAvailable":1}}"#)?;
    let status = upgrade
        .wait_for_exit(7 * PATIENCE)
        .with_context(|| upgrade.log_text())?;
    ensure!(status.success(), "{}", upgrade.log_text());
    for node in items(&api.get("/api/v1/nodes")?["items"]) {
        ensure!(
            text(&node["status"]["nodeInfo"]["kubeletVersion"]).ends_with(OLDER_VERSIONS[1]),
            "{node}"
        );
    }
    assert_eq!(
        kubectl(
            api,
            "-n kube-system get deployment coredns -o jsonpath={.spec.replicas}"
        )?,
        "1"
    );
    kubectl(api, "get storageclass local-path").map(drop)
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_nodes_outlive_an_upgrade_a_power_loss_and_their_cluster() -> Result<()> {
    let mut fleet = Fleet::start(1, 2)?;
    let api = create(&fleet, "")?;
    expect_service(&api, 1)?;
    upgrade_past_a_budget(&fleet, &api)?;
    expect_service(&api, 2)?;

    for machine in &mut fleet.machines {
        machine.run(": >/var/lib/mesoraft-node/pki/kubelet-client-current.pem")?;
        machine.power_off()?;
    }
    fleet.machines.iter_mut().try_for_each(|machine| machine.power_on())?;
    expect_service(&api, 3)?;

    fleet.mesoraft("kubernetes delete prod --yes --timeout=5mins")?;
    expect_service(&create(&fleet, "--pod_cidr=172.20.0.0/16")?, 1)?;
    fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_node_that_is_newer_than_a_restored_backup_rejoins() -> Result<()> {
    let mut fleet = Fleet::start_with(1, 2, |fleet| fleet.machines[0].set_flag("attributes", "pool:a"))?;
    let api = fleet.create(
        "prod",
        &format!("--members=1 --version={} --attributes=pool:a", OLDER_VERSIONS[1]),
    )?;
    fleet.mesoraft("kubernetes backup prod early.backup")?;
    let late = &mut fleet.machines[1];
    late.power_off()?;
    late.set_flag("attributes", "pool:a");
    late.set_flag("work_dir", &late.work_dir.with_extension("new").display().to_string());
    late.power_on()?;
    eventually_says(" Ready", || kubectl(&api, "get node agent-2"))?;
    let kubelets = || [0, 1].map(|index| fleet.machines[index].processes("kubelet"));
    let [known, unknown] = kubelets();

    fleet.mesoraft("kubernetes restore prod early.backup --yes --timeout=5mins")?;
    api.kubectl_with(&["apply", "-f", "-"], include_str!("addons.yaml"))?;
    expect_service(&api, 1)?;
    assert_eq!(kubelets()[0], known);
    assert_ne!(kubelets()[1], unknown);
    fleet.passed()
}
