//! Writes `tests/fuzz/corpus/` anew from the captured exchanges: one input for each kind of message or call, as unmodified agents and
//! frameworks sent it, with the ids that the fuzzed registry knows.
//!
//! `cargo run -p tests --example fuzz_corpus`

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use cluster_tests::replay::capture::{self, Body, Request, What, short};
use cluster_tests::replay::names::Names;
use cluster_tests::replay::schema;
use cluster_tests::zookeeper;
use serde_json::Value;

const CAPTURES: [&str; 11] = ["01", "02", "04", "06", "07", "08", "12", "13", "15", "18", "21"];
/// In the order of `tests/fuzz/targets/src/agent.rs`.
const MESSAGES: [&str; 12] = [
    "RegisterSlaveMessage",
    "ReregisterSlaveMessage",
    "StatusUpdateMessage",
    "UpdateSlaveMessage",
    "UpdateOperationStatusMessage",
    "ExitedExecutorMessage",
    "UnregisterSlaveMessage",
    "ExecutorToFrameworkMessage",
    "AuthenticateMessage",
    "AuthenticationStartMessage",
    "AuthenticationStepMessage",
    "PingSlaveMessage",
];

fn main() -> Result<()> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    let mut written = BTreeSet::new();
    for number in CAPTURES {
        let story = capture::read(&[number], &BTreeSet::new())?;
        for happening in &story.happenings {
            let What::Sent(request) = &happening.what else { continue };
            let names = names(request)?;
            let Some((target, kind, bytes)) = input(request, &names)? else {
                continue;
            };
            if written.insert(format!("{target} {kind}")) {
                let folder = corpus.join(target);
                fs::create_dir_all(&folder)?;
                fs::write(folder.join(kind), bytes)?;
            }
            if request.is_message && written.insert(format!("request {}", request.start)) && written.len() % 5 == 0 {
                let folder = corpus.join("libprocess_requests");
                fs::create_dir_all(&folder)?;
                fs::write(folder.join(format!("message-{}", written.len())), on_the_wire(request))?;
            }
        }
    }
    for (target, inputs) in [
        ("detection_sessions", detection_sessions()?),
        ("zookeeper_requests", zookeeper_requests()),
        ("authentication_sessions", authentications()?),
    ] {
        let folder = corpus.join(target);
        fs::create_dir_all(&folder)?;
        for (name, bytes) in inputs {
            written.insert(format!("{target} {name}"));
            fs::write(folder.join(name), bytes)?;
        }
    }
    println!("{} inputs", written.len());
    Ok(())
}

/// What each kind of client said to ZooKeeper from its first frame on, behind two bytes: the length of pieces, and how many requests
/// a leader sees. One input for each order of kinds of requests, pings left out.
fn detection_sessions() -> Result<BTreeMap<String, Vec<u8>>> {
    const PING: [u8; 4] = [0xff, 0xff, 0xff, 0xfe];
    let mut said: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut kinds: BTreeMap<String, String> = BTreeMap::new();
    for line in lines()? {
        let from = line["from"].as_str().unwrap_or_default();
        if line["kind"] != "zookeeper" || from == "zookeeper" {
            continue;
        }
        let bytes = capture::hex(line["hex"].as_str().context("no bytes")?)?;
        if line["seq"] == 0 {
            said.insert(from.to_owned(), vec![64, 2]);
            kinds.insert(from.to_owned(), "connect".to_owned());
        }
        // Others began before the recording.
        if let (Some(said), Some(kinds)) = (said.get_mut(from), kinds.get_mut(from))
            && bytes.get(4..8) != Some(&PING)
            && said.len() < 1024
        {
            said.extend_from_slice(&bytes);
            if line["seq"] != 0 {
                let kind = bytes.get(8..12).context("a short frame")?;
                kinds.push_str(&format!("-{}", i32::from_be_bytes(kind.try_into()?)));
            }
        }
    }
    let inputs = said
        .into_iter()
        .filter_map(|(from, bytes)| Some((kinds.remove(&from)?, bytes)));
    Ok(inputs.collect())
}

/// The captures have few ZooKeeper writes, so these requests come from the tests' client.
fn zookeeper_requests() -> BTreeMap<String, Vec<u8>> {
    use zookeeper::Request::*;
    let path = || "/a".to_owned();
    let create = |(opcode, mode)| Create {
        opcode,
        path: format!("/a/{mode}"),
        data: None,
        acl: zookeeper::Acl::open(),
        mode,
        ttl: 1,
    };
    let creates = [(1, 1), (15, 3), (19, 4), (21, 6)].map(create).to_vec();
    let writes = vec![Check(path(), 0), SetData(path(), None, 0), Delete(path(), 1)];
    let reads = vec![GetData(path(), true), GetChildren(path(), true)];
    let acl = [("ip", "10.0.0.0/8"), ("digest", "a:b")].map(|(scheme, id)| zookeeper::Acl::new(31, scheme, id));
    let inputs = [
        (
            "multi",
            vec![
                Multi(creates.clone()),
                Multi(writes.clone()),
                MultiRead(reads.clone()),
                Close,
            ],
        ),
        ("single", [creates, writes, reads].concat()),
        (
            "acl",
            vec![
                Auth {
                    scheme: "digest".into(),
                    credential: "a:b".into(),
                },
                SetAcl(path(), acl.into(), 0),
                GetAcl(path()),
            ],
        ),
        (
            "watches",
            vec![
                SetWatches {
                    zxid: 1,
                    paths: vec![vec![path()]; 5],
                },
                AddWatch {
                    path: path(),
                    recursive: true,
                },
            ],
        ),
    ];
    let frames = |requests: Vec<_>| {
        let all = [zookeeper::Request::create("/a", b"x", 0)].into_iter().chain(requests);
        all.flat_map(|request| request.frame(1)).collect()
    };
    inputs
        .map(|(name, requests)| (name.to_owned(), frames(requests)))
        .into()
}

