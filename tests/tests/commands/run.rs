//! `mesoraft run`, and the small commands that a new user types around it.

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};

use super::{has, json, launch, refused, said};

#[test]
fn a_run_prints_all_of_its_own_output() -> Result<()> {
    let cluster = Cluster::builder().masters(1).agents(1).start()?;
    let mut other = launch(&cluster, "run", 1, "echo other; sleep 600")?;
    for (arguments, expected) in [
        ("-- echo hello", "hello\n"),
        ("--command='echo again'", "again\n"),
        ("-- printf '%s|' 'a b' '$HOME' --name", "a b|$HOME|--name|"),
        ("--name='é#1' -- 'echo a | tr a b'", "b\n"),
        ("-e A='x=1 2' --env B -- 'echo $A $B'", "x=1 2 copied\n"),
        ("-- head -c 1500000 /dev/zero | wc -c", "1500000\n"),
    ] {
        let output = said(&cluster, &format!("B=copied mesoraft run {arguments}"))?;
        ensure!(output == expected, "{arguments}: {output:?}");
    }
    refused(1, &cluster, "mesoraft run -- no-such-program x", "no-such-program")?;
    refused(1, &cluster, "mesoraft run --role=a//b -- true", "a//b")?;
    refused(2, &cluster, "mesoraft run --env UNSET -- true", "not found")?;
    refused(2, &cluster, "mesoraft run", "<COMMAND>")?;
    other.terminate(PATIENCE)?;

    let version = concat!("mesoraft ", env!("CARGO_PKG_VERSION"));
    has(&said(&cluster, "mesoraft version")?, &[version])?;
    has(&said(&cluster, "mesoraft status")?, &["version   1.12.0 ", version])?;
    cluster.passed()
}

#[test]
fn a_run_gets_the_role_agent_gpus_and_ports_that_it_asks_for() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(3).lay_out()?;
    cluster.masters[0].start()?;
    // The port tells on which agent a task ran.
    let agents = [
        (
            "cpus:1;cpus(web):1;ports:[100-101];ports(web):[102-103]",
            "rack:r1;level:1",
        ),
        ("cpus:1;ports:[200-200]", "rack:r1;level:2"),
        ("cpus:1;gpus:2;ports:[300-300]", "rack:r2"),
    ];
    for (agent, (resources, attributes)) in cluster.agents.iter_mut().zip(agents) {
        agent.set_flag("resources", &format!("mem:256;{resources}"));
        agent.set_flag("attributes", attributes);
        agent.start()?;
    }
    cluster.wait_for_agents(3)?;
    for (flags, expected) in [
        ("--attributes='rack:r1;level:2'", "200\n"),
        ("--attributes=level:1", "100\n"),
        ("--gpus=2", "300\n"),
        ("--resources='cpus:1;mem:32;gpus:1'", "300\n"),
        ("--role=web --resources='cpus:1.5;mem:32;ports:[100-100]'", "101\n"),
        ("--role=web --resources='cpus(web):1;mem:32'", "100\n"),
    ] {
        let line = format!("mesoraft run --timeout=1mins {flags} -- 'echo $PORT0 $PORT1' >out; sort out");
        let output = said(&cluster, &line)?;
        ensure!(output == expected, "{flags}: {output:?}");
    }
    // Each instance waits for the other: the ports of one that has finished may be assigned again.
    let task = "echo $PORT0 $PORT1 >>$OUT; until [ $(wc -l <$OUT) = 2 ]; do sleep 0.05; done";
    let flags = "--timeout=1mins --role=web --ports=2 --instances=2 -e OUT=$PWD/ports";
    let output = said(&cluster, &format!("mesoraft run {flags} -- '{task}'; sort ports"))?;
    ensure!(output == "100 101\n102 103\n", "{output:?}");

    said(&cluster, "mesoraft weights set web=2.5")?;
    has(&said(&cluster, "mesoraft roles | grep ^web")?, &["2.5", "1 cpus"])?;
    has(
        &json(&cluster, "mesoraft roles list")?.to_string(),
        &[r#""weight":2.5"#],
    )?;
    cluster.passed()
}

#[test]
fn wrong_tls_flags_are_reported_instead_of_a_missing_leader() -> Result<()> {
    let cluster = Cluster::builder().masters(1).tls().detection().start()?;
    let by_directory = format!("roles --master={}", cluster.directory());
    for command in [
        "tasks list",
        "agents list",
        "frameworks list",
        "quota list",
        "weights list",
        "events",
        "run -- true",
        "snapshot save s",
        "import --from=$MESOS_MASTER --to=i",
        &by_directory,
    ] {
        refused(
            1,
            &cluster,
            &format!("mesoraft {command}"),
            "speaks TLS only (see --tls_dir)",
        )?;
    }
    refused(1, &cluster, "mesoraft roles --ssl_enabled", "certificate was rejected")?;
    cluster.passed()
}
