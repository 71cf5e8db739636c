//! The web UI under a path prefix, behind nginx with the configuration of the manual.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::node::Node;
use cluster_tests::subscriber::framework_info;
use serde_json::json;

use crate::web_ui::browser::Browser;
use crate::web_ui::{Scheduler, task, view_when};

const MANUAL: &str = include_str!("../../../docs/operating/web-ui.md");

/// Everything that the open page links to or has loaded on the proxy's host, outside the prefix.
const STRAYS: &str = "[...document.querySelectorAll('[href], [src], [action]')]
    .map(it => it.href ?? it.src ?? it.getAttribute('action'))
    .concat(performance.getEntriesByType('resource').map(it => it.name), location.href)
    .map(it => new URL(it, location.href))
    .filter(it => it.host == location.host && !it.pathname.startsWith('/ops/mesos/')).map(String)";

fn start_nginx(cluster: &Cluster, port: u16, master: u16) -> Result<Node> {
    let location = MANUAL
        .split("```")
        .find_map(|block| block.strip_prefix("nginx"))
        .context("no example")?
        // These masters have no TLS. `procedures::access` runs it unchanged.
        .replace("https://", "http://")
        .replace("proxy_ssl_", "# proxy_ssl_");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path nginx;"))
        .concat();
    let folder = cluster.folder();
    fs::write(
        folder.join("nginx.conf"),
        format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}
             http {{
                 access_log off; {temporary}
                 upstream masters {{ server 127.0.0.1:{master}; }}
                 server {{ listen 127.0.0.1:{port}; location / {{ return 404; }} {location} }}
             }}"
        ),
    )?;
    let arguments = ["-p", &folder.display().to_string(), "-c", "nginx.conf", "-e", "stderr"].map(str::to_owned);
    let mut nginx = Node::new("nginx", "/usr/sbin/nginx", arguments.to_vec(), folder.join("nginx.log"));
    nginx.start().context("this test needs the package nginx")?;
    view_when(port, "/ops/mesos/", |overview| overview["quorum"]["healthy"] == 3)?;
    Ok(nginx)
}

#[test]
#[ignore = "needs Chromium and nginx"]
fn links_updates_logs_and_actions_stay_under_the_prefix_through_a_failover() -> Result<()> {
    let mut cluster = Cluster::builder().agents(1).start()?;
    let (leader, port, feed) = (
        cluster.wait_for_leader()?,
        local_cluster::ports::free_port(),
        cluster.folder().join("feed"),
    );
    let mut nginx = start_nginx(&cluster, port, cluster.port((leader + 1) % 3))?;
    let mut shop = Scheduler::subscribe(cluster.port(leader), &framework_info("shop"))?;
    let browser = Browser::start(&cluster)?;
    let stays = || {
        let strays = browser.evaluate(STRAYS)?;
        ensure!(strays == json!([]), "{strays}");
        Ok(())
    };
    let follow = |links: &[&str]| {
        links
            .iter()
            .try_for_each(|link| browser.click(link).and_then(|()| stays()))
    };
    for (path, title) in [
        ("/ui/no/such/page", "Not Found"),
        ("", "Overview"),
        ("/ui", "Overview"),
        ("/ui/", "Overview"),
    ] {
        browser.open(port, &format!("/ops/mesos{path}"))?;
        browser.sees("h1", title)?;
        stays()?;
    }
    follow(&[
        "Masters",
        "Failovers",
        "Agents",
        "Frameworks",
        "shop",
        "Why no offers?",
        "Explain",
        "Events",
        "Roles",
        "Weight",
    ])?;
    browser.fill("weight", "2.5")?;
    follow(&["Preview", "Set weight"])?;
    browser.sees("table", "2.5")?;

    follow(&["Tasks", "By name", "Filter"])?;
    // The new weight has rescinded this one.
    shop.next_offer()?;
    let mut log = File::create(&feed)?;
    shop.run(
        task("web", 1.0, &format!("tail -n +1 -f {}", feed.display())),
        "TASK_RUNNING",
    )?;
    // The first link arrives in a live update.
    follow(&["web", "web", "Files", "stdout", "web"])?;
    browser.sees("#live", "Live")?;
    // The failover interrupts an escape sequence.
    write!(log, "before \x1b[38;5;")?;
    browser.sees("#log", "before")?;
    cluster.masters[leader].kill9()?;
    writeln!(log, "208mafter\x1b[2J")?;
    ensure!(browser.sees("#log", "after")? == "before after\n");
    ensure!(browser.evaluate("log.lastChild.style.color")? == "rgb(255, 135, 0)");
    browser.sees("#notice", "The leader changed")?;
    stays()?;
    follow(&["Kill…", "Kill"])?;
    browser.sees(".badge", "killed")?;
    ensure!(browser.evaluate("Number(location.port)")? == port);

    // A master's own address has no prefix.
    nginx.kill9()?;
    browser.sees("#notice", "stopped responding")?;
    browser.sees("h1", "web")?;
    browser.check_console()?;
    drop(browser);
    cluster.passed()
}
