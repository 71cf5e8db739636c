//! A framework that reads slowly is told everything, in order, and each repeated update once.

use master_core::fixture::uuid_of;
use proto::v1::{TaskId, TaskStatus};

use super::*;
use crate::leadership::fixture::record_in;

const AHEAD: usize = 3;

fn update(task: &str, uuid: Option<u8>) -> Event {
    let status = TaskStatus {
        task_id: TaskId::from(task),
        uuid: uuid.map(|byte| uuid_of(byte).to_vec().into()),
        ..TaskStatus::default()
    };
    Event {
        update: Some(event::Update { status }),
        ..event(event::Type::Update)
    }
}

fn stream() -> (EventStream, mpsc::Receiver<StreamItem>) {
    EventStream::new(Uuid::from_bytes(uuid_of(1)), MediaType::Json, AHEAD)
}

/// Reads one event: the task that it is about, or what else it is.
fn read(body: &mut mpsc::Receiver<StreamItem>) -> Option<String> {
    let record = record_in(body.try_recv().ok()?);
    let json = record.splitn(2, |byte| *byte == b'\n').nth(1).unwrap().to_vec();
    let event: Event = proto::json::from_slice(&json, "Event").unwrap();
    Some(match event.update {
        Some(update) => update.status.task_id.value,
        None => event.r#type().as_str_name().to_owned(),
    })
}

/// Returns when the queue has told that it was read.
async fn notified(stream: &EventStream) {
    let room = stream.room();
    let notified = tokio::time::timeout(std::time::Duration::from_secs(10), room.notified()).await;
    notified.expect("everything was read, and nobody was told");
}

#[tokio::test]
async fn updates_wait_until_the_framework_has_read_on() {
    let (mut stream, mut body) = stream();
    let names: Vec<String> = (0..20).map(|number| format!("task-{number}")).collect();
    for (number, name) in names.iter().enumerate() {
        let sent = stream.send(&update(name, None)).unwrap();
        assert_eq!(sent == Sent::Now, number < AHEAD, "{name}");
    }
    let mut told = Vec::new();
    while !stream.has_room() {
        while let Some(name) = read(&mut body) {
            told.push(name);
        }
        notified(&stream).await;
        stream.resume().unwrap();
    }
    while let Some(name) = read(&mut body) {
        told.push(name);
    }
    assert_eq!(told, names);
    assert!(stream.has_room());
}

#[tokio::test]
async fn other_events_pass_those_updates_by_and_are_noticed_as_well() {
    let (mut stream, mut body) = stream();
    let heartbeat = event(event::Type::Heartbeat);
    for _ in 0..=AHEAD {
        assert_eq!(stream.send(&heartbeat), Ok(Sent::Now));
    }
    assert_eq!(stream.send(&update("late", None)), Ok(Sent::HeldBack));
    assert_eq!(stream.send(&heartbeat), Ok(Sent::Now));
    while let Some(kind) = read(&mut body) {
        assert_eq!(kind, "HEARTBEAT");
    }
    notified(&stream).await;
    stream.resume().unwrap();
    assert_eq!(read(&mut body).as_deref(), Some("late"));
}

#[test]
fn what_an_agent_repeats_waits_once() {
    let (mut stream, mut body) = stream();
    for task in ["a", "b", "c"] {
        stream.send(&update(task, None)).unwrap();
    }
    let repeated = Uuid::from_bytes(uuid_of(7));
    assert!(!stream.holds(&repeated));
    for _ in 0..3 {
        assert_eq!(stream.send(&update("d", Some(7))), Ok(Sent::HeldBack));
    }
    assert!(stream.holds(&repeated));
    while read(&mut body).is_some() {}
    stream.resume().unwrap();
    assert!(!stream.holds(&repeated));
    assert_eq!(read(&mut body).as_deref(), Some("d"));
    assert_eq!(read(&mut body), None);
    // It was read, and not acknowledged.
    assert_eq!(stream.send(&update("d", Some(7))), Ok(Sent::Now));
}

#[test]
fn a_framework_that_is_gone_is_noticed() {
    let (mut stream, body) = stream();
    drop(body);
    assert_eq!(stream.send(&update("a", None)), Err(NotReading));
}

#[tokio::test]
async fn only_a_protobuf_stream_is_aborted_when_dropped_also_with_a_full_queue() {
    for (media_type, is_aborted) in [(MediaType::Json, false), (MediaType::Protobuf, true)] {
        let (mut stream, mut body) = EventStream::new(Uuid::from_bytes(uuid_of(1)), media_type, AHEAD);
        while stream.send(&event(event::Type::Heartbeat)).is_ok() {}
        drop(stream);
        let last = std::iter::from_fn(|| body.try_recv().ok()).last().unwrap();
        assert_eq!(last == StreamItem::Abort, is_aborted, "{media_type:?}");
    }
}
