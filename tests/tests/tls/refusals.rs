//! Peers that do not belong, or are broken: each is refused with a reason, and the cluster stands as it did.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::pki::Pki;
use cluster_tests::wait::wait_until;
use cluster_tests::{http, processes};
use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::ssl::{SslConnector, SslFiletype, SslMethod};
use openssl::x509::X509;

use crate::tls::{logs, pki, says, standing};

/// The beginning of a ClientHello of 16,000 bytes.
const UNFINISHED_HELLO: &[u8] = b"\x16\x03\x01\x3e\x84\x01\x00\x3e\x80\x03\x03";

/// Writes a master's certificate for the Raft port as it would be had it expired long ago.
fn expired(pki: &Pki) -> Result<String> {
    let read = |name| std::fs::read(pki.path(name));
    let valid = X509::from_pem(&read("master/raft-cert.pem")?)?;
    let mut draft = X509::builder()?;
    draft.set_subject_name(valid.subject_name())?;
    draft.set_issuer_name(valid.issuer_name())?;
    draft.set_pubkey(&*valid.public_key()?)?;
    draft.set_not_before(&*Asn1Time::from_unix(0)?)?;
    draft.set_not_after(&*Asn1Time::from_unix(1)?)?;
    draft.sign(
        &*PKey::private_key_from_pem(&read("raft-ca-key.pem")?)?,
        MessageDigest::sha256(),
    )?;
    std::fs::write(pki.path("expired.pem"), draft.build().to_pem()?)?;
    Ok(pki.path("expired.pem"))
}

/// Shows a certificate and its key at a Raft port; succeeds if the master begins to speak.
pub(crate) fn knock(port: u16, trusted: &Pki, shown: Option<(String, String)>) -> Result<()> {
    let mut client = SslConnector::builder(SslMethod::tls())?;
    client.set_ca_file(trusted.path("raft-ca.pem"))?;
    if let Some((certificate, key)) = shown {
        client.set_certificate_chain_file(certificate)?;
        client.set_private_key_file(key, SslFiletype::PEM)?;
    }
    let socket = http::connect(port, PATIENCE)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    Ok(client.build().connect("127.0.0.1", socket)?.read_exact(&mut [0])?)
}

/// Certificate and key whose names begin so.
pub(crate) fn files(pki: &Pki, prefix: &str) -> Option<(String, String)> {
    Some((
        pki.path(&format!("{prefix}cert.pem")),
        pki.path(&format!("{prefix}key.pem")),
    ))
}

#[test]
fn only_a_valid_certificate_of_the_raft_authority_makes_a_member() -> Result<()> {
    let mut cluster = Cluster::builder().tls().start()?;
    let (pki, foreign) = (pki(&cluster)?, Pki::new(&cluster.folder().join("foreign"))?);
    let leader = cluster.wait_for_leader()?;
    let (port, before) = (cluster.raft_port(leader), standing(&cluster, leader)?);
    let expired = expired(&pki)?;
    knock(port, &pki, files(&pki, "operator/raft-"))?;
    for (shown, told, logged) in [
        (None, "certificate required", "did not return a certificate"),
        (files(&pki, "agent/"), "unknown ca", "unable to get local issuer"),
        (
            files(&foreign, "master/raft-"),
            "unknown ca",
            "unable to get local issuer",
        ),
        (
            Some((expired.clone(), pki.path("master/raft-key.pem"))),
            "certificate expired",
            "certificate has expired",
        ),
    ] {
        let refusal = knock(port, &pki, shown.clone())
            .err()
            .with_context(|| format!("{shown:?} got in"))?;
        ensure!(refusal.to_string().contains(told), "{shown:?}: {refusal}");
        logs(&cluster.masters[leader], logged)?;
    }
    says(&cluster, &["members", "remove", "3"], 1, "speaks TLS only")?;
    says(
        &cluster,
        &["members", "remove", "3", &pki.flag("agent")],
        1,
        "only masters and operators",
    )?;

    // A member's id, address, log and name, with another key. It trusts the cluster, so that the refusal is the cluster's.
    let index = (leader + 1) % 3;
    cluster.wait_until_follows(index)?;
    let both = [
        std::fs::read(pki.path("raft-ca.pem"))?,
        std::fs::read(foreign.path("raft-ca.pem"))?,
    ];
    std::fs::write(foreign.path("both.pem"), both.concat())?;
    let other = &mut cluster.masters[index];
    other.kill9()?;
    for (flag, file, expected) in [
        (
            "raft_cert_file",
            expired,
            "not valid for the Raft port: certificate has expired",
        ),
        ("raft_key_file", foreign.path("master/raft-key.pem"), "not the key of"),
    ] {
        other.set_flag(flag, &file);
        other.start()?;
        ensure!(!other.wait_for_exit(PATIENCE)?.success());
        logs(other, expected)?;
    }
    other.set_flag("raft_cert_file", &foreign.path("master/raft-cert.pem"));
    other.set_flag("raft_ca_file", &foreign.path("both.pem"));
    other.start()?;
    logs(other, "unknown ca")?;
    wait_until("it hears of no leader", PATIENCE, || {
        Ok(standing(&cluster, index)?[1].is_null())
    })?;
    ensure!(standing(&cluster, leader)? == before);
    cluster.passed()
}

