//! Connections that are opened in advance.

use std::time::Duration;

use super::*;

async fn wait_for_spares(network: &TlsNetwork, count: usize) {
    let waiting = async {
        while network.tls_statistics().unwrap().spare_connections != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap();
}

fn initiated(network: &TlsNetwork) -> u64 {
    network.tls_statistics().unwrap().handshakes_initiated
}

#[tokio::test]
async fn a_spare_is_used_without_a_handshake_also_just_after_its_guard_was_dropped() {
    let pki = Pki::new();
    let settings = changed(&pki.api("a", "127.0.0.1"), |own| own.require_client_cert = true);
    let (client, server) = (network(&settings), network(&settings));
    let address = echo(&server).await;
    let guard = client.keep_spare(&address);
    wait_for_spares(&client, 1).await;
    assert_eq!(ask(&client, &address, "first").await.unwrap(), "first");
    assert_eq!(initiated(&client), 1);

    wait_for_spares(&client, 1).await;
    drop(guard);
    tokio::task::yield_now().await;
    assert_eq!(ask(&client, &address, "second").await.unwrap(), "second");
    assert_eq!(initiated(&client), 2);
    assert_eq!(server.tls_statistics().unwrap().handshakes_accepted, 2);
}

#[tokio::test]
async fn a_spare_is_replaced_when_its_peer_closes_it_and_closed_when_nobody_wants_it() {
    let pki = Pki::new();
    let both = network(&pki.api("a", "127.0.0.1"));
    let mut listener = both.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let guard = both.keep_spare(&listener.local_addr().unwrap().to_string());
    drop(listener.accept().await.unwrap());
    let (mut second, _) = listener.accept().await.unwrap();
    wait_for_spares(&both, 1).await;

    drop(guard);
    tokio::time::pause();
    wait_for_spares(&both, 0).await;
    assert!(second.read_u8().await.is_err());
}

#[tokio::test]
async fn a_spare_does_not_outlive_the_trust_in_its_peer() {
    let (pki, other) = (Pki::new(), Pki::new());
    let server = network(&pki.api("server", "127.0.0.1"));
    let settings = pki.api("client", "127.0.0.1");
    let client = network(&settings);
    let address = echo(&server).await;
    let _guard = client.keep_spare(&address);
    wait_for_spares(&client, 1).await;
    assert!(client.has_spare(&address) && !client.has_spare("127.0.0.1:1"));

    std::fs::copy(Authority::Api.ca_file(other.0.path()), settings.ca_file.unwrap()).unwrap();
    wait_for_spares(&client, 0).await;
    let error = ask(&client, &address, "hello").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
}

#[tokio::test]
async fn a_postponed_spare_is_opened_after_its_pause() {
    const PAUSE: Duration = Duration::from_secs(3600);
    let pki = Pki::new();
    let both = network(&pki.api("a", "127.0.0.1"));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    tokio::time::pause();
    both.postpone_spares(PAUSE);
    let _guard = both.keep_spare(&listener.local_addr().unwrap().to_string());
    tokio::time::sleep(PAUSE - Duration::from_millis(10)).await;
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    tokio::time::resume();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    tokio::time::timeout(Duration::from_secs(60), listener.accept())
        .await
        .unwrap()
        .unwrap();
}
