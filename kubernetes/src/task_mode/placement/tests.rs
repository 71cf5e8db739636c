use serde_json::json;

use super::*;
use crate::pod::demand::Demand;
use crate::task_mode::pod::sample;

fn node(name: &str, changes: serde_json::Value) -> (String, Arc<Node>) {
    let mut node = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "zone": &name[..1]}},
        "spec": {},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    for (key, value) in changes.as_object().into_iter().flatten() {
        node[key] = value.clone();
    }
    (name.to_owned(), Arc::new(serde_json::from_value(node).unwrap()))
}

fn nodes() -> BTreeMap<String, Arc<Node>> {
    [
        node("a1", json!({})),
        node("a2", json!({"spec": {"unschedulable": true}})),
        node(
            "b1",
            json!({"spec": {"taints": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]}}),
        ),
        node(
            "b2",
            json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
        ),
        node("c1", json!({})),
    ]
    .into()
}

fn placed(node: &str) -> Placed {
    Placed {
        node: node.to_owned(),
        namespace: "shop".to_owned(),
        labels: [("app".to_owned(), "web".to_owned())].into(),
        owner: Some("rs-1".to_owned()),
    }
}

/// Names of the nodes that admit a pod with these parts.
fn admitted(spec: serde_json::Value, placed: &[Placed]) -> Vec<String> {
    let mut whole = json!({"containers": [{"name": "a"}]});
    for (key, value) in spec.as_object().unwrap() {
        whole[key] = value.clone();
    }
    let (pod, nodes) = (sample(whole), nodes());
    let around = Surroundings { nodes: &nodes, placed };
    let names = nodes.keys().filter(|name| admits(&pod, name, around).is_ok());
    names.cloned().collect()
}

#[test]
fn cordoned_tainted_and_silent_nodes_are_left_out_unless_tolerated() {
    assert_eq!(admitted(json!({}), &[]), ["a1", "c1"]);
    assert_eq!(
        admitted(json!({"tolerations": [{"operator": "Exists"}]}), &[]),
        ["a1", "a2", "b1", "c1"]
    );
    let gpu = json!({"tolerations": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]});
    assert_eq!(admitted(gpu, &[]), ["a1", "b1", "c1"]);
    assert_eq!(
        admitted(json!({"tolerations": [{"key": "gpu", "value": "no"}]}), &[]),
        ["a1", "c1"]
    );
}

#[test]
fn selectors_and_affinity_name_nodes() {
    assert_eq!(admitted(json!({"nodeSelector": {"zone": "c"}}), &[]), ["c1"]);
    let required = |term: serde_json::Value| {
        let terms = json!({"nodeSelectorTerms": [term]});
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
    };
    let expression = |operator: &str, values: serde_json::Value| {
        required(json!({"matchExpressions": [{"key": "zone", "operator": operator, "values": values}]}))
    };
    assert_eq!(admitted(expression("In", json!(["a", "b"])), &[]), ["a1"]);
    assert_eq!(admitted(expression("NotIn", json!(["a"])), &[]), ["c1"]);
    assert_eq!(admitted(expression("Exists", json!(null)), &[]), ["a1", "c1"]);
    // How pods of a DaemonSet name their node.
    let field = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["c1"]}]});
    assert_eq!(admitted(required(field), &[]), ["c1"]);
    assert!(admitted(required(json!({})), &[]).is_empty());
}

#[test]
fn pods_stay_apart_near_and_evenly_spread() {
    let term = json!([{"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}}]);
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}}});
    assert_eq!(admitted(apart.clone(), &[]), ["a1", "c1"]);
    // The pod in the way runs on another node of the same zone.
    assert_eq!(admitted(apart, &[placed("a2")]), ["c1"]);
    let near = json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}}});
    assert_eq!(admitted(near.clone(), &[]), ["a1", "c1"], "the first is free to choose");
    assert_eq!(admitted(near, &[placed("c1")]), ["c1"]);
    let spread = json!({"topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]});
    assert_eq!(admitted(spread.clone(), &[placed("a1")]), ["c1"]);
    assert_eq!(
        admitted(spread, &[placed("a1"), placed("c1"), placed("b2")]),
        ["a1", "c1"]
    );
}

#[test]
fn a_pod_goes_where_fewest_of_its_kind_are_and_a_reason_counts_the_rest() {
    let mut pod = sample(json!({"containers": [{"name": "a"}]}));
    let owner =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "rs-1", "controller": true}]);
    pod.metadata.owner_references = Some(serde_json::from_value(owner).unwrap());
    let amounts = |cpus: f64| Demand {
        cpus,
        ..Demand::default()
    };
    let demand = |cpus: f64| Wish {
        amounts: amounts(cpus),
        ..Wish::default()
    };
    let free: BTreeMap<String, Pool> = [("a1", 8.0), ("a2", 8.0), ("b1", 8.0), ("b2", 8.0), ("c1", 2.0)]
        .map(|(name, cpus)| (name.to_owned(), Pool::of(amounts(cpus), &[(31_000, 31_010)])))
        .into();
    let nodes = nodes();
    let chosen = |placed: &[Placed], cpus: f64| {
        let around = Surroundings { nodes: &nodes, placed };
        let offers = free.iter().map(|(name, pool)| (name.as_str(), pool));
        choose(&pod, &demand(cpus), offers, around).map(str::to_owned)
    };
    assert_eq!(chosen(&[], 1.0).as_deref(), Some("a1"));
    assert_eq!(chosen(&[placed("a1")], 1.0).as_deref(), Some("c1"));
    assert_eq!(chosen(&[placed("a1")], 4.0).as_deref(), Some("a1"));
    assert_eq!(chosen(&[], 9.0), None);
    let taken = [placed("a1")];
    let crowded = Surroundings {
        nodes: &nodes,
        placed: &taken,
    };
    let is_better = |cpus: f64, chosen: &str, is_growing: bool| {
        let free = free.clone();
        is_better_elsewhere(&pod, &demand(cpus), chosen, &Elsewhere { free, is_growing }, crowded)
    };
    assert!(is_better(1.0, "a1", false));
    assert!(!is_better(1.0, "c1", false));
    assert!(!is_better(4.0, "a1", false), "there is no room elsewhere");
    assert!(is_better(4.0, "a1", true), "a new node may have room");
    assert!(!is_better(1.0, "c1", true), "none of its kind is there yet");
    let around = Surroundings {
        nodes: &nodes,
        placed: &[],
    };
    assert_eq!(
        explain(&pod, &demand(9.0), &free, around),
        "0/5 agents fit: 1 not ready, 1 cordoned, 1 with the taint gpu that it does not tolerate, \
         2 without enough cpus (9 requested, 8 free at most)"
    );
    assert!(explain(&pod, &demand(1.0), &free, around).starts_with("2/5 agents fit; waiting for their offers"));
    let mut with_port = demand(1.0);
    with_port.ports.fixed.insert(80);
    assert!(explain(&pod, &with_port, &free, around).ends_with("2 without the free port 80"));
}

#[test]
fn a_new_node_is_settled_once_it_is_ready_and_without_the_taint_it_was_made_with() {
    let tainted = |key: &str| json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}});
    let settled = |changes: serde_json::Value| is_settled(Some(&node("new", changes).1));
    assert!(!is_settled(None));
    assert!(!settled(json!({"status": {}})));
    assert!(!settled(tainted("node.kubernetes.io/not-ready")));
    assert!(settled(tainted("gpu")));
    assert!(settled(json!({})));
}
