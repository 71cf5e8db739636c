//! Matching and format, case by case as a Mesos 1.11 master answers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;

fn parse(acls: &Value) -> Acls {
    Acls::parse(acls.to_string().as_bytes()).unwrap()
}

fn rights(acls: &Value, principal: Option<&str>) -> Rights {
    Rights::new(Some(&Arc::new(parse(acls))), principal)
}

fn side(text: &str) -> Value {
    match text {
        "ANY" | "NONE" => json!({"type": text}),
        values => json!({"values": values.split(',').collect::<Vec<_>>()}),
    }
}

fn file(permissive: bool, action: Action, rules: &[(&str, &str)]) -> Value {
    let rule = |(who, what): &(&str, &str)| json!({"principals": side(who), action.object_field(): side(what)});
    json!({"permissive": permissive, action.entry(): rules.iter().map(rule).collect::<Value>()})
}

fn message<M: proto::json::JsonMessage + Default>(value: &Value) -> M {
    proto::json::from_slice(value.to_string().as_bytes(), "message").unwrap()
}

fn cpus(reservations: &[(&str, &str)]) -> Value {
    let reservation =
        |(role, principal): &(&str, &str)| json!({"type": "DYNAMIC", "role": role, "principal": principal});
    let reservations: Value = reservations.iter().map(reservation).collect();
    json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}, "reservations": reservations})
}

#[test]
fn the_first_matching_rule_decides_and_without_one_permissive_does() {
    let rules = [("dev", "web"), ("dev", "NONE"), ("NONE", "secret"), ("ops", "ANY")];
    for permissive in [true, false] {
        for (principal, object, expected) in [
            (Some("dev"), Some("web"), true),
            (Some("dev"), Some("db"), false),
            (Some("dev"), None, false),
            (Some("ops"), Some("secret"), false),
            (Some("ops"), None, true),
            (Some("other"), Some("web"), permissive),
            (None, Some("web"), permissive),
            (None, Some("secret"), false),
        ] {
            let rights = rights(&file(permissive, Action::ViewRoles, &rules), principal);
            assert_eq!(
                rights.allows(Action::ViewRoles, object),
                expected,
                "{principal:?} {object:?}"
            );
            assert_eq!(rights.allows(Action::GetQuotas, object), permissive);
        }
    }
}

#[test]
fn a_percent_sign_after_a_slash_matches_the_roles_below_and_nothing_else() {
    let allowed = |action| {
        let rights = rights(&file(false, action, &[("ANY", "a/%,%,b%")]), None);
        let names = ["a", "ab", "a/b", "a/b/c", "ab/c", "b/c", "%"].into_iter();
        names
            .filter(|name| rights.allows(action, Some(name)))
            .collect::<Vec<_>>()
    };
    assert_eq!(allowed(Action::ViewRoles), ["a/b", "a/b/c", "%"]);
    assert_eq!(allowed(Action::RunTasks), ["%"]);
}

#[test]
fn all_is_allowed_exactly_when_no_object_is_refused() {
    let rules = ["me", "other", "ANY", "NONE"].map(|who| ["a", "a/b", "a/%", "ANY", "NONE"].map(|what| (who, what)));
    let rules = rules.as_flattened();
    let objects = [None, Some("a"), Some("a/b"), Some("a/c"), Some("z")];
    for permissive in [true, false] {
        for pair in rules.iter().flat_map(|a| rules.iter().map(|b| [*a, *b])) {
            let rights = rights(&file(permissive, Action::ViewRoles, &pair), Some("me"));
            let each = objects.iter().all(|object| rights.allows(Action::ViewRoles, *object));
            assert_eq!(rights.allows_all(Action::ViewRoles), each, "{permissive} {pair:?}");
        }
    }
}

#[test]
fn one_refused_role_refuses_a_framework_and_without_roles_permissive_decides() {
    let rights = |rule| rights(&file(false, Action::RegisterFrameworks, &[rule]), Some("fw"));
    assert!(rights(("fw", "a,b")).allows_framework(&["a", "b"]));
    assert!(!rights(("fw", "a,b")).allows_framework(&["a", "c"]));
    assert!(!rights(("fw", "ANY")).allows_framework(&[]));
}

#[test]
fn an_agent_with_static_reservations_needs_every_role_of_its_resources() {
    let rights = |roles| {
        rights(
            &file(true, Action::ReserveResources, &[("ANY", roles), ("ANY", "NONE")]),
            None,
        )
    };
    let mut reserved = cpus(&[]);
    reserved["role"] = json!("web");
    let resources = [message(&cpus(&[])), message(&reserved)];
    assert!(rights("db").allows_agent(&resources[..1]));
    assert!(!rights("web").allows_agent(&resources));
    assert!(rights("web,*").allows_agent(&resources));
}

