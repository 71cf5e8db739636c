//! Mistakes in the settings that let a service start.

use std::fs;

use anyhow::{Result, ensure};
use cluster_tests::cluster::Cluster;

use crate::health::{reload, shows, status_becomes, status_clears};

#[test]
fn misspelt_names_and_an_empty_resources_file_show_in_the_log_and_in_status() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).agents(1).lay_out()?;
    let [credentials, resources] =
        ["credentials", "resources"].map(|it| cluster.folder().join(it).display().to_string());
    fs::write(&credentials, "intern secret")?;
    fs::write(&resources, "\n")?;
    let acls = r#"{"view_flags":[{"principals":{"values":["intren"]},"flags":{"type":"NONE"}}]}"#;
    for (node, flag) in [
        (&mut cluster.masters[0], "credentials"),
        (&mut cluster.agents[0], "http_credentials"),
    ] {
        node.set_flag(flag, &credentials);
        node.set_flag("acls", acls);
    }
    cluster.masters[0].set_env("MESOS_OFFER_TIMEOT", "5mins");
    cluster.agents[0].set_flag("resources", &format!("file://{resources}"));
    cluster.start()?;

    let variable = "MESOS_OFFER_TIMEOT is ignored; did you mean MESOS_OFFER_TIMEOUT?";
    let (principal, empty) = ("has no credential; did you mean", "resources is empty");
    status_becomes(&cluster, &[0], 0, &[variable, principal, empty, "1 more in its log"])?;
    for (node, warnings) in [
        (&cluster.masters[0], [variable, principal]),
        (&cluster.agents[0], [empty, principal]),
    ] {
        ensure!(
            warnings.iter().all(|it| node.log_text().contains(it)),
            "{}",
            node.log_text()
        );
    }
    fs::write(&credentials, "intren secret")?;
    reload(&cluster.masters[0])?;
    status_clears(&cluster, &[0], principal)?;
    cluster.passed()
}

#[test]
fn an_agent_that_responds_but_cannot_find_the_leader_degrades_the_cluster() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().masters(1).agents(2).start()?;
    let restart_agent = |cluster: &mut Cluster, master: String| {
        cluster.agents[0].kill9()?;
        cluster.agents[0].set_flag("master", &master);
        cluster.agents[0].start()
    };
    let (right, wrong) = (cluster.addresses(), format!("127.0.0.1:{}", cluster.agent_port(1)));
    restart_agent(&mut cluster, wrong)?;
    cluster.restart_master(0)?;
    let finding = format!(":{} responds but does not register", cluster.agent_port(0));
    status_becomes(&cluster, &[0], 1, &[&finding])?;
    shows(
        &cluster,
        0,
        "/metrics",
        &["_findings{kind=\"agents_unregistered\"} 1\n"],
    )?;
    restart_agent(&mut cluster, right)?;
    status_clears(&cluster, &[0], &finding)?;
    cluster.passed()
}
