//! A ZooKeeper session that moves between the masters. A request is repeated until it is answered or the session ends.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use client::MasterList;
use seams::Network;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use zookeeper_protocol::client::{Call, Code, Connection, Error, Incoming, Response};
use zookeeper_protocol::codec::Malformed;

use crate::Config;

/// A standby takes over this long after the active manager's last request.
const TIMEOUT: Duration = Duration::from_secs(8);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// It sends no pings: its owner has to make a request every second or two.
pub(super) struct Session {
    network: Arc<dyn Network>,
    addresses: Vec<String>,
    /// They tell where the store has moved.
    masters: MasterList,
    credentials: Vec<String>,
    link: Mutex<Link>,
}

struct Link {
    /// `None` once a request has failed with an unknown outcome. Its sender's copy of the records cannot be trusted then.
    session: Option<zookeeper_protocol::client::Session>,
    connection: Option<Connection>,
    attempts: usize,
    /// Of the connection, or of the last attempt.
    address: String,
}

async fn exchange(connection: &mut Connection, request: &Call<'_>) -> Result<Result<Response, Code>, Error> {
    connection.send(request);
    match connection.receive().await? {
        Incoming::Reply(Err(Code::SESSION_EXPIRED)) => Err(Error::Expired),
        Incoming::Reply(Err(Code::CONNECTION_LOSS | Code::OPERATION_TIMEOUT | Code::SESSION_MOVED)) => {
            Err(Error::Closed)
        }
        Incoming::Reply(reply) => Ok(reply),
        Incoming::Event(_) => Err(Error::Protocol(Malformed("event, without a watch"))),
    }
}

impl Session {
    pub(super) fn new(config: &Config, credentials: Vec<String>) -> Session {
        let link = Link {
            session: Some(zookeeper_protocol::client::Session::new(TIMEOUT)),
            connection: None,
            attempts: 0,
            address: String::new(),
        };
        Session {
            network: config.store_network.clone(),
            addresses: config.store.clone(),
            masters: config.masters.clone(),
            credentials,
            link: Mutex::new(link),
        }
    }

    /// Valid after the first request.
    pub(super) async fn id(&self) -> Result<i64> {
        Ok(self
            .link
            .lock()
            .await
            .session
            .as_ref()
            .context("the session has ended")?
            .id)
    }

    /// The outer error is the end of the session.
    pub(super) async fn call(&self, request: Call<'_>) -> Result<Result<Response, Code>> {
        let link = &mut *self.link.lock().await;
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        loop {
            let Some(session) = &mut link.session else {
                bail!("the session has ended")
            };
            if link.connection.is_none() {
                let mut servers = seams::address::expand(&*self.network, &self.masters.relocate(&self.addresses)).await;
                link.address = servers.swap_remove(link.attempts % servers.len());
            }
            let address = &link.address;
            // The connection is taken out, so that a cancelled call does not leave its reply to the next one.
            let attempt = async {
                let mut connection = match link.connection.take() {
                    Some(connection) => connection,
                    None => self.connect(address, session).await?,
                };
                let reply = exchange(&mut connection, &request).await?;
                session.clone_from(connection.session());
                link.connection = Some(connection);
                Ok(reply)
            };
            match attempt.await {
                Ok(reply) => return Ok(reply),
                Err(error) if matches!(error, Error::Expired) || Instant::now() > deadline => {
                    link.session = None;
                    return Err(anyhow!(error).context(format!("the ZooKeeper store at {address}")));
                }
                Err(error) => tracing::debug!(address, %error, "reconnecting to the store"),
            }
            link.attempts += 1;
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn connect(
        &self,
        address: &str,
        session: &mut zookeeper_protocol::client::Session,
    ) -> Result<Connection, Error> {
        let mut connection = Connection::open(&*self.network, address, session).await?;
        session.clone_from(connection.session());
        for credential in &self.credentials {
            let reply = exchange(&mut connection, &Call::Digest(credential)).await?;
            reply.map_err(|_| Error::Protocol(Malformed("reply to a digest credential")))?;
        }
        Ok(connection)
    }
}
