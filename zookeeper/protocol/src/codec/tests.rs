//! Recorded frames of an unmodified agent and a real server, and the property that nothing received can do harm.

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::protocol::{Request, SetWatches};

fn bytes(hex: &str) -> Vec<u8> {
    let hex: String = hex.split_whitespace().collect();
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
        .collect()
}

fn payload(hex: &str) -> Vec<u8> {
    let mut input = BytesMut::from(&bytes(hex)[..]);
    let frame = take_frame(&mut input, FRAME_BYTES_MAX).unwrap().unwrap();
    assert!(input.is_empty());
    frame.to_vec()
}

#[test]
fn the_first_frame_is_read_with_and_without_its_last_byte_and_answered_alike() {
    let with = payload(
        "0000002d 00000000 0000000000000000 00002710 0000000000000000 00000010 00000000000000000000000000000000 00",
    );
    let without = payload(
        "0000002c 00000000 0000000000000000 00002710 0000000000000000 00000010 00000000000000000000000000000000",
    );
    for (frame, read_only) in [(with, Some(false)), (without, None)] {
        let request = ConnectRequest::decode(&frame).unwrap();
        let expected = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: 10_000,
            session_id: 0,
            password: vec![0; 16],
            read_only,
        };
        assert_eq!(request, expected);
    }
    let mut out = BytesMut::new();
    ConnectReply {
        timeout_ms: 10_000,
        session_id: 0x0100_0041_1d16_002f,
        password: bytes("1d9a4bf63367568c37c463e0b24b081a"),
        read_only: Some(false),
    }
    .encode(&mut out);
    assert_eq!(
        out,
        bytes("00000025 00000000 00002710 010000411d16002f 00000010 1d9a4bf63367568c37c463e0b24b081a 00")
    );
}

#[test]
fn the_requests_of_an_unmodified_agent_are_read() {
    for (frame, xid, operation) in [
        (
            "00000013 6b00e391 00000003 00000006 2f6d65736f73 00",
            0x6b00_e391,
            Request::Exists {
                path: "/mesos".to_string(),
                watch: false,
            },
        ),
        (
            "00000013 6b00e392 00000008 00000006 2f6d65736f73 01",
            0x6b00_e392,
            Request::GetChildren {
                path: "/mesos".to_string(),
                watch: true,
                with_stat: false,
            },
        ),
        (
            "00000028 6b00e393 00000004 0000001b 2f6d65736f732f6a736f6e2e696e666f5f30303030303030303039 00",
            0x6b00_e393,
            Request::GetData {
                path: "/mesos/json.info_0000000009".to_string(),
                watch: false,
            },
        ),
        ("00000008 fffffffe 0000000b", xid::PING, Request::Ping),
        ("00000008 6b00e39f fffffff5", 0x6b00_e39f, Request::Close),
        (
            "0000001d fffffffc 00000064 00000000 00000006 646967657374 00000003 753a70",
            xid::AUTH,
            Request::Auth {
                scheme: "digest".to_owned(),
                credentials: b"u:p".to_vec(),
            },
        ),
        (
            "00000026 fffffff8 00000065 0000000500000002 00000000 00000000 00000001 00000006 2f6d65736f73",
            -8,
            Request::SetWatches(Box::new(SetWatches {
                relative_zxid: 0x5_0000_0002,
                children: vec!["/mesos".to_string()],
                ..SetWatches::default()
            })),
        ),
    ] {
        let payload = payload(frame);
        let mut out = BytesMut::new();
        operation.encode(xid, &mut out);
        assert_eq!(Request::decode(&payload).unwrap(), (xid, operation));
        assert_eq!(out, bytes(frame));
    }
}

