use std::net::Ipv4Addr;
use std::sync::Arc;

use super::*;

struct Cluster {
    directory: Directory,
    now: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster = Cluster {
            directory: Directory::default(),
            now: DAY,
        };
        cluster
            .apply(Change::SetAuthority(Arc::new(Authority {
                lifetime: 90 * DAY,
                ..Authority::default()
            })))
            .unwrap();
        cluster.add_token("agents", Role::Agent, None);
        cluster.add_token("masters", Role::Master, None);
        cluster
    }

    fn apply(&mut self, change: Change) -> Result<(), Denial> {
        self.now += 1;
        for record in self.directory.plan(&change, self.now)? {
            match change.removes() {
                true => self.directory.remove(&record),
                false => self.directory.insert(record),
            };
        }
        assert_eq!(self.directory.plan(&change, self.now), Ok(Vec::new()), "not idempotent");
        Ok(())
    }

    fn add_token(&mut self, digest: &str, role: Role, uses_left: Option<u32>) {
        self.apply(Change::AddToken(Token {
            digest: digest.into(),
            role,
            uses_left,
            lifetime: DAY,
            ..Token::default()
        }))
        .unwrap();
    }

    fn join(&mut self, digest: &str, id: &str, role: Role, host: u8) -> Result<(), Denial> {
        let identities = vec![Identity::of_machine(id.into(), role, Ipv4Addr::new(10, 0, 0, host))];
        self.apply(Change::Join {
            digest: digest.into(),
            identities,
            replaces: Vec::new(),
            node_id_min: 4,
        })
    }

    fn end(&mut self, id: &str, cause: Cause) {
        let before = self.directory.revocations();
        self.apply(Change::End(vec![id.into()], cause)).unwrap();
        assert_ne!(self.directory.revocations(), before);
    }
}

#[test]
fn each_unusable_token_has_its_own_error_and_a_repeated_join_needs_none() {
    let mut cluster = Cluster::new();
    cluster.add_token("once", Role::Agent, Some(1));
    assert_eq!(cluster.join("once", "a1", Role::Agent, 1), Ok(()));
    assert_eq!(cluster.join("once", "a2", Role::Agent, 2), Err(Denial::UsedToken));
    assert_eq!(cluster.join("guess", "a2", Role::Agent, 2), Err(Denial::UnknownToken));
    cluster.apply(Change::RevokeToken("masters".into())).unwrap();
    assert_eq!(cluster.join("masters", "a2", Role::Agent, 2), Err(Denial::RevokedToken));
    cluster.now += DAY;
    assert_eq!(cluster.join("agents", "a2", Role::Agent, 2), Err(Denial::ExpiredToken));
    assert_eq!(cluster.join("once", "a1", Role::Agent, 1), Ok(()));
}

#[test]
fn an_agents_token_yields_no_other_role_and_no_other_address() {
    let mut cluster = Cluster::new();
    for role in [Role::Master, Role::Operator, Role::Manager, Role::Monitor] {
        assert!(matches!(
            cluster.join("agents", "a1", role, 1),
            Err(Denial::Forbidden(_))
        ));
    }
    cluster.join("agents", "a1", Role::Agent, 1).unwrap();
    assert_eq!(
        cluster.join("agents", "a2", Role::Agent, 1),
        Err(Denial::AddressInUse("agent@10.0.0.1".into()))
    );
    cluster.join("masters", "b1", Role::Master, 2).unwrap();
    cluster.end("b1", Cause::Replaced);
    assert!(matches!(
        cluster.join("agents", "a2", Role::Agent, 2),
        Err(Denial::Forbidden(_))
    ));
}

#[test]
fn a_machine_returns_only_with_a_later_token_but_a_gone_ones_address_is_free() {
    let mut cluster = Cluster::new();
    cluster.join("agents", "a1", Role::Agent, 1).unwrap();
    cluster.end("a1", Cause::Gone);
    assert_eq!(cluster.join("agents", "a1", Role::Agent, 1), Err(Denial::Gone));
    assert_eq!(cluster.join("agents", "a2", Role::Agent, 1), Ok(()));
    cluster.end("a2", Cause::Revoked);
    assert_eq!(cluster.join("agents", "a3", Role::Agent, 1), Err(Denial::Revoked));
    cluster.add_token("later", Role::Agent, None);
    assert_eq!(
        cluster.join("later", "a2", Role::Agent, 1),
        Err(Denial::NeedsNewKey("agent".into()))
    );
    assert_eq!(cluster.join("later", "a3", Role::Agent, 1), Ok(()));
}

