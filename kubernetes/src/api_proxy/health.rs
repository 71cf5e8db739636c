//! Probes an API server's `/readyz`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::http::Request;
use kube::Client;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::with_causes;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive failures after which a server loses its connections.
const FAILURES_MAX: u32 = 3;

type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) type Table = BTreeMap<SocketAddr, Health>;

/// In order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Ready,
    /// Not probed yet, or has only begun to fail.
    Suspect,
    Failed,
}

/// Keeps the server's entry up to date.
pub(super) async fn follow(server: SocketAddr, interval: Duration, table: watch::Sender<Table>) {
    let (mut client, mut failures) = (None, 0_u32);
    loop {
        let outcome = timeout(PROBE_TIMEOUT, probe(server, &mut client)).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
        if let (Err(error), FAILURES_MAX) = (outcome, failures) {
            tracing::info!(%server, error = with_causes(&*error), "an API server is not ready");
        }
        let health = match failures {
            0 => Health::Ready,
            1..FAILURES_MAX => Health::Suspect,
            _ => Health::Failed,
        };
        table.send_if_modified(|table| {
            table
                .get_mut(&server)
                .is_some_and(|it| std::mem::replace(it, health) != health)
        });
        sleep(interval).await;
    }
}

async fn probe(server: SocketAddr, client: &mut Option<Client>) -> Result<(), Error> {
    let client = match client {
        Some(client) => client,
        None => {
            let mut config = kube::Config::new(format!("https://{server}").parse()?);
            // The probe carries no credential, and the proxy's clients verify the server themselves.
            (config.accept_invalid_certs, config.root_cert) = (true, Some(Vec::new()));
            config.default_retry = false;
            client.insert(Client::try_from(config)?)
        }
    };
    let response = client.send(Request::get("/readyz").body(Vec::new().into())?).await?;
    let status = response.status();
    // Only then is the connection reused.
    response.into_body().collect_bytes().await?;
    // With --anonymous-auth=false, a rejection is the only sign of life.
    match status.as_u16() {
        200 | 401 => Ok(()),
        _ => Err(format!("/readyz returned {status}").into()),
    }
}
