//! The commands since cluster version 9: settings, pruning, resource providers and relay sessions.

use proptest::prelude::*;
use proto::internal::update_slave_message::{ResourceProvider, ResourceProviders};
use proto::v1::offer::{Operation, operation};
use proto::v1::resource::disk_info::{Source, source};
use proto::v1::{OperationState, Resource, ResourceProviderId, ResourceProviderInfo, Uuid, resource};

use super::restoration::restored;
use crate::command::{AcceptRelayed, PruneAgents, SubscribeRelayed, UpdateProviders, UpdateSettings};
use crate::command::{
    AdmitAgent, ApplyOperation, MarkAgentGone, MarkAgentUnreachable, SubscribeFramework, UpdateOperationStatus,
};
use crate::encoded::Encoded;
use crate::fixture::{
    Fixture, allocated, dynamic, launch, operation_status, raise_version, reserve, scalar, task_info, understanding,
    uuid_of,
};
use crate::ids::AgentId;
use crate::machine::CommandKind;
use crate::registry::{AcceptStep, Claim, ClusterSettings, HistoryLimits, LocalDomain, Registry, RelaySession};
use crate::timestamp::Timestamp;
use crate::version::{RELAY_SESSIONS, RESOURCE_PROVIDERS};

fn provider_id() -> Option<ResourceProviderId> {
    Some(ResourceProviderId { value: "p".to_owned() })
}

fn disk(base: Resource, kind: source::Type) -> Resource {
    let source = Source {
        r#type: kind.into(),
        id: (kind == source::Type::Mount).then(|| "d".to_owned()),
        profile: Some("fast".to_owned()),
        ..Source::default()
    };
    Resource {
        provider_id: provider_id(),
        disk: Some(resource::DiskInfo {
            source: Some(source),
            ..Default::default()
        }),
        ..base
    }
}

fn raw() -> Resource {
    disk(scalar("disk", 64.0), source::Type::Raw)
}

fn mount() -> Resource {
    disk(scalar("disk", 64.0), source::Type::Mount)
}

/// `None`: the provider is away.
fn report(agent_id: &AgentId, resources: Option<Vec<Resource>>) -> UpdateProviders {
    let provider = resources.map(|total_resources| ResourceProvider {
        info: Some(ResourceProviderInfo {
            id: provider_id(),
            ..Default::default()
        }),
        total_resources,
        resource_version_uuid: Uuid {
            value: uuid_of(1).to_vec().into(),
        },
        ..Default::default()
    });
    let providers = Vec::from_iter(provider);
    UpdateProviders {
        agent_id: agent_id.clone(),
        providers: Encoded::new(&ResourceProviders { providers }),
    }
}

fn settings(size: usize) -> UpdateSettings {
    UpdateSettings {
        settings: ClusterSettings {
            local_domain: Some(LocalDomain::new("east", "a", false)),
            limits: HistoryLimits {
                completed_frameworks: size,
                completed_tasks: size,
                unreachable_tasks: size,
                agents: size,
            },
        },
    }
}

/// With the agent `c-S0`, whose provider has a RAW and a MOUNT disk, and the framework `c-0000`.
fn fixture() -> (Fixture, AgentId) {
    let mut fixture = Fixture::new();
    fixture.apply(raise_version(RESOURCE_PROVIDERS.since));
    fixture.framework(&[]);
    fixture.apply(AdmitAgent {
        facts: understanding(0),
        replaces: None,
    });
    let agent_id = AgentId::from("c-S0");
    fixture.apply(report(&agent_id, Some(vec![raw(), mount()])));
    (fixture, agent_id)
}

fn reread(registry: &Registry) -> Registry {
    let mut bytes = Vec::new();
    registry.write_to(&mut bytes).unwrap();
    Registry::read_from(&mut &bytes[..]).unwrap()
}

#[test]
fn settings_and_providers_survive_a_snapshot_and_settings_a_restore() {
    let (mut fixture, agent_id) = fixture();
    fixture.apply(settings(3));
    let read = reread(&fixture.registry);
    assert_eq!(read.state_hash(), fixture.registry.state_hash());
    assert_eq!(read.provider(&agent_id, "p").map(|it| it.version), Some(uuid_of(1)));
    assert_eq!(
        restored(&fixture).registry.local_domain().map(|it| &*it.region),
        Some("east")
    );
}

#[test]
fn the_log_decides_takeovers_and_keeps_the_progress_of_a_session() {
    let (mut fixture, agent_id) = fixture();
    fixture.apply(raise_version(RELAY_SESSIONS.since));
    let id = "c-0000".into();
    let subscribe = |fixture: &mut Fixture, name: &str, relayed: Option<(u64, &str, Claim)>| {
        let mut info = fixture.registry.framework(&id).unwrap().info.message().as_ref().clone();
        info.name = name.to_owned();
        let command = SubscribeFramework {
            info: Encoded::new(&info),
        };
        if let Some((session, driver, claim)) = relayed {
            let session = RelaySession::new(session, Some(driver.to_owned()));
            fixture.apply(SubscribeRelayed {
                subscribe: command,
                session,
                claim,
            });
        } else {
            fixture.apply(command);
        }
        fixture.registry = reread(&fixture.registry);
        fixture.registry.framework(&id).unwrap().info.name == name
    };
    assert!(subscribe(&mut fixture, "first", Some((1, "a", Claim::Resumption))));
    let (step, tasks) = (AcceptStep::first(1, 7), vec![task_info(&agent_id, "t", 1.0)]);
    let command = Box::new(launch(&id, &agent_id, tasks).into());
    fixture.apply(AcceptRelayed {
        framework_id: id.clone(),
        step,
        operation: command,
    });
    assert!(subscribe(&mut fixture, "resumed", Some((1, "a", Claim::Resumption))));
    assert!(fixture.registry.task(&id, &"t".into()).is_some());
    assert_eq!(fixture.registry.last_accept_step(&id), Some(step));
    for (relayed, wins) in [
        (Some((2, "b", Claim::Takeover)), true),
        (Some((1, "a", Claim::Resumption)), false),
        (Some((3, "a", Claim::Return)), false),
        (Some((4, "b", Claim::Return)), true),
        (None, true),
        (Some((4, "b", Claim::Resumption)), false),
    ] {
        assert_eq!(
            subscribe(&mut fixture, &format!("{relayed:?}"), relayed),
            wins,
            "{relayed:?}"
        );
    }
}

