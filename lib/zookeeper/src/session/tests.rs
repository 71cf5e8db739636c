//! Whole exchanges of clients, without a socket.

use proptest::prelude::*;

use super::*;
use crate::codec::{FRAME_BYTES_MAX, NewNode, Reply, decode_children, decode_data, take_frame};
use crate::tree::tree;

const DIRECTORY: &str = "/prod/mesos";
const OLD: &str = "/prod/mesos/json.info_0000000101";
const NEW: &str = "/prod/mesos/json.info_0000000202";

fn connect(last_zxid_seen: i64, session_id: i64) -> ConnectRequest {
    ConnectRequest {
        last_zxid_seen,
        timeout_ms: 10_000,
        session_id,
        password: vec![7; 16],
        read_only: None,
    }
}

fn open(term: u64) -> Session {
    let mut out = BytesMut::new();
    let tree = Arc::new(tree(term, term));
    Session::open(&connect(0, 0), tree, 8, &[9; 24], &mut out).unwrap().0
}

/// An event, or the header and body of an answer.
type Frame = (Option<Event>, Option<(ReplyHeader, Vec<u8>)>);

/// Frames written.
fn frames(mut out: BytesMut) -> Vec<Frame> {
    let mut frames = Vec::new();
    while let Some(frame) = take_frame(&mut out, FRAME_BYTES_MAX).unwrap() {
        frames.push(match Reply::decode(&frame).unwrap() {
            Reply::Event(event) => (event, None),
            Reply::Answer(header, body) => (None, Some((header, body.to_vec()))),
        });
    }
    assert!(out.is_empty());
    frames
}

fn ask(session: &mut Session, operation: Operation<'_>) -> (i32, Vec<u8>) {
    let mut out = BytesMut::new();
    session.answer(&Request { xid: 5, operation }, &mut out).unwrap();
    let (header, body) = frames(out).pop().unwrap().1.unwrap();
    assert_eq!((header.xid, header.zxid), (5, session.tree.zxid()));
    (header.error, body)
}

fn events(out: BytesMut) -> Vec<(EventKind, String)> {
    let events = frames(out).into_iter().filter_map(|(event, _)| event);
    events.map(|event| (event.kind, event.path)).collect()
}

#[test]
fn an_unmodified_agent_finds_the_leader_and_hears_of_the_next_one_once() {
    let mut session = open(1);
    let exists = Operation::Exists {
        path: DIRECTORY,
        watch: false,
    };
    assert_eq!(ask(&mut session, exists).0, error_code::OK);
    let children = Operation::GetChildren {
        path: DIRECTORY,
        watch: true,
        stat: false,
    };
    let (error, body) = ask(&mut session, children.clone());
    assert_eq!(error, error_code::OK);
    assert_eq!(decode_children(&body).unwrap(), ["json.info_0000000101"]);
    let data = |path| Operation::GetData { path, watch: false };
    assert_eq!(decode_data(&ask(&mut session, data(OLD)).1).unwrap(), b"{\"id\":\"1\"}");

    let mut out = BytesMut::new();
    assert_eq!(session.change(Arc::new(tree(2, 2)), &mut out), 1);
    assert_eq!(events(out), [(EventKind::ChildrenChanged, DIRECTORY.to_owned())]);
    assert_eq!(ask(&mut session, data(OLD)).0, error_code::NO_NODE);
    let (_, body) = ask(&mut session, children);
    assert_eq!(decode_children(&body).unwrap(), ["json.info_0000000202"]);
    let mut out = BytesMut::new();
    assert_eq!(session.change(Arc::new(tree(2, 2)), &mut out), 0);
}

#[test]
fn nothing_can_be_changed_and_making_what_is_there_says_so() {
    let mut session = open(1);
    for (operation, expected) in [
        (Operation::Create(NewNode { path: DIRECTORY }), error_code::NODE_EXISTS),
        (Operation::Create(NewNode { path: "/prod" }), error_code::NODE_EXISTS),
        (
            Operation::Create(NewNode {
                path: "/prod/mesos/json.info_",
            }),
            error_code::NO_AUTH,
        ),
        (Operation::Change, error_code::NO_AUTH),
        (Operation::Unknown(103), error_code::UNIMPLEMENTED),
        (
            Operation::Auth {
                scheme: "digest",
                credentials: b"a:b",
            },
            error_code::OK,
        ),
        (
            Operation::GetData {
                path: "/zookeeper/config",
                watch: true,
            },
            error_code::NO_NODE,
        ),
    ] {
        assert_eq!(ask(&mut session, operation.clone()).0, expected, "{operation:?}");
    }
    assert_eq!(session.watch_count(), 0);
}

