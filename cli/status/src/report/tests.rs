use super::super::replica::StateHash;
use super::*;

const NO_FAILOVER: &str = "the cluster would not survive losing its leader: an election needs 2 other masters that are healthy and reach each other";

fn replica(node_id: u64, role: &str, applied: u64) -> Replica {
    with(node_id, role, applied, serde_json::json!({}))
}

/// With further fields of `/raft/status`, or others than usual.
fn with(node_id: u64, role: &str, applied: u64, others: serde_json::Value) -> Replica {
    let mut status = serde_json::json!({
        "node_id": node_id, "role": role, "term": 4, "leader": 1, "last_log": 100, "applied": {"term": 4, "index": applied},
        "voters": {"1": "a:9", "2": "b:9", "3": "c:9"}, "matched": {"1": 100, "2": 90, "3": null},
        "state_hash": {"applied_index": applied, "hash": "ab"}, "committed": null,
    });
    for (field, value) in others.as_object().unwrap() {
        status[field] = value.clone();
    }
    Replica::read(
        format!("{}:1", ["a", "b", "c"][node_id as usize - 1]),
        serde_json::from_value(status).unwrap(),
    )
}

fn unanswered(address: &str, role: &str) -> Replica {
    Replica {
        address: address.to_owned(),
        role: role.to_owned(),
        error: Some("refused".to_owned()),
        ..Replica::default()
    }
}

fn absent(address: &str) -> Replica {
    unanswered(address, "absent")
}

fn failed(text: &str) -> Unseen {
    Unseen::Failed(text.to_owned())
}

fn report(replicas: Vec<Replica>) -> Report {
    let fleet = Fleet {
        agents_active: 1,
        ..Fleet::default()
    };
    Report::new(replicas, Ok(fleet), None, Ok(Vec::new()))
}

#[test]
fn only_a_master_that_is_absent_may_have_left() {
    let with_third = |third| report(vec![replica(1, "leader", 100), replica(2, "follower", 100), third]);
    assert!(with_third(absent("c:1")).misses_a_master());
    let full = with_third(with(3, "follower", 100, serde_json::json!({"disk_full": true})));
    assert_eq!((full.exit_code(), full.misses_a_master()), (1, false));
}

#[test]
fn three_good_replicas_are_healthy_and_tolerate_one_failure() {
    let report = report(vec![
        replica(1, "leader", 100),
        replica(2, "follower", 98),
        replica(3, "follower", 100),
    ]);
    assert_eq!(
        (report.exit_code(), report.quorum, report.failures_tolerated),
        (0, 2, 1)
    );
    assert_eq!(report.replicas[1].lag, Some(2));
    assert_eq!(report.leader.as_deref(), Some("a:1"));
    let lines = report.lines().join("\n");
    assert!(lines.starts_with("status    healthy\nleader    a:1, term 4"), "{lines}");
}

#[test]
fn an_absent_replica_degrades_and_is_named() {
    let report = report(vec![
        with(1, "leader", 100, serde_json::json!({"silent": [2]})),
        absent("b:1"),
        replica(3, "follower", 100),
    ]);
    assert_eq!((report.exit_code(), report.failures_tolerated), (1, 0));
    assert_eq!(report.problems, ["master b:1 does not respond: refused", NO_FAILOVER]);
}

#[test]
fn without_a_leader_the_verdict_says_so() {
    let report = Report::new(
        vec![absent("a:1"), absent("b:1")],
        Err(failed("no")),
        None,
        Ok(Vec::new()),
    );
    assert_eq!(report.exit_code(), 2);
    assert!(report.problems[0].starts_with("no leader: 0 of 2 masters respond"));
}

#[test]
fn masters_that_demand_a_credential_are_not_taken_for_dead() {
    let replicas = vec![unanswered("a:1", "refuses"), unanswered("b:1", "refuses")];
    let report = Report::new(replicas, Err(failed("no")), Some("a:1".to_owned()), Ok(Vec::new()));
    assert_eq!((report.exit_code(), report.leader.as_deref()), (3, Some("a:1")));
    assert!(report.problems.iter().all(|problem| !problem.contains("no leader:")));
}

#[test]
fn a_leader_that_lost_its_majority_and_answers_nothing_does_not_count() {
    let leader = |silent: &[u64]| with(1, "leader", 100, serde_json::json!({"silent": silent}));
    let replicas = |silent| vec![leader(silent), absent("b:1"), absent("c:1")];
    let report = Report::new(replicas(&[2, 3]), Err(failed("503")), None, Ok(Vec::new()));
    assert_eq!((report.exit_code(), report.leader.as_deref()), (2, None));
    assert!(report.problems[0].starts_with("no leader: 1 of 3 masters respond, 2 are needed"));
    // Another member that was not named answers the leader, or it could not have answered.
    let report = Report::new(replicas(&[2]), Ok(Fleet::default()), None, Ok(Vec::new()));
    assert_eq!((report.exit_code(), report.leader.as_deref()), (1, Some("a:1")));
}

