//! Whole exchanges of clients, without a socket.

use bytes::BytesMut;
use proptest::prelude::*;
use seams::Peek;

use crate::codec::*;
use crate::protocol::{Request, SetWatches};
use crate::store::offline::Session;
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

fn handshake(session: &mut Session, request: &ConnectRequest) -> Option<ConnectReply> {
    let (mut frame, mut out) = (BytesMut::new(), BytesMut::new());
    request.encode(&mut frame);
    session
        .send(&frame, &mut out)
        .then(|| ConnectReply::decode(&out[4..]).unwrap())
}

fn open_with(term: u64, watches_max: usize) -> Session {
    let mut session = Session::new(tree(term, term), watches_max);
    handshake(&mut session, &connect(0, 0)).unwrap();
    session
}

fn open(term: u64) -> Session {
    open_with(term, 8)
}

impl Session {
    /// `None` if the server closes the connection.
    fn answer(&mut self, (xid, request): (i32, Request), out: &mut BytesMut) -> Option<()> {
        let mut frame = BytesMut::new();
        request.encode(xid, &mut frame);
        self.send(&frame, out).then_some(())
    }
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

fn ask(session: &mut Session, operation: Request) -> (i32, Vec<u8>) {
    let mut out = BytesMut::new();
    session.answer((5, operation), &mut out).unwrap();
    let (header, body) = frames(out).pop().unwrap().1.unwrap();
    let current = session.serving.peek().tree.as_ref().unwrap().zxid();
    assert_eq!((header.xid, header.zxid), (5, current));
    (header.error, body)
}

fn events(out: BytesMut) -> Vec<(EventKind, String)> {
    let events = frames(out).into_iter().filter_map(|(event, _)| event);
    events.map(|event| (event.kind, event.path)).collect()
}

#[test]
fn an_unmodified_agent_finds_the_leader_and_hears_of_the_next_one_once() {
    let mut session = open(1);
    let exists = Request::Exists {
        path: DIRECTORY.to_string(),
        watch: false,
    };
    assert_eq!(ask(&mut session, exists).0, error_code::OK);
    let children = Request::GetChildren {
        path: DIRECTORY.to_string(),
        watch: true,
        with_stat: false,
    };
    let (error, body) = ask(&mut session, children.clone());
    assert_eq!(error, error_code::OK);
    assert_eq!(decode_children(&body).unwrap(), ["json.info_0000000101"]);
    let data = |path: &str| Request::GetData {
        path: path.to_string(),
        watch: false,
    };
    assert_eq!(decode_data(&ask(&mut session, data(OLD)).1).unwrap(), b"{\"id\":\"1\"}");

    let mut out = BytesMut::new();
    session.change(tree(2, 2), &mut out);
    assert_eq!(events(out), [(EventKind::ChildrenChanged, DIRECTORY.to_owned())]);
    assert_eq!(ask(&mut session, data(OLD)).0, error_code::NO_NODE);
    let (_, body) = ask(&mut session, children);
    assert_eq!(decode_children(&body).unwrap(), ["json.info_0000000202"]);
    let mut out = BytesMut::new();
    session.change(tree(2, 2), &mut out);
    assert_eq!(events(out), []);
}

#[test]
fn nothing_can_be_changed_and_making_what_is_there_says_so() {
    let mut session = open(1);
    for (operation, expected) in [
        (create(DIRECTORY), error_code::NODE_EXISTS),
        (create("/prod"), error_code::NODE_EXISTS),
        (create("/prod/mesos/json.info_"), error_code::NO_AUTH),
        (Request::Multi(Vec::new()), error_code::NO_AUTH),
        (Request::Unknown(999), error_code::UNIMPLEMENTED),
        (
            Request::Auth {
                scheme: "digest".to_owned(),
                credentials: b"a:b".to_vec(),
            },
            error_code::OK,
        ),
        (
            Request::GetData {
                path: "/zookeeper/config".to_string(),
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
    let tree = tree(3, 1);
    let open = |request: &ConnectRequest| handshake(&mut Session::new(tree.clone(), 8), request);
    let new = open(&connect(0, 0)).unwrap();
    assert!(new.session_id > 0);
    assert_ne!(open(&connect(0, 0)).unwrap().session_id, new.session_id);
    assert_eq!((new.timeout_ms, new.read_only), (10_000, None));
    let renewed = open(&connect(tree.zxid(), -77)).unwrap();
    assert_eq!((renewed.session_id, renewed.password), (-77, vec![7; 16]));
    assert_eq!(open(&connect(tree.zxid() + 1, 5)), None);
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
    let restore = |relative_zxid, watches: SetWatches| {
        let mut session = open(2);
        let mut out = BytesMut::new();
        let operation = Request::SetWatches(Box::new(SetWatches {
            relative_zxid,
            ..watches
        }));
        session.answer((-8, operation), &mut out).unwrap();
        (events(out), session.watch_count())
    };
    let child = |path: &str| SetWatches {
        children: vec![path.to_string()],
        ..SetWatches::default()
    };
    let changed = |path: &str| (vec![(EventKind::ChildrenChanged, path.to_owned())], 0);
    assert_eq!(restore(101, child(DIRECTORY)), changed(DIRECTORY));
    assert_eq!(restore(202, child(DIRECTORY)), (vec![], 1));
    // From a real ensemble, whose states are greater; and there the directory had another name.
    assert_eq!(restore(0x41_0000_0070, child(DIRECTORY)), changed(DIRECTORY));
    assert_eq!(restore(0x41_0000_0070, child("/mesos")), changed("/mesos"));
    assert_eq!(restore(202, child("/mesos")), changed("/mesos"));
    assert_eq!(restore(101, child("/prod")), (vec![], 1));
    let nodes = SetWatches {
        data: vec![OLD.to_string(), NEW.to_string()],
        exist: vec![OLD.to_string(), NEW.to_string()],
        ..SetWatches::default()
    };
    let told = vec![
        (EventKind::Deleted, OLD.to_owned()),
        (EventKind::Created, NEW.to_owned()),
    ];
    assert_eq!(restore(101, nodes), (told, 2));
    let persistent = || SetWatches {
        persistent: vec![DIRECTORY.to_string(), "/".to_string()],
        recursive: vec!["/".to_string(), OLD.to_string()],
        ..SetWatches::default()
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
        let exists = Request::Exists {
            path: path.to_string(),
            watch: true,
        };
        assert_eq!(ask(&mut session, exists).0, error_code::NO_NODE);
    }
    let operation = Request::Exists {
        path: "/8".to_string(),
        watch: true,
    };
    let answer = session.answer((1, operation), &mut BytesMut::new());
    assert_eq!(answer, None);
}

#[test]
fn each_kind_of_watch_is_told_once_of_what_it_waits_for() {
    use EventKind::{ChildrenChanged, Created, Deleted};
    let (watch, stat) = (true, false);
    let children = |path: &str| Request::GetChildren {
        path: path.to_string(),
        watch,
        with_stat: stat,
    };
    let exists = |path: &str| Request::Exists {
        path: path.to_string(),
        watch,
    };
    let [node, recursive] = [false, true].map(|recursive| {
        move |path: &str| Request::AddWatch {
            path: path.to_owned(),
            recursive,
        }
    });
    for (watches, expected, left) in [
        (vec![children(DIRECTORY)], vec![(ChildrenChanged, DIRECTORY)], 0),
        (vec![children(OLD), exists(OLD)], vec![(Deleted, OLD)], 0),
        (vec![children("/prod"), exists(DIRECTORY)], vec![], 2),
        (vec![exists("/zookeeper"), recursive("/pro")], vec![], 2),
        (vec![exists(NEW)], vec![(Created, NEW)], 0),
        (vec![node(DIRECTORY)], vec![(ChildrenChanged, DIRECTORY)], 1),
        (vec![node(NEW)], vec![(Created, NEW)], 1),
        (vec![recursive("/prod")], vec![(Deleted, OLD), (Created, NEW)], 1),
        (vec![recursive(OLD)], vec![(Deleted, OLD)], 1),
    ] {
        let (mut session, mut out) = (open(1), BytesMut::new());
        for operation in &watches {
            ask(&mut session, operation.clone());
        }
        session.change(tree(2, 2), &mut out);
        let expected = Vec::from_iter(expected.into_iter().map(|(kind, path)| (kind, path.to_owned())));
        assert_eq!((events(out), session.watch_count()), (expected, left), "{watches:?}");
    }
}

proptest! {
    #[test]
    fn whatever_is_asked_agents_never_hear_what_aborts_them(
        steps in prop::collection::vec((0u8..8, any::<bool>(), 0usize..4), 0..40),
    ) {
        let paths = [DIRECTORY, "/prod", OLD, "/"];
        let mut session = open_with(1, 64);
        let mut out = BytesMut::new();
        let mut term = 1;
        for (kind, watch, path) in steps {
            let path = paths[path];
            let operation = match kind {
                0 => Request::Exists { path: path.to_string(), watch },
                1 => Request::GetData { path: path.to_string(), watch },
                2 => Request::GetChildren { path: path.to_string(), watch, with_stat: watch },
                3 => Request::SetWatches(Box::new(SetWatches { relative_zxid: 101, children: vec![path.to_string()], ..SetWatches::default() })),
                4 => create(path),
                5 => Request::AddWatch { path: path.to_string(), recursive: false },
                _ => {
                    term += 1;
                    session.change(tree(term, 1), &mut out);
                    continue;
                }
            };
            let answer = session.answer((1, operation), &mut out);
            prop_assert_eq!(answer, Some(()));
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

fn create(path: &str) -> Request {
    Request::Write(crate::protocol::Operation::Create(crate::protocol::Create {
        path: path.to_owned(),
        data: None,
        acl: Vec::new(),
        mode: 0,
        ttl_ms: None,
        with_stat: false,
    }))
}
