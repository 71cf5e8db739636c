//! Files as people save them, mix them up, and replace them while services run.

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use cluster_tests::{http, processes};
use nix::sys::signal::Signal;

use super::{has, said};

/// `ops:old` and `ops:new`.
const OLD: &str = "Basic b3BzOm9sZA==";
const NEW: &str = "Basic b3BzOm5ldw==";

#[test]
fn files_saved_on_windows_mean_the_same() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    let folder = cluster.folder().to_owned();
    let masters = cluster.addresses();
    let save = |node: &mut Node, flag: &str, text: &str| {
        node.set_flag(flag, &format!("file://{}", folder.join(flag).display()));
        fs::write(folder.join(flag), format!("\u{feff}{text}\r\n"))
    };
    let (master, agent) = (&mut cluster.masters[0], &mut cluster.agents[0]);
    save(master, "credentials", "ops old")?;
    master.set_flag("authenticate_agents", "true");
    save(master, "acls", r#"{"permissive":true}"#)?;
    save(master, "rate_limits", r#"{"aggregate_default_qps":50}"#)?;
    save(
        master,
        "initial_state",
        r#"{"get_weights":{"weight_infos":[{"role":"web","weight":7}]}}"#,
    )?;
    save(agent, "master", &format!("{masters}\r\n{masters}"))?;
    save(agent, "credential", r#"{"principal":"ops","secret":"old"}"#)?;
    save(agent, "resources", "cpus:0.5\r\nmem:64")?;
    save(agent, "attributes", "rack:r1\r\nzone:a")?;
    master.start()?;
    agent.start()?;
    cluster.wait_for_agents(1)?;
    let agent = &http::get(cluster.port(0), "/slaves", PATIENCE)?.json()?["slaves"][0];
    ensure!(
        agent["resources"]["cpus"] == 0.5 && agent["attributes"]["rack"] == "r1",
        "{agent}"
    );
    has(&said(&cluster, "mesoraft weights list")?, &["web   7"])?;

    let ignored = "--initial_state is ignored";
    ensure!(!cluster.masters[0].log_text().contains(ignored));
    cluster.masters[0].kill9()?;
    cluster.restart_master(0)?;
    has(&cluster.masters[0].log_text(), &[ignored])?;
    cluster.passed()
}

#[test]
fn every_flag_and_command_names_a_file_of_the_wrong_kind() -> Result<()> {
    let cluster = Cluster::builder().masters(1).start()?;
    said(&cluster, "mesoraft snapshot save wrong; mesoraft certs init")?;
    let master = "mesoraft master --work_dir=m --initial_cluster=1=127.0.0.1:1";
    let agent = "mesoraft agent --work_dir=a --port=0";
    let kubernetes = "mesoraft kubernetes --port=0 --status_port=0";
    #[rustfmt::skip]
    let cases: [(&str, &[&str]); 5] = [
        (master, &[
            "--credentials=wrong", "--acls=wrong", "--audit_log=wrong", "--rate_limits=$PWD/wrong", "--secrets_key=wrong",
            "--cluster=file://wrong", "--ssl_cert_file=wrong --ssl_key_file=wrong",
            "--ssl_cert_file=pki/ca.pem --ssl_key_file=wrong", "--raft_ca_file=wrong --raft_cert_file=c --raft_key_file=k",
        ]),
        (agent, &["--credential=wrong", "--http_credentials=wrong", "--resources=file://wrong", "--attributes=file://wrong"]),
        (kubernetes, &[
            "--nodes=tasks --kubeconfig=wrong", "--nodes=tasks --kubeconfig=absent --kubelet_client_ca=wrong",
            "--nodes=tasks --kubeconfig=absent --tls_cert_file=wrong --tls_private_key_file=wrong",
            "--kubeconfig=absent --nodes=kubelets --bootstrap_kubeconfig=wrong",
            "--kubeconfig=absent --nodes=kubelets --bootstrap_kubeconfig=b --kubelet_config=wrong",
        ]),
        ("mesoraft", &[
            "roles --master=$PWD/wrong", "roles --credential=wrong", "roles --ssl_ca_file=wrong", "chaos check wrong",
            "import --from=wrong --to=i", "kubernetes check --bootstrap_kubeconfig=wrong",
        ]),
        ("MESORAFT_CONFIG=wrong mesoraft", &["roles"]),
    ];
    let rejects = |line: String, parts: &[&str]| has(&said(&cluster, &format!("! {line} 2>&1"))?, parts).context(line);
    for (command, all_flags) in cases {
        for flags in all_flags {
            rejects(
                format!("{command} {flags}"),
                &["wrong", "looks like a cluster snapshot"],
            )?;
        }
    }
    for command in [&format!("{master} --initial_state"), "mesoraft snapshot inspect"] {
        rejects(
            format!("{command} pki/ca.pem"),
            &["ca.pem", "looks like a PEM certificate"],
        )?;
    }
    // None of them has changed the file.
    said(&cluster, "mesoraft snapshot inspect wrong")?;
    cluster.passed()
}

/// Rotates the log as logrotate does, and waits for `lines` in the new file.
fn rotate(node: &Node, lines: &[&str]) -> Result<()> {
    fs::rename(node.log(), node.log().with_extension("1"))?;
    processes::signal(node.pid().context("not running")?, Signal::SIGHUP)?;
    wait_until("the signal is handled", PATIENCE, || {
        has(&node.log_text(), lines).map(|()| true)
    })
}

#[test]
fn sighup_reloads_credentials_and_certificates_and_reopens_the_log() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).tls().lay_out()?;
    let file = cluster.folder().join("credentials").display().to_string();
    fs::write(&file, "ops old")?;
    cluster.masters[0].set_flag("credentials", &file);
    cluster.masters[0].set_flag("authenticate_agents", "true");
    cluster.agents[0].set_flag("credential", &file);
    cluster.agents[0].set_flag("http_credentials", &file);
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        node.set_flag("authenticate_http_readonly", "true");
        node.start()?;
    }
    http::authorize(Some(OLD));
    cluster.wait_for_agents(1)?;

    for (content, lines) in [
        ("ops new", &["SIGHUP handled", "certificates reloaded"][..]),
        ("ops new extra", &["keeping the previous ones", "found 3 words"]),
    ] {
        fs::write(&file, content)?;
        for (node, port) in [
            (&cluster.masters[0], cluster.port(0)),
            (&cluster.agents[0], cluster.agent_port(0)),
        ] {
            rotate(node, lines)?;
            for (credential, status) in [(OLD, 401), (NEW, 200)] {
                http::authorize(Some(credential));
                ensure!(http::get(port, "/state", PATIENCE)?.status == status);
            }
        }
    }
    fs::write(&file, "other new")?;
    rotate(&cluster.agents[0], &["principal requires a restart"])?;

    // The agent authenticates again, with the secret that it has reloaded.
    fs::write(&file, "ops new")?;
    cluster.masters[0].kill9()?;
    cluster.restart_master(0)?;
    cluster.wait_for_agents(1)?;
    cluster.passed()
}

#[test]
fn a_service_exits_with_2_only_if_a_restart_cannot_help() -> Result<()> {
    let cluster = Cluster::builder().masters(0).lay_out()?;
    fs::write(cluster.folder().join("empty"), "")?;
    for (code, line, reason) in [
        (1, "master --ip_discovery_command=false", "failed"),
        (1, "agent --ip_discovery_command=true", "not an IPv4 address"),
        (1, "agent --resources=file://absent", "cannot read"),
        (1, "master --ip=file://empty", "--ip"),
        (1, "master --rate_limits=$PWD/absent", "cannot read"),
        (1, "agent --master=file://$PWD/absent", "cannot read"),
        (1, "kubernetes --master=$PWD/empty", "is empty"),
        (1, "kubernetes manager --master=$PWD/absent", "cannot read"),
        (2, "master --ip=nonsense", "--ip"),
        (2, "master --ip=127.0.0.1 --ip_discovery_command=false", "both"),
        (2, "roles --master=$PWD/absent", "cannot read"),
    ] {
        super::refused(code, &cluster, &format!("mesoraft {line}"), reason)?;
    }
    cluster.passed()
}
