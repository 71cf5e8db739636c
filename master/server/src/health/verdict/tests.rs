use super::super::report::Certificates;
use super::*;

/// Voters 1 to `count` with the slowest supported links and disks; 1 leads.
fn cluster(count: u64) -> Vec<Member> {
    let member = |node_id| Member {
        health: Some(Report {
            sync_micros: Some(500_000),
            round_trip_micros: (1..=count)
                .filter(|id| *id != node_id)
                .map(|id| (id, 300_000))
                .collect(),
            leader: Some(1),
            ..Report::default()
        }),
        ..Member::new(node_id, format!("master {node_id}"), true)
    };
    (1..=count).map(member).collect()
}

fn health(members: &mut [Member], node_id: u64) -> &mut Report {
    members[node_id as usize - 1].health.as_mut().unwrap()
}

/// One direction only.
fn cut(members: &mut [Member], from: u64, to: u64) {
    health(members, from).round_trip_micros.remove(&to);
    health(members, from).unreachable.insert(to, "timed out".to_owned());
}

fn expired(port: Port) -> Certificates {
    Certificates {
        defects: vec!["expired".to_owned()],
        ..Certificates::new(port)
    }
}

/// Healthy, survives losing the leader, failure tolerance.
fn summary(members: &[Member]) -> (bool, bool, usize) {
    let verdict = assess(Some(1), members);
    (
        verdict.is_healthy,
        verdict.survives_leader_loss,
        verdict.failure_tolerance,
    )
}

fn texts_about_members(members: &[Member]) -> Vec<String> {
    let findings = assess(Some(1), members).findings.into_iter();
    findings.filter(|it| it.node_id.is_some()).map(|it| it.text).collect()
}

#[test]
fn slow_links_and_disks_are_healthy() {
    assert_eq!(summary(&cluster(3)), (true, true, 1));
    assert_eq!(summary(&cluster(5)), (true, true, 2));
    assert_eq!(assess(Some(1), &cluster(5)).findings, []);
}

#[test]
fn a_single_master_is_healthy_and_an_even_number_is_not() {
    let mut single = cluster(1);
    assert_eq!(summary(&single), (true, false, 0));
    health(&mut single, 1).certificates.push(expired(Port::Raft));
    assert_eq!(summary(&single), (true, false, 0));
    assert_eq!(texts_about_members(&single), ["master 1, Raft port: expired"]);
    assert_eq!(summary(&cluster(2)), (false, false, 0));
    assert_eq!(summary(&cluster(4)), (false, true, 1));
}

#[test]
fn each_obstacle_is_named_and_costs_one_failure() {
    type Fault = fn(&mut [Member]);
    let cases: [(Fault, &str); 8] = [
        (|it| it[2].failure = Some("is off".to_owned()), "master 3 is off"),
        (|it| it[2].disk_full = true, "the disk of master 3 is full"),
        (
            |it| health(it, 3).sync_micros = Some(4_000_000),
            "the disk of master 3 hangs: a sync takes 4 s",
        ),
        (|it| it[2].leaderless = true, "master 3 has no contact with the leader"),
        (
            |it| health(it, 3).leader = None,
            "master 3 has no contact with the leader",
        ),
        (|it| it[2].lag = Some(20_000), "master 3 is 20,000 log entries behind"),
        (
            |it| health(it, 3).certificates.push(expired(Port::Raft)),
            "master 3, Raft port: expired",
        ),
        (
            |it| health(it, 3).certificates.push(expired(Port::Api)),
            "master 3, HTTP port: expired",
        ),
    ];
    for (fault, expected) in cases {
        for (count, left) in [(3, (false, false, 0)), (5, (false, true, 1))] {
            let mut members = cluster(count);
            fault(&mut members);
            assert_eq!(texts_about_members(&members), [expected]);
            assert_eq!(summary(&members), left, "{expected}");
        }
    }
}

#[test]
fn a_restarted_member_counts_only_once_it_has_reached_the_others() {
    let mut members = cluster(3);
    health(&mut members, 3).round_trip_micros.clear();
    cut(&mut members, 1, 3);
    assert_eq!(summary(&members), (false, false, 0));
    assert_eq!(
        texts_about_members(&members),
        ["master 3 reaches no other master: neither master 1 (no response yet) nor master 2 (no response yet)"]
    );
}

#[test]
fn followers_that_cannot_reach_each_other_cannot_replace_the_leader() {
    let mut members = cluster(3);
    cut(&mut members, 2, 3);
    let verdict = assess(Some(1), &members);
    assert_eq!((verdict.working, verdict.findings[0].kind), (3, Kind::NoFailover));
    assert_eq!(summary(&members), (false, false, 0));
    assert_eq!(
        texts_about_members(&members),
        ["master 2 cannot reach master 3 (timed out)"]
    );

    // Of five, 4 or 5 still reaches a majority after any two failures.
    let mut members = cluster(5);
    cut(&mut members, 2, 3);
    assert_eq!(summary(&members), (false, true, 2));
    // Two sites of two followers, joined only by the leader.
    for (from, to) in [(2, 4), (3, 5), (4, 5)] {
        cut(&mut members, from, to);
    }
    assert_eq!(summary(&members), (false, false, 0));
}

#[test]
fn a_leader_with_a_defect_can_still_be_replaced() {
    let mut members = cluster(3);
    health(&mut members, 1).certificates.push(expired(Port::Raft));
    assert_eq!(summary(&members), (false, true, 0));
}

#[test]
fn members_of_an_earlier_release_are_healthy_unless_others_cannot_reach_them() {
    let mut members = cluster(3);
    for old in [0, 2] {
        members[old].health = None;
        assert_eq!(summary(&members), (true, true, 1));
    }
    cut(&mut members, 2, 3);
    assert_eq!(summary(&members), (false, false, 0));
}

#[test]
fn warnings_and_a_learner_that_does_not_run_degrade_nothing() {
    let mut members = cluster(3);
    health(&mut members, 2).certificates.push(Certificates {
        expiring: vec!["expires".to_owned()],
        reload_error: Some("rejected".to_owned()),
        ..Certificates::new(Port::Raft)
    });
    members.push(Member {
        failure: Some("is off".to_owned()),
        ..Member::new(4, "master 4".to_owned(), false)
    });
    assert_eq!(summary(&members), (true, true, 1));
    assert_eq!(texts_about_members(&members).len(), 3);
}

#[test]
fn without_a_leader_nothing_is_healthy() {
    for members in [cluster(3), Vec::new()] {
        let verdict = assess(None, &members);
        assert!(!verdict.is_healthy && !verdict.survives_leader_loss);
    }
}
