//! finding-the-leader.md: one DNS name, certificates without addresses, load balancers, tunnels, and replaced masters.

use anyhow::{Result, ensure};

use crate::procedures::coverage::Test;
use crate::procedures::page::section;
use crate::procedures::site::{self, MASTER_LIST, MASTERS, Site};

const PAGE: &str = "finding-the-leader.md";
const INITIAL_CLUSTER: &str = "--initial_cluster=1=m1:5150,2=m2:5150,3=m3:5150";
const TASK: &str = "run --resources='cpus:0.1;mem:16'";
/// A command of an operator who reaches neither masters nor agents.
const OUTSIDE: &str = "setpriv --regid=4242 --clear-groups mesoraft";
const FROM_OUTSIDE: &str = "meta skgid 4242 ip daddr 10.0.0.0/23";

fn start_master(site: &mut Site, number: usize, flags: &str) -> Result<()> {
    let command =
        format!("mesoraft master --node_id={number} --ip=10.0.0.{number} --work_dir=/var/lib/mesoraft {flags}");
    site.start(&format!("m{number}"), &command)
}

fn single_master(ip: &str, flags: &str) -> String {
    format!("mesoraft master --node_id=1 --ip={ip} --initial_cluster=1={ip}:5150 --work_dir=/var/lib/mesoraft {flags}")
}

fn agent(ip: &str, flags: &str) -> String {
    format!("mesoraft agent --ip={ip} --work_dir=/var/lib/agent --resources='cpus:2;mem:512' {flags}")
}

/// Replaces the rule for packets to drop.
fn drop_packets(site: &Site, rule: &str) -> Result<String> {
    site.run(&format!(
        "nft 'flush ruleset; add table ip t; add chain ip t c {{ type filter hook output priority 0; }}; add rule ip t c {rule} drop'"
    ))
}

fn run_task(site: &Site, mesoraft: &str) -> Result<String> {
    site.expect(
        &format!("{mesoraft} {TASK} --command='echo $((6 * 7)) done'"),
        "42 done",
    )
}

/// Starts a framework with one task, which runs until it is killed.
fn start_service(site: &mut Site, mesoraft: &str) -> Result<()> {
    site.start(
        "service",
        &format!("{mesoraft} {TASK} --name=service --command='echo started; sleep 600'"),
    )?;
    site.wait_for(&format!("{mesoraft} tasks logs service"), "started")
        .map(drop)
}

/// Its framework learns of that only if it has followed the cluster.
fn kill_service(site: &mut Site, mesoraft: &str) -> Result<()> {
    site.wait_for(&format!("{mesoraft} tasks kill service --yes"), "")?;
    site.wait_for_log("service", "TASK_KILLED")
}

fn wait_for_voter(site: &Site, mesoraft: &str, number: usize) -> Result<String> {
    site.wait_for(
        &format!("{mesoraft} members list | grep -E '{number}:5150 +(voter|leader)'"),
        "",
    )
}