#[test]
fn a_session_is_taken_up_from_anywhere_but_not_back_in_time() {
    let tree = Arc::new(tree(3, 1));
    let open = |request: &ConnectRequest| {
        let mut out = BytesMut::new();
        Session::open(request, tree.clone(), 8, &[0xff; 24], &mut out)?;
        let frame = take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap();
        Ok::<_, ClientIsAhead>(ConnectReply::decode(&frame).unwrap())
    };
    let new = open(&connect(0, 0)).unwrap();
    assert_eq!(new.session_id, i64::MAX);
    assert_eq!((new.timeout_ms, new.read_only), (10_000, None));
    let renewed = open(&connect(tree.zxid(), -77)).unwrap();
    assert_eq!((renewed.session_id, renewed.password), (-77, vec![7; 16]));
    assert_eq!(open(&connect(tree.zxid() + 1, 5)), Err(ClientIsAhead));
    let patient = ConnectRequest {
        timeout_ms: 3_600_000,
        read_only: Some(true),
        ..connect(0, 0)
    };
    let reply = open(&patient).unwrap();
    assert_eq!((reply.timeout_ms, reply.read_only), (40_000, Some(false)));
}

#[test]
fn restored_watches_tell_what_was_missed_and_stay_otherwise() {
    let restore = |relative_zxid, watches: RestoredWatches<'_>| {
        let mut session = open(2);
        let mut out = BytesMut::new();
        let operation = Operation::SetWatches(RestoredWatches {
            relative_zxid,
            ..watches
        });
        session.answer(&Request { xid: -8, operation }, &mut out).unwrap();
        (events(out), session.watch_count())
    };
    let child = |path| RestoredWatches {
        children: vec![path],
        ..RestoredWatches::default()
    };
    let changed = |path: &str| (vec![(EventKind::ChildrenChanged, path.to_owned())], 0);
    assert_eq!(restore(101, child(DIRECTORY)), changed(DIRECTORY));
    assert_eq!(restore(202, child(DIRECTORY)), (vec![], 1));
    // From a real ensemble, whose states are greater; and there the directory had another name.
    assert_eq!(restore(0x41_0000_0070, child(DIRECTORY)), changed(DIRECTORY));
    assert_eq!(restore(0x41_0000_0070, child("/mesos")), changed("/mesos"));
    assert_eq!(restore(101, child("/prod")), (vec![], 1));
    let nodes = RestoredWatches {
        data: vec![OLD, NEW],
        exist: vec![OLD, NEW],
        ..RestoredWatches::default()
    };
    let told = vec![
        (EventKind::Deleted, OLD.to_owned()),
        (EventKind::Created, NEW.to_owned()),
    ];
    assert_eq!(restore(101, nodes), (told, 2));
    let persistent = || RestoredWatches {
        persistent: vec![DIRECTORY, "/"],
        recursive: vec!["/", OLD],
        ..RestoredWatches::default()
    };
    let told = vec![
        (EventKind::ChildrenChanged, DIRECTORY.to_owned()),
        (EventKind::Created, NEW.to_owned()),
    ];
    assert_eq!(restore(101, persistent()), (told, 4));
    assert_eq!(restore(202, persistent()), (vec![], 4));
}

#[test]
fn a_client_with_too_many_watches_is_told_by_the_end_of_its_connection() {
    let mut session = open(1);
    for number in 0..8 {
        let path = format!("/{number}");
        let exists = Operation::Exists {
            path: &path,
            watch: true,
        };
        assert_eq!(ask(&mut session, exists).0, error_code::NO_NODE);
    }
    let operation = Operation::Exists {
        path: "/8",
        watch: true,
    };
    let answer = session.answer(&Request { xid: 1, operation }, &mut BytesMut::new());
    assert_eq!(answer, Err(TooManyWatches));
}

proptest! {
    #[test]
    fn whatever_is_asked_agents_never_hear_what_aborts_them(
        steps in prop::collection::vec((0u8..8, any::<bool>(), 0usize..4), 0..40),
    ) {
        let paths = [DIRECTORY, "/prod", OLD, "/"];
        let mut session = open(1);
        session.watches_max = 64;
        let mut out = BytesMut::new();
        let mut term = 1;
        for (kind, watch, path) in steps {
            let path = paths[path];
            let operation = match kind {
                0 => Operation::Exists { path, watch },
                1 => Operation::GetData { path, watch },
                2 => Operation::GetChildren { path, watch, stat: watch },
                3 => Operation::SetWatches(RestoredWatches { relative_zxid: 101, children: vec![path], ..RestoredWatches::default() }),
                4 => Operation::Create(NewNode { path }),
                5 => Operation::AddWatch { path, mode: PersistentMode::Node },
                _ => {
                    term += 1;
                    session.change(Arc::new(tree(term, 1)), &mut out);
                    continue;
                }
            };
            let answer = session.answer(&Request { xid: 1, operation }, &mut out);
            prop_assert_eq!(answer, Ok(Next::Continue));
        }
        let known = [
            error_code::OK, error_code::UNIMPLEMENTED, error_code::NO_NODE, error_code::NO_AUTH, error_code::NODE_EXISTS,
        ];
        for (event, answer) in frames(out) {
            if let Some(event) = event {
                let is_fatal = matches!(event.kind, EventKind::Created | EventKind::Deleted);
                prop_assert!(!(is_fatal && event.path == DIRECTORY), "{event:?}");
            }
            if let Some((header, _)) = answer {
                prop_assert!(known.contains(&header.error));
            }
        }
    }
}
