use super::Origin::{Configured, Redirect, Remembered};
use super::*;

/// Node `n` runs on the host `mn`.
fn statement(lineage: &str, voters: &[u8]) -> Statement {
    let voters = Vec::from_iter(voters.iter().map(|n| format!("{n} m{n}:5050 192.0.2.{n}:5050")));
    Statement::parse(lineage, &voters.join(", "))
}

/// Cluster `a`, in which node 4 has replaced node 1.
fn membership() -> Membership {
    let mut membership = Membership::default();
    for voters in [[1, 2, 3], [2, 3, 4]] {
        membership
            .accept(statement("a", &voters), "m2:5050", Configured, false)
            .unwrap();
    }
    membership
}

#[test]
fn only_the_own_cluster_its_restore_or_one_rebuilt_in_its_place_is_followed() {
    for (lineage, voters, endpoint, origin, is_followed) in [
        ("a", &[5, 6, 7][..], "m4:5050", Remembered, true),
        ("b a", &[1], "m1:5050", Configured, false),
        ("b a", &[4], "m4:5050", Remembered, false),
        ("b a", &[3, 4], "m4:5050", Remembered, true),
        ("b", &[1, 2, 3], "m1:5050", Configured, false),
        ("b", &[1], "m1:5050", Configured, false),
        ("b", &[2], "m2:5050", Configured, false),
        ("b c", &[1, 2, 9], "m2:5050", Configured, false),
        ("b", &[2, 3, 4], "m4:5050", Remembered, false),
        ("b", &[2, 3, 4], "m2:5050", Configured, true),
        ("", &[], "m2:5050", Configured, true),
        ("", &[], "m4:5050", Redirect, true),
        ("", &[], "m4:5050", Remembered, false),
        ("", &[], "192.0.2.1:5050", Configured, false),
    ] {
        let mut known = membership();
        let outcome = known.accept(statement(lineage, voters), endpoint, origin, false);
        assert_eq!(
            outcome.is_ok(),
            is_followed,
            "{lineage:?} {voters:?} at {endpoint}: {outcome:?}"
        );
        assert!(is_followed || known == membership());
    }
}

#[test]
fn a_repeated_restore_is_followed_also_after_a_restart() {
    let mut known = membership();
    for lineage in ["b a", "c a", "d c", "e b"] {
        known
            .accept(statement(lineage, &[7]), "m4:5050", Remembered, true)
            .unwrap();
        assert_eq!(Membership::parse(&known.to_string()), Some(known.clone()));
    }
}

#[test]
fn no_cluster_is_followed_again_that_a_restore_has_replaced() {
    let mut restarted = membership();
    restarted
        .accept(statement("b a", &[2]), "m2:5050", Configured, true)
        .unwrap();
    let restarted = Membership::parse(&restarted.to_string()).unwrap();
    for mut known in [restarted, Membership::of(&["b".into(), "a".into()])] {
        for endpoint in ["m2:5050", "m3:5050"] {
            let outcome = known.accept(statement("a", &[2, 3, 4]), endpoint, Configured, true);
            assert!(matches!(outcome, Err(Stranger::Replaced { .. })), "{outcome:?}");
        }
    }
}

#[test]
fn a_client_of_release_0_6_0_may_have_returned_to_the_replaced_cluster() {
    let mut known = Membership::parse("cluster: b a\nvoters: 2 m2:5050 192.0.2.2:5050\nretired: \n").unwrap();
    known
        .accept(statement("a", &[2]), "m2:5050", Configured, false)
        .unwrap();
    assert_eq!(Membership::parse(&known.to_string()).unwrap().cluster_id(), Some("a"));
}

#[test]
fn an_address_that_the_responding_master_does_not_know_is_kept() {
    let mut known = membership();
    for voters in ["2 m2:5050 192.0.2.2:5050, 3, 4", ""] {
        known
            .accept(Statement::parse("a", voters), "m2:5050", Configured, false)
            .unwrap();
        assert_eq!(known, membership());
    }
}

#[test]
fn other_ports_move_with_the_masters() {
    for (servers, expected) in [
        ("m1:2181,192.0.2.2:2181,m3:2181", "192.0.2.2:2181,m3:2181,m4:2181"),
        ("192.0.2.1:2281", "m2:2281,m3:2281,m4:2281"),
        ("balancer:3181", "balancer:3181"),
    ] {
        let servers = Vec::from_iter(servers.split(',').map(str::to_owned));
        assert_eq!(membership().relocate(&servers).join(","), expected);
    }
}