#[test]
#[ignore = "needs root, ip, nft and haproxy"]
fn a_secured_cluster_works_by_names_alone_while_its_first_address_is_dead() -> Result<()> {
    site::run(Test::Names, |site| {
        site.run(
            "printf '10.0.0.%s masters\n' 1 2 3 4 >> /etc/hosts; echo 10.0.0.4 m4 >> /etc/hosts
             umask 077; echo ops secret > credential; mesoraft certs init; mesoraft certs issue operator ops
             for n in 1 2 3 4; do mesoraft certs issue master m$n --hosts=m$n,masters; done
             mesoraft certs issue agent web-7 --hosts=web-7",
        )?;
        site.environment.insert("RESOLV_MULTI", "on");
        let client = "env RESOLV_MULTI=on MESOS_TLS_DIR=pki/ops MESOS_CREDENTIAL=credential MESOS_RAFT=masters:5150";
        let mesoraft = &format!("{client} MESOS_MASTER=masters mesoraft");
        let secured = |n| {
            format!(
                "--zk_port=2181 --hostname=m{n} --tls_dir=pki/m{n} --credentials=credential --authenticate_agents \
                 --authenticate_http_readonly --authenticate_http_readwrite --authenticate_http_frameworks"
            )
        };
        (1..=3).try_for_each(|n| start_master(site, n, &format!("{} {INITIAL_CLUSTER}", secured(n))))?;
        site.wait_for(&format!("{mesoraft} status --master=m1,m2,m3"), "")?;
        drop_packets(site, "ip daddr 10.0.0.1 tcp dport { 2181, 5050, 5150 }")?;
        site.power_off("m1")?;

        let flags = "--master=masters --tls_dir=pki/web-7 --credential=credential";
        site.start("web-7", &agent("10.0.1.1", flags))?;
        site.start("web-8", &agent("10.0.1.2", flags))?;
        start_master(
            site,
            4,
            &format!("{} --raft_advertise=m4:5150 --join=masters:5150", secured(4)),
        )?;
        start_service(site, mesoraft)?;
        site.expect(&format!("{mesoraft} tasks exec service -- cat stdout"), "started")?;
        wait_for_voter(site, mesoraft, 4)?;
        site.wait_for(&format!("{mesoraft} members remove 1"), "")?;
        site.expect_failure(&format!("{mesoraft} status"), "masters@10.0.0.1:5050")?;
        let agents = site.expect(
            &format!("{mesoraft} agents list --master=zk://masters:2181/mesos"),
            "web-7",
        )?;
        ensure!(
            !agents.contains("web-8"),
            "it has the certificate of another host: {agents}"
        );

        // Hosts change their addresses, and keep their certificates.
        site.run(
            "hosts=$(sed 's/10.0.0.4 /10.0.0.5 /; /10.0.0.1 masters/d' /etc/hosts); echo \"$hosts\" > /etc/hosts",
        )?;
        site.reconfigure("m4", &site.command("m4")?.replace("10.0.0.4", "10.0.0.5"))?;
        site.reconfigure("web-7", &agent("10.0.1.3", flags))?;
        site.wait_for(&format!("{mesoraft} members transfer-leader 4"), "")?;
        run_task(site, mesoraft)?;

        // Like `ssh -L 5050:m2:5050`, to a follower.
        site.run("printf 'listen tunnel\n maxconn 99\n bind 127.0.0.1:5050\n server m2 m2:5050\n' > tunnel.cfg")?;
        site.start("tunnel", "haproxy -n 99 -f tunnel.cfg")?;
        drop_packets(site, FROM_OUTSIDE)?;
        let mesoraft = &format!("{client} MESOS_MASTER=m2@127.0.0.1:5050 {OUTSIDE}");
        site.wait_for(&format!("{mesoraft} status"), "m4:5050")?;
        site.expect_failure(
            &format!("{mesoraft} agents list --master=m3@127.0.0.1"),
            "hostname mismatch",
        )?;
        run_task(site, mesoraft)?;
        kill_service(site, mesoraft)
    })
}

