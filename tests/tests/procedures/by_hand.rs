//! by-hand.md: flags in place of `init` and `join`, certificates without addresses, and replaced masters.

use anyhow::{Result, ensure};
use cluster_tests::page::{edit, section};

use crate::procedures::access::{drop_packets, kill_service, run_task, start_service};
use crate::procedures::coverage::Test;
use crate::procedures::masters::{leader_last, wait_for_member};
use crate::procedures::site::{self, AGENTS, Kept, LAPTOP, MASTER_LIST, MASTERS, Site};

const PAGE: &str = "by-hand.md";
const INITIAL_CLUSTER: &str = "--initial_cluster=1=m1:5150,2=m2:5150,3=m3:5150";

/// The command for master 1, with the node id and address of another.
fn as_master(command: &str, number: usize) -> Result<String> {
    let command = edit(command, "--node_id=1 ", &format!("--node_id={number} "))?;
    edit(&command, "--ip=10.0.0.1 ", &format!("--ip=10.0.0.{number} "))
}

/// Starts master 1 with this command, and the other two with their own `--node_id` and `--ip`.
fn start_masters(site: &mut Site, command: &str) -> Result<()> {
    site.run(&section(PAGE, "Commands")?.block(0)?)?;
    for (number, host) in (1..).zip(MASTERS) {
        site.start(host, &as_master(command, number)?)?;
    }
    site.wait_until_healthy().map(drop)
}

/// Starts both agents and both frameworks, and a task of each framework on each agent.
pub(crate) fn start_agents(site: &mut Site, masters: &str) -> Result<()> {
    let command = edit(&section(PAGE, "Start an agent")?.block(0)?, MASTER_LIST, masters)?;
    site.start("web-7", &command)?;
    site.start(
        "web-8",
        &edit(&edit(&command, "10.0.1.1", "10.0.1.2")?, "web-7", "web-8")?,
    )?;
    site.restart_frameworks(masters);
    site.relaunch(&AGENTS, Kept::All)
}

/// Restarts one master at a time without these flags.
fn remove_flags(site: &mut Site, flags: &str) -> Result<()> {
    for host in leader_last(site)? {
        site.reconfigure(host, &edit(&site.command(host)?, flags, "")?)?;
        site.wait_until_healthy()?;
    }
    Ok(())
}

/// Restarts a process at a new address of its machine.
fn move_to(site: &mut Site, host: &str, from: &str, to: &str) -> Result<()> {
    site.stop(host)?;
    site.machine(host)?.set_address(to)?;
    site.start(host, &edit(&site.command(host)?, from, to)?)
}

#[test]
#[ignore = "needs root, ip, nft, curl, jq, Python and haproxy"]
fn a_cluster_is_started_changed_restored_and_moved() -> Result<()> {
    site::run(Test::ByHand, |site| {
        start_masters(site, &section(PAGE, "Start three masters")?.block(0)?)?;
        start_agents(site, MASTER_LIST)?;
        let commands = section(PAGE, "Commands")?;
        site.expect(&commands.inline("curl -sL")?, "web-7")?;
        site.expect(&commands.inline("curl -i")?, "307")?;
        through_a_load_balancer(site)?;

        move_to(site, "web-7", "10.0.1.1", "10.0.1.3")?;
        site.relaunch(&["web-7"], Kept::Checkpointed)?;
        site.run("mesoraft agents gone web-7 --yes")?;
        site.wait_for_exit("web-7")?;
        site.run_on("web-7", "rm -r /var/lib/mesoraft-agent/meta")?;
        site.start_again("web-7")?;
        site.relaunch(&["web-7"], Kept::Nothing)?;

        let members = section(PAGE, "Add, remove or replace a master")?;
        site.run("mesoraft members transfer-leader 1")?;
        site.power_off("m3")?;
        site.run(&members.block(1)?)?;
        site.start("m4", &members.block(0)?)?;
        wait_for_member(site, "4 10.0.0.4:5150 voter")?;
        move_to(site, "m2", "10.0.0.2", "10.0.0.6")?;
        wait_for_member(site, "2 10.0.0.6:5150 (voter|leader)")?;
        site.relaunch(&AGENTS, Kept::All)?;

        site.run("mesoraft snapshot save last.snapshot")?;
        ["m1", "m2", "m4"].into_iter().try_for_each(|host| site.stop(host))?;
        site.machine("m2")?.set_address("10.0.0.2")?;
        start_masters(site, &section(PAGE, "Back up and restore")?.block(0)?)?;
        site.relaunch(&AGENTS, Kept::All)?;
        remove_flags(site, "--initial_state=last.snapshot")?;
        move_all(site)
    })
}

