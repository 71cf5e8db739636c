//! The packages, installed on fresh servers and run by a real systemd; and docs/install.md, command by command.

mod defaults;
mod kubernetes;
mod servers;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, bail, ensure};
use cluster_tests::cluster::{binary, profile_folder};
use cluster_tests::kube::ControlPlane;
use serde_json::Value;

use self::servers::{Cgroups, Server, enter_site, output};

const PAGE: &str = include_str!("../../../docs/install.md");
const ALONE: &str = "1=127.0.0.1:5150";
const LEAVING: &str = "on a server that leaves";
const WITHOUT_DPKG: &str = "on a server without dpkg";

struct Built {
    fresh_root: PathBuf,
    packages: PathBuf,
}

/// Packages the program under test, once for all tests.
fn built() -> Result<&'static Built> {
    static BUILT: OnceLock<Result<Built>> = OnceLock::new();
    let built = BUILT.get_or_init(|| {
        let (xtask, packages) = (profile_folder()?.join("xtask"), profile_folder()?.join("dist"));
        if packages.exists() {
            fs::remove_dir_all(&packages)?;
        }
        output(
            Command::new(&xtask)
                .args(["package", "--quick", "--program"])
                .arg(binary()?)
                .arg("--out")
                .arg(&packages),
        )?;
        let said = output(Command::new(&xtask).arg("fresh-root"))?;
        let fresh_root = said.lines().last().context("no root")?.into();
        Ok(Built { fresh_root, packages })
    });
    built.as_ref().map_err(|error| anyhow!("{error:#}"))
}

fn boot(count: u8, cgroups: Cgroups) -> Result<Vec<Server>> {
    let built = built()?;
    enter_site()?;
    (1..=count)
        .map(|number| Server::boot(number, &built.fresh_root, &built.packages, cgroups))
        .collect()
}

/// The blocks of the page: where each is typed, and its commands.
fn steps() -> Result<Vec<(&'static str, &'static str)>> {
    let blocks = PAGE.split("\n```").skip(1).step_by(2);
    blocks
        .map(|block| {
            let step = block.strip_prefix("sh\n# ").and_then(|rest| rest.split_once('\n'));
            step.with_context(|| format!("this block does not say where it is typed: {block}"))
        })
        .collect()
}

fn step(place: &str) -> Result<&'static str> {
    let found = steps()?.into_iter().find(|step| step.0 == place);
    Ok(found.with_context(|| format!("the page has no step {place}"))?.1)
}

/// Starts a task and runs `disturbance`. The task must then finish in the process in which it began, and be reported as finished.
fn task_survives(server: &Server, disturbance: &str) -> Result<()> {
    server.run(
        r#"rm -f /srv/*
        echo 'echo $$ >> /srv/began; until [ -e /srv/go ]; do sleep 0.2; done; echo $$ > /srv/ended' > /srv/task
        (mesoraft run --command='sh /srv/task' && touch /srv/finished) > /srv/log 2>&1 &"#,
    )?;
    server.eventually("cat /srv/log; grep TASK_RUNNING /srv/log; test -s /srv/began")?;
    let agent = || server.run("systemctl show --value -p MainPID mesoraft-agent");
    let before = agent()?;
    server.run(disturbance)?;
    ensure!(agent()? != before, "the agent was not restarted");
    server.run("kill -0 $(cat /srv/began); touch /srv/go")?;
    server
        .eventually("cat /srv/log; test -e /srv/finished; cmp /srv/began /srv/ended")
        .map(drop)
}

