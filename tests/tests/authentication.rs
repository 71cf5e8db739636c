//! A cluster in which everybody has to prove who he is: agents and frameworks do, also with the next leader; whoever does
//! not, or says something wrong, is refused in the words of an unmodified master; no secret reaches a log.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::framework::{Framework, Library};
use cluster_tests::http::{self, TIMEOUT};
use cluster_tests::master;
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use cluster_tests::wait::wait_until;
use serde_json::json;

/// Principals with their secrets and the `Authorization` header made of both.
const AGENT: (&str, &str) = ("agent1", "vq8zXkLw2Tn5");
const FRAMEWORK: (&str, &str, &str) = ("fw1", "mB3rYd7hQs9c", "Basic ZncxOm1CM3JZZDdoUXM5Yw==");
const OPERATOR: (&str, &str, &str) = ("ops", "jW6pGf4kNv1x", "Basic b3BzOmpXNnBHZjRrTnYxeA==");
const WRONG: &str = "eR2tUy8iOp3a";

/// A file that only its owner can read.
fn write(folder: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(path)
}

/// Who proves nothing is told so at every closed endpoint of every replica, leading or not.
fn check_closed_endpoints(cluster: &Cluster) -> Result<()> {
    http::authorize(None);
    for index in 0..3 {
        let port = cluster.port(index);
        for (method, path, realm) in [
            ("POST", "/api/v1/scheduler", "mesos-master-scheduler"),
            ("GET", "/master/api/v1/scheduler", "mesos-master-scheduler"),
            ("POST", "/api/v1", "mesos-master-readwrite"),
            ("PUT", "/weights", "mesos-master-readwrite"),
            ("GET", "/state", "mesos-master-readonly"),
            ("GET", "/metrics/snapshot", "mesos-master-readonly"),
        ] {
            for wrong in [&[][..], &[("Authorization", "Basic ZncxOndyb25n")][..]] {
                let answer = http::request(port, method, path, wrong, b"", TIMEOUT)?;
                let challenge = format!("Basic realm=\"{realm}\"");
                ensure!(
                    answer.status == 401
                        && answer.header("www-authenticate") == Some(&challenge)
                        && answer.header("content-type") == Some("text/plain; charset=utf-8")
                        && answer.text() == "401 Unauthorized.",
                    "{method} {path} at {port}: {answer:?}"
                );
            }
        }
        for open in ["/health", "/version", "/redirect"] {
            let status = http::get(port, open, TIMEOUT)?.status;
            ensure!(status == 200 || status == 307, "{open} at {port}: {status}");
        }
    }
    http::authorize(Some(OPERATOR.2));
    Ok(())
}

/// A framework is held to the principal it has proved.
fn check_principals(port: u16) -> Result<()> {
    http::authorize(Some(FRAMEWORK.2));
    let mut info = framework_info("principals");
    info["principal"] = json!("other");
    let refusal = http::post_json(port, "/api/v1/scheduler", &subscribe_call(&info), &[])?;
    ensure!(
        (refusal.status, refusal.text().as_str())
            == (
                400,
                "Failed to validate scheduler::Call: Authenticated principal 'fw1' does not match principal 'other' set in \
                 `FrameworkInfo`"
            ),
        "{refusal:?}"
    );
    // Left out, it is filled in.
    let subscriber = Subscriber::open(port, &framework_info("principals"))?;
    let id = subscriber.framework_id()?;
    http::authorize(Some(OPERATOR.2));
    let listed = master::framework(port, "frameworks", id["value"].as_str().unwrap_or_default())?;
    let principal = listed.map(|entry| entry["framework_info"]["principal"].clone());
    ensure!(principal == Some(json!("fw1")), "listed with {principal:?}");
    let refusal = subscriber.call(json!({"type": "REVIVE"}))?;
    ensure!(
        (refusal.status, refusal.text().as_str())
            == (
                400,
                "Authenticated principal 'ops' does not match principal 'fw1' set in `FrameworkInfo`"
            ),
        "{refusal:?}"
    );
    http::authorize(Some(FRAMEWORK.2));
    let answer = subscriber.call(json!({"type": "TEARDOWN"}))?;
    ensure!(answer.status == 202, "{answer:?}");
    http::authorize(Some(OPERATOR.2));
    Ok(())
}

/// The command line shows the credential it is given, and says what is wrong without one.
fn check_commands(cluster: &Cluster, operator: &Path, framework: &Path) -> Result<()> {
    let run = |arguments: &[&str], credential: Option<&Path>| -> Result<(bool, String)> {
        let mut command = Command::new(binary()?);
        command.args(arguments).env("MESOS_MASTER", cluster.addresses());
        if let Some(file) = credential {
            command.env("MESOS_CREDENTIAL", file);
        }
        let output = command.output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        Ok((output.status.success(), text))
    };
    for (arguments, credential, works, says) in [
        (&["status"][..], Some(operator), true, "leader"),
        (&["weights", "list"], Some(operator), true, "no weight is set"),
        (&["weights", "list"], None, false, "401"),
        (&["run", "--command=echo proved"], Some(framework), true, "proved"),
    ] {
        let (succeeded, text) = run(arguments, credential)?;
        ensure!(succeeded == works && text.contains(says), "{arguments:?}: {text}");
    }
    Ok(())
}