#[test]
fn an_event_is_written_as_a_real_server_writes_it() {
    let event = Event {
        kind: EventKind::ChildrenChanged,
        path: "/mesos".to_owned(),
    };
    let mut out = BytesMut::new();
    event.encode(&mut out);
    let recorded = "00000022 ffffffff ffffffffffffffff 00000000 00000004 00000003 00000006 2f6d65736f73";
    assert_eq!(out, bytes(recorded));
    assert_eq!(Reply::decode(&payload(recorded)), Ok(Reply::Event(Some(event))));
}

#[test]
fn a_length_that_cannot_be_is_refused_before_anything_is_kept() {
    for length in [-1, i32::MIN, i32::MAX, 64 * 1024 + 1] {
        let mut input = BytesMut::from(&length.to_be_bytes()[..]);
        assert!(take_frame(&mut input, FRAME_BYTES_MAX).is_err(), "{length}");
    }
    let mut input = BytesMut::from(&[0, 0, 0, 2, 7][..]);
    assert_eq!(take_frame(&mut input, FRAME_BYTES_MAX), Ok(None));
    input.extend_from_slice(&[8, 9]);
    assert_eq!(take_frame(&mut input, FRAME_BYTES_MAX).unwrap().unwrap(), [7, 8][..]);
    assert_eq!(input, [9][..]);
}

/// A request of any kind; `paths` are its texts.
fn operation(kind: u8, watch: bool, paths: &[String]) -> Request {
    let path = paths.first().map_or("", String::as_str);
    let all = paths.to_vec();
    match kind {
        0 => Request::Exists {
            path: path.to_string(),
            watch,
        },
        1 => Request::GetData {
            path: path.to_string(),
            watch,
        },
        2 => Request::GetAcl { path: path.to_string() },
        3 | 4 => Request::GetChildren {
            path: path.to_string(),
            watch,
            with_stat: kind == 3,
        },
        5 => Request::Sync { path: path.to_string() },
        6 => Request::Auth {
            scheme: path.to_owned(),
            credentials: path.as_bytes().to_vec(),
        },
        7 => Request::AddWatch {
            path: path.to_owned(),
            recursive: watch,
        },
        8 => Request::Write(crate::protocol::Operation::Delete {
            path: path.to_owned(),
            version: 3,
        }),
        9 => Request::SetWatches(Box::new(SetWatches {
            relative_zxid: 7,
            data: all.clone(),
            exist: Vec::new(),
            children: all.clone(),
            persistent: if watch { all.clone() } else { Vec::new() },
            recursive: Vec::new(),
        })),
        10 => Request::Close,
        11 => Request::Multi(Vec::new()),
        _ => Request::Unknown(999),
    }
}

proptest! {
    #[test]
    fn no_bytes_make_a_decoder_panic(frame in prop::collection::vec(any::<u8>(), 0..200)) {
        ConnectRequest::decode(&frame).ok();
        ConnectReply::decode(&frame).ok();
        Request::decode(&frame).ok();
        Reply::decode(&frame).ok();
        decode_children(&frame).ok();
        decode_data(&frame).ok();
        let mut input = BytesMut::from(&frame[..]);
        while let Ok(Some(_)) = take_frame(&mut input, FRAME_BYTES_MAX) {}
    }

    #[test]
    fn a_known_kind_of_request_with_any_body_does_not_panic(
        kind in -12i32..110, body in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let mut frame = [[0; 4], kind.to_be_bytes()].concat();
        frame.extend(body);
        Request::decode(&frame).ok();
    }

    #[test]
    fn every_request_is_read_as_it_was_written_and_never_when_cut(
        xid: i32, kind in 0u8..13, watch: bool, paths in prop::collection::vec("/[a-zé]{0,12}", 0..4), cut: prop::sample::Index,
    ) {
        let request = operation(kind, watch, &paths);
        let mut out = BytesMut::new();
        request.encode(xid, &mut out);
        let frame = take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap();
        prop_assert!(out.is_empty());
        prop_assert_eq!(Request::decode(&frame), Ok((xid, request)));
        prop_assert!(Request::decode(&frame[..cut.index(frame.len())]).is_err());
    }
}
