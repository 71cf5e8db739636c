//! Schedulers that cannot subscribe.

use anyhow::{Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::subscriber::{Subscriber, framework_info, subscribe_call};
use serde_json::json;

use super::{status_becomes, status_clears};

#[test]
fn status_names_a_rejected_subscription_until_it_succeeds() -> Result<()> {
    let cluster = Cluster::builder().own_timers().masters(1).start()?;
    let (port, mut info) = (cluster.port(0), framework_info("cassandra"));
    let shows = |text| status_becomes(&cluster, &[0], 0, &["rejected the subscription of", text]);
    let post = |call| http::post_json(port, "/api/v1/scheduler", &call, &[]);
    ensure!(post(json!({"type": "SUBSCRIBE", "subscribe": {}}))?.status == 400);
    shows("a scheduler from 127.0.0.1")?;
    let mut call = subscribe_call(&info);
    call["framework_id"] = json!({"value": "other"});
    ensure!(post(call)?.status == 400);
    shows("framework cassandra from 127.0.0.1: Failed to validate")?;
    let mut invalid = info.clone();
    invalid["failover_timeout"] = json!(1e30);
    Subscriber::open(port, &invalid)?.wait_for_type("ERROR", 0)?;
    shows("failover_timeout")?;

    // As cassandra-mesos subscribes for the first time.
    info["id"] = json!({"value": ""});
    let framework = Subscriber::open_call(
        port,
        &json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}),
    )?;
    ensure!(framework.framework_id()?["value"] != "");
    status_clears(&cluster, &[0], "rejected the subscription")?;
    cluster.passed()
}
