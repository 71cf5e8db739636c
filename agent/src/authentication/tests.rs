//! Against the exchanges of an unmodified agent with an unmodified master, byte for byte.

use bytes::Bytes;

use super::*;

const MASTER: &str = "master@127.0.0.1:15054";
const SESSION: &str = "crammd5-authenticator-session(3)@127.0.0.1:15054";
const OWN: &str = "crammd5-authenticatee(1)";

fn pid(text: &str) -> Upid {
    text.parse().unwrap()
}

fn token() -> Token {
    Token::random(&seams::Seams::real())
}

fn authentication(secret: &str) -> Authentication {
    let config = AgentConfig {
        credential: Some(Credential::new("agent1", secret.into())),
        ..AgentConfig::new(vec!["127.0.0.1:15054".into()], "/w".into())
    };
    Authentication::new(&config, pid("slave(1)@127.0.0.1:15063")).unwrap()
}

fn bytes(hexadecimal: &str) -> Vec<u8> {
    let digits = hexadecimal.as_bytes().chunks(2);
    digits
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

fn from(sender: &str, to: &str, name: &str, body: &str) -> Message {
    Message {
        from: Some(pid(sender)),
        to: to.to_owned(),
        name: format!("mesos.internal.{name}"),
        body: Bytes::from(bytes(body)),
        peer: "127.0.0.1:1".parse().unwrap(),
    }
}

fn said(next: Next) -> (String, Vec<u8>) {
    match next {
        Next::Say(saying) => {
            assert_eq!((saying.from.as_str(), saying.to), (OWN, pid(SESSION)));
            (saying.name, saying.body)
        }
        other => panic!("{other:?}"),
    }
}

const MECHANISMS: &str = "0a084352414d2d4d4435";
const CHALLENGE: &str = "0a153c333431393738333937362e353834383040766d3e";

#[test]
fn the_bytes_are_those_of_an_unmodified_agent() {
    // The secret of the recorded agent, which its master did not know.
    let mut authentication = authentication("wrong");
    let (asking, _) = authentication.attempt(&pid(MASTER), 1, 0);
    assert_eq!((asking.from.as_str(), asking.to), (OWN, pid(MASTER)));
    assert_eq!(asking.name, "mesos.internal.AuthenticateMessage");
    assert_eq!(
        asking.body,
        bytes("0a18736c617665283129403132372e302e302e313a3135303633")
    );
    let start = authentication.message(&from(SESSION, OWN, "AuthenticationMechanismsMessage", MECHANISMS), None);
    let expected = (
        "mesos.internal.AuthenticationStartMessage".to_owned(),
        bytes("0a084352414d2d4d44351200"),
    );
    assert_eq!(said(start), expected);
    let answer = authentication.message(&from(SESSION, OWN, "AuthenticationStepMessage", CHALLENGE), None);
    let expected = (
        "mesos.internal.AuthenticationStepMessage".to_owned(),
        bytes("0a276167656e7431206365663563326362373965346636313138393631353239306636393735666661"),
    );
    assert_eq!(said(answer), expected);
    assert!(!authentication.is_proved());
    // Had it been the right one:
    let completed = authentication.message(&from(SESSION, OWN, "AuthenticationCompletedMessage", ""), None);
    assert_eq!(completed, Next::Proved);
    assert!(authentication.is_proved());
    authentication.used();
    assert!(!authentication.is_proved());
}

#[test]
fn a_refusal_counts_only_from_the_session() {
    let mut authentication = authentication("wrong");
    authentication.attempt(&pid(MASTER), 1, 0);
    authentication.message(&from(SESSION, OWN, "AuthenticationMechanismsMessage", MECHANISMS), None);
    authentication.message(&from(SESSION, OWN, "AuthenticationStepMessage", CHALLENGE), None);
    for (sender, to) in [
        ("crammd5-authenticator-session(3)@127.0.0.9:15054", OWN),
        (MASTER, OWN),
        (SESSION, "crammd5-authenticatee(2)"),
    ] {
        let forged = from(sender, to, "AuthenticationFailedMessage", "");
        assert_eq!(authentication.message(&forged, None), Next::Wait, "{sender} {to}");
    }
    let failed = from(SESSION, OWN, "AuthenticationFailedMessage", "");
    assert_eq!(authentication.message(&failed, None), Next::Refused);
}

#[test]
fn attempts_are_made_again_after_times_that_grow_to_a_minute() {
    let mut authentication = authentication("s");
    let longest = |authentication: &mut Authentication| {
        let mut timeouts = Vec::new();
        for _ in 0..8 {
            let (_, timeout) = authentication.attempt(&pid(MASTER), 1, 0);
            assert_eq!(timeout, Duration::from_secs(5));
            authentication.attempts -= 1;
            let spread = Duration::from_secs(2_u64.pow(authentication.attempts + 1)).min(Duration::from_secs(55));
            let (_, timeout) = authentication.attempt(&pid(MASTER), 1, u64::try_from(spread.as_micros()).unwrap());
            timeouts.push(timeout.as_secs());
        }
        timeouts
    };
    assert_eq!(longest(&mut authentication), [7, 9, 13, 21, 37, 60, 60, 60]);
    authentication.follow(pid(MASTER).address, token());
    assert_eq!(longest(&mut authentication)[0], 7);
    let error = from(
        SESSION,
        &format!("{ACTOR}{})", authentication.actor),
        "AuthenticationErrorMessage",
        "",
    );
    assert_eq!(authentication.message(&error, None), Next::Wait);
    assert_eq!(authentication.state, State::Idle);
}

fn from_host(ip: &str) -> Message {
    Message {
        peer: format!("{ip}:1").parse().unwrap(),
        ..from(SESSION, OWN, "AuthenticationMechanismsMessage", MECHANISMS)
    }
}

#[test]
fn a_leader_that_echoes_the_token_is_recognized_by_nothing_else() {
    let (mut authentication, own, master) = (authentication("s"), token(), pid(MASTER));
    let local = from_host("127.0.0.1");
    authentication.follow(master.address, own);
    authentication.attempt(&master, 1, 0);
    // An impostor does not know the name of the actor, and so cannot pass the leader off as an earlier release.
    let guess = from(
        SESSION,
        "crammd5-authenticatee(2)",
        "AuthenticationMechanismsMessage",
        MECHANISMS,
    );
    authentication.message(&guess, None);
    assert!(!authentication.is_from_leader(&local, None));
    authentication.message(&local, Some(own));
    let accepts = |authentication: &Authentication| {
        [Some(own), Some(token()), None].map(|token| authentication.is_from_leader(&local, token))
    };
    assert_eq!(accepts(&authentication), [true, false, false]);

    authentication.follow(master.address, token());
    assert_eq!(accepts(&authentication), [true, false, false]);
    let next = "127.0.0.1:15055".parse().unwrap();
    assert_eq!(authentication.token_for(next), None);
    authentication.follow(next, token());
    assert_eq!(accepts(&authentication), [false; 3]);
}

#[test]
fn an_earlier_release_is_recognized_by_its_addresses() {
    let (mut authentication, master) = (authentication("s"), pid(MASTER));
    authentication.follow(master.address, token());
    authentication.attempt(&master, 1, 0);
    authentication.message(&from_host("10.0.0.1"), None);
    assert!(!authentication.uses_tokens());
    let accepted = ["10.0.0.1", "127.0.0.1", "10.0.0.2"].map(|ip| authentication.is_from_leader(&from_host(ip), None));
    assert_eq!(accepted, [true, true, false]);
}

#[test]
fn a_ticket_is_used_once_with_another_master_and_only_before_an_exchange() {
    let [former, next] = ["127.0.0.1:1", "127.0.0.1:2"].map(|it| it.parse().unwrap());
    let (ticket, own, mut response) = (token(), token(), Vec::new());
    tickets::attach(ticket, &mut response);
    let holder = || {
        let mut authentication = authentication("secret");
        authentication.follow(former, token());
        authentication.keep_ticket(&response);
        authentication.follow(former, token());
        assert!(!authentication.has_ticket());
        authentication.follow(next, own);
        authentication
    };
    let (mut first, ping) = (holder(), from(MASTER, "slave(1)", "PingSlaveMessage", ""));
    let (message, _) = first.redeem("report", Bytes::new()).unwrap();
    let expected = cram_md5::answer(
        &first.credential.load(),
        tickets::challenge(ticket, next, own).as_bytes(),
    );
    assert_eq!(message.answer, expected);
    assert!(first.is_from_leader(&ping, Some(own)) && !first.is_from_leader(&ping, None));
    assert!(first.redeem("report", Bytes::new()).is_none());

    let mut second = holder();
    second.attempt(&pid(MASTER), 1, 0);
    assert!(second.redeem("report", Bytes::new()).is_none());
}