#[test]
fn moving_a_reservation_needs_the_rights_to_take_away_and_to_reserve() {
    let operation = message(&json!({"type": "RESERVE", "reserve": {
        "source": [cpus(&[("a", "p"), ("a/b", "q")])],
        "resources": [cpus(&[("a", "p"), ("a/c", "r"), ("a/c/d", "r")])],
    }}));
    let demands = operation_demands(&operation);
    let asked: Vec<_> = demands.iter().map(|it| (it.action, it.object.unwrap())).collect();
    let (reserve, unreserve) = (Action::ReserveResources, Action::UnreserveResources);
    assert_eq!(asked, [(unreserve, "q"), (reserve, "a/c"), (reserve, "a/c/d")]);
}

#[test]
fn a_launch_is_judged_by_every_user_it_runs_as() {
    let framework = message(&json!({"name": "f", "user": "fw"}));
    for (of_task, of_executor, expected) in [
        (json!({}), json!(null), &["fw"][..]),
        (json!({"user": "a"}), json!(null), &["a"]),
        (json!({"user": ""}), json!(null), &["root"]),
        (json!({"user": "00:5"}), json!(null), &["root"]),
        (json!(null), json!({"user": "b"}), &["b", "b"]),
        (json!({"user": "a"}), json!({}), &["a", "fw"]),
    ] {
        let id = json!({"value": "x"});
        let task = message(&json!({"name": "t", "task_id": id, "agent_id": id, "command": of_task}));
        let executor = message(&json!({"executor_id": id, "command": of_executor}));
        let users: Vec<_> = launch_users(&task, Some(&executor), &framework).collect();
        assert_eq!(users, expected);
    }
    let checked = message(&json!({
        "name": "t", "task_id": {"value": "x"}, "agent_id": {"value": "x"},
        "health_check": {"command": {"user": "0"}}, "check": {"command": {"command": {"user": "c"}}},
    }));
    let users: Vec<_> = launch_users(&checked, None, &framework).collect();
    assert_eq!(users, ["fw", "root", "c"]);
}

#[test]
fn loose_spellings_give_the_same_rules_and_checksum() {
    let loose = json!({"permissive": "false", "view_flags": null, "//": "a remark",
        "run_tasks": {"principals": {"type": "SOME", "values": "fw"}, "users": {"values": ["b", "a"]}}});
    let acls = parse(&loose);
    assert_eq!(acls, parse(&file(false, Action::RunTasks, &[("fw", "a,b")])));
    let text = r#"{"permissive":false,"run_tasks":[{"principals":{"values":["fw"]},"users":{"values":["a","b"]}}]}"#;
    assert_eq!(
        (acls.to_string().as_str(), acls.checksum().as_str()),
        (text, "99228dde")
    );
}

#[test]
fn what_would_have_no_effect_rejects_the_file() {
    let rule = |users: &str| format!(r#"{{"run_tasks": [{{"principals": {{"type": "ANY"}}, "users": {users}}}]}}"#);
    for (text, expected) in [
        (
            rule(r#"{"type": "none"}"#),
            "run_tasks[0].users.type must be ANY or NONE",
        ),
        (
            rule(r#"{"type": "ANY", "values": ["a"]}"#),
            "users.values has no effect",
        ),
        (
            rule(r#"{"value": ["root"]}"#),
            r#"unknown field "value" of run_tasks[0].users"#,
        ),
        (
            rule(r#"{"type": "NONE"}, "roles": {}"#),
            r#"unknown field "roles" of run_tasks[0]"#,
        ),
        (rule(r#"{"type": "NONE", "type": "ANY"}"#), r#""type" occurs twice"#),
        (r#"{"set_quotas": []}"#.to_owned(), r#"which is now "update_quotas""#),
        (r#"{"permisive": false}"#.to_owned(), r#"unknown entry "permisive""#),
        (r#"{"permissive": null}"#.to_owned(), "permissive must be true or false"),
    ] {
        let error = Acls::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_packaged_rules_allow_ops_everything_that_an_operator_does() {
    let acls = Acls::parse(include_bytes!("../../../tools/packaging/etc/acls.json")).unwrap();
    let acls = Arc::new(acls);
    for action in Action::ALL.iter().copied() {
        let allows = |principal| Rights::new(Some(&acls), Some(principal)).allows(action, None);
        let is_of_agents = action == Action::RegisterAgents;
        assert_eq!(
            ["ops", "agents", "other"].map(allows),
            [!is_of_agents, is_of_agents, false],
            "{action:?}"
        );
    }
}
