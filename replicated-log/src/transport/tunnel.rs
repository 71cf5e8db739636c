//! Ordered, two-way message streams between replicas, for the application. They are as trusted as the log itself.

use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryFutureExt, TryStreamExt};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::proto::TunnelPiece;
use super::{Lane, Transport, reason};
use crate::NodeId;

/// Messages that wait for the connection, in each direction.
const MESSAGES_QUEUED: usize = 256;
/// Tunnels that wait to be accepted.
const TUNNELS_QUEUED: usize = 1024;
/// Longer messages are split, so that their size has no limit and tunnels share a connection fairly.
const PIECE_BYTES: usize = 256 << 10;

type Pieces = super::Replies<TunnelPiece>;

/// One end of a tunnel. Dropping it closes the tunnel.
pub struct Tunnel {
    /// The replica at the other end.
    pub peer: NodeId,
    /// Messages to the peer.
    pub outgoing: mpsc::Sender<Bytes>,
    /// Messages from the peer, until it closes the tunnel or an error says why the tunnel broke.
    pub incoming: BoxStream<'static, Result<Bytes, String>>,
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Tunnel({})", self.peer)
    }
}

/// Opens tunnels, and queues those that others have opened to this replica.
#[derive(Clone)]
pub(crate) struct Tunnels {
    transport: Transport,
    opened: mpsc::Sender<Tunnel>,
    waiting: Arc<Mutex<mpsc::Receiver<Tunnel>>>,
}

impl Tunnels {
    pub(crate) fn new(transport: Transport) -> Tunnels {
        let (opened, waiting) = mpsc::channel(TUNNELS_QUEUED);
        let waiting = Arc::new(Mutex::new(waiting));
        Tunnels {
            transport,
            opened,
            waiting,
        }
    }

    /// See [`ReplicatedLog::open_tunnel`](crate::ReplicatedLog::open_tunnel).
    pub(crate) fn open(&self, peer: NodeId) -> Tunnel {
        let tunnels = self.clone();
        let (outgoing, messages) = mpsc::channel(MESSAGES_QUEUED);
        let pieces: BoxFuture<'static, Result<Pieces, Status>> = Box::pin(async move {
            let transport = &tunnels.transport;
            if peer == transport.node_id() {
                return tunnels.answer(peer, split(messages).map(Ok));
            }
            let address = transport.address_of(peer);
            let address = address.ok_or_else(|| Status::unavailable("the replica has no address"))?;
            let request = transport.sign(split(messages), peer)?;
            let response = transport.client(&address, Lane::Tunnels)?.tunnel(request).await?;
            Ok(response.into_inner().boxed())
        });
        Tunnel {
            peer,
            outgoing,
            incoming: join(pieces.try_flatten_stream()),
        }
    }

    pub(crate) async fn accept(&self) -> Tunnel {
        match self.waiting.lock().await.recv().await {
            Some(tunnel) => tunnel,
            // `self` holds a sender.
            None => std::future::pending().await,
        }
    }

    /// Queues the far end of a tunnel from `peer`, and returns what that end sends.
    pub(crate) fn answer(
        &self,
        peer: NodeId,
        pieces: impl Stream<Item = Result<TunnelPiece, Status>> + Send + 'static,
    ) -> Result<Pieces, Status> {
        let (outgoing, messages) = mpsc::channel(MESSAGES_QUEUED);
        let tunnel = Tunnel {
            peer,
            outgoing,
            incoming: join(pieces),
        };
        match self.opened.try_send(tunnel) {
            Ok(()) => Ok(split(messages).map(Ok).boxed()),
            Err(_) => Err(Status::resource_exhausted("too many tunnels wait to be accepted")),
        }
    }
}

fn split(messages: mpsc::Receiver<Bytes>) -> impl Stream<Item = TunnelPiece> + Send + 'static {
    let pieces = |mut rest: Bytes| {
        let count = rest.len().div_ceil(PIECE_BYTES).max(1);
        stream::iter((0..count).map(move |_| TunnelPiece {
            data: rest.split_to(rest.len().min(PIECE_BYTES)),
            continues: !rest.is_empty(),
        }))
    };
    ReceiverStream::new(messages).flat_map(pieces)
}

fn join(
    pieces: impl Stream<Item = Result<TunnelPiece, Status>> + Send + 'static,
) -> BoxStream<'static, Result<Bytes, String>> {
    let mut start = BytesMut::new();
    let completed = move |piece: TunnelPiece| {
        let message = if start.is_empty() && !piece.continues {
            Some(piece.data)
        } else {
            start.extend_from_slice(&piece.data);
            (!piece.continues).then(|| std::mem::take(&mut start).freeze())
        };
        std::future::ready(Ok(message))
    };
    pieces
        .try_filter_map(completed)
        .map_err(|status: Status| reason(&status))
        .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_of_any_size_arrive_whole_and_in_order() {
        let sizes = [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 0, 3 * PIECE_BYTES, 2];
        let sent = sizes.map(|size| (0..size).map(|index| (index % 251) as u8).collect::<Bytes>());
        let (sender, messages) = mpsc::channel(sent.len());
        for message in &sent {
            sender.try_send(message.clone()).unwrap();
        }
        drop(sender);
        let pieces = split(messages).inspect(|piece| assert!(piece.data.len() <= PIECE_BYTES));
        let received: Vec<Bytes> = join(pieces.map(Ok)).try_collect().await.unwrap();
        assert!(received == sent);
    }
}
