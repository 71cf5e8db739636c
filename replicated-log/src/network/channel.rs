//! A connection for gRPC calls. It is opened when it is first used, and again after it broke.

use std::io;
use std::time::Duration;

use futures_util::TryFutureExt;
use hyper_util::rt::TokioIo;
use seams::Stream;
use tonic::transport::{Endpoint, Uri};

use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

#[cfg(not(feature = "lean-transport"))]
pub(crate) type Channel = tonic::transport::Channel;
#[cfg(feature = "lean-transport")]
pub(crate) use super::lean::Channel;

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    /// Interval and timeout of pings.
    pub(crate) keepalive: (Duration, Duration),
}

pub(crate) fn open<S, F>(
    address: &str,
    timeouts: Timeouts,
    connect: impl Fn() -> F + Send + 'static,
) -> Result<Channel, String>
where
    S: Stream,
    F: Future<Output = io::Result<S>> + Send + 'static,
{
    #[cfg(feature = "lean-transport")]
    if super::lean::is_used() {
        return Ok(Channel::lean(timeouts, connect));
    }
    let channel = Endpoint::from_shared(format!("http://{}", seams::address::authority(address)))
        .map_err(|error| format!("address '{address}': {error}"))?
        .connect_timeout(timeouts.connect)
        .http2_keep_alive_interval(timeouts.keepalive.0)
        .keep_alive_timeout(timeouts.keepalive.1)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector_lazy(tower::service_fn(move |_: Uri| connect().map_ok(TokioIo::new)));
    #[cfg(feature = "lean-transport")]
    let channel = Channel::Http2(channel);
    Ok(channel)
}
