//! What an unmodified master and the drivers of libmesos said to each other when one driver took over from another and a
//! third one from that after its death (`tests/golden/v0-drivers.hex`): our master is told the same and must say the same.
//!
//! Each line holds sender, receiver, message and body. Left out of the recording: pings, and offers after the first, whose times
//! are those of the allocator.

use std::collections::BTreeMap;

use proto::internal::{
    DeactivateFrameworkMessage, FrameworkErrorMessage, FrameworkRegisteredMessage, ResourceOffersMessage,
    RunTaskMessage, StatusUpdateAcknowledgementMessage, StatusUpdateMessage, UpdateFrameworkMessage,
};
use proto::json::JsonMessage;
use proto::v0::scheduler::Call;
use serde_json::Value;

use super::peer::{Peer, agent, master};

/// The ids of the recorded cluster begin with this, and its master's id is this.
const CLUSTER: &str = "e09f2a1e-c22c-4ce2-a222-ccfa7856fe58";

struct Line {
    from: String,
    to: String,
    name: String,
    body: Vec<u8>,
}

fn recording() -> Vec<Line> {
    let path = format!("{}/tests/golden/v0-drivers.hex", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let bytes = |hex: &str| {
        let digits = (0..hex.len()).step_by(2);
        digits
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    let line = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        Line {
            from: words[0].to_owned(),
            to: words[1].to_owned(),
            name: words[2].to_owned(),
            body: bytes(words[3]),
        }
    };
    text.lines().map(line).collect()
}

/// What has to be done with a type that is known by its name only.
trait Visit {
    type Output;
    fn visit<M: prost::Message + JsonMessage + Default>(self) -> Self::Output;
}

fn by_name<V: Visit>(name: &str, visit: V) -> V::Output {
    match name.strip_prefix("mesos.internal.").unwrap_or(name) {
        "mesos.scheduler.Call" => visit.visit::<Call>(),
        "FrameworkRegisteredMessage" => visit.visit::<FrameworkRegisteredMessage>(),
        "FrameworkErrorMessage" => visit.visit::<FrameworkErrorMessage>(),
        "ResourceOffersMessage" => visit.visit::<ResourceOffersMessage>(),
        "StatusUpdateMessage" => visit.visit::<StatusUpdateMessage>(),
        "StatusUpdateAcknowledgementMessage" => visit.visit::<StatusUpdateAcknowledgementMessage>(),
        "DeactivateFrameworkMessage" => visit.visit::<DeactivateFrameworkMessage>(),
        "RunTaskMessage" => visit.visit::<RunTaskMessage>(),
        "UpdateFrameworkMessage" => visit.visit::<UpdateFrameworkMessage>(),
        other => panic!("{other} is not in the recording"),
    }
}

struct ToJson<'a>(&'a [u8]);

impl Visit for ToJson<'_> {
    type Output = String;
    fn visit<M: prost::Message + JsonMessage + Default>(self) -> String {
        String::from_utf8(proto::json::to_vec(&M::decode(self.0).unwrap())).unwrap()
    }
}

struct FromJson(String);

impl Visit for FromJson {
    type Output = Vec<u8>;
    fn visit<M: prost::Message + JsonMessage + Default>(self) -> Vec<u8> {
        let message: M = proto::json::from_slice(self.0.as_bytes(), "recorded").unwrap();
        message.encode_to_vec()
    }
}

/// The recorded names of things with ours, longest first: some are the beginning of others.
#[derive(Default)]
struct Names(Vec<(String, String)>);

impl Names {
    fn add(&mut self, recorded: impl Into<String>, ours: impl Into<String>) {
        self.0.push((recorded.into(), ours.into()));
        self.0.sort_by_key(|(recorded, _)| std::cmp::Reverse(recorded.len()));
    }

    fn translate(&self, text: String) -> String {
        let replaced = |text: String, (recorded, ours): &(String, String)| text.replace(recorded, ours);
        self.0.iter().fold(text, replaced)
    }
}