#[test]
fn revocations_outlast_their_certificates_and_node_ids_are_never_reused() {
    let mut cluster = Cluster::new();
    for (id, role, host) in [("a1", Role::Agent, 1), ("b1", Role::Master, 2), ("b2", Role::Master, 3)] {
        cluster.join("masters", id, role, host).unwrap();
        cluster.end(id, Cause::Revoked);
    }
    for (days, expected) in [(7, (2, 3)), (83, (0, 3)), (2, (0, 2))] {
        cluster.now += days * DAY;
        cluster.apply(Change::Prune).unwrap();
        assert_eq!(
            (cluster.directory.tokens().len(), cluster.directory.identities().len()),
            expected
        );
    }
    assert_eq!(cluster.directory.next_node_id(), 6);
}

#[test]
fn a_grant_holds_for_one_agent_one_password_and_its_own_expiry() {
    let secrets = Secrets::default();
    let grant = secrets.grant("ops", "Basic old", "a1", 0);
    let verify = |grant: &str, agent, header: &str| secrets.verify_grant(grant, agent, |_| vec![header.to_owned()]);
    assert_eq!(verify(&grant, "a1", "Basic old"), Some(("ops".into(), 60 * SECOND)));
    assert_eq!(verify(&grant, "a2", "Basic old"), None);
    assert_eq!(verify(&grant, "a1", "Basic new"), None);
    assert_eq!(verify(&grant.replacen(".6", ".9", 1), "a1", "Basic old"), None);
}

#[test]
fn a_token_survives_line_breaks_and_every_typo_is_noticed() {
    let trust = Trust {
        roots: vec!["root".into()],
        masters: vec!["10.0.0.1:5050".into()],
        ..Trust::default()
    };
    let text = JoinToken::new(Role::Agent, &trust, [7; 16]).to_text();
    let token = JoinToken::parse(&format!(" {}\r\n{}\n", &text[..50], &text[50..])).unwrap();
    assert_eq!(token.pinned_root(&trust), Some(&trust.roots[0]));
    assert_eq!(
        token.pinned_root(&Trust {
            roots: vec!["root, and another".into()],
            ..trust
        }),
        None
    );
    for at in 0..text.len() {
        let other = if &text[at..=at] == "A" { "B" } else { "A" };
        assert!(JoinToken::parse(&text[..at]).is_err());
        assert!(JoinToken::parse(&format!("{}{other}{}", &text[..at], &text[at + 1..])).is_err());
    }
}

#[test]
fn commands_reach_the_masters_either_by_their_common_name_or_by_their_addresses() {
    for (address, expected) in [(None, "all:5050"), (Some(Ipv4Addr::LOCALHOST), "m1:5050,m2:5050")] {
        let bundle = Bundle {
            identity: Identity {
                role: Role::Operator,
                address,
                ..Identity::default()
            },
            certificates: Some(Certificates::default()),
            masters: ["all:5050", "m1:5050", "m2:5050"].map(str::to_owned).into(),
            names: vec!["all".into()],
            ..Bundle::default()
        };
        assert!(
            bundle
                .files()
                .pop()
                .unwrap()
                .1
                .contains(&format!("master = {expected:?}"))
        );
    }
}

fn host(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, number)
}

impl Cluster {
    fn arrival(&self, id: &str, role: Role, number: u8, replaces: &[Replacement]) -> Arrival {
        let known = self.directory.identity(id);
        Arrival {
            identities: vec![Identity::of_machine(id.into(), role, host(number))],
            from: known.and_then(|it| it.address),
            machine: known.map_or_else(|| id.to_owned(), |it| self.directory.placement(it).machine),
            replaces: replaces.to_vec(),
            ..Arrival::default()
        }
    }

