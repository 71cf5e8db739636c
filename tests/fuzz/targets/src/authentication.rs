//! SASL messages of agents and v0 drivers, through the sessions in which a master asks for a proof.

use std::net::SocketAddrV4;
use std::sync::LazyLock;

use credentials::sessions::{self, Answer, Sessions, Standing, Step};
use credentials::{Credential, Credentials};
use libprocess::{Message, Upid};
use proto::internal::{AuthenticateMessage, AuthenticationStartMessage, AuthenticationStepMessage};

/// The one principal known, the one challenge put, and the answer to it: recorded from an unmodified agent, so that a captured
/// exchange comes to its end.
const PRINCIPAL: &str = "agent1";
const SECRET: &str = "wrong";
const CHALLENGE: &str = "<3419783976.58480@vm>";
const ANSWER: &[u8] = b"agent1 cef5c2cb79e4f61189615290f6975ffa";

/// Peers that speak.
const SPEAKERS: u8 = 4;

static KNOWN: LazyLock<Credentials> =
    LazyLock::new(|| std::iter::once(Credential::new(PRINCIPAL, SECRET.into())).collect());

/// Steps: a byte for the speaker and the kind of message, one for the length of its body, and the body.
pub fn authentication_sessions(mut bytes: &[u8]) {
    let mut sessions = Sessions::default();
    let mut newest = 0;
    while let [kind, length, rest @ ..] = bytes {
        let (body, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        bytes = rest;
        let speaker = speaker(kind / 8 % SPEAKERS);
        match kind % 8 {
            0 => {
                if let Some(message) = decoded::<AuthenticateMessage>(body) {
                    let client = Upid::parse(&message.pid).unwrap_or_else(|| speaker.clone());
                    newest = sessions.begin(&client, &speaker).unwrap_or(newest);
                }
            }
            1 => {
                if let Some(message) = decoded::<AuthenticationStartMessage>(body) {
                    let step = sessions.start(newest, &speaker, &message.mechanism, CHALLENGE.to_owned());
                    judge(step, &[]);
                }
            }
            2 => {
                if let Some(message) = decoded::<AuthenticationStepMessage>(body) {
                    let step = sessions.answer(newest, &speaker, &message.data, &KNOWN);
                    judge(step, &message.data);
                }
            }
            3 => newest = newest.saturating_sub(1),
            4 => drop(sessions.expire(newest)),
            5 => sessions.forget_proofs(speaker.address),
            6 => hold(&mut sessions, &speaker, body),
            _ => {
                let actor = String::from_utf8_lossy(body);
                if let Some(number) = sessions::session_of(&actor) {
                    assert_eq!(sessions::session_of(&sessions::actor(number)), Some(number));
                }
            }
        }
        if let Standing::Proved(principal) = sessions.standing(&speaker) {
            assert_eq!(&*principal, PRINCIPAL);
        }
        if let Err(broken) = sessions.check_invariants() {
            panic!("{broken}");
        }
    }
}

fn speaker(number: u8) -> Upid {
    Upid::new(
        "authenticatee(1)",
        SocketAddrV4::new([10, 0, 0, 1 + number].into(), 5051),
    )
}

/// Only the right answer proves anything.
fn judge(step: Option<Step>, data: &[u8]) {
    if step.is_some_and(|step| step.answer == Answer::Completed) {
        assert!(data.eq_ignore_ascii_case(ANSWER), "{data:?} was taken for an answer");
    }
}

/// A registration that may have to wait for the end of a session; the first byte says of what kind.
fn hold(sessions: &mut Sessions, from: &Upid, body: &[u8]) {
    let names = [
        "mesos.internal.RegisterSlaveMessage",
        "mesos.internal.ReregisterSlaveMessage",
        "mesos.internal.RegisterFrameworkMessage",
        "mesos.internal.ReregisterFrameworkMessage",
        "mesos.internal.StatusUpdateMessage",
        "mesos.scheduler.Call",
    ];
    let Some((name, body)) = body.split_first() else {
        return;
    };
    sessions.hold(&Message {
        from: Some(from.clone()),
        to: "master".to_owned(),
        name: names[usize::from(*name) % names.len()].to_owned(),
        body: body.to_vec().into(),
        peer: from.address.into(),
    });
}

fn decoded<M: prost::Message + proto::json::JsonMessage + Default>(body: &[u8]) -> Option<M> {
    proto::wire::decode(body, "message").ok()
}
