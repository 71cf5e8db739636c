//! Two networks that speak to each other over loopback.

mod admission;
mod spares;

use std::io;

use seams::{Network, TokioNetwork};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::pki::{Authority, Holder};

struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        pki::init(folder.path(), 10).unwrap();
        Pki(folder)
    }

    fn issue(&self, name: &str, host: &str) -> Result<PathBuf, Error> {
        let holder = Holder {
            name: name.to_owned(),
            hosts: host.split(',').map(str::to_owned).collect(),
            has_raft_access: true,
        };
        pki::issue(self.0.path(), &holder, 10)
    }

    fn api(&self, name: &str, host: &str) -> Settings {
        let folder = self.issue(name, host).unwrap();
        Settings::api(
            Some(Authority::Api.identity(&folder)),
            Some(Authority::Api.ca_file(&folder)),
        )
    }
}

fn network(settings: &Settings) -> TlsNetwork {
    TlsNetwork::new(Arc::new(TokioNetwork), settings.clone()).unwrap()
}

fn changed(settings: &Settings, change: impl FnOnce(&mut Settings)) -> Settings {
    let mut settings = settings.clone();
    change(&mut settings);
    settings
}

/// Starts a port that answers with what it was sent, once its peer has closed the sending side; it hangs up on TLS records.
async fn echo(server: &dyn Network) -> String {
    let mut listener = server.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            if let Ok(first @ b' '..) = stream.read_u8().await {
                let mut text = vec![first];
                stream.read_to_end(&mut text).await.unwrap();
                stream.write_all(&text).await.unwrap();
            }
        }
    });
    address
}