/// With the unit of the package, and with one that leaves everything at systemd's defaults.
fn restarts_keep_tasks(server: &Server, reinstall: &str) -> Result<()> {
    server.run(&format!("echo MESOS_INITIAL_CLUSTER={ALONE} >> /etc/mesoraft/master"))?;
    server.run(
        "echo MESOS_ATTRIBUTES=rack:mine >> /etc/mesoraft/agent; systemctl start mesoraft-master mesoraft-agent",
    )?;
    let upgrade = format!(
        "{reinstall}
         grep rack:mine /etc/mesoraft/agent
         mesoraft run --name=between --command=true
         systemctl restart mesoraft-agent"
    );
    task_survives(server, &upgrade)?;
    let watchdog = r"agent=$(systemctl show --value -p MainPID mesoraft-agent); kill -STOP $agent
        tail --pid=$agent -f /dev/null
        test $(systemctl show --value -p NRestarts mesoraft-master) = 0";
    task_survives(server, watchdog)?;
    server.run(
        r"systemctl stop mesoraft-agent
        printf '[Service]\nEnvironmentFile=/etc/mesoraft/agent\nExecStart=mesoraft agent\n' > /etc/systemd/system/mesoraft-agent.service
        echo MESOS_LOCAL_USERS=mesoraft >> /etc/mesoraft/agent
        systemctl daemon-reload; systemctl start mesoraft-agent
        systemctl show -p KillMode mesoraft-agent | grep control-group",
    )?;
    task_survives(server, "systemctl restart mesoraft-agent")
}

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn the_debian_package_is_complete_and_its_units_run() -> Result<()> {
    let server = &boot(1, Cgroups::V2)?[0];
    server.run("stat -fc %T /sys/fs/cgroup | grep cgroup2; sha256sum -c SHA256SUMS; dpkg -i mesoraft_*.deb")?;
    let findings =
        server.run("systemd-analyze verify mesoraft-{master,agent,kubernetes,kubernetes-manager}.service 2>&1")?;
    ensure!(findings.is_empty(), "{findings}");
    // Exposure from 0 to 100. A unit without any confinement has 96.
    for (role, limit) in [
        ("master", 17),
        ("kubernetes", 17),
        ("kubernetes-manager", 17),
        ("agent", 92),
    ] {
        let report = server.run(&format!("systemd-analyze security --threshold={limit} mesoraft-{role}"))?;
        println!("{}", report.lines().last().unwrap_or_default());
    }
    server.run(
        r#"man mesoraft-master | grep MESOS_NODE_ID
        . /usr/share/bash-completion/completions/mesoraft
        COMP_WORDS=(mesoraft agents dr) COMP_CWORD=2; _mesoraft mesoraft dr agents; test "$COMPREPLY" = drain
        for role in master agent kubernetes kubernetes-manager; do
            help=$(mesoraft ${role/-/ } --help)
            for name in $(grep -o 'MESOS_[A-Z_]*' /etc/mesoraft/$role); do grep -qw $name <<< "$help"; done
        done"#,
    )?;
    let symbols =
        |file: PathBuf| output(Command::new("readelf").arg("--sections").arg(file)).map(|all| all.contains(".symtab"));
    let apart = server.run("dpkg -i mesoraft-dbgsym_*.deb >&2; ls /usr/lib/debug/.build-id/*/*")?;
    ensure!(!symbols(server.path("/usr/bin/mesoraft"))? && symbols(server.path(&apart))?);
    restarts_keep_tasks(server, "dpkg -i mesoraft_*.deb")?;

    let folder = tempfile::tempdir()?;
    let control_plane = ControlPlane::start(folder.path())?;
    fs::copy(control_plane.kubeconfig(), server.path("/etc/mesoraft/kubeconfig"))?;
    server.run(
        "chown mesoraft-kubernetes /etc/mesoraft/kubeconfig
        echo OPTIONS=--nodes=tasks >> /etc/mesoraft/kubernetes
        systemctl start mesoraft-kubernetes",
    )?;
    control_plane.kubectl(&[
        "run",
        "probe",
        "--image=host",
        "--restart=Never",
        "--command",
        "--",
        "touch",
        "/srv/pod",
    ])?;
    server.eventually("test -e /srv/pod").map(drop)
}

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn the_tarball_installs_and_its_units_run() -> Result<()> {
    let server = &boot(1, Cgroups::OfHost)?[0];
    server.run(step(WITHOUT_DPKG)?)?;
    println!("{}", server.run("grep cgroup /proc/mounts")?);
    restarts_keep_tasks(server, "./mesoraft-*/install.sh")
}

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn the_image_runs_a_master_without_root() -> Result<()> {
    let server = &boot(1, Cgroups::OfHost)?[0];
    server.run("mkdir /srv/layout; tar xf mesoraft-*.oci.tar -C /srv/layout")?;
    let image = format!("--image=layout:mesoraft:{}", env!("CARGO_PKG_VERSION"));
    output(
        Command::new("umoci")
            .args(["unpack", &image, "bundle"])
            .current_dir(server.path("/srv")),
    )?;
    let config: Value = serde_json::from_slice(&fs::read(server.path("/srv/bundle/config.json"))?)?;
    let process = &config["process"];
    let (program, user) = (&process["args"][0], &process["user"]["uid"]);
    ensure!(user.as_u64() > Some(0), "it runs as {user}");
    let variables: Vec<String> = process["env"]
        .as_array()
        .context("no variables")?
        .iter()
        .map(Value::to_string)
        .collect();
    let inside = format!(
        "env -i {} /usr/sbin/chroot --userspec={user}:{user} /srv/bundle/rootfs {program}",
        variables.join(" ")
    );
    server.run(&format!(
        "systemd-run --unit=mesoraft-image {inside} master --initial_cluster={ALONE}"
    ))?;
    server.eventually(&format!("{inside} status")).map(drop)
}

