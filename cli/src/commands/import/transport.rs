//! What the source's masters require of a connection. They do not report their `LIBPROCESS_SSL_…` variables, so this tries.

use std::time::Duration;

use anyhow::Result;
use client::Operator;
use futures_util::future::join_all;
use libprocess::{HttpClient, Request};
use seams::Seams;
use tls::Requirement;
use tokio::time::timeout;

use crate::credential::CredentialFlag;
use crate::{ports, tls_flags};

const TIMEOUT: Duration = Duration::from_secs(5);
/// With which a mesoraft master rejects plain text. Apache's closes the connection.
const UPGRADE_REQUIRED: u16 = 426;

/// A master that does not respond counts as one that refuses.
pub(super) async fn requirement(flags: &CredentialFlag, operator: &Operator) -> Result<Requirement> {
    let masters = operator.finder().known();
    if responds(&masters, Seams::real()).await {
        return Ok(Requirement::None);
    }
    let Some(cert_file) = flags.cert_file()? else {
        return Ok(Requirement::Tls);
    };
    if responds(&masters, tls_flags::unverified()?).await {
        return Ok(Requirement::Tls);
    }
    // They have accepted this command's certificate. Only one that is for another host shows that they ignore the names.
    Ok(match masters.iter().find_map(|it| ports::source_towards(it)) {
        Some(own) if !tls::is_for_host(&cert_file, own.into()).await? => Requirement::Certificate,
        _ => Requirement::HostCertificate,
    })
}

/// Whether they reject a message that names another sender than its source. No master has a handler for this one.
pub(super) async fn checks_peer_addresses(operator: &Operator, seams: Seams) -> bool {
    let message = || {
        Request::post("/master/mesoraft.Probe", "application/x-protobuf", "")
            .header("Libprocess-From", "probe@127.255.255.254:1")
    };
    statuses(&operator.finder().known(), seams, message)
        .await
        .contains(&400)
}

async fn responds(masters: &[String], seams: Seams) -> bool {
    let statuses = statuses(masters, seams, || Request::get("/health")).await;
    statuses.into_iter().any(|it| it != UPGRADE_REQUIRED)
}

/// Of the masters that respond.
async fn statuses(masters: &[String], seams: Seams, request: impl Fn() -> Request) -> Vec<u16> {
    let client = HttpClient::new(seams);
    let requests = masters.iter().map(|it| timeout(TIMEOUT, client.request(it, request())));
    let responses = join_all(requests).await.into_iter().flatten().flatten();
    responses.map(|it| it.status).collect()
}
