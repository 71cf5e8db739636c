//! The connections to other replicas, kept for as long as this replica runs, so that a new leader finds them open.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use seams::Network;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use super::closable::Closable;
use super::proto::repair_client::RepairClient;
use super::{BULK_KEEPALIVE, CONNECTION_WINDOW_BYTES, MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES};

/// Time to open a connection: three long round trips with TLS, and a lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval and timeout of the pings on the control lane. A peer that was cut off is found by this, not by a retransmission timer.
const CONTROL_KEEPALIVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(2));
/// The same for tunnels, which have no other timeout. Longer, because a ping may wait behind a large message.
const TUNNEL_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// Connections kept at most; addresses come from the membership, so this is never reached in earnest.
const CHANNELS_MAX: usize = 256;

/// What a connection carries. Each kind has its own, so that a burst of one never delays another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Votes, heartbeats, probes and questions: small and urgent.
    Control,
    /// Entries.
    Entries,
    /// Snapshots.
    Snapshots,
    /// The application's [tunnels](super::tunnel).
    Tunnels,
}

/// Each channel with what closes it.
type Channels = BTreeMap<(String, Lane), (Channel, CancellationToken)>;

pub(crate) struct Connections {
    network: Arc<dyn Network>,
    stop: CancellationToken,
    channels: Mutex<Channels>,
}

impl Connections {
    pub(crate) fn new(network: Arc<dyn Network>, stop: CancellationToken) -> Self {
        Connections {
            network,
            stop,
            channels: Mutex::default(),
        }
    }

    fn channels(&self) -> MutexGuard<'_, Channels> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection to `address`; opened when it is first used, and again after it broke.
    pub(crate) fn channel(&self, address: &str, lane: Lane) -> Result<Channel, Status> {
        let key = (address.to_owned(), lane);
        let mut channels = self.channels();
        if let Some((channel, _)) = channels.get(&key) {
            return Ok(channel.clone());
        }
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        let (interval, timeout) = match lane {
            Lane::Control => CONTROL_KEEPALIVE,
            Lane::Entries | Lane::Snapshots => BULK_KEEPALIVE,
            Lane::Tunnels => TUNNEL_KEEPALIVE,
        };
        let endpoint = Endpoint::from_shared(format!("http://{}", seams::address::authority(address)))
            .map_err(|error| Status::invalid_argument(format!("address '{address}': {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(true)
            // A read cancels its request to the slower voter, and the late response counts as an error. At 1,024 of them, h2
            // would close the connection.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let close = self.stop.child_token();
        let connector = {
            let (network, close, address) = (Arc::clone(&self.network), close.clone(), address.to_owned());
            tower::service_fn(move |_: Uri| {
                let (network, close, address) = (Arc::clone(&network), close.clone(), address.clone());
                async move {
                    let stream = network.connect(&address).await?;
                    Ok::<_, std::io::Error>(TokioIo::new(Closable::new(stream, close, None)))
                }
            })
        };
        let channel = endpoint.connect_with_connector_lazy(connector);
        channels.insert(key, (channel.clone(), close));
        Ok(channel)
    }

    pub(crate) fn repair_client(&self, address: &str, lane: Lane) -> Result<RepairClient<Channel>, Status> {
        Ok(RepairClient::new(self.channel(address, lane)?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Breaks a connection with all calls on it; the next call opens another.
    pub(crate) fn close(&self, address: &str, lane: Lane) {
        if let Some((_, close)) = self.channels().remove(&(address.to_owned(), lane)) {
            close.cancel();
        }
    }
}
