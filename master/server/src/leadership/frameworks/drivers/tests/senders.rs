//! Who is heard, who takes over, and what becomes of a driver whose link breaks.

use libprocess::Upid;
use proto::internal::{
    DeactivateFrameworkMessage, FrameworkRegisteredMessage, FrameworkReregisteredMessage, RegisterFrameworkMessage,
    ReregisterFrameworkMessage, UnregisterFrameworkMessage,
};
use proto::v0::scheduler::Call;
use proto::v1::scheduler::call::{self, Type};
use proto::v1::{self, FrameworkInfo};
use seams::Seams;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::framework::{error, heard, info, is_connected, named, registered, subscribe, until_connected_is};
use super::peer::{PATIENCE, Peer, master};

#[tokio::test]
async fn only_the_driver_of_a_framework_is_heard_and_only_by_force_another_one_takes_over() {
    let master = master().await;
    let (mut first, id) = registered(&master, "scheduler(1)", 60.0).await;
    // A repetition, as of a driver that did not hear the first answer.
    first.send(&subscribe(info(60.0), false));
    assert_eq!(first.next::<FrameworkRegisteredMessage>().await.framework_id, id);

    let mut other = Peer::start("scheduler(2)", &master).await;
    other.send(&RegisterFrameworkMessage {
        framework: named(&id, 60.0),
    });
    assert_eq!(error(&mut other).await, "Registering with 'id' already set");
    other.send(&ReregisterFrameworkMessage {
        framework: info(60.0),
        failover: true,
    });
    assert_eq!(error(&mut other).await, "Re-registering without an 'id'");
    other.send(&subscribe(named(&id, 60.0), false));
    assert_eq!(error(&mut other).await, "Framework failed over");
    other.send(&UnregisterFrameworkMessage {
        framework_id: id.clone(),
    });
    other.send(&DeactivateFrameworkMessage {
        framework_id: id.clone(),
    });
    other.send_bytes("mesos.internal.KillTaskMessage", vec![0xff]);
    other.send_bytes("mesos.internal.NobodyKnowsThis", vec![]);
    heard(&mut other).await;
    assert_eq!(is_connected(&master, &id).await, Some(true));

    // The same driver, disconnected for a moment.
    first.send(&ReregisterFrameworkMessage {
        framework: named(&id, 60.0),
        failover: false,
    });
    assert_eq!(first.next::<FrameworkReregisteredMessage>().await.framework_id, id);
    assert!(first.unexpected().is_empty(), "{:?}", first.unexpected());

    other.send(&subscribe(named(&id, 60.0), true));
    assert_eq!(error(&mut first).await, "Framework failed over");
    assert_eq!(other.next::<FrameworkRegisteredMessage>().await.framework_id, id);
    // It had not heard that, and wants to come back.
    first.send(&subscribe(named(&id, 60.0), false));
    assert_eq!(error(&mut first).await, "Framework failed over");
    // A driver has one framework.
    other.send(&subscribe(
        named(
            &v1::FrameworkId {
                value: "another".to_owned(),
            },
            60.0,
        ),
        true,
    ));
    heard(&mut other).await;
    assert_eq!(
        is_connected(
            &master,
            &v1::FrameworkId {
                value: "another".to_owned()
            }
        )
        .await,
        None
    );
    // What would end it must be right; here the user is changed.
    let update = call::UpdateFramework {
        framework_info: FrameworkInfo {
            user: "nobody".to_owned(),
            ..named(&id, 60.0)
        },
        ..call::UpdateFramework::default()
    };
    other.send(&Call {
        framework_id: Some(id.clone()),
        r#type: Some(Type::UpdateFramework as i32),
        update_framework: Some(update),
        ..Call::default()
    });
    let refusal = error(&mut other).await;
    assert!(
        refusal.starts_with("FrameworkInfo update is not valid: Updating 'FrameworkInfo.user'"),
        "{refusal}"
    );
    other.send(&UnregisterFrameworkMessage {
        framework_id: id.clone(),
    });
    until_connected_is(&master, &id, None).await;
    other.send(&subscribe(named(&id, 60.0), true));
    assert_eq!(error(&mut other).await, "Framework has been removed");
    master.shutdown(false).await;
}

/// Reads what the master sends on one connection until it says `text`.
async fn read_until(stream: &mut TcpStream, text: &str) {
    let mut received = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&received).contains(text) {
            received.push(stream.read_u8().await.unwrap());
        }
    };
    timeout(PATIENCE, reading).await.expect(text);
}

#[tokio::test]
async fn a_broken_link_disconnects_a_driver_and_is_told_to_it_in_case_it_lives() {
    let master = master().await;
    // Its port is its own, so that it can close a connection and go on.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pid = Upid::parse(&format!("scheduler@{}", listener.local_addr().unwrap())).unwrap();
    let (exited, _exited) = tokio::sync::mpsc::channel(1);
    let links = libprocess::Links::new(Seams::real(), pid.address, exited);
    let call = |call: &Call| {
        let body = prost::Message::encode_to_vec(call).into();
        links.send("scheduler", &master.context().pid, "mesos.scheduler.Call", body);
    };
    let id = v1::FrameworkId {
        value: "mine".to_owned(),
    };
    call(&subscribe(named(&id, 60.0), true));
    let (mut link, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    read_until(&mut link, "FrameworkRegisteredMessage").await;
    assert_eq!(is_connected(&master, &id).await, Some(true));
    drop(link);
    let (mut farewell, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    read_until(&mut farewell, "Framework disconnected").await;
    until_connected_is(&master, &id, Some(false)).await;
    drop(farewell);
    // It did not hear that, and goes on.
    call(&Call {
        framework_id: Some(id.clone()),
        r#type: Some(Type::Revive as i32),
        ..Call::default()
    });
    let (mut farewell, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    read_until(&mut farewell, "Framework disconnected").await;
    drop(farewell);
    // Now it has noticed.
    call(&subscribe(named(&id, 60.0), false));
    let (mut link, _) = timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    read_until(&mut link, "FrameworkReregisteredMessage").await;

    // Dead for longer than its failover timeout.
    let (driver, short) = registered(&master, "scheduler(1)", 0.0).await;
    drop(driver);
    until_connected_is(&master, &short, None).await;
    let mut late = Peer::start("scheduler(2)", &master).await;
    late.send(&subscribe(named(&short, 0.0), true));
    assert_eq!(error(&mut late).await, "Framework has been removed");
    master.shutdown(false).await;
}
