//! A bound socket, and the connections that wait for it.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

use chaos::fault::FaultKind;
use futures_util::future::BoxFuture;
use seams::{BoxStream, Listener};

use super::firewall::Socket;
use super::stream::Wire;
use super::{End, HostId, Net, Recording, State, address_of};
use crate::time::now_micros;

/// "Too many open files".
pub(super) const EMFILE: i32 = 24;
pub(super) const FIRST_EPHEMERAL_PORT: u16 = 32_768;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Each end with the address of its peer.
    waiting: VecDeque<(u64, SocketAddr)>,
    acceptor: Option<Waker>,
}

fn address((host, port): Socket) -> SocketAddr {
    (address_of(host), port).into()
}

impl State {
    fn ephemeral_port(&mut self, host: HostId) -> u16 {
        let port = &mut self.hosts[host].last_port;
        *port = port.wrapping_add(1).max(FIRST_EPHEMERAL_PORT);
        *port
    }

    /// Completes a handshake, which needs no running process. Returns the client's end.
    pub(super) fn connect(&mut self, from: HostId, server: Socket) -> io::Result<u64> {
        let (client, id) = ((from, self.ephemeral_port(from)), self.next_end);
        let backlog = self
            .listeners
            .get_mut(&server)
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        backlog.waiting.push_back((id ^ 1, address(client)));
        backlog.acceptor.take().into_iter().for_each(Waker::wake);
        self.next_end += 2;
        let recording = (self.recorded_port == Some(server.1)).then(|| {
            self.recordings.push(Recording {
                from,
                to: address(server),
                bytes: Vec::new(),
                full: false,
            });
            self.recordings.len() - 1
        });
        let end = |own: Socket, peer: Socket| End {
            me: own.0,
            peer: peer.0,
            ports: (own.1, peer.1),
            ..End::default()
        };
        self.ends.insert(
            id,
            End {
                is_client: true,
                recording,
                ..end(client, server)
            },
        );
        self.ends.insert(id ^ 1, end(server, client));
        self.trace.numbers(
            now_micros(),
            "connected",
            &[id, from as u64, server.0 as u64, server.1.into()],
        );
        Ok(id)
    }
}

#[derive(Debug)]
pub(super) struct Bound {
    net: Net,
    socket: Socket,
}

impl Bound {
    pub(super) fn new(net: &Net, host: HostId, port: u16) -> io::Result<Bound> {
        let mut state = net.state();
        let socket = (host, if port == 0 { state.ephemeral_port(host) } else { port });
        if state.listeners.contains_key(&socket) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.listeners.insert(socket, Backlog::default());
        Ok(Bound {
            net: net.clone(),
            socket,
        })
    }
}

impl Listener for Bound {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(poll_fn(|context| {
            let mut state = self.net.state();
            let lacks_descriptors = state.suffers(self.socket.0, FaultKind::Descriptors);
            let backlog = state.listeners.entry(self.socket).or_default();
            if lacks_descriptors && !backlog.waiting.is_empty() {
                return Poll::Ready(Err(io::Error::from_raw_os_error(EMFILE)));
            }
            let Some((id, peer)) = backlog.waiting.pop_front() else {
                backlog.acceptor = Some(context.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(Ok((
                Box::new(Wire {
                    net: self.net.clone(),
                    id,
                }) as BoxStream,
                peer,
            )))
        }))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.socket))
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        let mut state = self.net.state();
        for (id, _) in state.listeners.remove(&self.socket).unwrap_or_default().waiting {
            state.close_end(id);
        }
    }
}
