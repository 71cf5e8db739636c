//! A real Prometheus scrapes three masters, loads the alert rules, and has data for every query of the dashboard.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::node::Node;
use cluster_tests::wait::wait_for;
use serde_json::{Value, json};

fn has_data(port: u16, query: &str) -> Result<bool> {
    // Grafana substitutes these.
    let query = query.replace("$job", "mesoraft").replace("$__rate_interval", "1m");
    let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02X}")));
    let response = http::get(port, &format!("/api/v1/query?query={encoded}"), PATIENCE)?;
    ensure!(response.status == 200, "{query}: {}", response.text());
    let value = response.json()?["data"]["result"][0]["value"][1].clone();
    Ok(value
        .as_str()
        .is_some_and(|value| value.parse().is_ok_and(f64::is_finite)))
}

#[test]
#[ignore = "needs Prometheus"]
fn every_query_of_the_dashboard_returns_data_also_while_a_master_is_down() -> Result<()> {
    let monitoring = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring");
    let dashboard: Value = serde_json::from_slice(&fs::read(monitoring.join("dashboard.json"))?)?;
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().context("no panels")? {
        for target in panel["targets"].as_array().context("a panel has no queries")? {
            queries.push(target["expr"].as_str().context("a query has no expression")?);
        }
    }

    let mut cluster = Cluster::builder().agents(1).start()?;
    let (folder, port, addresses) = (cluster.folder(), local_cluster::ports::free_port(), cluster.addresses());
    let config = json!({
        "global": {"scrape_interval": "1s"},
        "rule_files": [monitoring.join("*.yaml")],
        "scrape_configs": [{"job_name": "mesoraft", "static_configs": [{"targets": Vec::from_iter(addresses.split(','))}]}],
    });
    fs::write(folder.join("prometheus.yaml"), config.to_string())?;
    let arguments = vec![
        format!("--config.file={}/prometheus.yaml", folder.display()),
        format!("--storage.tsdb.path={}/prometheus", folder.display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    let mut prometheus = Node::new("prometheus", "prometheus", arguments, folder.join("prometheus.log"));
    prometheus.start()?;
    let expect_data = |masters: usize| {
        wait_for("every query returns data", PATIENCE, || {
            for query in [format!("sum(up) == {masters}").as_str()].iter().chain(&queries) {
                ensure!(has_data(port, query)?, "no data for {query}");
            }
            Ok(Some(()))
        })
    };

    expect_data(3)?;
    ensure!(!has_data(port, "sum(mesoraft_no_such_metric)")?);
    ensure!(
        http::get(port, "/api/v1/rules", PATIENCE)?
            .text()
            .contains("mesoraft_raft_disk_full")
    );
    let leader = cluster.wait_for_leader()?;
    cluster.masters[leader].kill9()?;
    expect_data(2)?;
    prometheus.kill9()?;
    cluster.passed()
}
