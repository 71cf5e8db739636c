//! A leadership over a registry that the test commits to, and agents that keep what they are sent: every order of events can
//! be had, and nothing depends on time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use libprocess::{HttpRequest, HttpResponse, Limits, Message, Server, Service, StreamItem, Upid};
use master_core::command::{AdmitAgent, AgentFacts};
use master_core::fixture::{Fixture, understanding, uuid_of};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::{CommandKind, Outcome};
use prost::Message as _;
use proto::internal::{PingSlaveMessage, ReregisterSlaveMessage, StatusUpdate, StatusUpdateMessage};
use proto::v1::agent_info::Capability;
use proto::v1::{self, TaskStatus};
use replicated_log::LogPosition;
use seams::{BoxStream, Listener, Network, Seams, TokioNetwork};
use tokio::sync::mpsc;
use tokio::time::timeout;
use uuid::Uuid;

use super::agents::unregistered::PROBER;
use super::frameworks::stream::{EventStream, MediaType};
use super::frameworks::subscriber::Subscriber;
use super::*;
use crate::replication::state_machine::AppliedCommand;
use crate::{Master, MasterConfig};

/// A bound against hanging.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The port of one actor: keeps what it is sent.
#[derive(Debug)]
struct Port {
    id: String,
    received: mpsc::Sender<Message>,
}

impl Service for Port {
    fn knows_actor(&self, id: &str) -> bool {
        id == self.id
    }

    fn deliver(&self, message: Message) -> BoxFuture<'_, ()> {
        // Probes ask nothing of an agent, and would come between the messages that a test expects.
        if message.from.as_ref().is_some_and(|from| from.id == PROBER) {
            return Box::pin(std::future::ready(()));
        }
        Box::pin(async move { self.received.send(message).await.unwrap() })
    }

    fn handle(&self, _: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(std::future::ready(HttpResponse::status(404)))
    }
}

/// A listening actor: its pid, and what it has received.
pub(crate) struct Listening {
    pub(crate) pid: Upid,
    pub(crate) received: mpsc::Receiver<Message>,
    _server: Server,
}

impl Listening {
    /// An agent.
    pub(crate) async fn start() -> Listening {
        Listening::start_as("slave(1)").await
    }

    pub(crate) async fn start_as(id: &str) -> Listening {
        let (sender, received) = mpsc::channel(256);
        let port = Port {
            id: id.to_owned(),
            received: sender,
        };
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        let server = Server::start(Seams::real(), listen, Limits::default(), Arc::new(port));
        let server = server.await.unwrap();
        let pid = Upid::parse(&format!("{id}@{}", server.local_addr())).unwrap();
        Listening {
            pid,
            received,
            _server: server,
        }
    }

    pub(crate) async fn next(&mut self) -> Message {
        timeout(PATIENCE, self.received.recv()).await.unwrap().unwrap()
    }

    /// The `connected` of the next ping.
    pub(crate) async fn ping(&mut self) -> bool {
        let message = self.next().await;
        assert_eq!(message.name, "mesos.internal.PingSlaveMessage");
        PingSlaveMessage::decode(message.body).unwrap().connected
    }
}

/// What a master shares with its leaderships. Its log never elects anybody: the leaderships are made by the test.
pub(crate) async fn master() -> Master {
    master_among(2, MasterConfig::default()).await
}

/// The first master of a cluster of `voters`, none of which ever starts but this one.
pub(crate) async fn master_among(voters: u64, config: MasterConfig) -> Master {
    master_over(Seams::real(), voters, config).await
}

/// Plain TCP that reports what a test sets, as TLS would.
#[derive(Debug, Default)]
pub(crate) struct Reporting {
    pub(crate) handshake_delay: Mutex<Duration>,
    pub(crate) has_spares: Mutex<bool>,
}

impl Network for Reporting {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TokioNetwork.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        TokioNetwork.connect(address)
    }

    fn has_spare(&self, _address: &str) -> bool {
        *self.has_spares.lock().unwrap()
    }

    fn handshake_delay(&self) -> Duration {
        *self.handshake_delay.lock().unwrap()
    }
}

pub(crate) async fn master_over(seams: Seams, voters: u64, config: MasterConfig) -> Master {
    let initial_cluster: BTreeMap<_, _> = (1..=voters).map(|id| (id, local_cluster::ports::free_port())).collect();
    let config = MasterConfig {
        port: 0,
        raft_port: initial_cluster[&1],
        initial_cluster: initial_cluster
            .into_iter()
            .map(|(id, port)| (id, format!("127.0.0.1:{port}")))
            .collect(),
        ..config
    };
    Master::open(config, seams).await.unwrap()
}