/// Without what depends on the order of resources, or on the time of an answer to reconciliation.
fn comparable(text: &str) -> Value {
    fn tidy(value: &mut Value) {
        match value {
            Value::Object(members) => {
                if members
                    .get("reason")
                    .is_some_and(|reason| reason == "REASON_RECONCILIATION")
                {
                    members.remove("timestamp");
                }
                members.values_mut().for_each(tidy);
            }
            Value::Array(items) => {
                items.iter_mut().for_each(tidy);
                items.sort_by_key(|item| item["name"].as_str().unwrap_or_default().to_owned());
            }
            _ => {}
        }
    }
    let mut value: Value = serde_json::from_str(text).unwrap();
    tidy(&mut value);
    if let Some(update) = value.get_mut("update").and_then(Value::as_object_mut)
        && update["status"]["reason"] == "REASON_RECONCILIATION"
    {
        update.remove("timestamp");
    }
    value
}

/// Adds the names that this message of our master is the first to tell.
fn learn(names: &mut Names, name: &str, ours: &str) {
    let ours: Value = serde_json::from_str(ours).unwrap();
    if name.ends_with("FrameworkRegisteredMessage") {
        names.add(
            format!("{CLUSTER}-0000"),
            ours["framework_id"]["value"].as_str().unwrap(),
        );
        names.add(CLUSTER, ours["master_info"]["id"].as_str().unwrap());
    } else if name.ends_with("ResourceOffersMessage") {
        names.add(
            format!("{CLUSTER}-O0"),
            ours["offers"][0]["id"]["value"].as_str().unwrap(),
        );
    }
}

#[tokio::test]
async fn drivers_that_take_over_from_each_other_hear_what_an_unmodified_master_says() {
    let recording = recording();
    let master = master().await;
    let of = |name: &str| recording.iter().find(|line| line.name.ends_with(name)).unwrap();
    let offers: ResourceOffersMessage = prost::Message::decode(&*of("ResourceOffersMessage").body).unwrap();
    let run: RunTaskMessage = prost::Message::decode(&*of("RunTaskMessage").body).unwrap();
    let offer = offers.offers[0].clone();
    let version = run.resource_version_uuids[0].uuid.clone();
    let (agent, agent_id) = agent(&master, offer.resources, offer.attributes, version).await;

    let mut names = Names::default();
    names.add(format!("{CLUSTER}-S0"), agent_id.value);
    names.add("15079", master.local_addr().port().to_string());
    names.add("15083", agent.pid.address.port().to_string());
    let mut peers = BTreeMap::from([("agent".to_owned(), agent)]);
    for (name, id, port) in [
        ("driver1", "scheduler-c8b5bafa-060c-4441-858b-aab41bd73327", "15085"),
        ("driver2", "scheduler-d0b0997d-d477-425a-8c4e-5cb514e8b457", "15086"),
        ("driver3", "scheduler-592bc9be-9052-4735-a451-3937a95e2ad0", "15087"),
    ] {
        let peer = Peer::start(id, &master).await;
        names.add(port, peer.pid.address.port().to_string());
        peers.insert(name.to_owned(), peer);
    }

    for line in &recording {
        let recorded = by_name(&line.name, ToJson(&line.body));
        if line.to == "master" {
            if line.from == "driver3" {
                // It takes over from a dead one.
                peers.remove("driver2");
            }
            let body = by_name(&line.name, FromJson(names.translate(recorded)));
            peers[&line.from].send_bytes(&line.name, body);
            continue;
        }
        let body = peers.get_mut(&line.to).unwrap().next_bytes(&line.name).await;
        let ours = by_name(&line.name, ToJson(&body));
        learn(&mut names, &line.name, &ours);
        let recorded = names.translate(recorded);
        assert_eq!(comparable(&ours), comparable(&recorded), "{} to {}", line.name, line.to);
    }
    master.shutdown(false).await;
}
