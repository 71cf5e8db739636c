//! `mesoraft chaos run --cluster`, against masters with the protections of the installation guide.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::node::Node;

use super::{PROMPT, RUN, binary, chaos, has_verdict, said, wait_until};

const ACLS: &str = include_str!("../../../../tools/packaging/etc/acls.json");

/// Runs the default workloads, with this credential for the agents. Passes if `judge` accepts the output.
fn run(agent_credential: &str, seconds: u32, code: i32, judge: impl Fn(&str) -> bool) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let flag = |name: &str, content: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, content).map(|()| format!("--{name}={}", file.display()))
    };
    let mut builder = Cluster::builder()
        .agents(0)
        .tls()
        .master_flag(&flag("credentials", "ops one\nagents two\n")?)
        .master_flag(&flag("acls", ACLS)?);
    for realm in [
        "agents",
        "frameworks",
        "http_frameworks",
        "http_readwrite",
        "http_readonly",
    ] {
        builder = builder.master_flag(&format!("--authenticate_{realm}"));
    }
    let mut cluster = builder.lay_out()?;
    cluster.masters.iter_mut().try_for_each(Node::start)?;
    let (pki, masters) = (cluster.pki().context("no certificates")?, cluster.addresses());
    let (tls, credential) = (pki.flag("operator"), flag("credential", "ops one")?);
    let mut status = std::process::Command::new(binary()?);
    status.args(["status", "--master", &masters, &tls, &credential]);
    wait_until("the cluster is healthy", PROMPT, || {
        Ok(status.output()?.status.success())
    })?;
    let arguments = [
        "run",
        &format!("--cluster={masters}"),
        &tls,
        &credential,
        &format!("--agent_tls_dir={}", pki.path("agent")),
        &flag("agent_credential", agent_credential)?,
        &format!("--seconds={seconds}"),
        &format!("--work_dir={}", cluster.folder().join("chaos").display()),
        "--logging_level=WARNING",
    ];
    let output = chaos(&arguments, RUN)?;
    let said = said(&output);
    ensure!(
        output.status.code() == Some(code) && judge(&said),
        "{}: {said}",
        output.status
    );
    cluster.passed()
}

#[test]
fn tasks_are_checked_with_a_credential_for_the_agents() -> Result<()> {
    run("agents two", 1, 0, |said| {
        has_verdict(said, "held", "linearizable-tasks")
    })
}

#[test]
fn a_run_whose_agents_are_rejected_ends_early_and_says_why() -> Result<()> {
    let words = [
        "'tasks' achieved nothing before the faults",
        "as 'ops'",
        "'register_agents'",
        "not decided",
    ];
    run("ops one", 86_400, 3, |said| words.iter().all(|it| said.contains(it)))
}
