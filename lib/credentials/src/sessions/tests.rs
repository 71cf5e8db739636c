use bytes::Bytes;

use super::*;
use crate::Credential;

fn pid(text: &str) -> Upid {
    text.parse().unwrap()
}

fn known() -> Credentials {
    [("agent1", "agentsecret"), ("fw1", "fwsecret")]
        .map(|(principal, secret)| Credential::new(principal, secret.into()))
        .into_iter()
        .collect()
}

fn message(from: &str, name: &str, body: &[u8]) -> Message {
    Message {
        from: Upid::parse(from),
        to: "master".to_owned(),
        name: name.to_owned(),
        body: Bytes::copy_from_slice(body),
        peer: "127.0.0.1:1".parse().unwrap(),
    }
}

const AGENT: &str = "slave(1)@10.0.0.7:5051";
const SPEAKER: &str = "crammd5-authenticatee(1)@10.0.0.7:5051";
const REGISTER: &str = "mesos.internal.RegisterSlaveMessage";

/// A session up to its challenge, answered by whoever holds `secret`.
fn run(sessions: &mut Sessions, secret: &str) -> Step {
    let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    let challenge = "<1.2@vm>".to_owned();
    let step = sessions
        .start(number, &pid(SPEAKER), "CRAM-MD5", challenge.clone())
        .unwrap();
    assert_eq!(step.answer, Answer::Challenge(challenge.clone()));
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Pending);
    let answer = cram_md5::answer(&Credential::new("agent1", secret.into()), challenge.as_bytes());
    sessions.answer(number, &pid(SPEAKER), &answer, &known()).unwrap()
}

#[test]
fn whoever_knows_the_secret_is_the_principal_until_its_process_ends() {
    let mut sessions = Sessions::default();
    assert_eq!(run(&mut sessions, "agentsecret").answer, Answer::Completed);
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Proved("agent1".into()));
    assert_eq!(sessions.standing(&pid("slave(1)@10.0.0.7:5052")), Standing::Unproved);
    sessions.forget_proofs("10.0.0.6:5051".parse().unwrap());
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Proved("agent1".into()));
    sessions.forget_proofs("10.0.0.7:5051".parse().unwrap());
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Unproved);
}

#[test]
fn the_answer_of_an_unmodified_agent_is_checked_as_its_master_did() {
    // Recorded: an agent with the secret `wrong`.
    let (challenge, answer) = ("<3419783976.58480@vm>", b"agent1 cef5c2cb79e4f61189615290f6975ffa");
    for (secret, expected) in [("right", Answer::Failed), ("wrong", Answer::Completed)] {
        let known = std::iter::once(Credential::new("agent1", secret.into())).collect();
        let mut sessions = Sessions::default();
        let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
        sessions.start(number, &pid(SPEAKER), "CRAM-MD5", challenge.to_owned());
        let step = sessions.answer(number, &pid(SPEAKER), answer, &known).unwrap();
        assert_eq!(step.answer, expected);
    }
}

#[test]
fn a_wrong_secret_fails_and_takes_an_earlier_proof_away() {
    let mut sessions = Sessions::default();
    run(&mut sessions, "agentsecret");
    assert_eq!(run(&mut sessions, "wrong").answer, Answer::Failed);
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Unproved);
}

#[test]
fn the_newest_registration_of_each_kind_waits_for_the_end_of_the_session() {
    let mut sessions = Sessions::default();
    assert!(!sessions.hold(&message(AGENT, REGISTER, b"0")), "no session is open");
    let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    assert!(sessions.hold(&message(AGENT, REGISTER, b"1")));
    assert!(sessions.hold(&message(AGENT, REGISTER, b"22")));
    assert!(!sessions.hold(&message(AGENT, "mesos.internal.StatusUpdateMessage", b"")));
    assert!(!sessions.hold(&message("slave(1)@10.0.0.8:5051", REGISTER, b"3")));
    // SUBSCRIBE waits, ACCEPT does not.
    assert!(sessions.hold(&message(AGENT, "mesos.scheduler.Call", &[0x10, 1])));
    assert!(!sessions.hold(&message(AGENT, "mesos.scheduler.Call", &[0x10, 3])));
    // Asked again, the client has one session, and its messages wait for that.
    let next = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    assert!(sessions.expire(number).is_none());
    let released = sessions.expire(next).unwrap();
    let bodies: Vec<&[u8]> = released.iter().map(|message| &message.body[..]).collect();
    assert_eq!(bodies, [&b"22"[..], &[0x10, 1]]);
    assert_eq!(sessions.held_bytes, 0);
    sessions.check_invariants().unwrap();
    assert_eq!(sessions.standing(&pid(AGENT)), Standing::Unproved);
}

#[test]
fn steps_out_of_turn_end_the_session_and_those_of_others_do_nothing() {
    let mut sessions = Sessions::default();
    let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    assert!(sessions.start(number, &pid(AGENT), "CRAM-MD5", String::new()).is_none());
    assert!(
        sessions
            .start(number + 1, &pid(SPEAKER), "CRAM-MD5", String::new())
            .is_none()
    );
    let step = sessions.answer(number, &pid(SPEAKER), b"agent1 00", &known()).unwrap();
    assert_eq!(step.answer, Answer::Error("Unexpected authentication 'step' received"));
    assert!(sessions.answer(number, &pid(SPEAKER), b"", &known()).is_none());

    let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    let step = sessions.start(number, &pid(SPEAKER), "PLAIN", String::new()).unwrap();
    assert!(matches!(step.answer, Answer::Error(_)));

    let number = sessions.begin(&pid(AGENT), &pid(SPEAKER)).unwrap();
    sessions.start(number, &pid(SPEAKER), "CRAM-MD5", "<1@vm>".to_owned());
    let step = sessions
        .start(number, &pid(SPEAKER), "CRAM-MD5", "<2@vm>".to_owned())
        .unwrap();
    assert_eq!(step.answer, Answer::Error("Unexpected authentication 'start' received"));
    assert!(sessions.open.is_empty() && sessions.clients.is_empty());
}

#[test]
fn forged_senders_cannot_take_all_memory() {
    let mut sessions = Sessions::default();
    for number in 0..SESSIONS_MAX + 10 {
        assert!(
            sessions
                .begin(&pid(&format!("x{number}@10.0.0.7:1")), &pid(SPEAKER))
                .is_some()
        );
    }
    assert_eq!(
        (sessions.open.len(), sessions.clients.len()),
        (SESSIONS_MAX, SESSIONS_MAX)
    );
    assert_eq!(sessions.standing(&pid("x9@10.0.0.7:1")), Standing::Unproved);
    assert_eq!(sessions.standing(&pid("x10@10.0.0.7:1")), Standing::Pending);
    let large = vec![0; HELD_BYTES_MAX / 2 + 1];
    assert!(sessions.hold(&message("x11@10.0.0.7:1", REGISTER, &large)));
    assert!(sessions.hold(&message("x12@10.0.0.7:1", REGISTER, &large)));
    assert_eq!(sessions.held_bytes, large.len());
    sessions.check_invariants().unwrap();
}

#[test]
fn actors_are_named_as_in_mesos() {
    assert_eq!(actor(7), "crammd5-authenticator-session(7)");
    assert_eq!(session_of("crammd5-authenticator-session(7)"), Some(7));
    for other in [
        "master",
        "crammd5-authenticator-session()",
        "crammd5-authenticator-session(7",
    ] {
        assert_eq!(session_of(other), None, "{other}");
    }
}
