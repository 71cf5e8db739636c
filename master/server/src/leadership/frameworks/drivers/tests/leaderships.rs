//! Peers that tell one leadership of a master from another.

use libprocess::Upid;
use proto::internal::{FrameworkRegisteredMessage, RegisterFrameworkMessage};
use seams::Peek;

use super::framework::{error, heard, info, registered, subscribe};
use super::peer::{Peer, master};
use crate::Master;
use crate::actor::leader::LeaderView;

/// The pid of the leadership `later` terms after the present one; what the detection port names is that with 0.
fn leadership(master: &Master, later: u64) -> Upid {
    let LeaderView::Here { term } = *master.context().leader.peek() else {
        panic!("it does not lead");
    };
    Upid::new(format!("master({})", term + later), master.context().pid.address)
}

#[tokio::test]
async fn everybody_hears_from_the_master_he_follows() {
    let master = master().await;
    // Each asserts with every message that it comes from whom it follows.
    let (mut plain, _) = registered(&master, "scheduler(1)", 60.0).await;
    let mut fenced = Peer::following("scheduler(2)", leadership(&master, 0)).await;
    fenced.send(&RegisterFrameworkMessage { framework: info(60.0) });
    fenced.next::<FrameworkRegisteredMessage>().await;
    heard(&mut fenced).await;
    heard(&mut plain).await;
    fenced.send(&subscribe(info(60.0), false));
    fenced.next::<FrameworkRegisteredMessage>().await;
    // One that is refused never becomes a peer, and must hear why all the same.
    let mut refused = Peer::following("scheduler(3)", leadership(&master, 0)).await;
    refused.send(&RegisterFrameworkMessage {
        framework: super::framework::named(&proto::v1::FrameworkId { value: "x".to_owned() }, 60.0),
    });
    assert_eq!(error(&mut refused).await, "Registering with 'id' already set");
    master.shutdown(false).await;
}

#[tokio::test]
async fn what_is_meant_for_another_leadership_is_dropped() {
    let master = master().await;
    let mut late = Peer::following("scheduler(1)", leadership(&master, 1)).await;
    late.send(&RegisterFrameworkMessage { framework: info(60.0) });
    // On the same connection, so that it is taken in behind the first.
    let present = leadership(&master, 0);
    late.send_to(&present, &RegisterFrameworkMessage { framework: info(60.0) });
    let registered = late.next_message("mesos.internal.FrameworkRegisteredMessage").await;
    assert_eq!(registered.from, Some(present));
    assert!(late.unexpected().is_empty(), "{:?}", late.unexpected());
    master.shutdown(false).await;
}