#[test]
fn of_two_that_call_themselves_leader_the_newer_term_counts() {
    let mut old = replica(1, "leader", 100);
    old.term = 3;
    let replicas = vec![old, replica(2, "leader", 100), replica(3, "follower", 100)];
    let report = Report::new(replicas, Err(failed("x")), None, Ok(Vec::new()));
    assert_eq!(report.leader.as_deref(), Some("b:1"));
    assert!(report.lines().join("\n").contains("deposed"));
}

#[test]
fn members_that_were_not_asked_count_as_the_leader_knows_them() {
    let alone = report(vec![with(1, "leader", 100, serde_json::json!({"silent": []}))]);
    assert_eq!(alone.replicas.len(), 3);
    assert_eq!(
        (alone.replicas[1].address.as_str(), alone.replicas[1].lag),
        ("b:9 (raft)", Some(10))
    );
    assert_eq!((alone.exit_code(), alone.voters, alone.failures_tolerated), (0, 3, 1));
    let alone = report(vec![with(1, "leader", 100, serde_json::json!({"silent": [3]}))]);
    assert_eq!((alone.exit_code(), alone.failures_tolerated), (1, 0));
    assert_eq!(
        alone.problems,
        [
            "master c:9 (raft) does not respond: the leader has no contact with it",
            NO_FAILOVER
        ]
    );
}

#[test]
fn a_removed_master_counts_for_nothing() {
    let two = serde_json::json!({"voters": {"1": "a:9", "2": "b:9"}, "removed": [3]});
    let report = report(vec![
        with(1, "leader", 100, two.clone()),
        with(2, "follower", 100, two),
        replica(3, "follower", 100),
    ]);
    assert_eq!(
        (report.voters, report.failures_tolerated, report.exit_code()),
        (2, 0, 1)
    );
    assert_eq!(report.replicas[2].role, "removed");
    assert_eq!(report.problems, ["2 masters tolerate no more failures than 1: add one"]);
    assert_eq!(report.notes.len(), 1);
}

#[test]
fn replicas_that_differ_at_the_same_index_are_named() {
    let mut other = replica(2, "follower", 100);
    other.state_hash = Some(StateHash {
        applied_index: 100,
        hash: "cd".to_owned(),
    });
    let report = report(vec![replica(1, "leader", 100), other, replica(3, "follower", 99)]);
    assert_eq!(
        report.problems,
        ["masters a:1 and b:1 have diverged: their state differs at index 100"]
    );
}

#[test]
fn a_member_that_was_not_asked_counts_with_what_the_leader_relays() {
    let relayed = |round_trips: serde_json::Value| {
        let members = serde_json::json!([
            {"node_id": 2, "health": {"leader": 1, "sync_micros": 500_000, "round_trip_micros": round_trips}},
            {"node_id": 3, "health": null},
        ]);
        let leader = with(1, "leader", 100, serde_json::json!({"silent": []}));
        let relayed = serde_json::from_value(members).map_err(|error| error.to_string());
        Report::new(vec![leader], Ok(Fleet::default()), None, relayed)
    };
    let healthy = relayed(serde_json::json!({"1": 300_000, "3": 200}));
    assert_eq!((healthy.exit_code(), healthy.survives_leader_loss), (0, true));
    let lines = healthy.lines().join("\n");
    assert!(
        lines.contains("500 ms") && lines.contains("1: 300 ms, 3: 0.2 ms"),
        "{lines}"
    );

    let cut = relayed(serde_json::json!({"1": 300_000}));
    assert_eq!((cut.exit_code(), cut.failures_tolerated), (1, 0));
    let link = "master b:9 (raft) cannot reach master c:9 (raft) (no response yet)";
    assert_eq!(cut.problems, [NO_FAILOVER, link]);

    let unreadable = relayed(serde_json::json!("no map"));
    assert_eq!(unreadable.exit_code(), 1);
}

#[test]
fn each_group_of_findings_is_followed_by_its_entry_in_the_manual() {
    let finding = |node_id, topic, severity, text| serde_json::json!({"node_id": node_id, "topic": topic, "severity": severity, "text": text});
    let differing = "the members have different settings, and any of them may lead: --acls";
    let of_leader = [
        finding(1, "settings-differ-between-masters", "degraded", differing),
        finding(1, "backups-fail", "warning", "a"),
        finding(1, "backups-fail", "warning", "b"),
    ];
    let of_follower = [
        finding(2, "backups-fail", "warning", "b"),
        finding(2, "of-a-later-release", "warning", "c"),
    ];
    let report = report(vec![
        with(
            1,
            "leader",
            100,
            serde_json::json!({"findings": of_leader, "silent": [3]}),
        ),
        with(2, "follower", 100, serde_json::json!({"findings": of_follower})),
        absent("c:1"),
    ]);
    let findings = report.findings().join("\n").replace(FindingKind::PAGE, "");
    let expected = [
        "master a:1: the members have different settings, and any of them may lead: --acls",
        "  see #settings-differ-between-masters",
        "master c:1 does not respond: refused",
        "  see #a-master-is-down",
        NO_FAILOVER,
        "  see #no-failover-is-possible",
        "warning: a:1: a",
        "warning: a:1, b:1: b",
        "  see #backups-fail",
        "warning: b:1: c",
    ];
    assert_eq!(findings, expected.join("\n"));
}
