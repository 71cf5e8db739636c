//! The HTTP ports of masters and agents.

use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::framework::{Framework, scripts};
use cluster_tests::kube::fleet::eventually_says;
use cluster_tests::kube::stage::{Stage, pod};
use cluster_tests::node::Node;
use cluster_tests::pki::Pki;
use cluster_tests::{http, network};

use crate::tls::{logs, outcome, pki, says};

/// What Apache Mesos 1.11 offers and accepts unless it is told otherwise.
const MESOS_CIPHERS: &str =
    "AES128-SHA:AES256-SHA:RC4-SHA:DHE-RSA-AES128-SHA:DHE-DSS-AES128-SHA:DHE-RSA-AES256-SHA:DHE-DSS-AES256-SHA";

fn set_variables(node: &mut Node, pki: &Pki, holder: &str) {
    node.remove_flag("tls_dir");
    node.set_env("LIBPROCESS_SSL_ENABLED", "1");
    node.set_env("LIBPROCESS_SSL_CERT_FILE", &pki.path(&format!("{holder}/cert.pem")));
    node.set_env("LIBPROCESS_SSL_KEY_FILE", &pki.path(&format!("{holder}/key.pem")));
    node.set_env("LIBPROCESS_SSL_CA_FILE", &pki.path("ca.pem"));
}

#[test]
#[ignore = "needs curl"]
fn commands_agents_redirects_and_detection_follow_the_leader() -> Result<()> {
    let mut cluster = Cluster::builder().tls().detection().agents(1).start()?;
    let pki = pki(&cluster)?;
    let operator = pki.flag("operator");
    let old = cluster.wait_for_leader()?;
    cluster.masters[old].kill9()?;
    cluster.wait_for_other_leader(old)?;
    cluster.masters[old].set_flag("follower_mode", "proxy");
    cluster.masters[old].start()?;
    cluster.wait_until_follows(old)?;
    cluster.wait_for_agents(1)?;

    let directory = format!("--master={}", cluster.directory());
    says(
        &cluster,
        &["run", &operator, &directory, "--command=echo $((6 * 7))nd"],
        0,
        "42nd",
    )?;
    says(&cluster, &["members", "list", &operator], 0, "leader")?;
    let snapshot = cluster.folder().join("snapshot").display().to_string();
    says(&cluster, &["snapshot", "save", &snapshot, &operator], 0, "agents")?;
    let trusting = format!("--ssl_ca_file={}", pki.path("ca.pem"));
    says(&cluster, &["status", &trusting], 0, "healthy")?;
    for index in 0..3 {
        let url = format!("https://localhost:{}/state", cluster.port(index));
        let (_, text) =
            outcome(Command::new("curl").args(["-sSL", "--noproxy", "*", "--cacert", &pki.path("ca.pem"), &url]))?;
        ensure!(text.contains("\"activated_slaves\":1"), "{url}: {text}");
    }

    says(&cluster, &["status"], 3, "speaks TLS only")?;
    let https = format!("--master=https://127.0.0.1:{}", cluster.port(0));
    says(&cluster, &["status", &https], 3, "certificate was rejected")?;
    cluster.passed()
}

#[test]
#[ignore = "needs Python and the openssl command"]
fn the_variables_and_default_suites_of_mesos_work_and_others_get_modern_ones() -> Result<()> {
    let mut cluster = Cluster::builder().tls().masters(1).agents(1).lay_out()?;
    let pki = pki(&cluster)?;
    set_variables(&mut cluster.masters[0], &pki, "master");
    cluster.masters[0].set_env("LIBPROCESS_SSL_REQUIRE_CLIENT_CERT", "true");
    cluster.masters[0].set_env("LIBPROCESS_SSL_VERIFY_IPADD", "true");
    cluster.masters[0].set_env("LIBPROCESS_SSL_ENABLE_DOWNGRADE", "true");
    cluster.masters[0].start()?;
    set_variables(&mut cluster.agents[0], &pki, "agent");
    cluster.agents[0].set_env("LIBPROCESS_SSL_CIPHERS", MESOS_CIPHERS);
    cluster.agents[0].set_env("LIBPROCESS_SSL_ENABLE_TLS_V1_3", "false");
    cluster.agents[0].start()?;
    says(
        &cluster,
        &["run", &pki.flag("agent"), "--command=echo $((6 * 7))nd"],
        0,
        "42nd",
    )?;
    logs(&cluster.masters[0], "ignored setting: LIBPROCESS_SSL_ENABLE_DOWNGRADE")?;

    let mut driver = Command::new(std::env::var("MESORAFT_PYTHON")?);
    driver.arg(scripts().join("tls_driver.py")).arg(cluster.addresses());
    let (_, text) = outcome(driver.args([&pki.path("agent/cert.pem"), &pki.path("agent/key.pem"), MESOS_CIPHERS]))?;
    ensure!(
        text.contains("AES128-SHA AES128-SHA\nFrameworkRegisteredMessage\nResourceOffersMessage"),
        "{text}"
    );

    for (offered, expected) in [
        (["-tls1_2", "-cipher", MESOS_CIPHERS], "Cipher is AES128-SHA"),
        (["-tls1_2", "-cipher", "AES128-SHA:ECDHE+AESGCM"], "Cipher is ECDHE-RSA"),
        (["-tls1_3", "-cipher", "DEFAULT"], "TLSv1.3, Cipher is TLS_"),
        (["-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0"], "Cipher is (NONE)"),
    ] {
        let mut client = Command::new("openssl");
        client
            .args(["s_client", "-connect", &cluster.addresses()])
            .args(offered);
        client.args(["-cert", &pki.path("agent/cert.pem"), "-key", &pki.path("agent/key.pem")]);
        let (_, text) = outcome(&mut client)?;
        ensure!(text.contains(expected), "{offered:?}: {text}");
    }
    let anonymous = format!("--ssl_ca_file={}", pki.path("ca.pem"));
    says(&cluster, &["status", &anonymous], 3, "certificate required")?;
    cluster.passed()
}