/// In `mode http`, for an agent and for an operator who reaches nothing else.
fn through_a_load_balancer(site: &mut Site) -> Result<()> {
    let (page, mut settings) = (
        section(PAGE, "Add, remove or replace a master")?,
        section("finding-the-leader.md", "Load balancers and tunnels")?.block(0)?,
    );
    settings = edit(&settings, &page.inline("check-ssl")?, "")?;
    settings = edit(&settings, "mode tcp", &page.inline("mode ")?)?;
    site.run(&format!("echo '{settings}' > haproxy.cfg"))?;
    site.start("gateway", "haproxy -n 200 -f haproxy.cfg")?;
    site.start("m5", &agent("10.0.0.5", "--master=gateway"))?;
    drop_packets(site, LAPTOP, "ip daddr 10.0.0.0/23")?;
    let mesoraft = "env MESOS_MASTER=gateway mesoraft";
    site.wait_for(&format!("{mesoraft} status"), "3 active")?;
    run_task(site, mesoraft)?;
    site.run(&format!(
        "{mesoraft} snapshot save backup; {mesoraft} agents gone 10.0.0.5 --yes"
    ))?;
    site.run("nft flush ruleset").map(drop)
}

/// All move to another subnet, and their clients get the new list.
fn move_all(site: &mut Site) -> Result<()> {
    let moved = |text: &str| edit(text, "10.0.0.", "10.0.2.");
    MASTERS.into_iter().try_for_each(|host| site.stop(host))?;
    for host in MASTERS {
        site.machine(host)?.set_address(&moved(site::address(host))?)?;
        site.start(host, &moved(&site.command(host)?)?)?;
    }
    site.restart_frameworks(&moved(MASTER_LIST)?);
    for host in AGENTS {
        site.reconfigure(host, &moved(&site.command(host)?)?)?;
    }
    site.run(&moved(&section(PAGE, "Commands")?.block(0)?)?)?;
    site.wait_until_healthy()?;
    site.relaunch(&AGENTS, Kept::Checkpointed)
}

fn start_master(site: &mut Site, number: usize, flags: &str) -> Result<()> {
    let command = format!(
        "mesoraft master --node_id={number} --ip=10.0.0.{number} --work_dir=/var/lib/mesoraft --insecure {flags}"
    );
    site.start(&format!("m{number}"), &command)
}

fn single_master(ip: &str, flags: &str) -> String {
    format!(
        "mesoraft master --node_id=1 --ip={ip} --initial_cluster=1={ip}:5150 --work_dir=/var/lib/mesoraft --insecure {flags}"
    )
}

