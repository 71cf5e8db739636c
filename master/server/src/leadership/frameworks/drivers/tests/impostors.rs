//! Peers that have a credential, and use it to speak for another.

use credentials::{Credential, SecretString, cram_md5};
use libprocess::{Token, Upid};
use proto::internal::{
    AuthenticateMessage, AuthenticationStartMessage, AuthenticationStepMessage, ExecutorToFrameworkMessage,
    UnregisterSlaveMessage,
};
use proto::v1::{AgentId, Uuid};
use seams::Seams;

use super::framework::{heard, registered};
use super::peer::{Peer, master_with, register_agent, scalar};
use crate::{Master, MasterConfig};

async fn master() -> (Master, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "agents secret\n").unwrap();
    let config = MasterConfig {
        credentials: Some(file.path().to_owned()),
        authenticate_agents: true,
        ..MasterConfig::default()
    };
    (master_with(config).await, file)
}

fn new_token() -> Option<Token> {
    Some(Token::random(&Seams::real()))
}

/// Asks for a session, and returns its actor.
async fn begin(peer: &mut Peer, client: &Upid) -> Upid {
    let pid = client.to_string();
    peer.send(&AuthenticateMessage { pid });
    let mechanisms = peer.next_message("mesos.internal.AuthenticationMechanismsMessage");
    mechanisms.await.from.unwrap()
}

async fn complete(peer: &mut Peer, session: &Upid) {
    let mechanism = cram_md5::MECHANISM.to_owned();
    peer.send_to(session, &AuthenticationStartMessage { mechanism, data: None });
    let challenge = peer.next_message("mesos.internal.AuthenticationStepMessage").await;
    let challenge: AuthenticationStepMessage = prost::Message::decode(challenge.body).unwrap();
    let credential = Credential::new("agents", SecretString::from("secret"));
    let data = cram_md5::answer(&credential, &challenge.data).into();
    peer.send_to(session, &AuthenticationStepMessage { data });
    peer.next_message("mesos.internal.AuthenticationCompletedMessage").await;
}

async fn agent(master: &Master) -> (Peer, AgentId) {
    let mut peer = Peer::start("slave(1)", master).await;
    peer.token = new_token();
    let pid = peer.pid.clone();
    let session = begin(&mut peer, &pid).await;
    complete(&mut peer, &session).await;
    register_agent(peer, vec![scalar("cpus", 1.0)], Vec::new(), version()).await
}

fn version() -> Uuid {
    let value = vec![1; 16].into();
    Uuid { value }
}

#[tokio::test]
async fn an_authenticated_agent_speaks_only_for_itself() {
    let (master, _file) = master().await;
    let (mut driver, framework_id) = registered(&master, "scheduler(1)", 60.0).await;
    let ((victim, victim_id), (mut other, _)) = (agent(&master).await, agent(&master).await);
    let message = |data: &'static str| ExecutorToFrameworkMessage {
        slave_id: victim_id.clone(),
        framework_id: framework_id.clone(),
        executor_id: "e".into(),
        data: data.into(),
    };
    let pid = victim.pid.to_string();
    other.send(&AuthenticateMessage { pid });
    other.send(&message("forged"));
    let slave_id = victim_id.clone();
    other.send(&UnregisterSlaveMessage { slave_id });
    heard(&mut other).await;
    assert_eq!(other.unexpected(), [""; 0]);

    victim.send(&message("real"));
    assert_eq!(driver.next::<ExecutorToFrameworkMessage>().await.data, "real");
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_session_in_the_name_of_an_agent_disturbs_neither_its_session_nor_its_standing() {
    let (master, _file) = master().await;
    let mut peer = Peer::start("slave(1)", &master).await;
    let (pid, own) = (peer.pid.clone(), new_token());
    let intrude = async |peer: &mut Peer| {
        peer.token = new_token();
        begin(peer, &pid).await;
        peer.token = own;
    };
    peer.token = own;
    let session = begin(&mut peer, &pid).await;
    intrude(&mut peer).await;
    complete(&mut peer, &session).await;
    intrude(&mut peer).await;
    let (_, id) = register_agent(peer, vec![scalar("cpus", 1.0)], Vec::new(), version()).await;
    assert!(id.value.ends_with("-S0"), "{id:?}");
    master.shutdown(false).await;
}