#[test]
fn handshakes_that_never_end_are_bounded_and_lock_nobody_out() -> Result<()> {
    processes::raise_open_files()?;
    let mut cluster = Cluster::builder().tls().start()?;
    let operator = pki(&cluster)?.flag("operator");
    let leader = cluster.wait_for_leader()?;
    let pid = cluster.masters[leader].pid().context("the leader does not run")?;
    let (before, memory) = (standing(&cluster, leader)?, processes::resident_bytes(pid)?);
    let open_files = || std::fs::read_dir(format!("/proc/{pid}/fd")).map(Iterator::count);
    let mut stalled = Vec::new();
    let ports = [cluster.raft_port(leader), cluster.port(leader)];
    for port in ports.repeat(1_800) {
        let mut connection = http::connect(port, PATIENCE)?;
        connection.write_all(UNFINISHED_HELLO)?;
        stalled.push(connection);
    }
    // Clients that arrived while the master was busy exceed the limit of the HTTP port until another one arrives.
    wait_until("both ports have evicted the excess", PATIENCE, || {
        http::connect(cluster.port(leader), PATIENCE)?;
        let log = cluster.masters[leader].log_text();
        let has_evicted = |port| log.contains(&format!("port={port} error=TLS: too many handshakes"));
        Ok(ports.into_iter().all(has_evicted) && open_files()? < 1_500)
    })?;
    says(&cluster, &["members", "list", &operator], 0, "leader")?;
    ensure!(standing(&cluster, leader)? == before);
    let open = open_files()?;
    let grown = processes::resident_bytes(pid)?.saturating_sub(memory) >> 20;
    println!(
        "{} stalled handshakes: {open} open files, {grown} MiB more",
        stalled.len()
    );
    ensure!(grown < 150, "{grown} MiB more");
    for mut connection in stalled {
        connection.set_read_timeout(Some(PATIENCE))?;
        let end = connection.read(&mut [0]).map_err(|error| error.kind());
        ensure!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "{end:?}");
    }
    logs(&cluster.masters[leader], "the handshake timed out")?;
    ensure!(standing(&cluster, leader)? == before);
    cluster.passed()
}

/// What clients have sent on each connection that has ended.
type Recordings = Arc<Mutex<Vec<Vec<u8>>>>;

/// Starts a proxy in front of a port; returns its address.
fn record(port: u16, recordings: Recordings) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let recordings = recordings.clone();
            std::thread::spawn(move || relay(client, port, &recordings));
        }
    });
    Ok(address)
}

fn relay(mut client: TcpStream, port: u16, recordings: &Recordings) -> Result<()> {
    let mut server = http::connect(port, PATIENCE)?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
    let (mut sent, mut block) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = client.read(&mut block) {
        sent.extend_from_slice(&block[..count]);
        server.write_all(&block[..count])?;
    }
    if !sent.is_empty() {
        recordings.lock().unwrap_or_else(PoisonError::into_inner).push(sent);
    }
    Ok(server.shutdown(Shutdown::Both)?)
}

#[test]
fn a_recorded_join_can_be_neither_read_nor_replayed() -> Result<()> {
    let mut cluster = Cluster::builder().tls().masters(2).lay_out()?;
    let recordings = Recordings::default();
    let proxy = record(cluster.raft_port(0), recordings.clone())?;
    cluster.masters[0].set_flag("initial_cluster", &format!("1={proxy}"));
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    cluster.masters[1].remove_flag("initial_cluster");
    cluster.masters[1].set_flag("join", &proxy);
    cluster.masters[1].start()?;
    wait_until("the second master votes", PATIENCE, || {
        Ok(standing(&cluster, 0)?[2].get("2").is_some())
    })?;
    cluster.masters[1].kill9()?;
    let recorded = || recordings.lock().unwrap_or_else(PoisonError::into_inner).clone();
    wait_until("its join is recorded", PATIENCE, || Ok(!recorded().is_empty()))?;

    // Back to where the join was welcome: the same name, address and certificates, and no second member.
    cluster.masters[0].kill9()?;
    std::fs::remove_dir_all(cluster.master_folder(0))?;
    cluster.masters[0].start()?;
    cluster.wait_for_leader()?;
    let before = standing(&cluster, 0)?;
    let name = cluster.masters[0].flag("cluster").context("the cluster has no name")?;
    for sent in recorded() {
        ensure!(!String::from_utf8_lossy(&sent).contains(name), "the join can be read");
        let (_, is_closed) = http::raw(cluster.raft_port(0), &sent, PATIENCE)?;
        ensure!(is_closed, "a replayed connection stays open");
    }
    logs(&cluster.masters[0], "decryption failed")?;
    ensure!(standing(&cluster, 0)? == before);
    cluster.passed()
}
