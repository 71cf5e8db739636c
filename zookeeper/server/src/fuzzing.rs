//! A connection without a socket, for the fuzzer, which lies in another crate.

use bytes::{Bytes, BytesMut};

use crate::ZnodePath;
use crate::codec::{ConnectReply, EventKind, FRAME_BYTES_MAX, Reply, error_code, take_frame, xid};
use crate::protocol::Request;
use crate::store::offline::Session;
use crate::tree::{Announcement, Tree};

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
    let mut session = Session::new(tree(1), WATCHES_MAX);
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    let (mut received, mut frames, mut missed_creation) = (0, 0_usize, false);
    'pieces: for mut piece in pieces {
        received += piece.len();
        input.extend_from_slice(piece);
        while let Ok(Some(frame)) = take_frame(&mut input, FRAME_BYTES_MAX) {
            match Request::decode(&frame).ok().filter(|_| frames > 0) {
                // The client could not tell the response from an event.
                Some((xid::EVENT, _)) => break 'pieces,
                Some((_, Request::SetWatches(it))) => missed_creation |= it.exist.iter().any(|path| path == DIRECTORY),
                _ => {}
            }
            let (end_of_frame, rest) = piece.split_at(piece.len() - input.len());
            if !session.send(end_of_frame, &mut output) {
                break 'pieces;
            }
            assert!(session.watch_count() <= WATCHES_MAX);
            session.change(
                tree(1 + frames.checked_div(frames_per_leader).unwrap_or(0) as u64),
                &mut output,
            );
            (piece, frames) = (rest, frames + 1);
        }
        if !session.send(piece, &mut output) {
            break;
        }
    }
    assert!(output.len() <= 1024 + ANSWER_MAX * received, "{} bytes", output.len());
    // The response to a word or a handshake is left out, because it differs from run to run.
    let Ok(Some(first)) = take_frame(&mut output, FRAME_BYTES_MAX) else {
        return Vec::new();
    };
    ConnectReply::decode(&first).expect("the first reply can be read");
    check(output.clone(), missed_creation);
    output.to_vec()
}

fn tree(term: u64) -> Tree {
    let directory: ZnodePath = DIRECTORY.parse().expect("it is a path");
    let leader = Announcement {
        term,
        node_id: 1,
        announced_ms: 0,
        data: Bytes::from_static(b"{}"),
    };
    Tree::new(&directory, leader)
}

/// Reads what was sent as a client does.
fn check(mut output: BytesMut, missed_creation: bool) {
    let mut frame = || take_frame(&mut output, usize::MAX).expect("frames have a length");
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
