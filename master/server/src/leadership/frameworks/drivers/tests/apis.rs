//! Frameworks that change from one API to the other.

use libprocess::{BodyReader, HttpClient, Request};
use proto::internal::{
    FrameworkRegisteredMessage, LaunchTasksMessage, ResourceOffersMessage, RunTaskMessage, ShutdownFrameworkMessage,
    UpdateFrameworkMessage,
};
use proto::v0::scheduler::Call;
use proto::v1::scheduler::call::{self, Type};
use proto::v1::{self, Filters, FrameworkInfo};
use seams::Seams;
use tokio::time::timeout;

use super::framework::{error, named, registered, subscribe, task, version};
use super::peer::{PATIENCE, Peer, agent, master, scalar};
use crate::Master;

/// Subscribes over HTTP; the events follow.
async fn subscribe_over_http(master: &Master, framework_info: FrameworkInfo) -> BodyReader {
    let call = v1::scheduler::Call {
        framework_id: framework_info.id.clone(),
        r#type: Some(Type::Subscribe as i32),
        subscribe: Some(call::Subscribe {
            framework_info,
            ..call::Subscribe::default()
        }),
        ..v1::scheduler::Call::default()
    };
    let (status, body) = post(master, &call).await;
    assert_eq!(status, 200);
    body
}

async fn post(master: &Master, call: &v1::scheduler::Call) -> (u16, BodyReader) {
    let request = Request::post("/api/v1/scheduler", "application/json", proto::json::to_vec(call));
    let client = HttpClient::new(Seams::real());
    let answer = client.request(&master.local_addr().to_string(), request).await.unwrap();
    (answer.status, answer.body)
}

async fn event(stream: &mut BodyReader, kind: &str) {
    let reading = async {
        loop {
            let record = stream.chunk().await.unwrap().expect("the stream ended");
            if String::from_utf8_lossy(&record).contains(kind) {
                return;
            }
        }
    };
    timeout(PATIENCE, reading).await.expect(kind);
}

#[tokio::test]
async fn a_framework_moves_between_drivers_and_http_with_its_id_and_tasks() {
    let master = master().await;
    let total = vec![scalar("cpus", 2.0), scalar("mem", 512.0)];
    let (mut agent, agent_id) = agent(&master, total, Vec::new(), version()).await;
    let (mut driver, id) = registered(&master, "scheduler(1)", 60.0).await;
    let offers: ResourceOffersMessage = driver.next().await;
    driver.send(&LaunchTasksMessage {
        framework_id: id.clone(),
        tasks: vec![task(&agent_id)],
        filters: Filters::default(),
        offer_ids: offers.offers.into_iter().map(|offer| offer.id).collect(),
    });
    agent.next::<RunTaskMessage>().await;
    let revive = v1::scheduler::Call {
        framework_id: Some(id.clone()),
        r#type: Some(Type::Revive as i32),
        ..v1::scheduler::Call::default()
    };
    let (status, body) = post(&master, &revive).await;
    assert_eq!(
        (status, &*body.collect(1000).await.unwrap()),
        (403, &b"Framework is not connected via HTTP"[..])
    );

    let mut stream = subscribe_over_http(&master, named(&id, 60.0)).await;
    event(&mut stream, "SUBSCRIBED").await;
    assert_eq!(error(&mut driver).await, "Framework failed over");
    let update: UpdateFrameworkMessage = agent.next().await;
    assert_eq!(
        (update.framework_id, update.pid.as_deref()),
        (id.clone(), Some("@0.0.0.0:0"))
    );

    let mut newer = Peer::start("scheduler(2)", &master).await;
    newer.send(&subscribe(named(&id, 60.0), false));
    assert_eq!(error(&mut newer).await, "Framework failed over");
    newer.send(&subscribe(named(&id, 60.0), true));
    newer.next::<FrameworkRegisteredMessage>().await;
    event(&mut stream, "Framework failed over").await;
    let update: UpdateFrameworkMessage = agent.next().await;
    assert_eq!(update.pid, Some(newer.pid.to_string()));

    newer.send(&Call {
        framework_id: Some(id),
        r#type: Some(Type::Teardown as i32),
        ..Call::default()
    });
    agent.next::<ShutdownFrameworkMessage>().await;
    master.shutdown(false).await;
}