pub(crate) fn status_update(agent_id: &AgentId, from: &Upid) -> Message {
    let status = TaskStatus {
        uuid: Some(vec![7; 16].into()),
        ..TaskStatus::default()
    };
    let update = StatusUpdate {
        slave_id: Some(agent_id.to_proto()),
        uuid: Some(vec![7; 16].into()),
        status,
        ..StatusUpdate::default()
    };
    let message = StatusUpdateMessage {
        update,
        pid: Some(from.to_string()),
        launched_at: None,
    };
    Message {
        from: Some(from.clone()),
        to: "master".to_owned(),
        name: "mesos.internal.StatusUpdateMessage".to_owned(),
        body: message.encode_to_vec().into(),
        peer: SocketAddr::from(([127, 0, 0, 1], 1)),
    }
}

/// How an admitted agent comes back that runs nothing.
pub(crate) fn reregistration(id: &AgentId, pid: &Upid) -> Message {
    let facts = understanding(0);
    let mut slave = facts.info.decode().unwrap();
    slave.id = Some(id.to_proto());
    let report = ReregisterSlaveMessage {
        slave,
        version: Some(facts.version.to_string()),
        resource_version_uuid: facts.resource_version.map(|uuid| v1::Uuid {
            value: uuid.to_vec().into(),
        }),
        agent_capabilities: facts
            .capabilities
            .iter()
            .map(|one| Capability { r#type: Some(*one) })
            .collect(),
        ..ReregisterSlaveMessage::default()
    };
    Message {
        name: "mesos.internal.ReregisterSlaveMessage".to_owned(),
        body: report.encode_to_vec().into(),
        ..status_update(id, pid)
    }
}

pub(crate) const TERM: u64 = 1;

/// A leadership, and the log that it is told of.
pub(crate) struct Led {
    pub(crate) leadership: Leadership,
    pub(crate) log: Fixture,
}

impl Led {
    pub(crate) fn new(context: &Arc<Context>, log: Fixture) -> Led {
        let leadership = Leadership::new(Arc::clone(context), TERM, "m1".to_owned(), log.registry.clone());
        Led { leadership, log }
    }

    /// Commits commands together, each with the number of the proposal that this leadership made for it; 0: somebody else.
    pub(crate) fn commit(&mut self, commands: impl IntoIterator<Item = (u64, CommandKind)>) {
        let applied = |(number, kind): (u64, CommandKind)| AppliedCommand {
            id: ProposalId { term: TERM, number },
            applied: self.log.apply(kind),
        };
        let commands = commands.into_iter().map(applied).collect();
        let upto = LogPosition {
            term: TERM,
            index: self.log.index,
        };
        self.leadership.batch(Batch {
            registry: self.log.registry.clone(),
            upto,
            commands,
        });
    }

    /// A quorum confirms that this leadership leads: the answer to the `number`th thing it asked the log.
    pub(crate) fn confirm(&mut self, number: u64) {
        let asked = ProposalId { term: TERM, number };
        self.leadership.completion(Completion::Confirmed(asked));
    }

    /// Subscribes the framework; returns what it reads.
    pub(crate) fn events_of(
        &mut self,
        framework_id: &FrameworkId,
        media_type: MediaType,
    ) -> mpsc::Receiver<StreamItem> {
        let ahead = self.leadership.context.config.updates_ahead;
        let (stream, body) = EventStream::new(Uuid::from_bytes(uuid_of(1)), media_type, ahead);
        self.leadership
            .frameworks
            .connect(framework_id, Subscriber::Stream(stream), 0);
        body
    }

    pub(crate) fn is_leaving(&self, framework_id: &FrameworkId) -> bool {
        self.leadership.frameworks.is_removing(framework_id)
    }
}

/// Has the log admit the listening agent; returns the id it was given.
pub(crate) fn admitted(log: &mut Fixture, agent: &Listening, facts: AgentFacts) -> AgentId {
    let facts = AgentFacts {
        pid: agent.pid.to_string().into(),
        ..facts
    };
    match log.apply(AdmitAgent { facts, replaces: None }).outcome {
        Outcome::AgentAdmitted { agent_id } => agent_id,
        other => panic!("not admitted: {other:?}"),
    }
}

/// The record in an item of an event stream.
pub(crate) fn record_in(item: StreamItem) -> Bytes {
    match item {
        StreamItem::Chunk(record) => record,
        StreamItem::Abort => panic!("the stream was aborted"),
    }
}
