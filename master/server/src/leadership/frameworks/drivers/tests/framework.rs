//! A framework of the older API, and what the tests ask of it and of the master.

use master_core::ids::FrameworkId;
use proto::internal::{
    FrameworkErrorMessage, FrameworkRegisteredMessage, RegisterFrameworkMessage, SubmitSchedulerRequest,
    SubmitSchedulerResponse,
};
use proto::v0::scheduler::Call;
use proto::v0::scheduler::call::Subscribe;
use proto::v1::scheduler::call::Type;
use proto::v1::{self, AgentId, CommandInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo, Uuid};
use tokio::time::timeout;

use super::peer::{PATIENCE, Peer, scalar};
use crate::Master;
use crate::actor::ask;

pub(super) fn info(failover_timeout: f64) -> FrameworkInfo {
    FrameworkInfo {
        user: "root".to_owned(),
        name: "old".to_owned(),
        failover_timeout: Some(failover_timeout),
        ..FrameworkInfo::default()
    }
}

pub(super) fn subscribe(framework_info: FrameworkInfo, force: bool) -> Call {
    Call {
        framework_id: framework_info.id.clone(),
        r#type: Some(Type::Subscribe as i32),
        subscribe: Some(Subscribe {
            framework_info,
            force: Some(force),
            ..Subscribe::default()
        }),
        ..Call::default()
    }
}

pub(super) fn named(id: &v1::FrameworkId, failover_timeout: f64) -> FrameworkInfo {
    FrameworkInfo {
        id: Some(id.clone()),
        ..info(failover_timeout)
    }
}

pub(super) async fn error(driver: &mut Peer) -> String {
    driver.next::<FrameworkErrorMessage>().await.message
}

/// A registered driver and its framework.
pub(super) async fn registered(master: &Master, name: &str, failover_timeout: f64) -> (Peer, v1::FrameworkId) {
    let mut driver = Peer::start(name, master).await;
    driver.send(&RegisterFrameworkMessage {
        framework: info(failover_timeout),
    });
    let id = driver.next::<FrameworkRegisteredMessage>().await.framework_id;
    (driver, id)
}

/// Everything this peer has sent before was taken in by the master.
pub(super) async fn heard(peer: &mut Peer) {
    peer.send(&SubmitSchedulerRequest { name: "?".to_owned() });
    assert!(!peer.next::<SubmitSchedulerResponse>().await.okay);
}

pub(super) async fn is_connected(master: &Master, id: &v1::FrameworkId) -> Option<bool> {
    let state = ask(master.context(), |it| it.view().soft_state()).await.unwrap();
    state.frameworks.get(&FrameworkId::from(id)).map(|it| it.connected)
}

pub(super) async fn until_connected_is(master: &Master, id: &v1::FrameworkId, expected: Option<bool>) {
    let waiting = async {
        while is_connected(master, id).await != expected {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, waiting)
        .await
        .expect("the framework does not get there");
}

pub(super) fn version() -> Uuid {
    Uuid {
        value: vec![1; 16].into(),
    }
}

/// A task with an executor of its own.
pub(super) fn task(agent_id: &AgentId) -> TaskInfo {
    let resources = vec![scalar("cpus", 0.5), scalar("mem", 32.0)];
    let executor = ExecutorInfo {
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        command: Some(CommandInfo {
            value: Some("./e".to_owned()),
            ..CommandInfo::default()
        }),
        resources: resources.clone(),
        ..ExecutorInfo::default()
    };
    TaskInfo {
        name: "t".to_owned(),
        task_id: TaskId { value: "t".to_owned() },
        agent_id: agent_id.clone(),
        resources,
        executor: Some(executor),
        ..TaskInfo::default()
    }
}
