//! The nodes and add-ons of a cluster whose machines start with nothing but containerd.

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items};
use cluster_tests::kube::managed::{Fleet, HOST, MASTER_PORTS, OLDER_VERSIONS};
use serde_json::{Value, json};

use crate::kubernetes_clusters::loaded::operate;
use crate::kubernetes_clusters::{ingress, load_balancers};

const VOLUMES: &str = "/var/lib/mesoraft-volumes/prod";

pub(super) fn kubectl(api: &Api, words: &str) -> Result<String> {
    api.kubectl(&words.split(' ').collect::<Vec<_>>())
}

fn create(fleet: &Fleet, flags: &str) -> Result<Api> {
    // Distributions differ in where containerd looks for its pod network.
    let (machine, config) = (&fleet.machines[0], "/etc/containerd/config.toml");
    machine.run(&format!(
        "sed -i s,/cni/,/other-cni/,g {config}; grep other-cni {config}"
    ))?;
    machine.kill("containerd")?;
    fleet.create("prod", &format!("--members=1 --version={} {flags}", OLDER_VERSIONS[0]))
}

/// Starts two pods with volumes. Both have to reach `web-0` by its Service's name.
fn deploy(api: &Api) -> Result<()> {
    api.kubectl_with(&["apply", "-f", "-"], include_str!("addons.yaml"))?;
    api.wait_for_ready("web", 2)?;
    for pod in ["web-1", "web-0"] {
        eventually(&format!("{pod} reaches the Service"), || {
            let page = kubectl(api, &format!("exec {pod} -- timeout 10 wget -qO- http://first"))?;
            ensure!(page == "web-0\n", "{page}");
            Ok(())
        })?;
    }
    Ok(())
}

/// The two pods are on different nodes.
fn enforce_policies(fleet: &Fleet, api: &Api) -> Result<()> {
    let request = "timeout 10 wget -qO- http://first 2>&1 || true";
    let gets = |response| eventually_says(response, || api.kubectl(&["exec", "web-1", "--", "sh", "-c", request]));
    let admit = |rules| {
        api.apply(&json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "guard"},
            "spec": {"podSelector": {}, "ingress": rules},
        }))
    };
    admit(json!([]))?;
    gets("Connection refused")?;
    admit(json!([{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]))?;
    gets("web-0")?;
    admit(json!([]))?;
    gets("Connection refused")?;

    operate(
        fleet,
        "update prod --disable_addons=network-policy,load-balancer,ingress",
    )?;
    gets("web-0")?;
    kubectl(api, "create ingress site --rule=example.com/=first:80")?;
    for object in [
        "NetworkPolicy default/guard; run",
        "Ingress default/site",
        "LoadBalancer Service default/web; run",
    ] {
        eventually_says(object, || fleet.mesoraft("kubernetes status prod"))?;
    }
    kubectl(api, "delete ingress/site")?;
    // The routes stay for the next controller.
    kubectl(api, "-n shop get httproute site")?;
    operate(
        fleet,
        "update prod --enable_addons=network-policy,load-balancer,ingress",
    )?;
    gets("Connection refused")?;
    eventually_says(r#""warnings":[]"#, || Ok(fleet.status("prod")?.to_string()))
}

/// The rival has more tasks than fit, so it also takes whatever becomes free.
fn replace_addons_beside_a_rival(fleet: &Fleet, api: &Api) -> Result<()> {
    let rival = fleet.spawn(
        "rival",
        "run --instances=200 --resources=cpus:0.05;mem:16 --command=sleep${IFS}1111",
    )?;
    eventually("the agents are full", || {
        let agents: Value = serde_json::from_str(&fleet.mesoraft("api /slaves")?)?;
        for agent in items(&agents["slaves"]) {
            let cpus = |kind: &str| agent[kind]["cpus"].as_f64().context("no CPUs");
            ensure!(cpus("resources")? - cpus("used_resources")? < 0.05, "{agent}");
        }
        Ok(())
    })?;
    // The new pod has to be ready before the old one ends.
    kubectl(api, "-n kube-system rollout restart deployment/metrics-server")?;
    kubectl(
        api,
        "-n kube-system rollout status deployment/metrics-server --timeout=3m",
    )?;
    drop(rival);
    Ok(())
}

#[test]
#[ignore = "needs root, containerd and Kubernetes"]
fn a_cluster_comes_with_a_network_policies_dns_metrics_and_storage() -> Result<()> {
    let mut fleet = Fleet::start(1, 2)?;
    // As between subnets, the machines reach each other only through a router that has no routes to pods.
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
    for (machine, other) in fleet.machines.iter().zip(fleet.machines.iter().rev()) {
        machine.run("echo 0 | tee /proc/sys/net/ipv4/conf/*/accept_redirects")?;
        machine.run(&format!("ip route add {} via {HOST}", other.ip))?;
    }
    let api = create(&fleet, "--pod_cidr=172.20.0.0/16 --service_cidr=172.21.0.0/20")?;
    ingress::deploy(&fleet, &api)?;
    deploy(&api)?;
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

    load_balancers::publish(&fleet, &api)?;
    enforce_policies(&fleet, &api)?;
    ingress::serves(&fleet, &api)?;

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
    replace_addons_beside_a_rival(&fleet, &api)?;
    ingress::serves_through_changes(&mut fleet, &api)?;
    fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_a_restore_rejoins_newer_nodes_and_reapplies_managed_add_ons() -> Result<()> {
    let mut fleet = Fleet::start_with(1, 2, |fleet| fleet.machines[0].set_flag("attributes", "pool:a"))?;
    let api = create(&fleet, "--attributes=pool:a")?;
    kubectl(
        &api,
        "-n kube-system annotate deployment coredns mesoraft/unmanaged=true",
    )?;
    kubectl(&api, "-n kube-system scale deployment coredns --replicas=1")?;
    kubectl(&api, "delete storageclass local-path")?;
    ingress::deploy(&fleet, &api)?;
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
    deploy(&api)?;
    assert_eq!(
        kubectl(
            &api,
            "-n kube-system get deployment coredns -o jsonpath={.spec.replicas}"
        )?,
        "1"
    );
    assert_eq!(kubelets()[0], known);
    assert_ne!(kubelets()[1], unknown);
    ingress::serves(&fleet, &api)?;
    operate(&fleet, "rotate prod --yes")?;
    ingress::serves(&fleet, &fleet.connect("prod")?)?;
    fleet.passed()
}
