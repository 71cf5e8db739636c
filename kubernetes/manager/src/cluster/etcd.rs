//! etcd's membership and maintenance calls, through its JSON gateway.

use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use axum::http::Request;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::{join_all, select_ok};
use futures_util::{AsyncBufReadExt, FutureExt, StreamExt};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::clients::Clients;
use crate::peer_address::PeerAddress;
use crate::plan::observed::{Database, Membership, Peer};
use crate::record::Record;
use crate::state::{Member, State};

pub(crate) const CLIENT_PORT: u16 = 2379;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A compaction or defragmentation goes on after it, and its member counts as unhealthy while it is blocked.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(30);
const SPACE_ALARM: &str = "NOSPACE";
const NAME_PREFIX: &str = "member-";

pub(super) fn member_name(id: u64) -> String {
    format!("{NAME_PREFIX}{id}")
}

pub(crate) fn member_id(name: &str) -> Option<u64> {
    name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// The gateway writes 64-bit numbers as strings, and omits zeros.
fn number(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}

fn peer(listed: &Value, state: &State) -> Option<Peer> {
    let address = PeerAddress::parse(listed["peerURLs"][0].as_str()?.strip_prefix("https://")?)?;
    Some(Peer {
        id: number(&listed["ID"])?,
        member: listed["name"].as_str().and_then(member_id),
        ip: state.locate(address),
        listed: address,
        is_learner: listed["isLearner"] == true,
        is_healthy: false,
        database: None,
    })
}

fn database(status: &Value) -> Option<Database> {
    let megabytes = |name: &str| Some(number(&status[name])? >> 20);
    let has_alarm = |kind: &str| status["errors"].to_string().contains(&format!("alarm:{kind}"));
    Some(Database {
        size_mb: megabytes("dbSize")?,
        used_mb: megabytes("dbSizeInUse")?,
        quota_mb: megabytes("dbSizeQuota")?,
        revision: number(&status["header"]["revision"])?,
        has_space_alarm: has_alarm(SPACE_ALARM),
        has_corruption_alarm: has_alarm("CORRUPT"),
    })
}

fn request(method: &str, body: &Value) -> Result<Request<Vec<u8>>> {
    Ok(Request::post(format!("/v3/{method}")).body(serde_json::to_vec(body)?)?)
}

pub(crate) struct Etcd(Clients);

impl Etcd {
    pub(crate) fn new(record: &Record) -> Etcd {
        Etcd(Clients::new(record.keyring().client_trust(|it| &it.etcd), CLIENT_PORT))
    }

    /// Follows a rotation of the authority.
    pub(super) fn update(&mut self, record: &Record) {
        let current = Etcd::new(record);
        if current.0.trust != self.0.trust {
            *self = current;
        }
    }

    async fn call(&self, ip: Ipv4Addr, method: &str, body: Value, limit: Duration) -> Result<Value> {
        let call = async {
            let response = self.0.get(ip)?.send(request(method, &body)?.map(Into::into)).await?;
            let status = response.status();
            let reply: Value = serde_json::from_slice(&response.into_body().collect_bytes().await?)?;
            ensure!(
                status.is_success(),
                "{}",
                reply["message"].as_str().unwrap_or(status.as_str())
            );
            Ok(reply)
        };
        timeout(limit, call)
            .await
            .ok()
            .with_context(|| format!("etcd at {ip} did not respond within {limit:?}"))?
    }

    async fn list(&self, ip: Ipv4Addr, state: &State) -> Result<Membership> {
        let reply = self
            .call(ip, "cluster/member/list", json!({"linearizable": true}), PROBE_TIMEOUT)
            .await?;
        let peers = reply["members"]
            .as_array()
            .and_then(|members| members.iter().map(|it| peer(it, state)).collect());
        Ok(Membership(peers.context("invalid member list")?))
    }

    async fn status(&self, ip: Ipv4Addr) -> Result<Value> {
        self.call(ip, "maintenance/status", json!({}), PROBE_TIMEOUT).await
    }

    async fn leader(&self, ip: Ipv4Addr) -> Result<u64> {
        number(&self.status(ip).await?["leader"]).context("no leader")
    }

    /// After a restore, an etcd of the abandoned cluster may still listen at a member's address.
    async fn list_as(&self, member: &Member, state: &State) -> Result<Membership> {
        let membership = self.list(member.ip, state).await?;
        ensure!(
            membership
                .at(member.ip)
                .is_some_and(|own| own.member == Some(member.id)),
            "another member responded"
        );
        Ok(membership)
    }

    /// Fails without a quorum.
    pub(crate) async fn membership(&self, state: &State) -> Result<Membership> {
        let attempts: Vec<_> = state
            .active()
            .map(|member| self.list_as(member, state).boxed())
            .collect();
        ensure!(!attempts.is_empty(), "there are no members");
        let (mut membership, _) = select_ok(attempts).await?;
        join_all(membership.0.iter_mut().map(|peer| self.probe(peer, state))).await;
        Ok(membership)
    }

    async fn probe(&self, peer: &mut Peer, state: &State) {
        if peer.is_learner {
            peer.is_healthy = peer.member.is_some() && self.leader(peer.ip).await.is_ok();
            return;
        }
        let (list, status) = tokio::join!(self.list(peer.ip, state), self.status(peer.ip));
        let is_member = list.is_ok_and(|list| list.at(peer.ip).is_some_and(|own| own.id == peer.id));
        // The status needs the database, which a defragmentation locks.
        peer.database = status.ok().filter(|_| is_member).and_then(|status| database(&status));
        peer.is_healthy = peer.database.is_some();
    }

    fn healthy_voter(membership: &Membership, except: Option<u64>) -> Result<&Peer> {
        membership
            .voters()
            .find(|peer| peer.is_healthy && Some(peer.id) != except)
            .context("no member is healthy")
    }

    pub(super) async fn add_learner(&self, membership: &Membership, address: PeerAddress) -> Result<()> {
        let body = json!({"peerURLs": [address.url()], "isLearner": true});
        let added = self
            .call(
                Self::healthy_voter(membership, None)?.ip,
                "cluster/member/add",
                body,
                CALL_TIMEOUT,
            )
            .await;
        match added {
            Err(error) if error.to_string().contains("unhealthy cluster") => {
                bail!("etcd accepts one once its members have been connected for 5 s")
            }
            added => added.map(drop),
        }
    }

    pub(super) async fn update_peer(&self, membership: &Membership, id: u64, address: PeerAddress) -> Result<()> {
        let body = json!({"ID": id.to_string(), "peerURLs": [address.url()]});
        let ip = Self::healthy_voter(membership, None)?.ip;
        self.call(ip, "cluster/member/update", body, CALL_TIMEOUT)
            .await
            .map(drop)
    }

    pub(super) async fn promote(&self, membership: &Membership, id: u64) -> Result<()> {
        let ip = Self::healthy_voter(membership, None)?.ip;
        self.call(
            ip,
            "cluster/member/promote",
            json!({"ID": id.to_string()}),
            CALL_TIMEOUT,
        )
        .await
        .map(drop)
    }

    pub(super) async fn remove(&self, membership: &Membership, id: u64) -> Result<()> {
        let other = Self::healthy_voter(membership, Some(id))?;
        // Removing the leader would stall all writes for an election timeout.
        if let Some(leaving) = membership.voters().find(|peer| peer.id == id) {
            self.hand_over(leaving, other).await?;
        }
        self.call(
            other.ip,
            "cluster/member/remove",
            json!({"ID": id.to_string()}),
            CALL_TIMEOUT,
        )
        .await
        .map(drop)
    }

    /// Does nothing unless `from` leads.
    async fn hand_over(&self, from: &Peer, to: &Peer) -> Result<()> {
        if self.leader(to.ip).await? == from.id {
            let body = json!({"targetID": to.id.to_string()});
            self.call(from.ip, "maintenance/transfer-leadership", body, CALL_TIMEOUT)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn compact(&self, membership: &Membership, revision: u64) -> Result<()> {
        let body = json!({"revision": revision.to_string(), "physical": true});
        let ip = Self::healthy_voter(membership, None)?.ip;
        match self.call(ip, "kv/compaction", body, MAINTENANCE_TIMEOUT).await {
            Err(error) if error.to_string().contains("has been compacted") => Ok(()),
            compacted => compacted.map(drop),
        }
    }

    pub(super) async fn defragment(&self, membership: &Membership, ip: Ipv4Addr) -> Result<()> {
        let peer = membership.at(ip).context("the member has left")?;
        // A leader that cannot apply entries soon rejects the writes of all members.
        if let Ok(other) = Self::healthy_voter(membership, Some(peer.id)) {
            self.hand_over(peer, other).await?;
        }
        let defragmented = self.call(ip, "maintenance/defragment", json!({}), MAINTENANCE_TIMEOUT);
        defragmented.await.map(drop)
    }

    pub(super) async fn clear_space_alarm(&self, membership: &Membership) -> Result<()> {
        let ip = Self::healthy_voter(membership, None)?.ip;
        let alarm = |body| self.call(ip, "maintenance/alarm", body, CALL_TIMEOUT);
        let listed = alarm(json!({"action": "GET"})).await?;
        for raised in listed["alarms"].as_array().into_iter().flatten() {
            if raised["alarm"] == SPACE_ALARM {
                alarm(json!({"action": "DEACTIVATE", "memberID": raised["memberID"], "alarm": SPACE_ALARM})).await?;
            }
        }
        Ok(())
    }

    /// Streams a snapshot of a member that has just served a linearizable read, so it includes every acknowledged write.
    pub(crate) async fn snapshot(
        &self,
        membership: &Membership,
        mut append: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let client = self.0.get(Self::healthy_voter(membership, None)?.ip)?;
        let stream = timeout(
            CALL_TIMEOUT,
            client.request_stream(request("maintenance/snapshot", &json!({}))?),
        )
        .await??;
        let (mut lines, mut hash, mut last) = (pin!(stream.lines()), Sha256::new(), Vec::new());
        while let Some(line) = timeout(CALL_TIMEOUT, lines.next()).await? {
            let message: Value = serde_json::from_str(&line?)?;
            ensure!(message["error"].is_null(), "{}", message["error"]["message"]);
            hash.update(&last);
            last = BASE64_STANDARD.decode(message["result"]["blob"].as_str().unwrap_or_default())?;
            append(&last)?;
        }
        ensure!(
            hash.finalize()[..] == last,
            "the snapshot does not end with its checksum"
        );
        Ok(())
    }
}
