//! A connection without a socket, for the fuzzer, which lies in another crate.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::codec::{
    ConnectReply, ConnectRequest, EventKind, FRAME_BYTES_MAX, Operation, Reply, Request, error_code, take_frame, xid,
};
use crate::path::ZnodePath;
use crate::session::{Next, Session};
use crate::tree::{Announcement, Tree};
use crate::words::{self, Figures};

/// Small enough to be reached.
const WATCHES_MAX: usize = 8;

/// What the agents of the captured cluster watch.
const DIRECTORY: &str = "/mesos";

/// Answers for each byte of a client, at most: the shortest request, a ping, may be answered with the news of a leader for a watch of
/// each kind.
const ANSWER_MAX: usize = 64;

/// What the C++ client of Mesos knows; it aborts its process at others.
const ERROR_CODES: [i32; 5] = [
    error_code::OK,
    error_code::UNIMPLEMENTED,
    error_code::NO_NODE,
    error_code::NO_AUTH,
    error_code::NODE_EXISTS,
];

/// What a client would be sent whose bytes come in these pieces, while another master leads after each `frames_per_leader` of its
/// requests (0: always the same).
///
/// Panics: an answer is one that aborts agents, or cannot be read, or is out of all proportion.
pub fn session<'a>(pieces: impl IntoIterator<Item = &'a [u8]>, frames_per_leader: usize) -> Vec<u8> {
    let mut connection = Connection {
        input: BytesMut::new(),
        output: BytesMut::new(),
        session: None,
        term: 1,
        frames: 0,
        frames_per_leader,
        missed_creation: false,
    };
    let mut received = 0;
    for piece in pieces {
        received += piece.len();
        connection.input.extend_from_slice(piece);
        if connection.read().is_err() {
            break;
        }
    }
    let output = connection.output;
    assert!(output.len() <= 1024 + ANSWER_MAX * received, "{} bytes", output.len());
    if connection.session.is_some() {
        check(output.clone(), connection.missed_creation);
    }
    output.to_vec()
}

struct Connection {
    input: BytesMut,
    output: BytesMut,
    session: Option<Session>,
    term: u64,
    frames: usize,
    frames_per_leader: usize,
    /// The client waits for the directory to be made, and is told that it was.
    missed_creation: bool,
}

/// The connection has ended.
struct Over;

impl Connection {
    fn read(&mut self) -> Result<(), Over> {
        while self.session.is_some() || self.open()? {
            let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX).map_err(|_| Over)? else {
                return Ok(());
            };
            self.request(&frame)?;
        }
        Ok(())
    }

    /// Takes a word or the first frame; false until it is complete.
    fn open(&mut self) -> Result<bool, Over> {
        let figures = || Figures {
            tree: Some((1, 1)),
            leads: true,
            connections: 1,
            watches: 0,
            received: 0,
            sent: 0,
        };
        if let Some(word) = self.input.first_chunk()
            && let Some(text) = words::answer(*word, figures)
        {
            self.output.extend_from_slice(text.as_bytes());
            return Err(Over);
        }
        let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX).map_err(|_| Over)? else {
            return Ok(false);
        };
        let request = ConnectRequest::decode(&frame).map_err(|_| Over)?;
        let opened = Session::open(&request, tree(self.term), WATCHES_MAX, &[7; 24], &mut self.output);
        let (session, _patience) = opened.map_err(|_| Over)?;
        self.session = Some(session);
        Ok(true)
    }

    fn request(&mut self, frame: &[u8]) -> Result<(), Over> {
        let request = Request::decode(frame).map_err(|_| Over)?;
        if request.xid == xid::EVENT {
            // It could not tell the answer from an event, and has only itself to blame.
            return Err(Over);
        }
        if let Operation::SetWatches(watches) = &request.operation {
            self.missed_creation |= watches.exist.contains(&DIRECTORY);
        }
        let Some(session) = &mut self.session else {
            return Err(Over);
        };
        let answered = session.answer(&request, &mut self.output);
        assert!(session.watch_count() <= WATCHES_MAX);
        if answered != Ok(Next::Continue) {
            return Err(Over);
        }
        self.frames += 1;
        if self.frames_per_leader > 0 && self.frames.is_multiple_of(self.frames_per_leader) {
            self.term += 1;
            session.change(tree(self.term), &mut self.output);
        }
        Ok(())
    }
}

fn tree(term: u64) -> Arc<Tree> {
    let directory: ZnodePath = DIRECTORY.parse().expect("it is a path");
    let leader = Announcement {
        term,
        node_id: 1,
        announced_ms: 0,
        data: Bytes::from_static(b"{}"),
    };
    Arc::new(Tree::new(&directory, leader))
}

/// Reads what was sent as a client does.
fn check(mut output: BytesMut, missed_creation: bool) {
    let mut frame = || take_frame(&mut output, usize::MAX).expect("frames have a length");
    let first = frame().expect("a session begins with a reply");
    ConnectReply::decode(&first).expect("the first reply can be read");
    let mut newest = 0;
    while let Some(frame) = frame() {
        match Reply::decode(&frame).expect("a reply can be read") {
            Reply::Answer(header, _) => {
                assert!(ERROR_CODES.contains(&header.error), "{header:?}");
                assert!(header.zxid >= newest, "{header:?} after {newest}");
                newest = header.zxid;
            }
            Reply::Event(event) => {
                let event = event.expect("only nodes are spoken of");
                let is_fatal = match event.kind {
                    EventKind::Created => !missed_creation,
                    EventKind::Deleted => true,
                    EventKind::DataChanged | EventKind::ChildrenChanged => false,
                };
                assert!(!(is_fatal && event.path == DIRECTORY), "{event:?}");
            }
        }
    }
}
