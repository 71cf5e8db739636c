//! The server: accepts connections on one port and runs a [`Service`] behind them.
//!
//! Start reading at `connection.rs`. Must never close an idle connection except when stopping, and must never drop a
//! request that was read: see there. The one exception are connections on which nothing was ever asked: when all places are
//! taken, the oldest of them makes room, so that a flood of idle connections locks nobody out.

mod connection;
mod control;
pub(crate) mod held;
mod overlap;
mod stream;
mod transport;
mod upload;
mod written;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use seams::RecurringBy;
use seams::{BoxStream, Gate, Listener, Seams};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, Id, JoinHandle, JoinSet};
use tracing::{debug, info, warn};

use self::connection::Connection;
use self::control::Control;
use self::held::Budget;
use crate::limits::Limits;
use crate::service::Service;

/// Pause after a failed accept, e.g. for want of file descriptors, so as not to spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Unused connections that are closed when the process has no descriptors left: it also needs some for its files.
const DESCRIPTORS_FREED: usize = 64;

/// A listening port. Dropping it closes the port and every connection at once, as a crash would.
#[derive(Debug)]
pub struct Server {
    local_address: SocketAddr,
    stop: Option<oneshot::Sender<Duration>>,
    accept_loop: Option<JoinHandle<()>>,
}

impl Server {
    /// Binds `listen` (port 0: a free one) and serves `service`.
    ///
    /// Errors: those of binding, e.g. that the address is in use.
    pub async fn start(
        seams: Seams,
        listen: SocketAddr,
        limits: Limits,
        service: Arc<dyn Service>,
    ) -> io::Result<Server> {
        let listener = seams.network.listen(listen).await?;
        let local_address = listener.local_addr()?;
        let (stop, stopped) = oneshot::channel();
        let acceptor = Acceptor {
            bodies: Budget::new(limits.max_bodies_bytes),
            gate: seams.network.gate(listen.port()),
            seams,
            limits,
            service,
            connections: JoinSet::new(),
            controls: HashMap::new(),
            silent: BTreeMap::new(),
            accepted: 0,
            is_full: false,
            failures: RecurringBy::default(),
        };
        let accept_loop = Some(seams::spawn(acceptor.run(listener, stopped)));
        Ok(Server {
            local_address,
            stop: Some(stop),
            accept_loop,
        })
    }

    /// The address really bound.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_address
    }

    /// Closes the port and idle connections, ends streams after what is already queued ([`Service::aborts_on_stop`] says how), and
    /// waits for requests in progress; what is not done after `grace` is cut off.
    pub async fn stop(mut self, grace: Duration) {
        let is_running = self.stop.take().is_some_and(|stop| stop.send(grace).is_ok());
        if let (true, Some(accept_loop)) = (is_running, self.accept_loop.as_mut())
            && let Err(error) = accept_loop.await
        {
            warn!(%error, "the accept loop failed");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(accept_loop) = &self.accept_loop {
            accept_loop.abort();
        }
    }
}

struct Acceptor {
    gate: Option<Arc<Gate>>,
    seams: Seams,
    limits: Limits,
    service: Arc<dyn Service>,
    bodies: Arc<Budget>,
    connections: JoinSet<()>,
    /// With the number of each connection, in the order in which they were accepted.
    controls: HashMap<Id, (u64, Arc<Control>)>,
    /// Connections by number that had not asked anything when they were looked at last.
    silent: BTreeMap<u64, (AbortHandle, Arc<Control>)>,
    accepted: u64,
    /// Whether the last connection was refused; said once in the log.
    is_full: bool,
    /// Failed accepts, by error number.
    failures: RecurringBy<Option<i32>>,
}

impl Acceptor {
    async fn run(mut self, mut listener: Box<dyn Listener>, mut stopped: oneshot::Receiver<Duration>) {
        let grace = loop {
            tokio::select! {
                biased;
                grace = &mut stopped => break grace.unwrap_or_default(),
                Some(ended) = self.connections.join_next_with_id(), if !self.connections.is_empty() => self.forget(ended),
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.accept(stream, peer),
                    Err(error) => {
                        self.accept_failed(&error);
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                },
            }
        };
        drop(listener);
        let mut controls: Vec<_> = self.controls.values().collect();
        controls.sort_unstable_by_key(|(number, _)| *number);
        for (_, control) in controls {
            control.stop();
        }
        let ends = async { while self.connections.join_next().await.is_some() {} };
        if tokio::time::timeout(grace, ends).await.is_err() {
            info!(
                connections = self.connections.len(),
                "aborting connections that did not close in time"
            );
        }
    }

    fn accept_failed(&mut self, error: &io::Error) {
        let is_exhausted = seams::is_out_of_descriptors(error);
        let closed = (0..DESCRIPTORS_FREED)
            .take_while(|_| is_exhausted && self.make_room())
            .count();
        if self.failures.is_due_at_once(&error.raw_os_error()) {
            warn!(%error, closed, "cannot accept a connection");
        }
    }

    fn accept(&mut self, stream: BoxStream, peer: SocketAddr) {
        let is_full = self.connections.len() >= self.limits.max_connections;
        if is_full && !std::mem::replace(&mut self.is_full, true) {
            warn!(%peer, limit = self.limits.max_connections, "closing idle connections: too many are open");
        }
        if is_full && !self.make_room() {
            return;
        }
        self.is_full = is_full;
        let control = Arc::new(Control::default());
        let mut connection = Connection::new(
            stream,
            peer,
            self.limits,
            &self.seams,
            self.service.clone(),
            control.clone(),
            self.bodies.clone(),
        );
        connection.gate = self.gate.clone();
        let task = self.connections.spawn(connection.run());
        self.accepted += 1;
        self.controls.insert(task.id(), (self.accepted, control.clone()));
        self.silent.insert(self.accepted, (task, control));
    }

    /// Closes the oldest connection on which nothing was ever asked; false if there is none.
    fn make_room(&mut self) -> bool {
        while let Some((_, (connection, control))) = self.silent.pop_first() {
            if !control.has_asked() {
                connection.abort();
                return true;
            }
        }
        false
    }

    fn forget(&mut self, ended: Result<(Id, ()), tokio::task::JoinError>) {
        let id = match ended {
            Ok((id, ())) => id,
            Err(error) => {
                if error.is_panic() {
                    warn!(%error, "a request handler panicked; its connection is closed");
                } else {
                    debug!(%error, "a connection was aborted");
                }
                error.id()
            }
        };
        if let Some((number, _)) = self.controls.remove(&id) {
            self.silent.remove(&number);
        }
    }
}