async fn ask(client: &dyn Network, address: &str, text: &str) -> io::Result<String> {
    let mut stream = client.connect(address).await?;
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn speak(client: &dyn Network, server: &dyn Network) -> bool {
    let answer = ask(client, &echo(server).await, "hello").await;
    answer.is_ok_and(|answer| answer == "hello")
}

#[tokio::test]
async fn a_peer_that_has_half_closed_gets_a_large_answer_in_both_versions() {
    let pki = Pki::new();
    let settings = pki.api("a", "127.0.0.1");
    let text = "0123456789".repeat(1 << 20);
    for tls_v1_3 in [true, false] {
        let both = network(&changed(&settings, |own| own.tls_v1_3 = tls_v1_3));
        assert!(ask(&both, &echo(&both).await, &text).await.unwrap() == text);
    }
}

#[tokio::test]
async fn a_fast_curve_is_used_unless_one_side_names_others() {
    let pki = Pki::new();
    let default = pki.api("a", "127.0.0.1");
    let p384 = changed(&default, |own| own.ecdh_curves = Some("P-384".to_owned()));
    for tls_v1_3 in [true, false] {
        for (client, server, is_nist) in [
            (&default, &default, false),
            (&p384, &default, true),
            (&default, &p384, true),
        ] {
            let server = network(&changed(server, |own| own.tls_v1_3 = tls_v1_3));
            let stream = TokioNetwork.connect(&echo(&server).await).await.unwrap();
            let session = reload::Current::start(client.clone()).unwrap().session(true).unwrap();
            let mut stream = tokio_openssl::SslStream::new(session, stream).unwrap();
            std::pin::Pin::new(&mut stream).connect().await.unwrap();
            let key = stream.ssl().peer_tmp_key().unwrap();
            assert_eq!(key.id() == openssl::pkey::Id::EC, is_nist, "{:?}", client.ecdh_curves);
        }
    }
}

#[tokio::test]
async fn plain_text_is_spoken_only_where_it_is_allowed() {
    let pki = Pki::new();
    let only = pki.api("a", "127.0.0.1");
    let both = network(&changed(&only, |own| own.support_downgrade = true));
    assert!(speak(&TokioNetwork, &both).await && speak(&both, &TokioNetwork).await);
    assert!(speak(&network(&only), &both).await && speak(&both, &network(&only)).await);
    assert!(!speak(&network(&only), &TokioNetwork).await && !speak(&TokioNetwork, &network(&only)).await);
    for (from, require_client_cert, is_let_in) in [(1, false, true), (2, false, false), (1, true, false)] {
        let server = Settings {
            plain_from: vec![[127, 0, 0, from].into()],
            require_client_cert,
            ..only.clone()
        };
        assert_eq!(speak(&TokioNetwork, &network(&server)).await, is_let_in);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_a_plain_one_where_those_are_allowed() {
    let pki = Pki::new();
    let both = network(&changed(&pki.api("a", "127.0.0.1"), |own| own.support_downgrade = true));
    let mut listener = both.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let mut client = TokioNetwork
        .connect(&listener.local_addr().unwrap().to_string())
        .await
        .unwrap();
    let (mut accepted, _) = listener.accept().await.unwrap();
    client.write_u8(b'P').await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'P');
}

#[tokio::test]
async fn a_declared_name_stands_in_only_for_a_certificate_without_addresses() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    let client = network(&pki.api("client", "client.test"));
    let [named, here, elsewhere] = [("a", "a.test,localhost"), ("b", "127.0.0.1"), ("c", "a.test,192.0.2.1")]
        .map(|(holder, hosts)| network(&pki.api(holder, hosts)));
    let untrusted = network(&foreign.api("a", "a.test"));
    for (server, declared, prefix, is_accepted) in [
        (&named, "a.test", "", true),
        (&named, "", "", false),
        (&named, "b.test", "", false),
        (&named, ".test", "", false),
        (&untrusted, "a.test", "", false),
        (&elsewhere, "a.test", "", false),
        (&here, "a.test", "", true),
        (&named, "", "a.test@", true),
        (&named, "", "@", false),
        (&named, "a.test", "b.test@", false),
        (&here, "", "a.test@", false),
    ] {
        let address = echo(server).await;
        client.set_peer_name(&address, declared);
        let outcome = ask(&client, &format!("{prefix}{address}"), "hello").await;
        assert_eq!(outcome.is_ok(), is_accepted, "{declared:?} {prefix:?}: {outcome:?}");
    }
}

#[tokio::test]
async fn names_are_checked_as_each_scheme_of_mesos_does() {
    let pki = Pki::new();
    let own = pki.api("own", "127.0.0.1");
    let localhost = dns_lookup::lookup_addr(&[127, 0, 0, 1].into()).unwrap();
    let legacy = |or_address| NameCheck::ReverseLookup { or_address };
    for (host, expected) in [
        (localhost.as_str(), [true, true, false]),
        ("127.0.0.1", [false, true, true]),
        ("other.example", [false, false, false]),
    ] {
        let peer = network(&pki.api("peer", host));
        for (name_check, fits) in [legacy(false), legacy(true), NameCheck::Dialled]
            .into_iter()
            .zip(expected)
        {
            let checking = network(&Settings {
                name_check,
                require_client_cert: true,
                ..own.clone()
            });
            assert_eq!(speak(&checking, &peer).await, fits, "server {host}, {name_check:?}");
            let fits = fits || name_check == NameCheck::Dialled;
            assert_eq!(speak(&peer, &checking).await, fits, "client {host}, {name_check:?}");
        }
    }
}

#[tokio::test]
async fn an_authority_that_signs_for_agents_too_needs_the_names_of_the_members() {
    let pki = Pki::new();
    let [master, agent] = ["master", "agent"].map(|name| pki.api(name, "127.0.0.1"));
    let allowing = |allowed_names| Settings {
        purpose: Purpose::Raft {
            allowed_names,
            api_files: vec![master.identity.clone().unwrap().cert_file],
        },
        ..Settings::raft(master.identity.clone().unwrap(), master.ca_file.clone().unwrap())
    };
    let error = TlsNetwork::new(Arc::new(TokioNetwork), allowing(Vec::new())).unwrap_err();
    assert!(error.to_string().contains("share a CA"), "{error}");
    let (member, agent) = (network(&allowing(vec!["master".to_owned()])), network(&agent));
    assert!(speak(&member, &member).await);
    assert!(!speak(&agent, &member).await && !speak(&member, &agent).await);
}

#[test]
fn what_cannot_work_is_refused_with_its_cause() {
    let pki = Pki::new();
    let good = pki.api("a", "127.0.0.1");
    let file = |name: &str| pki.0.path().join(name);
    std::fs::write(file("large"), vec![b'x'; 17 << 20]).unwrap();
    let key = |name| changed(&good, |own| own.identity.as_mut().unwrap().key_file = file(name));
    let ca = |name| changed(&good, |own| own.ca_file = Some(file(name)));
    for (settings, expected) in [
        (key("ca-key.pem"), "ca-key.pem: not the key of"),
        (key("raft-ca-key.pem"), "raft-ca-key.pem: not the key of"),
        (key("ca.pem"), "ca.pem: expected a PEM private key"),
        (ca("ca-key.pem"), "looks like a PEM private key"),
        (ca("absent"), "absent: No such file"),
        (ca("large"), "larger than the limit"),
        (changed(&good, |own| own.ciphers = "x".to_owned()), "ciphers 'x'"),
        (
            changed(&good, |own| own.ecdh_curves = Some("x".to_owned())),
            "curves 'x'",
        ),
        (
            Settings::raft(good.identity.clone().unwrap(), file("raft-ca.pem")),
            "not valid for the Raft port",
        ),
    ] {
        let error = TlsNetwork::new(Arc::new(TokioNetwork), settings).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn no_certificate_is_made_for_what_is_no_name_and_no_authority_is_overwritten() {
    let pki = Pki::new();
    for (name, host) in [
        ("..", "a"),
        ("a/b", "a"),
        ("", "a"),
        ("a", "a:5050"),
        ("a", "0.0.0.0"),
        ("a", "10.0.0.256"),
    ] {
        assert!(
            matches!(pki.issue(name, host), Err(Error::Setting(_))),
            "{name}, {host}"
        );
    }
    assert!(
        pki::init(pki.0.path(), 10)
            .unwrap_err()
            .to_string()
            .contains("already exists")
    );
}

#[tokio::test]
async fn a_drivers_certificate_is_valid_only_where_a_driver_is_expected() {
    let (pki, name) = (Pki::new(), seams::address::driver_name([127, 0, 0, 1].into()));
    let client = network(&pki.api("master", "127.0.0.1"));
    for (holder, hosts) in [("alone", format!("{name},127.0.0.1")), ("beside", name.clone())] {
        let driver = network(&pki.api(holder, &hosts));
        let address = echo(&driver).await;
        for target in [address.clone(), format!("127.0.0.1@{address}")] {
            let error = ask(&client, &target, "hello").await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
        client.set_peer_name(&address, &name);
        assert_eq!(ask(&client, &address, "hello").await.unwrap(), "hello");
    }
}