#[test]
#[ignore = "needs root, ip, nft, curl and haproxy"]
fn commands_work_through_a_load_balancer_or_name_the_port_that_they_need() -> Result<()> {
    site::run(Test::LoadBalancer, |site| {
        (1..=3).try_for_each(|n| start_master(site, n, INITIAL_CLUSTER))?;
        site.start("web-7", &agent("10.0.1.1", "--master=10.0.5.1"))?;
        let tcp = section(PAGE, "Load balancers and tunnels")?.block(0)?;
        let http = tcp
            .replace("listen ", "listen http-")
            .replace("mode tcp", "mode http")
            .replace("5.1:", "5.2:");
        site.run(&format!("echo '{tcp}\n{http}' > haproxy.cfg"))?;
        site.start("balancer", "haproxy -n 200 -f haproxy.cfg")?;
        drop_packets(site, FROM_OUTSIDE)?;
        let through = ["10.0.5.1", "10.0.5.2"].map(|address| format!("env MESOS_MASTER={address} {OUTSIDE}"));
        let mesoraft = &through[1];
        start_service(site, mesoraft)?;
        site.start("events", &format!("{mesoraft} events"))?;
        for mesoraft in &through {
            site.wait_for(&format!("{mesoraft} status"), "")?;
            run_task(site, mesoraft)?;
            site.run(&format!("{mesoraft} snapshot save --overwrite backup"))?;
        }
        site.expect_failure(
            &format!("{mesoraft} tasks exec service -- true"),
            "direct connection to the task's agent at 10.0.1.1:5051",
        )?;
        site.expect_failure(&format!("{mesoraft} drill failover"), "needs the Raft ports")?;
        site.expect(
            "curl -s -H 'Mesoraft-Forward-To: 10.0.1.1:5051' m1:5050/state",
            "not for a voter",
        )?;

        site.power_off(site.leader()?)?;
        for mesoraft in &through {
            run_task(site, mesoraft)?;
            ensure!(site.attempt_on("workstation", &format!("{mesoraft} status"))?.0 == Some(1));
        }
        kill_service(site, mesoraft)?;
        site.wait_for_log("events", "TASK_KILLED")
    })
}

#[test]
#[ignore = "needs root and ip"]
fn agents_frameworks_and_managers_follow_their_cluster_to_new_masters() -> Result<()> {
    site::run(Test::Names, |site| {
        let (store, masters) = ("--zk_port=2181 --zk_store", format!("--master={MASTER_LIST}"));
        (1..=3).try_for_each(|n| start_master(site, n, &format!("{store} {INITIAL_CLUSTER}")))?;
        site.start("web-7", &agent("10.0.1.1", &masters))?;
        site.run("umask 077; head -c 32 /dev/urandom | base64 > key")?;
        let manager = format!(
            "mesoraft kubernetes manager {masters} --secrets_key=key --work_dir=/var/lib/manager --ip=10.0.2.1"
        );
        site.start("manager", &manager)?;
        start_service(site, &format!("env MESOS_MASTER={MASTER_LIST} mesoraft"))?;

        let mesoraft = "env MESOS_MASTER=10.0.0.4 MESOS_RAFT=10.0.0.4:5150 mesoraft";
        for (old, host) in (1..).zip(MASTERS) {
            start_master(site, old + 3, &format!("{store} --join=m3:5150"))?;
            wait_for_voter(site, mesoraft, old + 3)?;
            site.wait_for(
                &format!("grep 10.0.0.{} ../web-7/*/lib/agent/meta/members", old + 3),
                "",
            )?;
            site.stop(host)?;
            site.wait_for(&format!("{mesoraft} members remove {old}"), "")?;
        }
        kill_service(site, mesoraft)?;

        // Another cluster gets the first address in `--master`, and responds before the own one does.
        site.start("other", &single_master("10.0.0.1", store))?;
        site.wait_for("mesoraft status --master=m1", "")?;
        site.run(&format!("{mesoraft} snapshot save backup"))?;
        ["manager", "web-7", "m4", "m5", "m6"]
            .into_iter()
            .try_for_each(|host| site.power_off(host))?;
        site.start_again("web-7")?;
        site.start("manager", &manager.replace("10.0.2.1", "10.0.2.2"))?;
        site.wait_for_log("web-7", "10.0.0.1:5050: belongs to cluster")?;
        site.start(
            "restored",
            &single_master("10.0.0.4", &format!("{store} --initial_state=backup")),
        )?;
        run_task(site, mesoraft)?;
        site.wait_for(&format!("{mesoraft} kubernetes list -o json"), "10.0.2.2")?;

        // A changed `--master` wins. It is the host's own name here, as Debian resolves it.
        site.run("echo 127.0.1.1 own >> /etc/hosts")?;
        site.reconfigure("web-7", &agent("10.0.1.1", "--master=own"))?;
        run_task(site, "env MESOS_MASTER=own mesoraft").map(drop)
    })
}
