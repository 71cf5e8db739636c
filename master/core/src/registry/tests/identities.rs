//! Where identities meet snapshots, gone agents and frameworks.

use enrollment::{Change, Identity, Role};

use crate::command::{MarkAgentGone, MarkAgentUnreachable, SubscribeFramework, UpdateEnrollment};
use crate::fixture::{Fixture, agent_facts, framework_info, raise_version};
use crate::machine::Outcome;
use crate::registry::pid::ip_in;
use crate::version::ENROLLMENT;
use crate::{Encoded, Registry, Timestamp};

fn fixture_with(identity: Identity) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(raise_version(ENROLLMENT.since));
    fixture.apply(UpdateEnrollment {
        change: Change::Put(identity),
        now: Timestamp(1),
    });
    fixture
}

#[test]
fn a_gone_agent_ends_its_machines_identity_but_not_that_of_a_later_machine() {
    for (enrolled_at, stays) in [(1, false), (u64::MAX, true)] {
        let mut identity = Identity::of_machine("a1".into(), Role::Agent, ip_in(&agent_facts(1).pid).parse().unwrap());
        identity.enrolled_at = enrolled_at;
        let mut fixture = fixture_with(identity);
        let agent_id = fixture.agent(1);
        fixture.apply(MarkAgentUnreachable {
            agent_id: agent_id.clone(),
            since: Timestamp(2),
        });
        fixture.apply(MarkAgentGone { agent_id });
        let mut bytes = Vec::new();
        fixture.registry.write_to(&mut bytes).unwrap();
        let read = Registry::read_from(&mut &bytes[..]).unwrap();
        assert_eq!(read.state_hash(), fixture.registry.state_hash());
        assert_eq!(read.enrollment().identity("a1").unwrap().is_live(), stays);
    }
}

#[test]
fn a_kubernetes_identity_takes_over_only_its_own_framework_from_the_manager() {
    let mut identity = Identity::default();
    (identity.principal, identity.role) = ("kubernetes/prod".into(), Role::Nodes { roles: Vec::new() });
    for (name, former, is_allowed) in [
        ("kubernetes-prod", "kubernetes-manager", true),
        ("kubernetes-test", "kubernetes-manager", false),
        ("kubernetes-prod", "marathon", false),
    ] {
        let (mut fixture, mut info) = (fixture_with(identity.clone()), framework_info(&[]));
        (info.id, info.name, info.principal) = (Some("f".into()), name.into(), Some(former.into()));
        fixture.apply(SubscribeFramework {
            info: Encoded::new(&info),
        });
        (info.name, info.principal) = ("kubernetes-prod".into(), Some(identity.principal.clone()));
        let outcome = fixture
            .apply(SubscribeFramework {
                info: Encoded::new(&info),
            })
            .outcome;
        assert_eq!(
            matches!(outcome, Outcome::FrameworkSubscribed { .. }),
            is_allowed,
            "{name} of {former}"
        );
    }
}
