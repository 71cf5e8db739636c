//! A master that leads, and actors with ports of their own that do what a test tells them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use libprocess::{Exited, Links, Message, Token, Upid};
use prost::Name;
use proto::internal::{RegisterSlaveMessage, SlaveRegisteredMessage};
use proto::v1::agent_info::Capability;
use proto::v1::agent_info::capability::Type;
use proto::v1::{AgentId, AgentInfo, Attribute, Resource, Uuid, resource, value};
use seams::Seams;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::actor::leader::LeaderView;
use crate::leadership::fixture::{Listening, master_among};
use crate::{Master, MasterConfig};

/// A bound against hanging.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// A single master that leads.
pub(super) async fn master() -> Master {
    master_with(MasterConfig::default()).await
}

pub(super) async fn master_with(config: MasterConfig) -> Master {
    let config = MasterConfig {
        allocation_interval: Duration::from_millis(100),
        ..config
    };
    let master = master_among(1, config).await;
    let mut leader = master.context().leader.subscribe();
    let leads = leader.wait_for(LeaderView::is_here);
    timeout(PATIENCE, leads).await.unwrap().unwrap();
    master
}

/// A driver or an agent. Dropping it is its death.
pub(super) struct Peer {
    pub(super) pid: Upid,
    /// Sent with every message.
    pub(super) token: Option<Token>,
    master: Upid,
    links: Links,
    _exited: mpsc::Receiver<Exited>,
    port: Listening,
    /// Received before what was waited for.
    earlier: VecDeque<Message>,
}

impl Peer {
    /// One that was given the address of the master.
    pub(super) async fn start(id: &str, master: &Master) -> Peer {
        Peer::following(id, master.context().pid.clone()).await
    }

    /// One that was told to follow `master`, and heeds nobody else.
    pub(super) async fn following(id: &str, master: Upid) -> Peer {
        let port = Listening::start_as(id).await;
        let pid = port.pid.clone();
        let (exited, _exited) = mpsc::channel(16);
        let links = Links::new(Seams::real(), pid.address, exited);
        links.link(master.address);
        Peer {
            pid,
            token: None,
            master,
            links,
            _exited,
            port,
            earlier: VecDeque::new(),
        }
    }

    pub(super) fn send_bytes(&self, name: &str, body: impl Into<Bytes>) {
        self.links
            .send_with_token(&self.pid.id, &self.master, name, body.into(), self.token);
    }

    /// Sends to another actor than `master`.
    pub(super) fn send_to<M: prost::Message + Name>(&self, to: &Upid, message: &M) {
        self.links.send_with_token(
            &self.pid.id,
            to,
            &M::full_name(),
            message.encode_to_vec().into(),
            self.token,
        );
    }

    pub(super) fn send<M: prost::Message + Name>(&self, message: &M) {
        self.send_bytes(&M::full_name(), message.encode_to_vec());
    }

    /// The next message of this name; others are kept for later.
    pub(super) async fn next_bytes(&mut self, name: &str) -> Bytes {
        let message = self.next_message(name).await;
        assert_eq!(
            message.from.as_ref(),
            Some(&self.master),
            "drivers ignore other senders"
        );
        message.body
    }

    pub(super) async fn next_message(&mut self, name: &str) -> Message {
        if let Some(at) = self.earlier.iter().position(|message| message.name == name) {
            return self.earlier.remove(at).unwrap();
        }
        loop {
            let received = timeout(PATIENCE, self.port.received.recv()).await;
            let names: Vec<&str> = self.earlier.iter().map(|message| message.name.as_str()).collect();
            let Ok(Some(message)) = received else {
                panic!("{} got no {name}, but {names:?}", self.pid);
            };
            if message.name == name {
                return message;
            }
            self.earlier.push_back(message);
        }
    }

    pub(super) async fn next<M: prost::Message + Name + Default>(&mut self) -> M {
        M::decode(self.next_bytes(&M::full_name()).await).unwrap()
    }

    /// Names of the messages that came and that nobody has waited for, pings left out.
    pub(super) fn unexpected(&mut self) -> Vec<String> {
        while let Ok(message) = self.port.received.try_recv() {
            self.earlier.push_back(message);
        }
        let names = self.earlier.iter().map(|message| message.name.clone());
        names.filter(|name| !name.ends_with("PingSlaveMessage")).collect()
    }
}

/// An amount of something.
pub(super) fn scalar(name: &str, value: f64) -> Resource {
    Resource {
        name: name.to_owned(),
        r#type: value::Type::Scalar as i32,
        scalar: Some(value::Scalar { value }),
        ..Resource::default()
    }
}

/// Registers an agent with these resources and waits for its id.
pub(super) async fn agent(
    master: &Master,
    resources: Vec<Resource>,
    attributes: Vec<Attribute>,
    version: Uuid,
) -> (Peer, AgentId) {
    register_agent(Peer::start("slave(1)", master).await, resources, attributes, version).await
}

/// The same for a peer that exists.
pub(super) async fn register_agent(
    mut agent: Peer,
    resources: Vec<Resource>,
    attributes: Vec<Attribute>,
    version: Uuid,
) -> (Peer, AgentId) {
    let capability = |kind: Type| Capability {
        r#type: Some(kind as i32),
    };
    let unallocated = |resource| Resource {
        allocation_info: None::<resource::AllocationInfo>,
        role: None,
        ..resource
    };
    agent.send(&RegisterSlaveMessage {
        slave: AgentInfo {
            hostname: "127.0.0.1".to_owned(),
            port: Some(agent.pid.address.port().into()),
            resources: resources.into_iter().map(unallocated).collect(),
            attributes,
            checkpoint: Some(true),
            ..AgentInfo::default()
        },
        version: Some("1.12.0".to_owned()),
        agent_capabilities: vec![
            capability(Type::MultiRole),
            capability(Type::HierarchicalRole),
            capability(Type::ReservationRefinement),
            capability(Type::ResourceProvider),
            capability(Type::AgentOperationFeedback),
        ],
        resource_version_uuid: Some(version),
        ..RegisterSlaveMessage::default()
    });
    let id = agent.next::<SlaveRegisteredMessage>().await.slave_id;
    (agent, id)
}
