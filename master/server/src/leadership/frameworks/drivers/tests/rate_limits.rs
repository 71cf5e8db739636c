//! Drivers under `--rate_limits`.

use libprocess::Exited;
use proto::internal::{
    FrameworkRegisteredMessage, SubmitSchedulerRequest, SubmitSchedulerResponse, UnregisterFrameworkMessage,
};
use proto::v1::{FrameworkId, FrameworkInfo};

use super::framework::{error, heard, info, is_connected, subscribe, until_connected_is};
use super::peer::{Peer, master_with};
use crate::actor::ask;
use crate::{Master, MasterConfig};

async fn limited(limits: &str) -> Master {
    master_with(MasterConfig {
        rate_limits: Some(limits.parse().unwrap()),
        ..MasterConfig::default()
    })
    .await
}

async fn driver_of(master: &Master, principal: &str) -> (Peer, FrameworkId) {
    let mut driver = Peer::start("scheduler", master).await;
    let info = FrameworkInfo {
        principal: Some(principal.to_owned()),
        ..info(1e6)
    };
    driver.send(&subscribe(info, false));
    let id = driver.next::<FrameworkRegisteredMessage>().await.framework_id;
    (driver, id)
}

/// Received and processed.
async fn traffic(master: &Master, principal: &str) -> Vec<f64> {
    let samples = master.samples().await;
    let value = |what| {
        let name = format!("frameworks/{principal}/messages_{what}");
        samples.iter().find(|it| it.name == name).map(|it| it.value)
    };
    ["received", "processed"].into_iter().filter_map(value).collect()
}

#[tokio::test]
async fn beyond_the_capacity_of_its_principal_a_driver_is_ended_and_others_go_on() {
    let master = limited(r#"{"limits":[{"principal":"batch","qps":0.0001,"capacity":2}]}"#).await;
    let (mut first, _) = driver_of(&master, "batch").await;
    let (mut second, id) = driver_of(&master, "batch").await;
    heard(&mut first).await;
    for _ in 0..3 {
        second.send(&SubmitSchedulerRequest::default());
    }
    assert_eq!(
        error(&mut second).await,
        "Message mesos.internal.SubmitSchedulerRequest dropped: capacity(2) exceeded"
    );
    assert!(second.unexpected().is_empty(), "the turn was the first driver's");
    assert_eq!(traffic(&master, "batch").await, [4.0, 1.0]);

    let (mut other, _) = driver_of(&master, "web").await;
    for _ in 0..10 {
        heard(&mut other).await;
    }
    assert_eq!(traffic(&master, "web").await, [10.0, 10.0]);

    // Its end waits behind its messages, whatever the capacity.
    let address = second.pid.address;
    let generation = master.context().links.link(address);
    ask(master.context(), move |it| it.exited(&Exited { address, generation }))
        .await
        .unwrap();
    assert_eq!(is_connected(&master, &id).await, Some(true));
    let three_turns = tokio::time::Instant::now() + std::time::Duration::from_secs(30_000);
    let pass_time = move |it: &mut crate::leadership::Leadership| {
        let queue = it.throttle.queue_of(Some("batch")).unwrap();
        (0..3).for_each(|_| it.release_throttled(queue, three_turns));
    };
    ask(master.context(), pass_time).await.unwrap();
    assert_eq!(error(&mut second).await, "Framework disconnected");
    assert_eq!(second.unexpected(), ["mesos.internal.SubmitSchedulerResponse"; 2]);
    master.shutdown(false).await;
}

#[tokio::test]
async fn what_waits_is_handled_and_the_counters_go_with_the_last_framework() {
    let master = limited(r#"{"aggregate_default_qps":100}"#).await;
    let (mut driver, id) = driver_of(&master, "batch").await;
    for _ in 0..30 {
        driver.send(&SubmitSchedulerRequest::default());
    }
    for _ in 0..30 {
        driver.next::<SubmitSchedulerResponse>().await;
    }
    assert_eq!(traffic(&master, "batch").await, [30.0, 30.0]);
    driver.send(&UnregisterFrameworkMessage {
        framework_id: id.clone(),
    });
    until_connected_is(&master, &id, None).await;
    assert!(traffic(&master, "batch").await.is_empty());
    master.shutdown(false).await;
}
