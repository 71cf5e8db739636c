//! Questions to a leading master. Each reason is set up in `master-core` and, with real processes, in `tests/tests/explain.rs`.

use libprocess::{Message, Upid};
use master_core::fixture::scalar;
use prost::{Message as _, Name};
use proto::internal::RegisterSlaveMessage;
use proto::v1::{AgentInfo, Attribute, value};

use super::*;
use crate::Config;
use crate::actor::Input;
use crate::leader::LeaderView;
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
    let (master, port) = (master_among(1, Config::default()).await, Listening::start().await);
    let context = master.context();
    let registered = async {
        context.leader.subscribe().wait_for(LeaderView::is_here).await.unwrap();
        for number in 0..AGENTS {
            context
                .mailbox
                .send(Input::Message(registration(number, &port)))
                .await
                .unwrap();
        }
        while actor::ask(context, |it| it.soft_state().agents.len()).await != Some(AGENTS) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(2 * PATIENCE, registered).await.unwrap();
    let mut question = Question {
        resources: "cpus:1001".to_owned(),
        attributes: "rack:1".to_owned(),
        ..Question::default()
    };
    let answer = why_not(context, &question, &|_| true).await.unwrap();
    let counts: Vec<_> = answer.counts.iter().map(|it| (it.reason, it.agents)).collect();
    assert_eq!(
        counts,
        [(Reason::Attributes, 550), (Reason::TooSmall, 500), (Reason::Role, 50)]
    );
    assert_eq!(
        answer.summary,
        "It cannot be offered. Closest: role not subscribed (50 of 1100 agents)."
    );
    assert!(answer.agents.iter().map(|it| it.reason).eq([Reason::Role; 50]));

    (question.reason, question.offset) = (Some(Reason::TooSmall), 480);
    let answer = why_not(context, &question, &|_| true).await.unwrap();
    assert_eq!((answer.matching, answer.agents.len()), (500, 20));
    for verdict in answer.agents {
        let cpus = verdict.hostname.parse::<usize>().unwrap() + 1;
        assert_eq!(verdict.detail, format!("It has only cpus:{cpus} in all."));
    }
    master.shutdown(false).await;
}

#[tokio::test]
async fn what_is_wrong_with_a_question_is_named() {
    let master = master().await;
    for (question, cause) in [
        (r#"{"resources":"cpus"}"#, "Invalid resources 'cpus'"),
        (r#"{"resources":"cpus:-1"}"#, "Invalid resources 'cpus:-1'"),
        (r#"{"resources":"ports:[80-80]"}"#, "only plain amounts"),
        (r#"{"resources":"cpus(db):1"}"#, "only plain amounts"),
        (r#"{"attributes":"rack"}"#, "expected NAME:VALUE"),
        (r#"{"role":"/web"}"#, "'/web'"),
        (r#"{"framework":"f"}"#, "There is no framework 'f'"),
        (r#"{"limit":1001}"#, "at most 1000"),
    ] {
        let question = serde_json::from_str(question).unwrap();
        let problem = why_not(master.context(), &question, &|_| true).await.unwrap_err();
        assert!(problem.to_string().contains(cause), "{problem}");
    }
    master.shutdown(false).await;
}
