//! Certificates that break while the masters run. Open connections hide that until the next restart.

use std::fs;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::pki::Pki;
use cluster_tests::wait::wait_until;
use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::x509::X509;
use openssl::x509::extension::{ExtendedKeyUsage, SubjectAlternativeName};

use crate::health::{ALL, NO_FAILOVER, holder, secured_cluster, shows, status_becomes, status_clears};

const DAY: i64 = 86_400;
const VALID: Range<i64> = -DAY..90 * DAY;
/// Long enough for a busy master to reload it before it expires.
const ALMOST_EXPIRED: Range<i64> = -90 * DAY..8;
const BOTH: &[&str] = &["serverAuth", "clientAuth"];
const IP: &str = "127.0.0.1";
/// Prefixes of the files of the two ports.
const RAFT: &str = "raft-";
const API: &str = "";

/// Replaces a master's certificate by one for the same key; `valid` is in seconds from now.
fn renew(pki: &Pki, index: usize, port: &str, usages: &[&str], ip: &str, valid: Range<i64>) -> Result<()> {
    renew_of(pki, &holder(index), port, usages, ip, valid)
}

fn renew_of(pki: &Pki, holder: &str, port: &str, usages: &[&str], ip: &str, valid: Range<i64>) -> Result<()> {
    let file = pki.path(&format!("{holder}/{port}cert.pem"));
    let former = X509::from_pem(&fs::read(&file)?)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().cast_signed();
    let mut draft = X509::builder()?;
    draft.set_version(2)?;
    draft.set_subject_name(former.subject_name())?;
    draft.set_issuer_name(former.issuer_name())?;
    draft.set_pubkey(&*former.public_key()?)?;
    draft.set_not_before(&*Asn1Time::from_unix(now + valid.start)?)?;
    draft.set_not_after(&*Asn1Time::from_unix(now + valid.end)?)?;
    let mut usage = ExtendedKeyUsage::new();
    for name in usages {
        usage.other(name);
    }
    draft.append_extension(usage.build()?)?;
    let names = SubjectAlternativeName::new()
        .ip(ip)
        .build(&draft.x509v3_context(None, None))?;
    draft.append_extension(names)?;
    let key = PKey::private_key_from_pem(&fs::read(pki.path(&format!("{port}ca-key.pem")))?)?;
    draft.sign(&key, MessageDigest::sha256())?;
    Ok(fs::write(file, draft.build().to_pem()?)?)
}

#[test]
fn expired_certificates_degrade_the_cluster_until_they_are_renewed() -> Result<()> {
    let (mut cluster, pki) = secured_cluster()?;
    let renew_all = |valid: Range<i64>| (0..3).try_for_each(|index| renew(&pki, index, RAFT, BOTH, IP, valid.clone()));
    renew_all(ALMOST_EXPIRED)?;
    let report = status_becomes(
        &cluster,
        ALL,
        1,
        &[NO_FAILOVER, "m1/raft-cert.pem expired", "m3/raft-cert.pem expired"],
    )?;
    ensure!(report["failures_tolerated"] == 0, "{report:#}");
    shows(
        &cluster,
        0,
        "/ui/masters",
        &["No other master may fail.", "m2/raft-cert.pem expired"],
    )?;
    let metrics = [
        "\nmesoraft_raft_survives_leader_loss 0\n",
        "\nmesoraft_tls_certificate_defects{port=\"raft\"} 1\n",
        "\nmesoraft_tls_expires_in_seconds{port=\"raft\"} -",
    ];
    let follower = (cluster.wait_for_leader()? + 1) % 3;
    shows(&cluster, follower, "/metrics", &metrics)?;
    renew_all(VALID)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    // A follower's certificates count although only the leader is named, and those of the HTTP port too.
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    renew(&pki, follower, API, BOTH, IP, -DAY..3600)?;
    status_becomes(&cluster, &[leader], 0, &["HTTP port: a certificate in", "expires on"])?;
    shows(
        &cluster,
        follower,
        "/metrics",
        &["_certificates_expiring{port=\"api\"} 1\n"],
    )?;
    renew(&pki, follower, API, BOTH, IP, ALMOST_EXPIRED)?;
    status_becomes(&cluster, &[leader], 1, &[NO_FAILOVER, "HTTP port: ", "expired"])?;
    cluster.passed()
}

