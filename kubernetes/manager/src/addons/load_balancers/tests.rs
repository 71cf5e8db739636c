use serde_json::Value;

use super::*;

fn node(number: usize, taken: &str, is_ready: bool) -> Entrance {
    Entrance {
        name: format!("n{number}"),
        address: format!("10.0.0.{number}"),
        taken: taken.to_owned(),
        is_ready,
    }
}

fn service(port: Value, published: &[usize]) -> Service {
    let ingress = Vec::from_iter(published.iter().map(|it| json!({"ip": format!("10.0.0.{it}")})));
    let service = json!({
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"ports": [port]},
        "status": {"loadBalancer": {"ingress": ingress}},
    });
    serde_json::from_value(service).unwrap()
}

/// For each Service, the last bytes of its addresses, and its conflicts.
fn plan(entrances: &[Entrance], services: &[Service], local: Option<&str>) -> Vec<(String, String)> {
    let mut planner = Planner {
        entrances,
        holders: BTreeMap::new(),
    };
    let local = local.map(|it| BTreeSet::from([it.to_owned()]));
    let outcomes = services.iter().map(|it| planner.plan(it, local.as_ref()));
    outcomes
        .map(|it| {
            (
                Vec::from_iter(it.addresses).join(" ").replace("10.0.0.", ""),
                it.conflicts,
            )
        })
        .collect()
}

#[test]
fn a_port_goes_to_one_service_and_only_where_it_is_free() {
    let nodes = [node(1, "80/TCP,31000-32000", true), node(2, "31000-32000", true)];
    let ports = [(80, "TCP"), (80, "TCP"), (80, "UDP"), (32000, "UDP"), (81, "SCTP")];
    let services = ports.map(|(port, protocol)| service(json!({"port": port, "protocol": protocol}), &[]));
    let expected = [
        ("2", "port 80/TCP is taken on the node n1"),
        ("", "the Service shop/web has port 80/TCP"),
        ("1 2", ""),
        ("", "port 32000/UDP is taken on the node n2"),
        ("", "SCTP"),
    ];
    for ((addresses, conflicts), (wanted, cause)) in plan(&nodes, &services, None).into_iter().zip(expected) {
        assert_eq!((addresses.as_str(), conflicts.is_empty()), (wanted, cause.is_empty()));
        assert!(conflicts.contains(cause), "{conflicts}");
    }
}

#[test]
fn a_node_that_does_not_serve_is_withdrawn_unless_none_does() {
    let addresses = |ready: [bool; 3], local| {
        let nodes = [1, 2, 3].map(|number| node(number, "", ready[number - 1]));
        plan(&nodes, &[service(json!({"port": 80}), &[1, 2])], local)
            .remove(0)
            .0
    };
    assert_eq!(addresses([false, true, true], None), "2 3");
    assert_eq!(addresses([true; 3], Some("n3")), "3");
    assert_eq!(addresses([false; 3], None), "1 2");
}

#[test]
fn a_large_cluster_keeps_the_addresses_that_it_has_published() {
    let nodes = Vec::from_iter((10..99).map(|number| node(number, "", true)));
    let (addresses, _) = plan(&nodes, &[service(json!({"port": 80}), &[98])], None).remove(0);
    assert_eq!(addresses.split(' ').count(), ADDRESSES_MAX);
    assert!(addresses.ends_with("98"), "{addresses}");
}

#[test]
fn services_of_other_controllers_are_left_alone() {
    let mut pending = service(json!({"port": 80}), &[]);
    assert!(is_ours(&pending) && !is_ours(&service(json!({"port": 80}), &[1])));
    pending.spec.as_mut().unwrap().load_balancer_class = Some("example.com/other".to_owned());
    assert!(!is_ours(&pending));
}

#[test]
fn an_earlier_cluster_publishes_nothing_until_that_is_enabled() {
    use kubernetes_api::{Changes, Spec};
    let earlier: Spec = serde_json::from_str("{}").unwrap();
    let has = |changes: Value| {
        let changes: Changes = serde_json::from_value(changes).unwrap();
        changes.apply(&earlier).unwrap().has_addon(Spec::LOAD_BALANCER)
    };
    assert!(!has(json!({"disabled_addons": []})) && has(json!({"enabled_addons": ["load-balancer"]})));
    assert!(Spec::default().has_addon(Spec::LOAD_BALANCER));
}
