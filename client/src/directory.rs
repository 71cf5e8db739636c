//! Learns the leading master from a directory in ZooKeeper, in the background.
//!
//! What it learns are addresses to ask, nothing more: whether a master leads is for it to say (`leader.rs`).

use std::sync::{Arc, OnceLock};

use libprocess::Upid;
use prost::Message;
use proto::v1::MasterInfo;
use seams::Seams;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use zookeeper_protocol::{Detector, LeaderNode, ZkUrl};

/// Follows a directory from the first question on, until it is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    url: ZkUrl,
    seams: Seams,
    following: OnceLock<Following>,
}

#[derive(Debug)]
struct Following {
    /// The master named last, `ip:port`.
    leader: watch::Receiver<Option<String>>,
    task: JoinHandle<()>,
}

impl Directory {
    pub(crate) fn new(url: ZkUrl, seams: Seams) -> Arc<Self> {
        Arc::new(Directory {
            url,
            seams,
            following: OnceLock::new(),
        })
    }

    pub(crate) fn url(&self) -> &ZkUrl {
        &self.url
    }

    /// The master named last, now and from now on. `learn` is told of each; only the first caller's is used.
    pub(crate) fn leader(&self, learn: impl Fn(&str) + Send + 'static) -> watch::Receiver<Option<String>> {
        let following = self.following.get_or_init(|| {
            let (sender, leader) = watch::channel(None);
            let detector = Detector::new(self.url.clone(), self.seams.clone());
            Following {
                leader,
                task: seams::spawn(follow(detector, self.seams.clone(), sender, learn)),
            }
        });
        following.leader.clone()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Some(following) = self.following.get() {
            following.task.abort();
        }
    }
}

async fn follow(mut detector: Detector, seams: Seams, leader: watch::Sender<Option<String>>, learn: impl Fn(&str)) {
    loop {
        let node = detector.next().await;
        match address(&node) {
            Some((address, hostname)) => {
                // The directory is trusted with the address, and so with the name.
                seams.network.set_peer_name(&address, &hostname);
                tracing::debug!(address, sequence = node.sequence, "detected a leader");
                learn(&address);
                leader.send_replace(Some(address));
            }
            None => tracing::warn!(
                label = node.label,
                sequence = node.sequence,
                "the leader's znode contains no address"
            ),
        }
    }
}

/// Where the master of a node is: `ip:port`, and its host name. Masters write JSON; older ones wrote protobuf, or their pid alone.
fn address(node: &LeaderNode) -> Option<(String, String)> {
    let info = match node.label.as_str() {
        "json.info" => proto::json::from_slice(&node.data, "MasterInfo").ok()?,
        "info" => MasterInfo::decode(&*node.data).ok()?,
        _ => MasterInfo {
            pid: Some(String::from_utf8(node.data.to_vec()).ok()?),
            ..MasterInfo::default()
        },
    };
    if let Some(pid) = info.pid.as_deref().and_then(Upid::parse) {
        return Some((pid.address.to_string(), info.hostname().to_owned()));
    }
    let port = u16::try_from(info.port)
        .ok()
        .filter(|port| *port != 0 && info.ip != 0)?;
    // Network byte order read as little endian.
    let ip = std::net::Ipv4Addr::from(info.ip.to_le_bytes());
    Some((format!("{ip}:{port}"), info.hostname().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(label: &str, data: impl Into<bytes::Bytes>) -> LeaderNode {
        LeaderNode {
            label: label.to_owned(),
            sequence: 1,
            data: data.into(),
        }
    }

    #[test]
    fn every_kind_of_node_that_masters_write_gives_an_address() {
        let info = MasterInfo {
            id: "x".to_owned(),
            ip: 50_462_986,
            port: 5050,
            ..MasterInfo::default()
        };
        let json = r#"{"address":{"ip":"10.1.2.3","port":5051},"id":"x","ip":50462986,"pid":"master@10.1.2.3:5051","port":5050,"new":1}"#;
        for (node, expected) in [
            (node("json.info", json), Some("10.1.2.3:5051")),
            (node("info", info.encode_to_vec()), Some("10.1.2.3:5050")),
            (node("", "master@10.1.2.3:5052"), Some("10.1.2.3:5052")),
            (node("json.info", "{}"), None),
            (node("", "nonsense"), None),
        ] {
            assert_eq!(address(&node).unzip().0.as_deref(), expected, "{node:?}");
        }
    }
}