#[test]
fn a_renewal_that_cannot_work_is_rejected_and_reported() -> Result<()> {
    let (mut cluster, pki) = secured_cluster()?;
    for (port, usages, ip, valid, reason) in [
        (
            RAFT,
            BOTH,
            "10.0.0.1",
            VALID,
            "raft-cert.pem lacks the advertised address 127.0.0.1",
        ),
        (
            RAFT,
            &["serverAuth"],
            IP,
            VALID,
            "raft-cert.pem lacks the usage clientAuth",
        ),
        (API, &["clientAuth"], IP, VALID, "/cert.pem lacks the usage serverAuth"),
        (API, BOTH, IP, DAY..2 * DAY, "/cert.pem is not valid before"),
    ] {
        renew(&pki, 0, port, usages, ip, valid)?;
        status_becomes(&cluster, ALL, 0, &["the previous certificates stay in use", reason])?;
        wait_until(reason, PATIENCE, || Ok(cluster.masters[0].log_text().contains(reason)))?;
    }
    let metrics = [
        "_renewal_rejected{port=\"api\"} 1\n",
        "_renewal_rejected{port=\"raft\"} 1\n",
    ];
    shows(&cluster, 0, "/metrics", &metrics)?;
    shows(&cluster, 1, "/ui/masters", &["lacks the usage clientAuth"])?;
    ensure!(!cluster.masters[0].log_text().contains("certificates reloaded"));
    // New connections to it and from it still work.
    cluster.restart_master(1)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    // A restart has no former certificate to keep.
    renew(&pki, 0, API, BOTH, IP, VALID)?;
    cluster.restart_master(0)?;
    status_becomes(&cluster, ALL, 1, &[NO_FAILOVER, "lacks the usage clientAuth"])?;
    cluster.passed()
}

#[test]
fn a_master_that_trusts_another_authority_is_named_before_and_right_after_its_restart() -> Result<()> {
    let (mut cluster, pki) = secured_cluster()?;
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    // Its files fit each other, so only a handshake with the others can tell.
    let other = Pki::new(&cluster.folder().join("other"))?;
    for name in ["raft-ca.pem", "raft-cert.pem", "raft-key.pem"] {
        fs::copy(
            other.path(&format!("master/{name}")),
            pki.path(&format!("{}/{name}", holder(follower))),
        )?;
    }
    status_becomes(&cluster, ALL, 1, &[NO_FAILOVER, "reaches no other master", "TLS"])?;

    cluster.terminate_master(follower)?;
    cluster.masters[follower].start()?;
    // A rolling restart continues at the first exit code 0.
    let mut codes = Vec::new();
    wait_until("the restarted master is named", PATIENCE, || {
        let (code, _, errors) = crate::health::status(&cluster, ALL, "table")?;
        codes.extend([code, crate::health::status(&cluster, &[leader], "table")?.0]);
        ensure!(
            errors.contains("reaches no other master") && errors.contains("has no contact with the leader"),
            "{errors}"
        );
        Ok(true)
    })?;
    ensure!(!codes.contains(&Some(0)), "{codes:?}");
    cluster.passed()
}

#[test]
fn the_certificate_of_an_agent_is_reported_until_it_is_renewed() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().masters(1).agents(1).tls().lay_out()?;
    let pki = cluster.pki().cloned().context("the cluster has no TLS")?;
    let renew = |valid| renew_of(&pki, "agent", API, BOTH, IP, valid);
    let agent = format!("the certificate \"agent\" of {IP}:{}", cluster.agent_port(0));
    renew(-DAY..3600)?;
    cluster.start()?;
    status_becomes(&cluster, &[0], 0, &[&format!("{agent} expires on")])?;
    shows(
        &cluster,
        0,
        "/metrics",
        &["_peer_certificates_expiring{port=\"api\"} 1\n"],
    )?;

    // The open connections still have the first certificate.
    renew(ALMOST_EXPIRED)?;
    let expired = format!("{agent} expired on");
    status_becomes(&cluster, &[0], 1, &[&expired])?;
    cluster.wait_for_agents(1)?;
    cluster.restart_master(0)?;
    shows(&cluster, 0, "/raft/status", &["expired on"])?;
    renew(VALID)?;
    status_clears(&cluster, &[0], &agent)?;
    cluster.passed()
}