/// Types the page's commands; returns the output of the first server.
fn follow_manual(servers: &[Server], skips: fn(&str) -> bool) -> Result<String> {
    let first = &servers[0];
    let key = first.run("ssh-keygen -qt ed25519 -N '' -f ~/.ssh/id_ed25519; echo StrictHostKeyChecking accept-new > .ssh/config; cat .ssh/*.pub")?;
    for server in servers {
        server.run(&format!("mkdir -p .ssh; echo '{key}' > .ssh/authorized_keys"))?;
        server.run(include_str!("node.sh"))?;
        // Three servers share this machine with other tests.
        server.run("systemctl set-environment MESOS_RAFT_HEARTBEAT=100ms MESOS_RAFT_ELECTION_MIN=2secs MESOS_RAFT_ELECTION_MAX=4secs")?;
    }
    let mut said = String::new();
    for (place, commands) in steps()? {
        match place {
            _ if skips(commands) => {}
            "on every server" => servers.iter().try_for_each(|server| server.run(commands).map(drop))?,
            "on the first server" => said += &(first.run(commands)? + "\n"),
            "on the other servers" => {
                let token = said
                    .split_whitespace()
                    .rfind(|word| word.starts_with("mesoraft1-master-"))
                    .context("init has printed no token")?;
                servers[1..]
                    .iter()
                    .try_for_each(|server| server.run(&commands.replace("TOKEN", token)).map(drop))?;
            }
            "on another host" => said += &servers[2].run(&commands.replace("ADDRESS", "10.0.0.2"))?,
            LEAVING | WITHOUT_DPKG => {}
            _ => bail!("no test runs the commands '{place}'"),
        }
    }
    Ok(said)
}

