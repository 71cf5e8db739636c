//! The input of the verdict, which is also JSON of `/raft/status`: fields may be added, never renamed or removed.

use std::collections::BTreeMap;

use replicated_log::Integrity;
use serde::{Deserialize, Serialize};

use super::Finding;
use super::service::Evidence;

const PEERS_NAMED_MAX: usize = 5;

/// One member, as far as an observer knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Raft node id.
    pub node_id: u64,
    /// Its name in messages, such as `master 2`.
    #[serde(skip)]
    pub name: String,
    /// False for a learner.
    pub votes: bool,
    /// Why it is down, as the rest of a sentence that begins with its name.
    pub failure: Option<String>,
    /// It acknowledges nothing for lack of space.
    pub disk_full: bool,
    /// It says that it knows no leader.
    pub leaderless: bool,
    /// Log entries that it is behind.
    pub lag: Option<u64>,
    /// `None` if it has not responded.
    pub health: Option<Report>,
    /// What it reports by itself, if it was asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
}

impl Member {
    /// A member of which nothing bad is known.
    pub fn new(node_id: u64, name: String, votes: bool) -> Self {
        Member {
            node_id,
            name,
            votes,
            ..Member::default()
        }
    }
}

/// A master's own measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Recent time of one sync of its log. A sync that hangs counts with its age.
    pub sync_micros: Option<u64>,
    /// To each other member that responds, by node id.
    pub round_trip_micros: BTreeMap<u64, u64>,
    /// Other members that do not respond or reject new connections, with the reason.
    pub unreachable: BTreeMap<u64, String>,
    /// The leader that it has heard from lately, or itself if it leads.
    pub leader: Option<u64>,
    /// One for each port with TLS.
    pub certificates: Vec<Certificates>,
    /// Why an observer could not read `certificates`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) service: Option<Evidence>,
    #[serde(skip_serializing_if = "is_intact")]
    pub(super) integrity: Integrity,
}

fn is_intact(integrity: &Integrity) -> bool {
    *integrity == Integrity::default()
}

/// A port of a master that can have TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Port {
    /// The HTTP port.
    Api,
    /// The Raft port.
    Raft,
}

/// The certificates that one port uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates {
    /// Which port.
    pub port: Port,
    /// When the first of its certificate and authorities expires, in microseconds since the Unix epoch.
    pub expires_at: Option<u64>,
    /// Why peers reject new connections now.
    pub defects: Vec<String>,
    /// Certificates that expire soon.
    pub expiring: Vec<String>,
    /// Why the files on disk were rejected in favour of the former ones.
    pub reload_error: Option<String>,
    /// When the trusted authorities or the issuer last changed, in microseconds since the Unix epoch.
    #[serde(skip)]
    pub authorities_changed_at: Option<u64>,
    /// Peers whose certificates have expired or expire soon, except for `peers_blocked`.
    #[serde(default)]
    pub(super) peers_expiring: PeerCertificates,
    /// Connected peers that the next failover would lock out.
    #[serde(default)]
    pub(super) peers_blocked: PeerCertificates,
}

/// How many there are, and messages about the first few.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeerCertificates {
    pub(super) count: usize,
    pub(super) first: Vec<String>,
}

impl Certificates {
    /// Certificates of which nothing bad is known.
    pub fn new(port: Port) -> Self {
        Certificates {
            port,
            expires_at: None,
            defects: Vec::new(),
            expiring: Vec::new(),
            reload_error: None,
            authorities_changed_at: None,
            peers_expiring: PeerCertificates::default(),
            peers_blocked: PeerCertificates::default(),
        }
    }

    /// Adds a peer's certificate that has expired or expires soon. One that `blocks_reconnection` degrades the cluster.
    pub fn add_peer(&mut self, message: &str, blocks_reconnection: bool) {
        let peers = if blocks_reconnection {
            &mut self.peers_blocked
        } else {
            &mut self.peers_expiring
        };
        peers.count += 1;
        if peers.first.len() < PEERS_NAMED_MAX {
            peers.first.push(message.to_owned());
        }
    }

    /// Defects and warnings.
    pub fn messages(&self) -> impl Iterator<Item = &String> {
        self.defects.iter().chain(&self.expiring).chain(&self.reload_error)
    }
}
