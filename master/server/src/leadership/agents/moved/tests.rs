use libprocess::Message;
use master_core::fixture::{Fixture, understanding};
use prost::Message as _;
use proto::internal::{ReregisterSlaveMessage, ShutdownMessage};

use super::*;
use crate::leadership::fixture::{Led, Listening, admitted, master, reregistration};

/// The agent says that it is back, on a host of another name.
fn from_elsewhere(id: &AgentId, pid: &Upid) -> Message {
    let message = reregistration(id, pid);
    let mut report = ReregisterSlaveMessage::decode(message.body.clone()).unwrap();
    report.slave.hostname = "elsewhere".to_owned();
    Message {
        body: report.encode_to_vec().into(),
        ..message
    }
}

#[tokio::test]
async fn an_agent_may_come_from_elsewhere_once_it_is_gone_from_where_it_was_and_its_copy_may_not() {
    let (mut agent, mut other) = (Listening::start().await, Listening::start().await);
    let mut log = Fixture::new();
    let id = admitted(&mut log, &agent, understanding(0));
    let master = master().await;
    let mut led = Led::new(master.context(), log);
    led.leadership.agent_handler().agent_connected(&id, &agent.pid);
    let proposed = |led: &Led| led.leadership.view().soft_state().proposals;

    // It answers where it is.
    led.leadership.message(&from_elsewhere(&id, &other.pid));
    assert!(agent.ping().await);
    assert_eq!(proposed(&led), 0, "nothing is decided yet");
    led.leadership.agents.pong(&agent.pid);
    led.leadership.message(&from_elsewhere(&id, &other.pid));
    led.confirm(1);
    assert_eq!(other.next().await.name, Claim::DEFERRED);
    let refusal = ShutdownMessage::decode(other.next().await.body)
        .unwrap()
        .message
        .unwrap();
    assert!(refusal.contains(&agent.pid.address.to_string()), "{refusal}");

    // It does not answer any more.
    led.leadership.message(&from_elsewhere(&id, &other.pid));
    led.leadership.message(&from_elsewhere(&id, &other.pid));
    assert_eq!(proposed(&led), 0, "it may be slow");
    tokio::time::pause();
    tokio::time::advance(led.leadership.context.config.agent_ping_timeout).await;
    tokio::time::resume();
    led.leadership.message(&from_elsewhere(&id, &other.pid));
    assert_eq!(proposed(&led), 1, "it is taken back from there");
    let third = Listening::start().await;
    let long_ago = Instant::now() - led.leadership.context.config.agent_ping_timeout;
    let report = from_elsewhere(&id, &third.pid);
    let version = ReregisterSlaveMessage::decode(report.body.clone())
        .unwrap()
        .resource_version_uuid;
    led.leadership
        .claims
        .note(&id, &third.pid, version.map(|it| it.value), long_ago);
    led.leadership.message(&report);
    assert_eq!(proposed(&led), 1, "only one of several clones gets the id");
    master.shutdown(false).await;
}
