//! A client that keeps its session and watches across connections, as ZooKeeper's own do, and records what it observes.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use zookeeper_protocol::client::{ANY_VERSION, Acl, Call, Code, Connection, Error, Incoming, Mode, Response, Session};

use super::ZkOptions;
use crate::history::Micros;
use crate::history::zookeeper::Observation;
use crate::random::Random;
use crate::workload::World;
use crate::workload::scribe::Scribe;

const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);
/// The share of pauses after which the session moves to another connection.
const MOVE_PERCENT: usize = 8;

/// The connection is gone, and the outcome of unanswered requests is unknown.
pub(super) struct Interrupted;

pub(super) struct Client {
    pub(super) name: String,
    pub(super) world: World,
    pub(super) scribe: Scribe,
    pub(super) draw: Random,
    /// The server of the latest connection.
    pub(super) server: String,
    pub(super) session: Session,
    pub(super) data_watches: BTreeSet<String>,
    pub(super) child_watches: BTreeSet<String>,
    /// Whether this connection has its persistent watch.
    pub(super) is_subscribed: bool,
    /// The version of the node named after this client, if all writes with an unknown outcome were applied once.
    pub(super) own_version_max: i32,
    /// The highest such version at the end of a session. After a restore, the next session may be in any earlier cluster.
    own_version_peak: i32,
    directory: String,
    options: ZkOptions,
    connection: Option<Connection>,
}

/// An unconditional write that changes only the node's version.
pub(super) fn touch(path: &str) -> Call<'_> {
    Call::SetData {
        path,
        data: None,
        version: ANY_VERSION,
    }
}

impl Client {
    pub(super) fn new(name: String, directory: &str, world: &World, options: &ZkOptions, scribe: &Scribe) -> Client {
        Client {
            draw: Random::named(world.seed, &name),
            name,
            world: world.clone(),
            scribe: scribe.clone(),
            server: String::new(),
            session: Session::new(options.session_timeout),
            data_watches: BTreeSet::new(),
            child_watches: BTreeSet::new(),
            is_subscribed: false,
            own_version_max: 0,
            own_version_peak: 0,
            directory: directory.to_owned(),
            options: options.clone(),
            connection: None,
        }
    }

    pub(super) fn path(&self, node: &str) -> String {
        format!("{}/{node}", self.directory)
    }

    pub(super) fn session_name(&self) -> String {
        format!("{:016x}", self.session.id)
    }

    pub(super) fn now(&self) -> Micros {
        self.world.recorder.now()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.world.stop.is_cancelled()
    }

    pub(super) fn record(&self, observation: Observation) {
        let sight = crate::history::Sight::ZooKeeper {
            session: self.session_name(),
            zxid: self.session.last_zxid.cast_unsigned(),
            what: observation,
        };
        self.world.recorder.saw(&self.name, sight);
    }

    /// Creates the workload's nodes, and one that is named after this client.
    pub(super) async fn create_nodes(&mut self, nodes: &[&str]) -> Result<(), Interrupted> {
        self.connect().await?;
        let own = self.path(&self.name);
        let ancestors = own.match_indices('/').skip(1).map(|(end, _)| own[..end].to_owned());
        let paths = Vec::from_iter(
            ancestors
                .chain(nodes.iter().map(|node| self.path(node)))
                .chain([own.clone()]),
        );
        for path in &paths {
            self.send_create(path, Mode::Persistent, false)?;
        }
        for _ in &paths {
            self.reply_or(Code::NODE_EXISTS).await?;
        }
        Ok(())
    }

    /// Tries one server, unless the client is connected.
    pub(super) async fn connect(&mut self) -> Result<(), Interrupted> {
        if self.connection.is_some() {
            return Ok(());
        }
        self.server = self.draw.pick(&self.options.servers).ok_or(Interrupted)?.clone();
        let (sent, is_new) = (self.now(), self.session.id == 0);
        match Connection::open(&*self.world.seams.network, &self.server, &self.session).await {
            Ok(connection) => self.session = self.connection.insert(connection).session().clone(),
            Err(error) => {
                let interrupted = self.fail(&error);
                sleep(self.world.paced(RECONNECT_BACKOFF)).await;
                return Err(interrupted);
            }
        }
        self.scribe.count(if is_new { "opened" } else { "resumed" });
        if is_new {
            let timeout = self.session.timeout.as_micros() as Micros;
            self.record(Observation::Opened { sent, timeout });
        }
        let watches = [self.data_watches.clone(), self.child_watches.clone()];
        let [data, children] = &watches
            .each_ref()
            .map(|paths| Vec::from_iter(paths.iter().map(String::as_str)));
        if !(data.is_empty() && children.is_empty()) {
            let zxid = self.session.last_zxid;
            self.call(&Call::SetWatches { zxid, data, children }).await?;
            self.scribe.count("watches-restored");
        }
        Ok(())
    }