    fn enroll(&mut self, digest: &str, id: &str, role: Role, number: u8) -> Result<(), Denial> {
        self.apply(Change::Enroll(digest.into(), self.arrival(id, role, number, &[])))
    }

    fn relocate(&mut self, id: &str, number: u8, replaces: &[Replacement]) -> Result<(), Denial> {
        let role = self.directory.identity(id).unwrap().role.clone();
        self.apply(Change::Move(self.arrival(id, role, number, replaces)))
    }

    fn rejected(&self) -> String {
        Vec::from_iter(self.directory.rejected_units()).join(" ")
    }
}

#[test]
fn agents_swap_their_addresses_and_their_earlier_certificates_are_rejected() {
    let mut cluster = Cluster::new();
    cluster.enroll("agents", "a1", Role::Agent, 1).unwrap();
    // From before cluster version 17.
    cluster.join("agents", "a2", Role::Agent, 2).unwrap();
    assert_eq!(
        cluster.relocate("a1", 2, &[]),
        Err(Denial::AddressInUse("agent@10.0.0.2".into()))
    );
    let mut states = std::collections::BTreeSet::from([cluster.directory.revocations()]);
    cluster
        .relocate("a1", 2, &[Replacement::new("a2", Some(Vec::new()))])
        .unwrap();
    assert!(cluster.rejected() == "a1 a2" && states.insert(cluster.directory.revocations()));
    cluster.relocate("a2", 1, &[]).unwrap();
    assert!(cluster.rejected() == "a1 a2" && states.insert(cluster.directory.revocations()));
    let at_first = cluster.directory.agent_at(host(1)).unwrap();
    assert_eq!((&*at_first.id, &*at_first.principal), ("a2", "agent@10.0.0.1"));
    assert_eq!(cluster.directory.placement(at_first).unit(), "a2.1");
    cluster.end("a2", Cause::Revoked);
    assert_eq!(cluster.rejected(), "a1 a2 a2.1");
}

#[test]
fn a_move_revives_only_an_absent_agent_and_only_once() {
    let mut cluster = Cluster::new();
    for (id, number) in [("a1", 1), ("a2", 2), ("a3", 3), ("a4", 4)] {
        cluster.enroll("agents", id, Role::Agent, number).unwrap();
    }
    let stale = Change::Move(cluster.arrival("a1", Role::Agent, 9, &[]));
    cluster.relocate("a1", 2, &[Replacement::new("a2", None)]).unwrap();
    assert!(matches!(cluster.apply(stale), Err(Denial::Pending(_))));
    cluster
        .relocate("a1", 3, &[Replacement::new("a3", Some(Vec::new()))])
        .unwrap();
    cluster.apply(Change::End(vec!["a3".into()], Cause::Revoked)).unwrap();
    cluster.end("a4", Cause::Gone);
    let outcomes = ["a2", "a3", "a4"].map(|id| cluster.relocate(id, 9, &[]));
    assert_eq!(
        outcomes,
        [Err(Denial::Revoked), Err(Denial::Revoked), Err(Denial::Gone)]
    );
}

#[test]
fn the_former_address_of_a_master_is_remembered() {
    let mut cluster = Cluster::new();
    cluster.enroll("masters", "b1", Role::Master, 1).unwrap();
    for number in [2, 1, 3] {
        cluster.relocate("b1", number, &[]).unwrap();
    }
    cluster.now += 1000 * DAY;
    cluster.apply(Change::Forget).unwrap();
    assert_eq!(
        [1, 2, 3, 4].map(|it| cluster.directory.has_had_master(host(it))),
        [true, true, true, false]
    );
    assert!(!cluster.directory.rejected_units().contains("b1"));
}

