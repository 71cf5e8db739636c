//! Ways in from outside: web-ui.md, monitoring.md, and the load balancers and tunnels of finding-the-leader.md.
//!
//! Stand-ins: `curl` for the browser and for Prometheus, which `web_ui` and `prometheus` run, and HAProxy for `ssh -L`.

use anyhow::{Result, ensure};
use cluster_tests::page::{edit, section};

use crate::procedures::coverage::Test;
use crate::procedures::site::{self, AGENTS, Kept, LAPTOP, Site};

const TASK: &str = "run --resources='cpus:0.1;mem:16'";
const NAME: &str = "masters.example";
/// The hosts of masters and agents.
const CLUSTER: &str = "ip daddr 10.0.0.0/23";

/// Replaces the rule for packets that a machine cannot send.
pub(crate) fn drop_packets(site: &Site, host: &str, rule: &str) -> Result<String> {
    let chain = "add chain ip t c { type filter hook output priority 0; }";
    site.run_on(
        host,
        &format!("nft 'flush ruleset; add table ip t; {chain}; add rule ip t c {rule} drop'"),
    )
}

pub(crate) fn run_task(site: &Site, mesoraft: &str) -> Result<String> {
    site.expect(
        &format!("{mesoraft} {TASK} --command='echo $((6 * 7)) done'"),
        "42 done",
    )
}

/// Starts a framework with one task, which runs until it is killed.
pub(crate) fn start_service(site: &mut Site, mesoraft: &str) -> Result<()> {
    site.start(
        "service",
        &format!("{mesoraft} {TASK} --name=service --command='echo started; sleep 600'"),
    )?;
    site.wait_for(&format!("{mesoraft} tasks logs service"), "started")
        .map(drop)
}

/// Its framework learns of that only if it has followed the cluster.
pub(crate) fn kill_service(site: &mut Site, mesoraft: &str) -> Result<()> {
    site.wait_for(&format!("{mesoraft} tasks kill service --yes"), "")?;
    site.wait_for_log("service", "TASK_KILLED")
}

#[test]
#[ignore = "needs root, ip, nft, curl, jq, Python, haproxy and nginx"]
fn commands_work_through_a_load_balancer_or_name_the_port_that_they_need() -> Result<()> {
    site::run(Test::LoadBalancer, |site| {
        site.run(&format!("echo 10.0.5.1 {NAME} >> /etc/hosts"))?;
        let page = section("finding-the-leader.md", "Load balancers and tunnels")?;
        let names = section("finding-the-leader.md", "DNS names")?.inline("--names")?;
        site.run_on("m1", &format!("mesoraft init --agent=false {names}"))?;
        site.run_on("m1", "cp /etc/mesoraft/identity/operator/ca.pem .")?;
        site.run(&format!("echo '{}' > haproxy.cfg", page.block(0)?))?;
        site.start("gateway", "haproxy -n 200 -f haproxy.cfg")?;
        // From the start, the laptop reaches only the load balancer.
        drop_packets(site, LAPTOP, CLUSTER)?;
        site.join_masters()?;
        site.add_agent("web-7")?;

        start_service(site, "mesoraft")?;
        site.start("events", "mesoraft events")?;
        run_task(site, "mesoraft")?;
        site.run("mesoraft snapshot save backup")?;
        site.expect("mesoraft api /flags --at=10.0.0.3 | jq .flags.ip", "10.0.0.3")?;
        site.expect_failure(
            "mesoraft tasks exec service -- true",
            "direct connection to the task's agent at 10.0.1.1:5051",
        )?;
        site.expect_failure("mesoraft api /state --agent=web-7", "direct connection to the agent")?;
        site.expect_failure("mesoraft drill failover", "needs the Raft ports")?;
        site.expect_failure(
            "mesoraft api /state -H 'Mesoraft-Forward-To: 10.0.1.1:5051' --at=masters.example",
            "not for a voter",
        )?;

        site.power_off(site.leader()?)?;
        run_task(site, "mesoraft")?;
        ensure!(site.attempt_on(LAPTOP, "mesoraft status")?.0 == Some(1));
        kill_service(site, "mesoraft")?;
        site.wait_for_log("events", "TASK_KILLED")?;
        through_a_reverse_proxy(site)?;

        site.run("printf 'listen tunnel\n maxconn 99\n bind 127.0.0.1:5050\n server m 10.0.5.1:5050\n' > tunnel.cfg")?;
        site.start("tunnel", "haproxy -n 99 -f tunnel.cfg")?;
        let tunnel = edit(&page.inline("--master=")?, "10.0.0.2", NAME)?;
        site.wait_for(&format!("mesoraft agents list {tunnel}"), "web-7")
            .map(drop)
    })
}

