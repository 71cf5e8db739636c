//! The replacement of a managed cluster's nodes. Agents and their nodes have the same names.

use kubernetes_api::{NodeRelease, NodesConfig, Version};

use super::*;
use crate::kubelet_mode::framework::tasks;

const NAMES: [&str; 3] = ["a", "b", "c"];
const OLD: u32 = 33;
const NEW: u32 = 34;

pub(super) fn config(minor: u32) -> NodesConfig {
    NodesConfig {
        release: NodeRelease {
            version: Version { minor, patch: 0 },
            base_url: String::new(),
            files: BTreeMap::new(),
        },
        api_servers: Vec::new(),
        signs_kubelets: true,
    }
}

fn old_cluster() -> State {
    let mut state = state(0, Instant::now());
    let agents = NAMES.map(|name| get_agents::Agent {
        agent_info: AgentInfo {
            id: Some(name.into()),
            hostname: name.to_owned(),
            ..AgentInfo::default()
        },
        active: true,
        total_resources: vec![scalar("cpus", 1.0), scalar("mem", 1024.0)],
        ..Default::default()
    });
    state.take(Input::Agents(Arc::new(Agents::of(
        &GetAgents {
            agents: agents.into(),
            ..GetAgents::default()
        },
        &[],
    ))));
    state.take(Input::Managed(config(NEW), 0));
    for name in NAMES {
        run(&mut state, name, OLD, true);
    }
    state
}

fn run(state: &mut State, name: &str, minor: u32, is_ready: bool) {
    let report = Report {
        is_started: true,
        has_joined: true,
        managed: Some(config(minor)),
        ..Report::default()
    };
    state.reported(name.to_owned(), format!("node.{name}{minor}"), report);
    store(state, name, Standing::default(), Some(is_ready));
}

fn store(state: &mut State, name: &str, standing: Standing, is_kubelet_ready: Option<bool>) {
    let facts = NodeFacts::Ours {
        agent: name.to_owned(),
        labels: BTreeMap::new(),
        standing,
        is_kubelet_ready,
    };
    state.stored_nodes.insert(name.to_owned(), facts);
}

fn leaving(state: &mut State) -> String {
    state.audit_rollout();
    NAMES.into_iter().filter(|name| state.is_leaving(name)).collect()
}

#[test]
fn the_next_node_waits_until_the_previous_one_is_ready() {
    let mut state = old_cluster();
    for name in NAMES {
        assert_eq!(leaving(&mut state), name);
        state.nodes.remove(name);
        assert_eq!(leaving(&mut state), "");
        run(&mut state, name, NEW, false);
        assert_eq!(leaving(&mut state), "");
        run(&mut state, name, NEW, true);
    }
    assert_eq!(leaving(&mut state), "");
}

#[test]
fn nodes_of_another_generation_are_replaced_and_those_without_the_attributes_leave_one_at_a_time() {
    let mut state = old_cluster();
    state.take(Input::Managed(config(OLD), 0));
    assert_eq!(leaving(&mut state), "");
    state.take(Input::Managed(config(OLD), 7));
    for name in NAMES {
        assert_eq!(leaving(&mut state), name);
        state.nodes.get_mut(name).unwrap().id = format!("node.1{}", tasks::node_suffix(7, true));
    }
    assert_eq!(leaving(&mut state), "");

    state.config.attributes = vec![("pool".to_owned(), "other".to_owned())];
    for name in NAMES {
        assert_eq!(leaving(&mut state), name);
        assert!(state.standing(name).message.contains("leaving the cluster"));
        state.nodes.remove(name);
    }
}

#[test]
fn an_agent_that_never_had_a_kubelet_does_not_halt_the_rollout() {
    let mut state = old_cluster();
    state.nodes.remove("a");
    store(&mut state, "a", Standing::default(), None);
    assert_eq!(leaving(&mut state), "b");
}

#[test]
fn a_broken_node_is_first_and_a_new_leader_continues_with_it() {
    let (mut state, mut successor) = (old_cluster(), old_cluster());
    run(&mut state, "c", OLD, false);
    assert_eq!(leaving(&mut state), "c");
    store(&mut successor, "c", state.standing("c"), Some(true));
    successor.nodes.get_mut("c").unwrap().report = None;
    assert_eq!(leaving(&mut successor), "");
    run(&mut successor, "c", OLD, true);
    store(&mut successor, "c", state.standing("c"), Some(true));
    assert_eq!(leaving(&mut successor), "c");
}

#[test]
fn a_budget_holds_a_node_beyond_the_drain_timeout() {
    let mut state = old_cluster();
    let id = PodName {
        namespace: "shop".to_owned(),
        name: "web".to_owned(),
        uid: "1".to_owned(),
    };
    state.take(Input::Pod(Box::new(Facts {
        id,
        node: Some("a".to_owned()),
        ..Facts::default()
    })));
    state.take(Input::Budgets(vec![Budget {
        name: "strict".to_owned(),
        namespace: "shop".to_owned(),
        selector: Default::default(),
        allowed: 0,
    }]));
    (state.is_subscribed, state.is_reconciled) = (true, true);
    let after_a_day = |state: &mut State| {
        let actions = state.step(Vec::new(), state.now + Duration::from_hours(24), state.wall);
        let ending = |action| match action {
            Action::Remove { how, .. } => Some(format!("{how:?}")),
            Action::Exchange {
                agent,
                order: Order::Stop,
                ..
            } => Some(format!("Stop {agent}")),
            _ => None,
        };
        actions.into_iter().filter_map(ending).collect::<Vec<_>>()
    };
    assert_eq!([after_a_day(&mut state), after_a_day(&mut state)], [["Evict"]; 2]);
    assert!(
        state
            .standing("a")
            .message
            .ends_with("strict does not allow evicting pod shop/web")
    );
    state.take(Input::PodGone("1".to_owned()));
    assert_eq!(after_a_day(&mut state), ["Stop a"]);
}

#[test]
fn a_new_manager_and_moved_api_servers_replace_no_node() {
    let (mut state, mut moved) = (old_cluster(), config(OLD));
    moved.release.base_url = "http://standby".to_owned();
    moved.api_servers.push("192.0.2.1:6443".parse().unwrap());
    state.take(Input::Managed(moved.clone(), 0));
    assert_eq!(leaving(&mut state), "");
    let is_told = |action: &&Action| matches!(action, Action::Tell { order: Order::ApiServers(list), .. } if *list == moved.api_servers);
    assert_eq!(state.actions.iter().filter(is_told).count(), NAMES.len());
}
