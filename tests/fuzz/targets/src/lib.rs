//! What is fuzzed: functions that take any bytes and panic only when the product has a defect.
//!
//! They are ordinary code, so that the inputs of `corpus/` and `regressions/` also run as plain unit tests of this crate. The
//! workspace around this folder (`cargo xtask fuzz`) feeds them with libFuzzer, guided by coverage.
//!
//! | target | bytes | must hold |
//! | --- | --- | --- |
//! | [`libprocess_requests`] | what a peer sends to the port | the same requests, however the bytes are cut |
//! | [`agent_messages`] | one byte for the kind, then the message | every invariant of the registry |
//! | [`scheduler_calls`] | one byte for the encoding, then the call | every invariant of the registry |
//! | [`detection_sessions`] | two numbers, then what a client sends to the detection port | the same answers, however the bytes are cut; none that aborts agents |
//! | [`zookeeper_requests`] | frames of a client of the ZooKeeper store | a consistent tree that survives a snapshot |
//! | [`authentication_sessions`] | messages of peers that prove who they are | only the right answer proves anything |
//! | [`enrollment_calls`] | a call of `/enrollment`, a join token or a grant | what is accepted survives encoding; no grant is valid |
//! | [`stored_bytes`] | a snapshot, or a command of the log | a registry or an error |
//!
//! Messages and calls go through everything that is pure: strict decoding, validation, the leader's decision, and the command
//! applied to a registry with frameworks, agents, tasks and reservations. Soft state and sockets are not part of it;
//! `chaos/simulation` and `tests/tests/bad_input` are for those.

mod agent;
mod authentication;
mod scheduler;
mod world;
mod zookeeper;

use enrollment::{Call, JoinToken, Secrets};
use master_core::machine::Command;
use master_core::{Position, Registry};

pub use agent::agent_messages;
pub use authentication::authentication_sessions;
pub use scheduler::scheduler_calls;
pub use zookeeper::zookeeper_requests;

/// A target by its name, which is also that of its folder in `corpus/`.
pub type Target = (&'static str, fn(&[u8]));

/// Every target.
pub const TARGETS: [Target; 8] = [
    ("enrollment_calls", enrollment_calls),
    ("libprocess_requests", libprocess_requests),
    ("detection_sessions", detection_sessions),
    ("zookeeper_requests", zookeeper_requests),
    ("authentication_sessions", authentication_sessions),
    ("agent_messages", agent_messages),
    ("scheduler_calls", scheduler_calls),
    ("stored_bytes", stored_bytes),
];

/// Bytes as they come from a peer, in pieces whose length the first byte says.
pub fn libprocess_requests(bytes: &[u8]) {
    let Some((piece, bytes)) = bytes.split_first() else {
        return;
    };
    let piece = usize::from(*piece).max(1);
    // With an end of the last head: what is wrong in an unfinished one may be seen sooner or later.
    let bytes = &[bytes, b"\r\n\r\n"].concat()[..];
    let whole = libprocess::fuzzing::requests([bytes]);
    let cut = libprocess::fuzzing::requests(bytes.chunks(piece));
    assert_eq!(whole, cut, "cut into pieces of {piece} bytes");
}

/// What a client of the detection port sends, in pieces whose length the first byte says. The second one says how many requests
/// each leader sees; 0 for a leader that stays.
pub fn detection_sessions(bytes: &[u8]) {
    let [piece, frames_per_leader, bytes @ ..] = bytes else {
        return;
    };
    let piece = usize::from(*piece).max(1);
    let frames_per_leader = usize::from(*frames_per_leader);
    let whole = zookeeper_server::fuzzing::session([bytes], frames_per_leader);
    let cut = zookeeper_server::fuzzing::session(bytes.chunks(piece), frames_per_leader);
    assert_eq!(whole, cut, "cut into pieces of {piece} bytes");
}

/// What a caller without a credential can make a master or `mesoraft join` decode.
pub fn enrollment_calls(bytes: &[u8]) {
    if let Ok(call) = Call::decode(bytes) {
        assert!(serde_json::from_value::<Call>(serde_json::json!(call)).is_ok_and(|again| again == call));
    }
    let text = String::from_utf8_lossy(bytes);
    if let Ok(token) = JoinToken::parse(&text) {
        assert!(JoinToken::parse(&token.to_text()) == Ok(token));
    }
    assert_eq!(
        Secrets::default().verify_grant(&text, "agent", |it| vec![it.to_owned()]),
        None
    );
}

/// What [`stored_bytes`] begins with: a snapshot and a command, by their names in `corpus/`.
pub fn stored_samples() -> [(&'static str, Vec<u8>); 2] {
    let mut snapshot = Vec::new();
    let registry = world::registry();
    registry.write_to(&mut snapshot).expect("a vector takes everything");
    [("snapshot", snapshot), ("command", world::command().encode().to_vec())]
}

/// Bytes that claim to be a snapshot or a command of the log.
pub fn stored_bytes(mut bytes: &[u8]) {
    if let Ok(command) = Command::decode(bytes) {
        let mut registry = world::registry();
        drop(registry.apply_command(Position { term: 1, index: 100 }, &command));
        world::check(&registry);
    }
    if let Ok(registry) = Registry::read_from(&mut bytes) {
        let mut again = Vec::new();
        registry.write_to(&mut again).expect("a vector takes everything");
        let read = Registry::read_from(&mut &*again).expect("what was written can be read");
        assert_eq!(read.state_hash(), registry.state_hash());
    }
}