fn through_a_reverse_proxy(site: &mut Site) -> Result<()> {
    let location = section("web-ui.md", "Behind a reverse proxy")?.data(0)?;
    let settings = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{
             access_log off; {}
             upstream masters {{ server 10.0.5.1:5050; }}
             server {{ listen 127.0.0.1:80; {location} }}
         }}",
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path nginx;"))
            .concat()
    );
    std::fs::write(site.path("nginx.conf"), settings)?;
    site.start("nginx", "nginx -p $PWD -c nginx.conf -e stderr")?;
    let login = "-u $(tr ' ' : < ~/.config/mesoraft/credential)";
    site.wait_for(&format!("curl -fsS {login} localhost/ops/mesos/ui/agents"), "web-7")
        .map(drop)
}

#[test]
#[ignore = "needs root, ip, nft, curl, jq, Python, haproxy and certutil"]
fn a_laptop_opens_the_web_ui_and_a_monitor_reads_the_metrics() -> Result<()> {
    site::run(Test::Readers, |site| {
        site.install()?;
        let (page, laptop) = (section("web-ui.md", "Open it from a laptop")?, "10.0.8.2");
        let [create, join] = page.commands(0)?;
        site.run_on(laptop, &site.with_token("m2", &create, &join)?)?;
        site.run_on(laptop, &page.block(1)?)?;
        site.expect_on(
            laptop,
            "certutil -d sql:$HOME/.pki/nssdb -V -n mesoraft -u L",
            "is valid",
        )?;
        let login = site.run_on(laptop, &page.block(2)?)?.trim().replace(' ', ":");
        let browser = format!("curl -sS --cacert {} -u {login}", page.inline("~/.config")?);
        let task = format!("framework={}&id=checkpointing.web-7.1", site.checkpointing.id()?);
        for master in 1..=3 {
            let url = edit(&page.inline("https://")?, ".1:", &format!(".{master}:"))?;
            site.expect_on(laptop, &format!("{browser} -f {url}"), "prod")?;
            site.expect_on(laptop, &format!("{browser} -f '{url}ui/task?{task}'"), "web-7")?;
            let download = format!("{browser} -w %{{http_code}} '{url}ui/download?{task}&path=stdout'");
            site.expect_on(laptop, &download, "403")?;
        }
        site.wait_for(&format!("mesoraft api '/ui/task?{task}&log=stdout'"), "serving")?;
        through_a_tunnel(site)?;

        let page = section("monitoring.md", "Alerts")?;
        site.run_on("m2", &page.block(0)?)?;
        let scraper = "curl -fsS --cacert monitor/ca.pem -u prometheus:$(cat monitor/password)";
        for master in 1..=3 {
            let scrape = format!("{scraper} https://10.0.0.{master}:5050/metrics | grep -c ^mesoraft_");
            site.run_on(laptop, &scrape)?;
        }
        let agents = format!(
            "{scraper} --location-trusted https://10.0.0.1:5050{}",
            section("monitoring.md", "Programs for Apache Mesos")?.inline("/slaves")?
        );
        site.expect_on(laptop, &agents, "web-8")?;
        site.relaunch(&AGENTS, Kept::All)
    })
}

fn through_a_tunnel(site: &Site) -> Result<()> {
    let (page, laptop) = (section("web-ui.md", "Through a tunnel")?, "10.0.8.3");
    // The tunnel's other end is outside the laptop's firewall.
    site.run_on(
        laptop,
        "printf 'listen tunnel\n maxconn 99\n bind 127.0.0.1:5050\n server m 10.0.0.2:5050\n' > tunnel.cfg
         setpriv --regid=4242 --clear-groups haproxy -D -n 99 -f tunnel.cfg",
    )?;
    drop_packets(site, laptop, &format!("meta skgid 0 {CLUSTER}"))?;
    let join = page.inline("mesoraft join")?;
    site.run_on(
        laptop,
        &site.with_token("m1", "mesoraft tokens create viewer carol", &join)?,
    )?;
    site.expect_on(laptop, "mesoraft tasks list", "web-7").map(drop)
}
