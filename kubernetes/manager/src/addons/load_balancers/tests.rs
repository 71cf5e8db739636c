use serde_json::Value;

use super::*;

fn node(number: usize, taken: &str, is_ready: bool) -> Entrance {
    Entrance {
        name: format!("n{number}"),
        address: format!("10.0.0.{number}"),
        taken: taken.to_owned(),
        is_ready,
        is_excluded: false,
    }
}

fn service(port: Value, published: &[usize]) -> Service {
    let ports = json!([{"port": port["port"], "protocol": "TCP"}]);
    let ingress = published.iter();
    let ingress = Vec::from_iter(ingress.map(|it| json!({"ip": format!("10.0.0.{it}"), "ports": ports})));
    let service = json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "1"},
        "spec": {"ports": [port]},
        "status": {"loadBalancer": {"ingress": ingress}},
    });
    serde_json::from_value(service).unwrap()
}

/// For each Service, the last bytes of its addresses, and its conflicts.
fn plan(entrances: &[Entrance], services: &[Service], local: Option<&str>) -> Vec<(String, String)> {
    let mut planner = Planner::new(entrances, services);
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
    let mut services = ports.map(|(port, protocol)| service(json!({"port": port, "protocol": protocol}), &[]));
    services[1].metadata.name = Some("twin".to_owned());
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
fn an_older_service_that_changes_its_port_does_not_take_that_of_another() {
    let [mut older, younger] = [81, 80].map(|port| service(json!({"port": port}), &[1]));
    (older.metadata.name, older.spec) = (Some("older".to_owned()), younger.spec.clone());
    let planned = plan(&[node(1, "", true)], &[older, younger], None);
    assert_eq!(
        planned[0],
        (String::new(), "the Service shop/web has port 80/TCP".into())
    );
    assert_eq!(planned[1], ("1".to_owned(), String::new()));
}

#[test]
fn a_service_that_no_node_can_serve_is_told_why() {
    for (spec, cause) in [
        (
            json!({"loadBalancerIP": "10.0.0.9"}),
            "no node has the loadBalancerIP 10.0.0.9",
        ),
        (json!({"ipFamilies": ["IPv6"]}), "only IPv4 is served"),
    ] {
        let service = serde_json::from_value(json!({"spec": spec})).unwrap();
        assert_eq!(
            plan(&[node(1, "", true)], &[service], None),
            [(String::new(), cause.to_owned())]
        );
    }
}

#[test]
fn a_withdrawn_address_stays_closed_to_the_sources_that_its_service_excludes() {
    let mut original = service(json!({"port": 80, "nodePort": 30080}), &[1]);
    assert_eq!(grace::copy_of(&original, "10.0.0.1"), None);
    let spec = original.spec.as_mut().unwrap();
    (spec.selector, spec.load_balancer_source_ranges) = (Some(BTreeMap::new()), Some(vec!["10.1.0.0/16".to_owned()]));
    let copy = grace::copy_of(&original, "10.0.0.1").unwrap();
    assert!(grace::is_copy(&copy) && !is_ours(&copy));
    assert_eq!(json!(copy.spec)["loadBalancerSourceRanges"], json!(["10.1.0.0/16"]));
    assert_eq!(json!(copy.spec)["ports"], json!([{"port": 80}]));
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
    let names = [Spec::LOAD_BALANCER, Spec::INGRESS];
    let has = |changes: Value| {
        let changes: Changes = serde_json::from_value(changes).unwrap();
        names.map(|it| changes.apply(&earlier).unwrap().has_addon(it))
    };
    assert_eq!(has(json!({"disabled_addons": []})), [false, false]);
    assert_eq!(has(json!({"enabled_addons": ["load-balancer"]})), [true, false]);
    assert_eq!(has(json!({"enabled_addons": ["ingress"]})), [false, true]);
    assert_eq!(names.map(|it| Spec::default().has_addon(it)), [true, true]);
}