/// The confined services have to write their own certificates.
fn rotate_and_kill_the_leader(first: &Server) -> Result<()> {
    first.run(r#"mesoraft identities rotate
        leader=$(curl -so /dev/null -w '%{redirect_url}' --cacert /etc/mesoraft/identity/operator/ca.pem https://10.0.0.1:5050/redirect)
        ssh $(grep -o '10\.0\.0\..' <<< $leader) systemctl kill --kill-whom=main -s KILL mesoraft-master
        mesoraft run -- echo again | grep -x again"#)?;
    first.eventually("mesoraft status").map(drop)
}

#[test]
#[ignore = "long: cargo xtask soak"]
fn soak_the_manual_leads_from_three_empty_servers_to_a_helm_chart() -> Result<()> {
    let (servers, folder) = (boot(3, Cgroups::Delegated)?, tempfile::tempdir()?);
    let _registry = kubernetes::registry(folder.path())?;
    let said = follow_manual(&servers, |_| false)?;
    ensure!(said.contains("Hello, visitor"), "{said}");
    rotate_and_kill_the_leader(&servers[0])?;
    kubernetes::check_and_delete(&servers[0])
}

#[test]
#[ignore = "needs root, systemd-nspawn and Debian's packaging tools"]
fn the_manual_leads_from_three_empty_servers_to_a_secured_cluster() -> Result<()> {
    let servers = boot(3, Cgroups::Delegated)?;
    let first = &servers[0];
    let said = follow_manual(&servers, |commands| {
        commands.contains("kubernetes create") || commands.contains("http://ADDRESS")
    })?;
    ensure!(said.lines().any(|line| line == "hello"), "{said}");
    first.eventually(
        "ruok() { echo ruok | timeout 20 openssl s_client -quiet -connect 10.0.0.1:2281 $@ 2>&1; }
         ruok | grep 'certificate required'
         ruok -cert /etc/mesoraft/identity/operator/cert.pem -key /etc/mesoraft/identity/operator/key.pem | grep imok
         mesoraft kubernetes list | grep '1:5060.*2:5060.*3:5060'
         mesoraft kubernetes create prod --members=5 2>&1 | grep 'too few agents'",
    )?;
    first.eventually("test $(mesoraft agents list | grep -cw active) = 3")?;
    let status: Value = serde_json::from_str(&first.eventually("mesoraft status -o json")?)?;
    ensure!(
        status["failures_tolerated"] == 1 && status["notes"] == serde_json::json!([]),
        "{status:#}"
    );
    first.run(
        "mesoraft quota set web --limit=cpus:1
         mesoraft snapshot save backup
         mesoraft zk ls
         mesoraft tokens create monitor viewer --dir=viewer; touch empty.toml
        mesoraft quota remove web --credential=viewer/credential 2>&1 | grep 403
        export MESORAFT_CONFIG=empty.toml
        mesoraft agents list --master=10.0.0.1:5050 --tls_dir=viewer 2>&1 | grep 401
        if mesoraft status --master=10.0.0.1:5050 --credential=viewer/credential; then exit 1; fi",
    )?;
    first.eventually(
        "for n in 1 2 3; do ssh 10.0.0.$n cat /var/log/mesoraft/audit.jsonl; done | grep -i quota | grep viewer",
    )?;

    // Every command gets through with the certificates and the ACLs of the page.
    first.run("mesoraft run --name=web --command='echo serving; sleep 1000' > /dev/null 2>&1 &")?;
    first.eventually("mesoraft tasks logs web | grep serving; mesoraft tasks exec web -- true")?;
    // It is refused while a master is too busy to count as healthy; one that begins has to pass.
    first.eventually("mesoraft drill failover > drill || test -s drill")?;
    first.run(
        "cat drill; grep passed drill
         mesoraft tasks kill web --wait
         mesoraft debug bundle all.tgz --agent=10.0.0.2:5051; tar xzf all.tgz
         test -s mesoraft-debug-*/this-host/journal.log
         mesoraft debug bundle little.tgz --credential=viewer/credential | grep 'recent.log.*403'
         cut -d ' ' -f 2 /etc/mesoraft/{identity/*/credential,*.key} > secrets
         ! grep -rF -f secrets -e 'PRIVATE KEY' -e 'Not collected' mesoraft-debug-*",
    )?;

    rotate_and_kill_the_leader(first)?;
    let token = first.run("mesoraft tokens create master")?;
    servers[2].run(&format!(
        "mesoraft leave
         test \"$(systemctl is-enabled mesoraft-{{master,agent}} | xargs)\" = 'disabled disabled'
         mesoraft join {token}"
    ))?;
    first.eventually("mesoraft status")?;
    servers[2].run(step(LEAVING)?)?;
    servers[2].run(
        "test ! -e /usr/bin/mesoraft; ls -d /var/lib/mesoraft/replicated_log.removed-*
         test $(systemctl is-active mesoraft-master) = inactive",
    )?;
    Ok(())
}