/// The messages in which agents and drivers proved who they are, one input for each capture; the form is that of
/// `tests/fuzz/targets/src/authentication.rs`.
fn authentications() -> Result<BTreeMap<String, Vec<u8>>> {
    const KINDS: [&str; 3] = [
        "AuthenticateMessage",
        "AuthenticationStartMessage",
        "AuthenticationStepMessage",
    ];
    let mut inputs: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    for line in lines()? {
        let name = short(line["message"].as_str().unwrap_or_default());
        let to_master = line["to"].as_str().unwrap_or_default().starts_with("master");
        if let Some(kind) = KINDS.iter().position(|kind| *kind == name).filter(|_| to_master) {
            let body = capture::hex(line["body_hex"].as_str().unwrap_or_default())?;
            let input = inputs.entry(format!("capture-{}", line["capture"])).or_default();
            input.extend([u8::try_from(kind)?, u8::try_from(body.len())?]);
            input.extend(body);
        }
    }
    Ok(inputs)
}

/// Every line of every capture, with the number of its capture.
fn lines() -> Result<Vec<Value>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("captures");
    let mut files = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|ending| ending == "jsonl"));
    files.sort();
    let mut lines = Vec::new();
    for path in files {
        let number = path
            .file_name()
            .and_then(|name| name.to_str()?.split('-').next()?.parse::<u32>().ok());
        for line in fs::read_to_string(&path)?.lines() {
            let mut line: Value = serde_json::from_str(line)?;
            line["capture"] = number.into();
            lines.push(line);
        }
    }
    Ok(lines)
}

/// What the fuzzed registry calls the framework, agent and task of the request.
fn names(request: &Request) -> Result<Names> {
    let text = match &request.body {
        Some(Body::Text(text)) => text.clone(),
        Some(Body::Message(kind, bytes)) => schema::to_json(&schema::message(kind)?, bytes)?.to_string(),
        None => String::new(),
    };
    let mut names = Names::default();
    for word in text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-') {
        let Some((uuid, number)) = word.rsplit_once('-').filter(|(uuid, _)| uuid.len() == 36) else {
            continue;
        };
        match number.as_bytes() {
            [b'S', ..] => names.set_id(word, "c-S0"),
            [b'O', ..] => names.set_id(word, "m1-O0"),
            _ if uuid.contains('-') => names.set_id(word, "c-0000"),
            _ => {}
        }
    }
    Ok(names)
}

/// Target, name and bytes of the input that the request makes.
fn input(request: &Request, names: &Names) -> Result<Option<(&'static str, String, Vec<u8>)>> {
    Ok(match &request.body {
        Some(Body::Message(kind, bytes)) => {
            let message = schema::message(kind)?;
            let body = schema::rewrite(&message, bytes, names)?;
            if let Some(number) = MESSAGES.iter().position(|name| *name == short(kind)) {
                let bytes = [&[u8::try_from(number)?], &*body].concat();
                Some(("agent_messages", short(kind).to_owned(), bytes))
            } else if kind == "mesos.v1.scheduler.Call" {
                let call = schema::to_json(&message, &body)?;
                let name = format!("{}.protobuf", call["type"].as_str().unwrap_or("none"));
                Some(("scheduler_calls", name, [&[1], &*body].concat()))
            } else {
                None
            }
        }
        Some(Body::Text(text)) if request.start.contains("/api/v1/scheduler") => {
            let call: Value = serde_json::from_str(text)?;
            let name = format!("{}.json", call["type"].as_str().unwrap_or("none"));
            Some(("scheduler_calls", name, [&[0], names.ours(text).as_bytes()].concat()))
        }
        _ => None,
    })
}

/// The request as it was sent, behind the byte that cuts it into pieces.
fn on_the_wire(request: &Request) -> Vec<u8> {
    let mut bytes = vec![64];
    bytes.extend_from_slice(format!("{}\r\n", request.start).as_bytes());
    for (name, value) in &request.headers {
        bytes.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    if let Some(Body::Message(_, body)) = &request.body {
        bytes.extend_from_slice(format!("{:x}\r\n", body.len()).as_bytes());
        bytes.extend_from_slice(body);
        bytes.extend_from_slice(b"\r\n0\r\n\r\n");
    }
    bytes
}
