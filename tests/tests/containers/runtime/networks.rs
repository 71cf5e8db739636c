//! Bridge and named networks.

use std::fs;
use std::net::Ipv4Addr;

use cluster_tests::containers::IP;
use cluster_tests::http;

use super::*;

const SERVE: &str = "echo $MESOS_CONTAINER_IP $(hostname -i) > /index.html; trap exit TERM; httpd -f -h / & wait";

fn address_in(status: &Value, network: &str) -> Result<String> {
    let info = &status["container_status"]["network_infos"][0];
    ensure!(info["name"] == network, "{status}");
    Ok(info["ip_addresses"][0]["ip_address"]
        .as_str()
        .context("no address")?
        .to_owned())
}

fn expect_page(port: u16, address: &str) -> Result<()> {
    for host in [IP.parse()?, Ipv4Addr::LOCALHOST] {
        http::set_host(port, host);
        let page = http::get(port, "/", PATIENCE)?.text();
        ensure!(page == format!("{address} {address}\n"), "{page}");
    }
    Ok(())
}

fn http_check() -> Value {
    json!({"type": "HTTP", "http": {"port": 80}, "delay_seconds": 0, "interval_seconds": 0.2, "grace_period_seconds": 600})
}

#[test]
#[ignore = "needs root and containerd"]
fn a_bridged_container_has_an_address_and_mapped_ports() -> Result<()> {
    let host = Host::enter()?;
    let dns = json!({"docker": [{"network_mode": "BRIDGE", "dns": {"nameservers": ["192.0.2.53"]}}]});
    let mut stage = Stage::on(&host, &[&format!("--default_container_dns={dns}")])?;
    let mut web = with_parameters(bridged_task("web", &host, 31_500, SERVE), "publish=31501:80");
    web["health_check"] = http_check();
    let mut closed = with_parameters(
        docker_task("closed", &host.busybox(), "sleep 1000"),
        "network=none stop-signal=KILL",
    );
    closed["health_check"] = json!({
        "type": "HTTP", "http": {"scheme": "https", "port": 443}, "delay_seconds": 0, "timeout_seconds": 3600,
        "grace_period_seconds": 0, "consecutive_failures": 1,
    });
    let on = |network: &str, script| {
        with_parameters(
            docker_task(network, &host.busybox(), script),
            &format!("network={network}"),
        )
    };
    stage.launch(&[
        web,
        closed,
        on("none", "ip -o -4 address | awk '{print $4}'"),
        on("bridge", "grep nameserver /etc/resolv.conf"),
        on("unknown", "true"),
    ])?;
    let address = address_in(
        &stage.until_status("web", "healthy", |status| status["healthy"] == true)?,
        "bridge",
    )?;
    ensure!(address.starts_with("172.29."), "{address}");
    expect_page(31_500, &address)?;
    expect_page(31_501, &address)?;
    expect_output(&mut stage, "none", "127.0.0.1/8")?;
    expect_output(&mut stage, "bridge", "nameserver 192.0.2.53")?;
    expect_failure(&mut stage, "unknown", "this agent has no network 'unknown'")?;
    ensure!(stage.until("closed", "TASK_KILLED")?["healthy"] == false);
    stage.kill_agent()?;
    stage.start_agent()?;
    ensure!(address_in(&stop(&mut stage, "web")?, "bridge")? == address);
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn nat_rules_are_removed_although_the_interface_is_gone() -> Result<()> {
    let host = Host::enter()?;
    let mut stage = Stage::on(&host, &[])?;
    stage.launch(&[bridged_task("web", &host, 31_503, SERVE)])?;
    let target = format!("--target={}", pid_of(&stage.until("web", "TASK_RUNNING")?)?);
    ensure!(leftovers(&host, &stage)?.iter().any(|it| it.contains("POSTROUTING")));
    // The first step of the bridge plugin's DEL.
    output_of(Command::new("nsenter").args([&target, "--net", "ip", "link", "delete", "eth0"]))?;
    stop(&mut stage, "web")?;
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn a_task_group_shares_a_named_network() -> Result<()> {
    let host = Host::enter()?;
    let network = json!({"name": "pods", "type": "mesos-cni-port-mapper", "chain": "PODS", "delegate": {
        "type": "bridge", "bridge": "pods0", "isDefaultGateway": true,
        "ipam": {"type": "host-local", "subnet": "172.29.7.0/30"},
    }});
    fs::create_dir("/run/networks")?;
    fs::write("/run/networks/pods.conf", network.to_string())?;
    let (mut stage, image) = (
        Stage::on(&host, &["--network_cni_config_dir=/run/networks"])?,
        host.busybox(),
    );
    let web = mesos_task("web", &image, &format!("echo shared > /dev/shm/a; {SERVE}"));
    let mut web = with_resource(web, ports(31_502, 31_502));
    web["health_check"] = http_check();
    let fetch = "until busybox wget -Y off -qO- http://127.0.0.1/; do sleep 0.1; done";
    let members = [
        web,
        mesos_task("sidecar", &image, &format!("{fetch}; cat /dev/shm/a")),
        shell_task("plain", fetch),
    ];
    let networks = json!([{"name": "pods", "port_mappings": [{"host_port": 31_502, "container_port": 80}]}]);
    stage.launch_group(
        "pod",
        Some(json!({"type": "MESOS", "network_infos": networks})),
        &members,
    )?;
    for member in ["sidecar", "plain"] {
        ensure!(address_in(&stage.until(member, "TASK_FINISHED")?, "pods")? == "172.29.7.2");
    }
    ensure!(stage.read("pod", "tasks/sidecar/stdout")? == "172.29.7.2 172.29.7.2\nshared\n");
    stage.until_status("web", "healthy", |status| status["healthy"] == true)?;
    expect_page(31_502, "172.29.7.2")?;

    // The subnet has one address.
    let other = |id| {
        let mut task = docker_task(id, &image, "hostname -i");
        task["container"]["docker"]["network"] = json!("USER");
        task["container"]["network_infos"] = json!([{"name": "pods"}]);
        task
    };
    stage.launch(&[other("early")])?;
    expect_failure(&mut stage, "early", "no IP addresses available")?;
    stop(&mut stage, "web")?;
    stage.launch(&[other("late")])?;
    expect_output(&mut stage, "late", "172.29.7.2")?;
    passed(host, stage)
}

#[test]
#[ignore = "needs root and containerd"]
fn the_first_containers_of_a_host_start_together_with_one_download() -> Result<()> {
    let host = Host::enter()?;
    let mut stage = Stage::on(&host, &[])?;
    let all = 31_000..31_006;
    let task = |port: u16| bridged_task(&port.to_string(), &host, port, "hostname -i");
    stage.launch(&all.clone().map(task).collect::<Vec<_>>())?;
    let addresses = all.clone().map(|port| stage.output(&port.to_string()));
    ensure!(addresses.collect::<Result<std::collections::BTreeSet<_>>>()?.len() == all.len());
    let pulls = host
        .registry
        .node
        .log_text()
        .matches("\"HEAD /v2/busybox/manifests/1 ")
        .count();
    ensure!(pulls == 1, "{pulls} pulls");
    passed(host, stage)
}
