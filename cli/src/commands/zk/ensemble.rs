//! Connects to a ZooKeeper ensemble and reads its tree.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use credentials::{ExposeSecret, SecretString};
use seams::Seams;
use zookeeper_protocol::client::{Call, Code, Connection, Incoming, Mode, Node, Response, Session};

use super::plan::{Scope, Tree, is_within, prefixes};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Nodes or requests in flight. The server buffers up to 1 MiB for each.
pub(super) const WINDOW: usize = 64;
const AUTHENTICATE: &str = "pass the credentials of its owner or of the superuser with --zk_credential";

pub(super) struct Ensemble {
    pub(super) servers: Vec<String>,
    /// Each `user:password`.
    pub(super) digests: Vec<SecretString>,
    pub(super) seams: Seams,
}

pub(super) async fn reply(connection: &mut Connection) -> Result<Result<Response, Code>> {
    match connection
        .receive()
        .await
        .context("lost the connection to the ensemble")?
    {
        Incoming::Reply(reply) => Ok(reply),
        Incoming::Event(path) => bail!("the ensemble sent an event for {path}, which is not watched"),
    }
}

pub(super) async fn call(connection: &mut Connection, request: &Call<'_>) -> Result<Response> {
    connection.send(request);
    Ok(reply(connection).await??)
}

/// The error for a rejected request, with the remedy if there is one.
pub(super) fn rejected(path: &str, code: Code) -> anyhow::Error {
    let error = format!("the ensemble rejected a request for {path} with {code}");
    match code {
        Code::NO_AUTH => anyhow!("{error}: {AUTHENTICATE}"),
        Code::UNIMPLEMENTED => {
            anyhow!("{error}: containers need ZooKeeper 3.5, and TTL nodes extendedTypesEnabled=true")
        }
        _ => anyhow!(error),
    }
}

/// Ends the session. A failure loses nothing: the session owns no nodes and will expire.
pub(super) async fn close(mut connection: Connection) {
    if let Err(error) = call(&mut connection, &Call::Close).await {
        tracing::debug!(%error, "cannot close the ZooKeeper session");
    }
}

impl Ensemble {
    /// An authenticated session on the first server that accepts one, caught up with the leader.
    pub(super) async fn connect(&self) -> Result<Connection> {
        let mut failures = Vec::new();
        for server in &self.servers {
            match self.connect_to(server).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failures.push(format!("{server}: {error:#}")),
            }
        }
        bail!("cannot connect to the ensemble: {}", failures.join("; "))
    }

    async fn connect_to(&self, server: &str) -> Result<Connection> {
        let mut connection = Connection::open(&*self.seams.network, server, &Session::new(SESSION_TIMEOUT)).await?;
        for digest in &self.digests {
            call(&mut connection, &Call::Digest(digest.expose_secret())).await?;
        }
        call(&mut connection, &Call::Sync("/")).await?;
        Ok(connection)
    }

    /// The scope's subtree and its ancestors, as far as they are `wanted`.
    pub(super) async fn read(&self, scope: &Scope, wanted: &dyn Fn(&str) -> bool) -> Result<Tree> {
        let (mut connection, mut tree) = (self.connect().await?, Tree::default());
        let mut unread = Vec::from_iter(prefixes(&scope.path).map(str::to_owned));
        while !unread.is_empty() {
            let paths = unread.split_off(unread.len().saturating_sub(WINDOW));
            for path in &paths {
                connection.send(&Call::GetData { path, watch: false });
                connection.send(&Call::GetAcl(path));
                connection.send(&Call::GetChildren { path, watch: false });
            }
            for path in paths {
                let Some((node, children)) = receive_node(&mut connection, path).await? else {
                    continue;
                };
                if is_within(&node.path, &scope.path) {
                    let parent = node.path.trim_end_matches('/');
                    unread.extend(
                        children
                            .iter()
                            .map(|name| format!("{parent}/{name}"))
                            .filter(|path| wanted(path)),
                    );
                }
                tree.insert(node);
            }
        }
        tree.zxid = connection.session().last_zxid;
        close(connection).await;
        Ok(tree)
    }
}

/// A node and the names of its children; `None` if it does not exist.
async fn receive_node(connection: &mut Connection, path: String) -> Result<Option<(Node, Vec<String>)>> {
    let replies = [
        reply(connection).await?,
        reply(connection).await?,
        reply(connection).await?,
    ];
    if replies.contains(&Err(Code::NO_NODE)) {
        return Ok(None);
    }
    let [data, acl, children] = replies.map(|reply| reply.map_err(|code| rejected(&path, code)));
    let (Response { data, stat, .. }, acl) = (data?, acl?.acl);
    let mode = if stat.ephemeral_owner == 0 {
        Mode::Persistent
    } else {
        Mode::Ephemeral
    };
    // Without the admin permission, ZooKeeper replaces password hashes with "x". Such a copy would lock the owner out.
    let is_masked = acl
        .iter()
        .any(|entry| entry.scheme == "digest" && entry.id.ends_with(":x"));
    ensure!(
        !is_masked || mode == Mode::Ephemeral,
        "the ensemble hides the ACL of {path}: {AUTHENTICATE}"
    );
    Ok(Some((
        Node {
            path,
            mode,
            data,
            acl,
            stat,
        },
        children?.children,
    )))
}