#[test]
#[ignore = "needs Python"]
fn an_executor_without_tls_goes_on_when_its_agent_takes_only_tls_from_other_hosts() -> Result<()> {
    let builder = Cluster::builder().tls().masters(1).agents(1);
    let mut cluster = builder.master_flag("--ssl_support_downgrade").start()?;
    let executor = format!("--executor={}", scripts().join("executor.py").display());
    let framework = Framework::start(&cluster, "plain", &["--long=1", "--agents=1", &executor])?;
    framework.wait_for_running(1)?;
    let url = format!("http://127.0.0.1:{}/health", cluster.agent_port(0));
    let (_, text) = outcome(Command::new("curl").args(["-sS", "--noproxy", "*", "--interface", "127.0.0.2", &url]))?;
    ensure!(text.contains("speaks TLS only"), "{text}");
    cluster.wait_for_agents(1)?;
    cluster.passed()
}

#[test]
#[ignore = "needs root and curl"]
fn a_master_that_others_can_reach_warns_until_it_is_closed() -> Result<()> {
    network::enter_own("192.0.2.1")?;
    let mut cluster = Cluster::builder().masters(1).start()?;
    let pki = Pki::new(&cluster.folder().join("pki"))?;
    let operator = pki.flag("operator");
    ensure!(!says(&cluster, &["status"], 0, "healthy")?.contains("warning"));
    says(&cluster, &["status", &operator], 3, "does not speak TLS")?;

    cluster.masters[0].open_at("0.0.0.0");
    cluster.masters[0].set_flag("advertise_ip", "127.0.0.1");
    cluster.restart_master(0)?;
    for expected in [
        "Raft port has no TLS",
        "HTTP port has no TLS",
        "--authenticate_agents",
        "docs/security.md",
    ] {
        logs(&cluster.masters[0], expected)?;
        says(&cluster, &["status"], 0, expected)?;
    }

    cluster.masters[0].add_argument(&pki.flag("master"));
    cluster.masters[0].set_flag("ssl_require_client_cert", "true");
    cluster.masters[0].set_flag("ssl_support_downgrade", "true");
    cluster.restart_master(0)?;
    says(&cluster, &["status"], 0, "HTTP port still accepts plain text")?;

    cluster.terminate_master(0)?;
    cluster.masters[0].remove_flag("ssl_support_downgrade");
    cluster.masters[0].start()?;
    ensure!(!says(&cluster, &["status", &operator], 0, "healthy")?.contains("warning"));
    ensure!(http::get(cluster.port(0), "/health", PATIENCE)?.status == 426);
    cluster.passed()
}

#[test]
#[ignore = "needs root and Go"]
fn kubernetes_follows_the_leader_and_reaches_its_agents() -> Result<()> {
    let mut stage = Stage::set(Cluster::builder().tls().agents(1))?;
    let container = stage.container("main", "echo started; exec sleep 100000");
    for name in ["before", "after"] {
        stage.control_plane.apply(&pod(name, "Always", &container))?;
        stage.control_plane.wait_for_ready(name, 1)?;
        eventually_says("started", || stage.control_plane.kubectl(&["logs", name]))?;
        ensure!(stage.control_plane.kubectl(&["exec", name, "--", "echo", "inside"])? == "inside\n");
        http::trust(Some(&pki(&stage.cluster)?.path("ca.pem")))?;
        stage.kill_leader()?;
        http::trust(None)?;
    }
    stage.cluster.passed()
}
