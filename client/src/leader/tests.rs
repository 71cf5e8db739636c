//! The connections that a finder keeps for the next failover.

use std::io;
use std::net::SocketAddr;
use std::sync::Weak;

use futures_util::future::BoxFuture;
use seams::{BoxStream, Listener, Network, SpareGuard, TokioNetwork};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::address_book::{Contact, Description};
use super::*;
use crate::testing::{FakeMaster, Leads, TEST_TIMEOUT, list};

/// Records the spare connections that it is asked for.
#[derive(Debug, Default)]
struct Recording(Mutex<Vec<Weak<String>>>);

impl Recording {
    fn spares(&self) -> Vec<String> {
        let guards = self.0.lock().unwrap();
        guards
            .iter()
            .filter_map(|guard| Some(guard.upgrade()?.to_string()))
            .collect()
    }
}

impl Network for Recording {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TokioNetwork.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        TokioNetwork.connect(address)
    }

    fn keep_spare(&self, address: &str) -> Option<SpareGuard> {
        let guard = Arc::new(address.to_owned());
        self.0.lock().unwrap().push(Arc::downgrade(&guard));
        Some(Box::new(guard))
    }

    fn tls_statistics(&self) -> Option<seams::TlsStatistics> {
        Some(Default::default())
    }
}

#[tokio::test]
async fn spares_are_kept_to_the_masters_that_do_not_lead() {
    let first = FakeMaster::start(Leads::Itself).await;
    let second = FakeMaster::start(Leads::Other(first.address())).await;
    let network = Arc::new(Recording::default());
    let finder = LeaderFinder::new(&list(&[&first, &second]), Seams::real().with_network(network.clone()));
    for master in [&first, &second] {
        finder.ask(&master.address()).await.unwrap();
    }
    assert!(network.spares().is_empty(), "a single question needs none");
    for (leader, follower) in [(&first, &second), (&second, &first)] {
        let _vigil = Vigil::over(&leader.address(), &finder);
        assert_eq!(network.spares(), [follower.address()]);
    }
    drop(finder);
    assert!(network.spares().is_empty());
}

#[tokio::test]
async fn a_finder_that_shares_its_connections_keeps_a_spare_only_to_a_master_that_it_asks_by_name() {
    let first = FakeMaster::start(Leads::Itself).await;
    let second = FakeMaster::start(Leads::Other(first.address())).await;
    let by_name = second.address().replace("127.0.0.1", "localhost");
    for (endpoint, spares) in [(second.address(), vec![]), (by_name, vec![second.address()])] {
        let network = Arc::new(Recording::default());
        let seams = Seams::real().with_network(network.clone());
        let links = Links::new(seams.clone(), "127.0.0.1:1".parse().unwrap(), mpsc::channel(1).0);
        let finder = LeaderFinder::new(&endpoint.parse().unwrap(), seams).sharing_with(&links);
        finder.ask(&endpoint).await.unwrap();
        let _vigil = Vigil::over(&first.address(), &finder);
        assert_eq!(network.spares(), spares);
    }
}

#[tokio::test]
async fn the_connection_to_a_master_that_answers_after_the_search_is_used_again() {
    let leader = FakeMaster::start(Leads::Nobody).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let slow = listener.local_addr().unwrap().to_string();
    let finder = LeaderFinder::new(&format!("{},{slow}", leader.address()).parse().unwrap(), Seams::real());
    let mut request = [0; 1024];
    let asked = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut request).await.unwrap() > 0);
        leader.set_leads(Leads::Itself);
        stream
    };
    let (_, mut stream) = tokio::join!(finder.find(None), asked);
    let answer = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 17\r\n\r\nNo leader elected";
    stream.write_all(answer.as_bytes()).await.unwrap();

    // A question that overtakes the answer opens another connection, which nobody accepts.
    let asking = async {
        loop {
            drop(timeout(Duration::from_millis(50), finder.ask(&slow)).await);
        }
    };
    tokio::select! {
        read = timeout(TEST_TIMEOUT, stream.read(&mut request)) => assert!(read.unwrap().unwrap() > 0),
        () = asking => {}
    }
}

#[tokio::test]
async fn a_search_takes_over_the_long_poll_in_flight() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let witness = listener.local_addr().unwrap().to_string();
    let finder = LeaderFinder::new(&witness.parse().unwrap(), Seams::real());
    let mut stream = tokio::select! {
        accepted = listener.accept() => accepted.unwrap().0,
        early = finder.watch(&witness, ("old:5050", 7), TEST_TIMEOUT) => panic!("{early:?}"),
    };
    // Nobody accepts a second connection.
    let respond = async {
        let mut request = [0; 1024];
        let length = stream.read(&mut request).await.unwrap();
        assert!(String::from_utf8_lossy(&request[..length]).contains("Mesoraft-Watch: 7"));
        let response = "HTTP/1.1 307 Temporary Redirect\r\nLocation: //new:5050\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(response.as_bytes()).await.unwrap();
    };
    let (found, ()) = tokio::join!(timeout(TEST_TIMEOUT, finder.find(Some("old:5050"))), respond);
    assert_eq!(found.unwrap(), "new:5050");
}

#[tokio::test]
async fn a_master_is_asked_at_one_address_and_gets_no_spare_while_it_is_unreachable() {
    let (name, address) = ("master-2:5050", "10.0.0.2:5050");
    let mut book = AddressBook::new(&address.parse().unwrap());
    let spares = |book: &AddressBook| Vec::from_iter(book.successors("master-1:5050", |it| it.address.to_string()));
    book.learn(name, Origin::Redirect);
    for _ in 0..2 {
        book.note(
            address,
            Contact::Responded,
            Description::parse(&format!("{name} {address}")),
        );
        assert_eq!(book.endpoints(), [address]);
        assert_eq!(spares(&book), [address]);

        book.note(address, Contact::Failed, None);
        assert_eq!(book.endpoints(), [address, name]);
        assert_eq!(book.endpoint_of(name), name);
        assert!(spares(&book).is_empty());
    }
}
