//! Questions to a leading master. Each reason is set up in `master-core` and, with real processes, in `tests/tests/cluster/explain.rs`.

use libprocess::{Message, Upid};
use master_core::allocator::{Finding, Shortage};
use master_core::fixture::{Fixture, scalar};
use prost::{Message as _, Name};
use proto::internal::RegisterSlaveMessage;
use proto::v1::{AgentInfo, Attribute, value};

use super::*;
use crate::MasterConfig;
use crate::actor::Input;
use crate::actor::leader::LeaderView;
use crate::leadership::fixture::{Listening, PATIENCE, master, master_among};

/// The agent has one cpu more than its number, and stands in rack 0 or 1.
fn registration(number: usize, port: &Listening) -> Message {
    let rack = Attribute {
        name: "rack".to_owned(),
        r#type: value::Type::Scalar.into(),
        scalar: Some(value::Scalar {
            value: (number % 2) as f64,
        }),
        ..Attribute::default()
    };
    let slave = AgentInfo {
        hostname: number.to_string(),
        resources: vec![scalar("cpus", number as f64 + 1.0)],
        attributes: vec![rack],
        ..AgentInfo::default()
    };
    let message = RegisterSlaveMessage {
        slave,
        version: Some("1.11.0".to_owned()),
        ..Default::default()
    };
    Message {
        from: Some(Upid::new(format!("agent({number})"), port.pid.address)),
        to: "master".to_owned(),
        name: RegisterSlaveMessage::full_name(),
        body: message.encode_to_vec().into(),
        peer: port.pid.address.into(),
    }
}

#[tokio::test]
async fn a_fleet_that_takes_several_turns_is_counted_whole_and_listed_in_pages() {
    const AGENTS: usize = 2 * AGENTS_PER_TURN + 100;
    let (master, port) = (master_among(1, MasterConfig::default()).await, Listening::start().await);
    let context = master.context();
    let registered = async {
        context.leader.subscribe().wait_for(LeaderView::is_here).await.unwrap();
        for number in 0..AGENTS {
            context
                .mailbox
                .send(Input::Message(registration(number, &port), None))
                .await
                .unwrap();
        }
        while actor::ask(context, |it| it.view().soft_state().agents.len()).await != Some(AGENTS) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(2 * PATIENCE, registered).await.unwrap();
    let mut question = Question {
        resources: "cpus:1001".to_owned(),
        attributes: "rack:1".to_owned(),
        limit: 50,
        ..Question::default()
    };
    let answer = why_not(context, &question, &Rights::default()).await.unwrap();
    let counts: Vec<_> = answer.reasons.iter().map(|it| (&*it.reason, it.agents)).collect();
    assert_eq!(counts, [("attributes", 2050), ("role", 1550), ("too_small", 500)]);
    assert_eq!(
        answer.summary,
        "It cannot be offered. Closest: role not subscribed (1550 of 4100 agents)."
    );
    assert!(answer.agents.items.iter().map(|it| &*it.reason).eq(["role"; 50]));

    question.offset = 1540;
    let answer = why_not(context, &question, &Rights::default()).await.unwrap();
    let reasons = Vec::from_iter(answer.agents.items.iter().map(|it| &*it.reason));
    assert_eq!(reasons, [["role"; 10].as_slice(), &["too_small"; 40]].concat());
    assert_eq!(answer.agents.total, AGENTS);

    (question.reason, question.offset) = (Some(Reason::TooSmall), 480);
    let answer = why_not(context, &question, &Rights::default()).await.unwrap();
    assert_eq!((answer.agents.total, answer.agents.items.len()), (500, 20));
    for verdict in answer.agents.items {
        let cpus = verdict.subject.name.parse::<usize>().unwrap() + 1;
        assert_eq!(verdict.text, format!("It has only cpus:{cpus} in total."));
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn what_is_wrong_with_a_question_is_named() {
    let master = master().await;
    for (role, resources, attributes, framework, cause) in [
        ("", "cpus", "", None, "Invalid resources 'cpus'"),
        ("", "cpus:-1", "", None, "Invalid resources 'cpus:-1'"),
        ("", "ports:[80-80]", "", None, "only scalar quantities"),
        ("", "cpus(db):1", "", None, "only scalar quantities"),
        ("", "", "rack", None, "expected NAME:VALUE"),
        ("", "", &"a:b;".repeat(300), None, "at most 1024 bytes"),
        ("/web", "", "", None, "'/web'"),
        ("", "", "", Some("f"), "There is no framework 'f'"),
    ] {
        let question = Question {
            role: role.to_owned(),
            resources: resources.to_owned(),
            attributes: attributes.to_owned(),
            framework: framework.map(str::to_owned),
            ..Question::default()
        };
        let problem = why_not(master.context(), &question, &Rights::default())
            .await
            .unwrap_err();
        assert!(problem.to_string().contains(cause), "{problem}");
    }
    master.shutdown(false).await;
}

#[test]
fn roles_and_frameworks_that_the_reader_may_not_see_are_not_named() {
    let mut log = Fixture::new();
    let (framework, agent) = (log.framework(&[]), log.agent(0));
    let shortage = Shortage {
        name: "cpus".into(),
        left: 1_000,
    };
    let found = (Finding::Reserved(shortage, "db".into()), Some(framework));
    let row = Row::Asked(log.registry.agent(&agent).unwrap(), found);
    let demand = Question::default().demand(&log.registry).unwrap();
    let named = |rights| {
        let verdict = row.verdict(&log.registry, &demand, &rights);
        (verdict.text.contains("db"), verdict.framework.is_some())
    };
    assert_eq!(named(Rights::default()), (true, true));
    let acls = authorization::Acls::parse(br#"{"permissive":false}"#).unwrap();
    assert_eq!(named(Rights::new(Some(&acls.into()), None)), (false, false));
}