    fn disconnect(&mut self) {
        self.is_subscribed = false;
        if self.connection.take().is_some() {
            self.record(Observation::Disconnected);
        }
    }

    /// The next connection creates a new session.
    pub(super) fn forget_session(&mut self) {
        self.disconnect();
        self.session = Session::new(self.options.session_timeout);
        self.own_version_peak = self.own_version_peak.max(self.own_version_max);
        self.own_version_max = self.own_version_peak;
        self.data_watches.clear();
        self.child_watches.clear();
    }

    fn fail(&mut self, error: &Error) -> Interrupted {
        self.scribe.failed(error);
        match error {
            Error::Expired if self.session.id != 0 => {
                self.scribe.count("expired");
                self.record(Observation::Expired);
                self.forget_session();
            }
            Error::Expired | Error::Protocol(_) => self.record(Observation::Unexpected(error.to_string())),
            _ => {}
        }
        self.disconnect();
        Interrupted
    }

    pub(super) fn send(&mut self, request: &Call<'_>) -> Result<(), Interrupted> {
        self.connection.as_mut().ok_or(Interrupted)?.send(request);
        Ok(())
    }

    pub(super) fn send_create(&mut self, path: &str, mode: Mode, sequential: bool) -> Result<(), Interrupted> {
        self.send(&Call::Create {
            path,
            data: None,
            acl: &Acl::open(),
            mode,
            sequential,
        })
    }

    /// Records events until the next reply. `None` if there is none within `limit`.
    async fn receive(&mut self, limit: Duration) -> Result<Option<Result<Response, Code>>, Interrupted> {
        let receiving = async {
            loop {
                let connection = self.connection.as_mut().ok_or(Interrupted)?;
                let incoming = connection.receive().await;
                self.session.last_zxid = connection.session().last_zxid;
                match incoming.map_err(|error| self.fail(&error))? {
                    Incoming::Reply(reply) => return Ok(reply),
                    Incoming::Event(path) => {
                        self.data_watches.remove(&path);
                        self.child_watches.remove(&path);
                        self.record(Observation::Notified(path));
                    }
                }
            }
        };
        timeout(limit, receiving).await.ok().transpose()
    }

    /// The next reply; `None` if it is the error `tolerated`.
    pub(super) async fn reply_or(
        &mut self,
        tolerated: impl Into<Option<Code>>,
    ) -> Result<Option<Response>, Interrupted> {
        let tolerated = tolerated.into();
        let error = match self.receive(self.session.timeout / 2).await? {
            Some(Ok(response)) => return Ok(Some(response)),
            Some(Err(code)) if Some(code) == tolerated => return Ok(None),
            Some(Err(Code::SESSION_EXPIRED)) => Error::Expired,
            Some(Err(Code::CONNECTION_LOSS | Code::OPERATION_TIMEOUT | Code::SESSION_MOVED)) | None => Error::Timeout,
            // A new cluster is read-only, with zxids in epoch 0, until every master has reported its version.
            Some(Err(Code::NO_AUTH)) if self.session.last_zxid >> 32 == 0 => {
                self.scribe.count("read-only");
                self.forget_session();
                sleep(self.world.paced(RECONNECT_BACKOFF)).await;
                Error::Closed
            }
            Some(Err(code)) => {
                self.record(Observation::Unexpected(code.to_string()));
                Error::Closed
            }
        };
        Err(self.fail(&error))
    }

    pub(super) async fn reply(&mut self) -> Result<Response, Interrupted> {
        self.reply_or(None).await?.ok_or(Interrupted)
    }

    pub(super) async fn call(&mut self, request: &Call<'_>) -> Result<Response, Interrupted> {
        self.send(request)?;
        self.reply().await
    }

    /// Reads a node's data and records its version.
    pub(super) async fn read(&mut self, path: &str, watch: bool) -> Result<Response, Interrupted> {
        let response = self.call(&Call::GetData { path, watch }).await?;
        let (path, version) = (path.to_owned(), response.stat.version);
        self.data_watches.extend(watch.then(|| path.clone()));
        self.record(Observation::Read { path, version, watch });
        Ok(response)
    }

    /// Waits between two operations, and connects. A new connection is used at once, while its server may still lag.
    pub(super) async fn pause(&mut self) -> Result<(), Interrupted> {
        if self.draw.percent(MOVE_PERCENT) {
            self.disconnect();
        }
        if self.connection.is_some() {
            let pause = self.draw.duration(Duration::ZERO, 2 * self.options.pause);
            self.receive(pause).await?;
        }
        self.connect().await
    }

    /// Stays silent for about a session timeout, like a process in a long garbage collection.
    pub(super) async fn stall(&mut self) {
        self.scribe.count("stalled");
        let pause = self
            .draw
            .duration(self.session.timeout / 2, self.session.timeout * 3 / 2);
        self.world.stop.run_until_cancelled(sleep(pause)).await;
    }
}