#[test]
fn a_revocation_lasts_as_long_as_a_token_that_it_bars() {
    let mut cluster = Cluster::new();
    let year = Token {
        digest: "year".into(),
        lifetime: 365 * DAY,
        ..Token::default()
    };
    cluster.apply(Change::AddToken(year)).unwrap();
    for (id, number, cause) in [("a1", 1, Cause::Revoked), ("a2", 2, Cause::Gone)] {
        cluster.enroll("year", id, Role::Agent, number).unwrap();
        cluster.end(id, cause);
    }
    cluster.now += 364 * DAY;
    cluster.apply(Change::Forget).unwrap();
    assert_eq!(cluster.rejected(), "a1");
    assert_eq!(cluster.enroll("year", "a3", Role::Agent, 1), Err(Denial::Revoked));
    cluster.now += 9 * DAY;
    cluster.apply(Change::Forget).unwrap();
    assert_eq!(cluster.directory.records().count(), 1, "only the authority is left");
}

#[test]
fn a_machine_expires_once_it_is_neither_seen_nor_expected() {
    let mut cluster = Cluster::new();
    for (id, number) in [("a1", 1), ("a2", 2), ("a3", 3)] {
        cluster.enroll("agents", id, Role::Agent, number).unwrap();
    }
    cluster.join("agents", "a4", Role::Agent, 4).unwrap();
    let vanished = |cluster: &Cluster| {
        cluster
            .directory
            .vanished(cluster.now, |it| it.id == "a3")
            .unwrap()
            .join(" ")
    };
    cluster.now += 96 * DAY;
    cluster.apply(Change::Seen("a2".into())).unwrap();
    assert_eq!(vanished(&cluster), "");
    cluster.now += 2 * DAY;
    // Nothing says yet when an identity of release 0.6.0 was last seen.
    assert_eq!(vanished(&cluster), "a1");
    cluster.apply(Change::Normalize).unwrap();
    cluster.now += 98 * DAY;
    assert_eq!(vanished(&cluster), "a1 a2 a4");
}

#[test]
fn a_corrected_clock_ends_postdated_tokens_and_lets_new_ones_follow_a_revocation() {
    let mut cluster = Cluster::new();
    cluster.now += 30 * DAY;
    cluster.add_token("early", Role::Agent, None);
    cluster.enroll("early", "a1", Role::Agent, 1).unwrap();
    cluster.end("a1", Cause::Revoked);
    cluster.now -= 30 * DAY;
    cluster.apply(Change::Normalize).unwrap();
    assert_eq!(cluster.enroll("early", "a2", Role::Agent, 2), Err(Denial::ExpiredToken));
    assert_eq!(cluster.enroll("agents", "a2", Role::Agent, 1), Err(Denial::Revoked));
    cluster.add_token("later", Role::Agent, None);
    assert_eq!(cluster.enroll("later", "a2", Role::Agent, 1), Ok(()));
}

#[test]
fn a_seed_or_a_password_proves_an_identity_and_a_voucher_only_its_data() {
    let (mut cluster, secrets) = (Cluster::new(), Secrets::default());
    let of_seed = Claim {
        seed: "7".repeat(32),
        ..Claim::default()
    };
    let id = of_seed.seed_id().unwrap();
    cluster.enroll("agents", &id, Role::Agent, 1).unwrap();
    let bundle = Bundle::new(
        cluster.directory.authority().unwrap(),
        &secrets,
        cluster.directory.identity(&id).unwrap(),
    );
    cluster.relocate(&id, 2, &[]).unwrap();
    let of_password = Claim {
        identity: Some(bundle.identity),
        secret: bundle.secret,
        ..Claim::default()
    };
    let of_disk = Claim {
        voucher: bundle.voucher,
        ..Claim::default()
    };
    let edited = |claim: &Claim, edit: fn(&mut Claim)| {
        let mut claim = claim.clone();
        edit(&mut claim);
        claim
    };
    for (claim, expected) in [
        (edited(&of_seed, |it| it.role = Role::Master), (false, false)),
        (edited(&of_password, |it| it.secret.clear()), (false, false)),
        (
            edited(&of_disk, |it| it.voucher.as_mut().unwrap().proof.clear()),
            (false, false),
        ),
        (of_seed, (true, false)),
        (of_password, (true, false)),
        (of_disk, (false, true)),
    ] {
        let directory = &cluster.directory;
        let found = (
            directory.holder_of(&secrets, &claim),
            directory.predecessor_of(&secrets, &claim),
        );
        assert_eq!((found.0.is_some(), found.1.is_some()), expected);
    }
}
