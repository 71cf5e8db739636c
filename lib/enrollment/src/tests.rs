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
            match change {
                Change::Prune => self.directory.remove(&record),
                _ => self.directory.insert(record),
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
