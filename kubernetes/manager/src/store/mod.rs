//! The managers' election and records, in the masters' ZooKeeper store.
//!
//! The session is the fence: the store rejects the writes of a manager whose session, and with it its leadership, has expired.

pub(crate) mod keys;
mod session;

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use kubernetes_api::{LEADER, MANAGERS, Manager, ROOT, STATUSES, Status};
use zookeeper_protocol::client::{ANY_VERSION, Acl, Call, Code, Mode, Response};

use self::keys::Keys;
use self::session::Session;
use crate::Config;
use crate::record::Record;

const RECORDS: &str = "/mesoraft-kubernetes/clusters";
const DIRECTORIES: [&str; 4] = [ROOT, MANAGERS, RECORDS, STATUSES];

pub(crate) struct Store {
    session: Session,
    keys: Keys,
    acl: Vec<Acl>,
    /// This process as a [`Manager`].
    identity: Vec<u8>,
}

fn paths(name: &str) -> [String; 2] {
    [RECORDS, STATUSES].map(|directory| format!("{directory}/{name}"))
}

fn set<'a>(path: &'a str, data: &'a [u8]) -> Call<'a> {
    Call::SetData {
        path,
        data: Some(data),
        version: ANY_VERSION,
    }
}

impl Store {
    /// Starts a session, and registers this manager.
    pub(crate) async fn open(config: &Config, keys: &Keys) -> Result<Store> {
        let store = Store {
            session: Session::new(config, keys.store_credentials()),
            keys: keys.clone(),
            acl: Acl::creator(),
            identity: serde_json::to_vec(&config.advertised)?,
        };
        for path in DIRECTORIES {
            let created = store
                .unless(Code::NODE_EXISTS, store.create(path, b"", Mode::Persistent))
                .await;
            created.with_context(|| {
                format!("cannot create {path}, for which all masters need --zk_port and --zk_store")
            })?;
        }
        let path = format!("{MANAGERS}/{:x}", store.session.id().await?);
        store
            .unless(Code::NODE_EXISTS, store.create(&path, &store.identity, Mode::Ephemeral))
            .await?;
        Ok(store)
    }

    fn create<'a>(&'a self, path: &'a str, data: &'a [u8], mode: Mode) -> Call<'a> {
        Call::Create {
            path,
            data: Some(data),
            acl: &self.acl,
            mode,
            sequential: false,
        }
    }

    /// `None` if the request fails with the `expected` code.
    async fn unless(&self, expected: Code, request: Call<'_>) -> Result<Option<Response>> {
        match self.session.call(request).await? {
            Err(code) if code == expected => Ok(None),
            Err(Code::NO_AUTH) => bail!("{ROOT} belongs to managers with another --secrets_key"),
            reply => Ok(Some(reply.context("the ZooKeeper store rejected a request")?)),
        }
    }

    async fn get(&self, path: &str) -> Result<Option<Response>> {
        self.unless(Code::NO_NODE, Call::GetData { path, watch: false }).await
    }

    /// The names and data of a node's children.
    async fn children(&self, path: &str) -> Result<Vec<(String, Vec<u8>)>> {
        let mut children = Vec::new();
        for name in self
            .session
            .call(Call::GetChildren { path, watch: false })
            .await??
            .children
        {
            let data = self.get(&format!("{path}/{name}")).await?.and_then(|child| child.data);
            children.extend(data.map(|data| (name, data)));
        }
        Ok(children)
    }

    /// Whether this manager is the active one, as confirmed by a quorum of the masters.
    pub(crate) async fn is_leader(&self) -> Result<bool> {
        self.session.call(Call::Sync(ROOT)).await??;
        self.appears_to_lead().await
    }

    /// The same from one master's copy, which costs the other masters nothing.
    pub(crate) async fn appears_to_lead(&self) -> Result<bool> {
        let owner = self.get(LEADER).await?.map(|leader| leader.stat.ephemeral_owner);
        Ok(owner == Some(self.session.id().await?))
    }

    /// Becomes the active manager if there is none.
    pub(crate) async fn campaign(&self) -> Result<bool> {
        if self.get(LEADER).await?.is_none() {
            self.unless(Code::NODE_EXISTS, self.create(LEADER, &self.identity, Mode::Ephemeral))
                .await?;
        }
        Ok(self.appears_to_lead().await? && self.is_leader().await?)
    }

    /// Moves all nodes to this manager's keys, so that an old key can be removed.
    pub(crate) async fn rekey(&self, records: &[Record]) -> Result<()> {
        let own = records.iter().flat_map(|record| paths(&record.spec.name));
        for path in own.chain(DIRECTORIES.map(str::to_owned)).collect::<Vec<_>>() {
            self.session
                .call(Call::SetAcl {
                    path: &path,
                    acl: &self.acl,
                })
                .await??;
        }
        for record in records {
            self.session
                .call(set(&paths(&record.spec.name)[0], &record.encode(&self.keys)?))
                .await??;
        }
        Ok(())
    }

    pub(crate) async fn manager_hosts(&self) -> Result<BTreeSet<String>> {
        let managers = self.children(MANAGERS).await?.into_iter();
        managers
            .map(|(_, data)| Ok(serde_json::from_slice::<Manager>(&data)?.host))
            .collect()
    }

    pub(crate) async fn records(&self) -> Result<Vec<Record>> {
        let decode = |(name, data): (String, Vec<u8>)| {
            Record::decode(&data, &self.keys).with_context(|| format!("cannot read the record of the cluster '{name}'"))
        };
        self.children(RECORDS).await?.into_iter().map(decode).collect()
    }

    pub(crate) async fn status(&self, name: &str) -> Result<Status> {
        let data = self.get(&paths(name)[1]).await?.and_then(|node| node.data);
        serde_json::from_slice(&data.unwrap_or_default()).with_context(|| format!("cannot read the status of '{name}'"))
    }

    /// Writes a record and its status in one transaction.
    pub(crate) async fn save(&self, record: &Record, status: &Status) -> Result<()> {
        let (paths, data) = (
            paths(&record.spec.name),
            [record.encode(&self.keys)?, serde_json::to_vec(status)?],
        );
        let writes = [0, 1].map(|index| set(&paths[index], &data[index]));
        if self.unless(Code::NO_NODE, Call::Multi(writes.into())).await?.is_none() {
            let writes = [0, 1].map(|index| self.create(&paths[index], &data[index], Mode::Persistent));
            self.unless(Code::NODE_EXISTS, Call::Multi(writes.into())).await?;
        }
        Ok(())
    }

    /// Most changes leave the record, which is much larger, as it is.
    pub(crate) async fn save_status(&self, status: &Status) -> Result<()> {
        self.session
            .call(set(&paths(&status.name)[1], &serde_json::to_vec(status)?))
            .await??;
        Ok(())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let paths = paths(name);
        let deletions = paths
            .iter()
            .map(|path| Call::Delete {
                path,
                version: ANY_VERSION,
            })
            .collect();
        self.unless(Code::NO_NODE, Call::Multi(deletions)).await.map(drop)
    }

    /// Lets a standby take over at once.
    pub(crate) async fn close(&self) -> Result<()> {
        self.session.call(Call::Close).await??;
        Ok(())
    }
}