/// No log holds a secret, nor what HTTP makes of it.
fn check_logs(folder: &Path) -> Result<()> {
    let mut logs = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        logs += 1;
        let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
        let encoded = [FRAMEWORK.2, OPERATOR.2].map(|header| header.trim_start_matches("Basic "));
        for secret in [AGENT.1, FRAMEWORK.1, OPERATOR.1, WRONG].into_iter().chain(encoded) {
            ensure!(!text.contains(secret), "{} holds {secret}", path.display());
        }
    }
    ensure!(logs >= 6, "only {logs} logs were looked at");
    Ok(())
}

#[test]
#[ignore = "needs Python and Go"]
fn everybody_proves_who_he_is_and_does_so_again_with_the_next_leader() -> Result<()> {
    let secrets = tempfile::tempdir()?;
    let line = |principal: &str, secret: &str| format!("{principal} {secret}\n");
    let all = json!({"credentials": [
        {"principal": AGENT.0, "secret": AGENT.1},
        {"principal": FRAMEWORK.0, "secret": FRAMEWORK.1},
        {"principal": OPERATOR.0, "secret": OPERATOR.1},
    ]});
    let credentials = write(secrets.path(), "credentials.json", &all.to_string())?;
    let agent = write(secrets.path(), "agent", &line(AGENT.0, AGENT.1))?;
    let wrong = write(secrets.path(), "wrong", &line(AGENT.0, WRONG))?;
    let framework = write(secrets.path(), "framework", &line(FRAMEWORK.0, FRAMEWORK.1))?;
    let operator = write(secrets.path(), "operator", &line(OPERATOR.0, OPERATOR.1))?;

    http::authorize(Some(OPERATOR.2));
    let mut cluster = Cluster::builder()
        .agents(2)
        .detection()
        .master_flag(&format!("--credentials={}", credentials.display()))
        .master_flag("--authenticate_agents")
        .master_flag("--authenticate_frameworks")
        .master_flag("--authenticate_http_frameworks")
        .master_flag("--authenticate_http_readonly")
        .master_flag("--authenticate_http_readwrite")
        .agent_flag(&format!("--credential={}", agent.display()))
        .start()?;
    let options = [
        &format!("--credential={}", framework.display()),
        "--long=2",
        "--agents=2",
        "--shorts",
    ];
    let mut durable = Framework::start(&cluster, "durable", &options)?;
    durable.wait_for_running(2)?;
    // A driver of another make: it proves itself from a port of its own. It finds the leader in the directory, which asks for no proof.
    let options = [options[0], "--long=1", "--agents=1"];
    let library = Library::MesosGo("v0");
    let mut driver = Framework::start_on(library, &cluster, &cluster.directory(), "driver", &options)?;
    driver.wait_for_running(1)?;

    let leader = cluster.wait_for_leader()?;
    check_closed_endpoints(&cluster)?;
    check_principals(cluster.port(leader))?;
    check_commands(&cluster, &operator, &framework)?;

    // With the next leader everybody proves himself again, and nothing that runs is touched.
    let before = driver.journal()?.len();
    cluster.masters[leader].kill9()?;
    cluster.wait_for_other_leader(leader)?;
    cluster.wait_for_agents(2)?;
    driver.wait_for_subscription(before)?;
    durable.wait_for_progress(3)?;
    durable.wind_down()?;
    durable.check()?;
    driver.check()?;

    // A new agent with a wrong secret is refused in words and ends; one without a credential is not let in.
    let stranger = &mut cluster.agents[1];
    stranger.kill9()?;
    stranger.set_flag("port", "0");
    stranger.set_flag("work_dir", &secrets.path().join("stranger").display().to_string());
    stranger.set_flag("credential", &wrong.display().to_string());
    stranger.start()?;
    let status = stranger.wait_for_exit(PATIENCE)?;
    let sentence = "refused to authenticate this agent as 'agent1'";
    ensure!(!status.success() && stranger.log_text().contains(sentence), "{status}");
    stranger.remove_flag("credential");
    stranger.start()?;
    let leader = cluster.wait_for_leader()?;
    wait_until("the leader speaks of an agent without credential", PATIENCE, || {
        Ok(cluster.masters[leader].log_text().contains("is not authenticated"))
    })?;
    ensure!(master::active_agents(cluster.port(leader))?.len() == 1);

    durable.command("leave")?;
    durable.wait_for_exit()?;
    check_logs(cluster.folder())?;
    cluster.passed()
}
