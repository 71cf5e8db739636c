//! The framework without a master or an API server: what it keeps, and for how long.

use std::net::TcpListener;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::Node;
use kube::runtime::reflector::store;
use proto::v1::{FrameworkInfo, TaskStatus};
use serde_json::{Value, json};

use super::*;
use crate::names::{AGENT, ATTEMPT};

const TASK: &str = "u.1.main";

/// It has the Node `n1`, whose agent is away.
fn framework() -> Framework {
    static SILENT_MASTER: LazyLock<TcpListener> = LazyLock::new(|| TcpListener::bind("127.0.0.1:0").unwrap());
    let masters: client::MasterList = SILENT_MASTER.local_addr().unwrap().to_string().parse().unwrap();
    let config = client::SchedulerConfig::new(masters.clone(), FrameworkInfo::default());
    // Dropping the notices ends the subscription.
    let (scheduler, _) = Scheduler::start(config, seams::Seams::real()).unwrap();
    let (nodes, mut writer) = store();
    let node: Node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
    writer.apply_watcher_event(&watcher::Event::Apply(node));
    #[expect(clippy::disallowed_methods, reason = "no request is run")]
    let (done, _) = mpsc::unbounded_channel();
    Framework {
        config: Config::new(masters, ([127, 0, 0, 1], 0).into()),
        cluster: Cluster::new(kube::Client::new(axum::Router::new(), "default"), &Default::default()),
        scheduler,
        framework_id: FrameworkId::default(),
        entries: BTreeMap::new(),
        listed: None,
        copies: Copies {
            nodes,
            namespaces: store().0,
            services: store().0,
            slices: store().0,
        },
        agents: watch::channel(Arc::default()).1,
        questions: Questions::default(),
        running: Running::default(),
        strangers: BTreeMap::new(),
        offers: offers::Appetite::default(),
        endpoints: endpoints::Endpoints::default(),
        metrics: Metrics::default(),
        done,
        is_subscribed: false,
    }
}

fn pod(node: &str, annotations: Value) -> Pod {
    let spec = json!({"nodeName": node, "containers": [{"name": "main", "image": "host", "command": ["true"]}]});
    let metadata = json!({"name": "web", "uid": "u", "annotations": annotations});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn report(framework: &mut Framework, state: TaskState) {
    framework.updated(TaskStatus {
        task_id: TASK.into(),
        agent_id: Some("S1".into()),
        state: state.into(),
        ..TaskStatus::default()
    });
}

/// The master has forgotten the task's agent, and says so for longer than `unknown_limit`.
async fn report_unknown(framework: &mut Framework) {
    let pause = Duration::from_secs(10);
    for _ in 0..framework.config.unknown_limit.as_secs() / pause.as_secs() + 2 {
        report(framework, TaskState::TaskUnknown);
        tokio::time::advance(pause).await;
        framework.consider("u");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_pod_is_forgotten_when_its_task_stays_unknown() {
    let mut framework = framework();
    let mut entry = Entry::new(pod("n1", json!({ATTEMPT: "1", AGENT: "S1"})));
    entry.is_gone = true;
    framework.entries.insert("u".to_owned(), entry);
    report(&mut framework, TaskState::TaskRunning);
    assert!(framework.entries["u"].killed_at.is_some());
    report_unknown(&mut framework).await;
    assert!(framework.entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_has_reported_ends_when_it_stays_unknown() {
    let mut framework = framework();
    report(&mut framework, TaskState::TaskUnreachable);
    assert!(framework.strangers.contains_key(TASK));
    report_unknown(&mut framework).await;
    assert!(framework.strangers.is_empty());
}

#[tokio::test]
async fn a_pod_on_a_node_whose_agent_is_away_is_handled() {
    let mut framework = framework();
    framework.pod_event(watcher::Event::Apply(pod("n1", json!({}))));
    assert!(framework.entries["u"].is_busy, "its status is not written");
}

#[tokio::test]
async fn a_pod_of_another_kubelet_is_left_alone_and_forgotten() {
    let mut framework = framework();
    framework.pod_event(watcher::Event::Apply(pod("foreign", json!({}))));
    assert!(!framework.entries["u"].is_busy);
    framework.pod_event(watcher::Event::Delete(pod("foreign", json!({}))));
    assert!(framework.entries.is_empty());
}