#[test]
fn absent_agents_are_forgotten_by_age_and_by_count() {
    let (mut fixture, _) = fixture();
    let agents = [1, 2, 3, 4].map(|number| fixture.agent(number));
    for (agent_id, since) in agents.iter().cloned().zip([10, 20, 30].map(Timestamp)) {
        fixture.apply(MarkAgentUnreachable { agent_id, since });
    }
    fixture.apply(MarkAgentGone {
        agent_id: agents[3].clone(),
    });
    let left = |it: &Fixture| {
        agents
            .each_ref()
            .map(|id| it.registry.unreachable_agent(id).is_some() || it.registry.gone_agent(id).is_some())
    };
    fixture.apply(PruneAgents { before: Timestamp(20) });
    assert_eq!(left(&fixture), [false, true, true, true]);
    fixture.apply(settings(1));
    assert_eq!(left(&fixture), [false, false, true, true]);
    fixture.apply(PruneAgents {
        before: Timestamp(u64::MAX),
    });
    assert_eq!(left(&fixture), [false; 4]);
}

#[derive(Clone, Debug)]
enum Step {
    Released(CommandKind),
    Extended(CommandKind),
}

fn provider_command() -> impl Strategy<Value = CommandKind> {
    let (agent_id, framework_id) = (|| AgentId::from("c-S0"), || "c-0000".into());
    let reserved = disk(dynamic("disk", 64.0, "web"), source::Type::Mount);
    let create = Operation {
        r#type: Some(operation::Type::CreateDisk.into()),
        create_disk: Some(operation::CreateDisk {
            source: raw(),
            target_type: source::Type::Mount.into(),
            target_profile: None,
        }),
        ..Operation::default()
    };
    let destroy = Operation {
        r#type: Some(operation::Type::DestroyDisk.into()),
        destroy_disk: Some(operation::DestroyDisk { source: mount() }),
        ..Operation::default()
    };
    let infos = vec![
        create,
        destroy,
        reserve(vec![reserved.clone()], false),
        reserve(vec![reserved], true),
    ];
    let apply = (prop::sample::select(infos), 0_u8..6).prop_map(move |(info, uuid)| {
        CommandKind::from(ApplyOperation {
            agent_id: agent_id(),
            framework_id: Some(framework_id()),
            operation: Encoded::new(&info),
            uuid: uuid_of(uuid),
        })
    });
    let states = vec![OperationState::OperationFinished, OperationState::OperationFailed];
    let end = (0_u8..6, prop::sample::select(states), any::<bool>()).prop_map(move |(uuid, state, is_raw)| {
        let mut update = operation_status(&agent_id(), uuid, state, Some(1));
        update.status.converted_resources = vec![if is_raw { raw() } else { mount() }];
        CommandKind::from(UpdateOperationStatus {
            agent_id: agent_id(),
            update: Encoded::new(&update),
        })
    });
    let mut task = task_info(&agent_id(), "t0", 0.5);
    task.resources.push(disk(allocated("disk", 64.0), source::Type::Mount));
    prop_oneof![3 => apply, 3 => end, 1 => Just(launch(&framework_id(), &agent_id(), vec![task]).into())]
}

fn step() -> impl Strategy<Value = Step> {
    let disks = prop::option::of(prop::sample::subsequence(vec![raw(), mount()], 0..=2));
    prop_oneof![
        8 => super::random::command().prop_map(|it| Step::Released(it.kind)),
        6 => provider_command().prop_map(Step::Released),
        2 => disks.prop_map(|disks| Step::Extended(report(&"c-S0".into(), disks).into())),
        1 => (0_usize..3).prop_map(|size| Step::Extended(settings(size).into())),
        1 => any::<bool>().prop_map(|all| Step::Extended(PruneAgents { before: Timestamp(if all { u64::MAX } else { 4 }) }.into())),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: prop::test_runner::RngSeed::Fixed(9), ..ProptestConfig::default() })]

    /// The fixture checks the invariants after each step.
    #[test]
    fn a_replica_that_starts_from_a_snapshot_at_any_step_agrees(steps in prop::collection::vec(step(), 1..80)) {
        let (mut fixture, _) = fixture();
        for step in steps {
            let mut replica = Fixture { registry: reread(&fixture.registry), index: fixture.index };
            let [one, other] = [&mut fixture, &mut replica].map(|it| match step.clone() {
                Step::Released(command) => it.apply(command).outcome,
                Step::Extended(command) => it.apply(command).outcome,
            });
            prop_assert_eq!(one, other);
            prop_assert_eq!(fixture.registry.state_hash(), replica.registry.state_hash());
        }
    }
}
