//! The connection back to a v0 driver, without which it hears nothing, not even a rejection.

use std::net::SocketAddrV4;
use std::time::Duration;

use libprocess::{Links, Upid};
use seams::address::driver_name;
use tokio::time::timeout;

use crate::actor::Context;
use crate::health::rejected_subscriptions::Applicant;

/// Longer than a subscription takes to commit, and then an attempt to connect.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Lets TLS accept the certificate of a driver at this address. Anybody can claim to be one, so the ports of masters and
/// agents are left out.
pub(crate) fn declare(context: &Context, address: SocketAddrV4) {
    let (published, text) = (context.published.load(), address.to_string());
    let (registry, directory) = (&published.registry, published.registry.enrollment());
    let is_taken = || {
        context.service.members.contains(&text)
            || (directory.has_had_master(*address.ip()) && address.port() == context.pid.address.port())
            || registry
                .agents_at(&format!("slave(1)@{address}").into())
                .next()
                .is_some()
    };
    if directory.authority().is_ok() && !is_taken() {
        context.seams.network.set_peer_name(&text, &driver_name(*address.ip()));
    }
}

/// Call it before the response to a driver's authentication or subscription. `status` reports if that cannot be delivered.
pub(crate) fn expect(context: &Context, links: &Links, driver: &Upid) {
    let address = driver.address;
    declare(context, address);
    let (failure, rejections) = (
        links.watch_next_connection(address),
        context.rejected_subscriptions.clone(),
    );
    let has_identities = context.authentication.identities.has_authority();
    seams::spawn(async move {
        if let Ok(Ok(error)) = timeout(WATCH_TIMEOUT, failure).await {
            let remedy = remedy(&error, has_identities);
            let reason = format!("cannot connect back to its driver at {address}: {error}; {remedy}");
            rejections.record(Applicant::new(*address.ip(), None), &reason);
        }
    });
}

fn remedy(error: &str, has_identities: bool) -> &'static str {
    match (error.contains("certificate"), error.starts_with("TLS"), has_identities) {
        (true, _, true) => {
            "on its host, run `mesoraft join --dir=DIR`, with a new token if the first had --addresses, and restart it with \
             DIR/libprocess.env"
        }
        (false, true, true) => "start it with the variables in its identity's libprocess.env",
        (true, _, false) | (_, true, false) => "check its LIBPROCESS_SSL_* variables and its certificate",
        (false, false, _) => "set its LIBPROCESS_IP and LIBPROCESS_PORT to an address that the masters can reach",
    }
}