fn agent(ip: &str, flags: &str) -> String {
    format!("mesoraft agent --ip={ip} --work_dir=/var/lib/agent --resources='cpus:2;mem:512' --insecure {flags}")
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
            "printf '10.0.0.%s masters\n' 1 2 3 4 >> /etc/hosts
             umask 077; echo ops secret > credential; mesoraft certs init; mesoraft certs issue operator ops
             for n in 1 2 3 4; do mesoraft certs issue master m$n --hosts=m$n,masters; done
             mesoraft certs issue agent web-7 --hosts=web-7",
        )?;
        let client = "env MESOS_TLS_DIR=pki/ops MESOS_CREDENTIAL=credential MESOS_RAFT=masters:5150";
        let mesoraft = &format!("{client} MESOS_MASTER=masters mesoraft");
        let secured = |n| {
            format!(
                "--zk_port=2181 --hostname=m{n} --tls_dir=pki/m{n} --credentials=credential --authenticate_agents \
                 --authenticate_http_readonly --authenticate_http_readwrite --authenticate_http_frameworks"
            )
        };
        (1..=3).try_for_each(|n| start_master(site, n, &format!("{} {INITIAL_CLUSTER}", secured(n))))?;
        site.wait_for(&format!("{mesoraft} status --master=m1,m2,m3"), "")?;
        site.power_off("m1")?;
        site.run_on("m1", "ip link set eth0 down")?;

        let flags = "--master=masters --tls_dir=pki/web-7 --credential=credential";
        site.start("web-7", &agent("10.0.1.1", &format!("{flags} --hostname=web-7")))?;
        site.start("web-8", &agent("10.0.1.2", &format!("{flags} --hostname=web-8")))?;
        start_master(
            site,
            4,
            &format!("{} --raft_advertise=m4:5150 --join=masters:5150", secured(4)),
        )?;
        start_service(site, mesoraft)?;
        site.expect(&format!("{mesoraft} tasks exec service -- cat stdout"), "started")?;
        // A fourth voter would raise the quorum, so it waits for the removal of the dead one.
        site.wait_for(&format!("{mesoraft} members list | grep -E '4:5150 +learner'"), "")?;
        site.wait_for(&format!("{mesoraft} members remove 1"), "")?;
        wait_for_voter(site, mesoraft, 4)?;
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
        move_to(site, "m4", "10.0.0.4", "10.0.0.5")?;
        move_to(site, "web-7", "10.0.1.1", "10.0.1.3")?;
        site.wait_for(&format!("{mesoraft} members transfer-leader 4"), "")?;
        run_task(site, mesoraft)?;

        // Like `ssh -L 5050:m2:5050`, to a follower.
        site.run("printf 'listen tunnel\n maxconn 99\n bind 127.0.0.1:5050\n server m2 m2:5050\n' > tunnel.cfg")?;
        site.start("tunnel", "haproxy -n 99 -f tunnel.cfg")?;
        drop_packets(site, LAPTOP, "meta skgid 4242 ip daddr 10.0.0.0/23")?;
        let mesoraft = &format!("{client} MESOS_MASTER=m2@127.0.0.1:5050 setpriv --regid=4242 --clear-groups mesoraft");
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
#[ignore = "needs root, ip and Python"]
fn agents_frameworks_and_managers_follow_their_cluster_to_new_masters() -> Result<()> {
    site::run(Test::Names, |site| {
        let (store, masters) = ("--zk_port=2181 --zk_store", format!("--master={MASTER_LIST}"));
        (1..=3).try_for_each(|n| start_master(site, n, &format!("{store} {INITIAL_CLUSTER}")))?;
        site.start("web-7", &agent("10.0.1.1", &masters))?;
        site.run("umask 077; head -c 32 /dev/urandom | base64 > key")?;
        let manager = format!(
            "mesoraft kubernetes manager {masters} --secrets_key=key --work_dir=/var/lib/manager --ip=10.0.2.1 --insecure"
        );
        site.start("manager", &manager)?;
        start_service(site, &format!("env MESOS_MASTER={MASTER_LIST} mesoraft"))?;

        let mesoraft = "env MESOS_MASTER=10.0.0.4 MESOS_RAFT=10.0.0.4:5150 mesoraft";
        for (old, host) in (1..).zip(MASTERS) {
            start_master(site, old + 3, &format!("{store} --join=m3:5150"))?;
            wait_for_voter(site, mesoraft, old + 3)?;
            site.wait_for(
                &format!("grep 10.0.0.{} ../web-7/var/lib/agent/meta/members", old + 3),
                "",
            )?;
            site.stop(host)?;
            site.wait_for(&format!("{mesoraft} members remove {old}"), "")?;
        }
        kill_service(site, mesoraft)?;

        // Another cluster gets the first address in `--master`, and responds before the own one does.
        site.run_on("m1", "rm -r /var/lib/mesoraft")?;
        site.start("m1", &single_master("10.0.0.1", store))?;
        site.wait_for("mesoraft status --master=m1", "")?;
        site.run(&format!("{mesoraft} snapshot save backup"))?;
        ["manager", "web-7", "m4", "m5", "m6"]
            .into_iter()
            .try_for_each(|host| site.power_off(host))?;
        site.start_again("web-7")?;
        site.machine("manager")?.set_address("10.0.2.2")?;
        site.start("manager", &manager.replace("10.0.2.1", "10.0.2.2"))?;
        site.wait_for_log("web-7", "10.0.0.1:5050: belongs to cluster")?;
        site.run_on("m4", "rm -r /var/lib/mesoraft")?;
        site.start(
            "m4",
            &single_master("10.0.0.4", &format!("{store} --initial_state=backup")),
        )?;
        run_task(site, mesoraft)?;
        site.wait_for(&format!("{mesoraft} kubernetes list -o json"), "10.0.2.2")?;

        // A changed `--master` wins. It is the host's own name here, as Debian resolves it.
        site.run("echo 127.0.1.1 own >> /etc/hosts")?;
        site.stop("web-7")?;
        let other = single_master("10.0.1.1", store);
        site.run_on("web-7", &format!("{other} >> /run/journal 2>&1 &"))?;
        site.start("web-7", &agent("10.0.1.1", "--master=own"))?;
        run_task(site, "env MESOS_MASTER=10.0.1.1 mesoraft").map(drop)
    })
}
