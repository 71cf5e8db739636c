//! The detector against our own server; against real ensembles it is the protocol that is tested, in `codec`.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use seams::Seams;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Limits, Server, Serving};
use crate::tree::tree;
use zookeeper_protocol::Detector;

async fn server(serving: &watch::Sender<Serving>) -> Server {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let limits = Limits {
        sessions_max: 10,
        watches_per_session_max: 2,
    };
    Server::start(Seams::real(), listen, limits, serving.subscribe(), None)
        .await
        .unwrap()
}

fn leader(term: u64) -> Serving {
    Serving {
        tree: Some(Arc::new(tree(term, 1))),
        leads: false,
    }
}

#[tokio::test]
async fn each_leader_is_told_once_also_when_the_server_of_the_last_one_has_gone() {
    let (first, second) = (watch::Sender::new(leader(1)), watch::Sender::new(leader(1)));
    let (first_server, second_server) = (server(&first).await, server(&second).await);
    let url = format!(
        "zk://user:secret@{},{}/prod/mesos",
        first_server.local_addr(),
        second_server.local_addr()
    );
    let mut detector = Detector::new(url.parse().unwrap(), Seams::real());
    let node = detector.next().await;
    assert_eq!((node.label.as_str(), node.sequence), ("json.info", 101));
    assert_eq!(node.data, "{\"id\":\"1\"}");

    first.send_replace(leader(2));
    second.send_replace(leader(2));
    assert_eq!(detector.next().await.sequence, 201);

    // The server it is connected to ends; the other one knows the next leader a little later.
    let (gone, gone_server, left) = if first_server.statistics().gauges().contains(&("sessions", 1)) {
        (first, first_server, second)
    } else {
        (second, second_server, first)
    };
    drop((gone, gone_server));
    let next = tokio::spawn(async move { detector.next().await.sequence });
    tokio::task::yield_now().await;
    left.send_replace(leader(3));
    assert_eq!(next.await.unwrap(), 301);
}

#[tokio::test]
async fn servers_that_know_no_leader_are_asked_until_one_does() {
    let serving = watch::Sender::new(Serving::default());
    let server = server(&serving).await;
    let url = format!("zk://{}/prod/mesos", server.local_addr());
    let mut detector = Detector::new(url.parse().unwrap(), Seams::real());
    assert!(timeout(Duration::from_millis(200), detector.next()).await.is_err());
    serving.send_replace(leader(7));
    assert_eq!(detector.next().await.sequence, 701);
}
