//! Ways around the checks. `tests/tests/limits/` compares the limit of every field with the manual.

use super::*;
use crate::internal::StatusUpdateMessage;
use crate::v1::scheduler::Call;
use crate::v1::{ContainerId, FrameworkInfo};

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    wire::put_delimited(number, content, &mut encoded);
    encoded
}

fn protobuf<T: prost::Message + Default + JsonMessage>(body: &[u8]) -> Result<T, String> {
    let decoded = Lease::unshared(body).protobuf(body, "Call");
    decoded.map_err(|rejection| rejection.to_string())
}

fn from_json<T: Default + JsonMessage>(body: &str) -> Result<T, String> {
    let decoded = Lease::unshared(body.as_bytes()).json(body.as_bytes(), "Call");
    decoded.map_err(|rejection| rejection.to_string())
}

/// An ACCEPT with empty operations.
fn accept(operations: usize) -> Vec<u8> {
    field(4, &field(2, b"").repeat(operations))
}

#[test]
fn a_list_is_counted_across_the_parts_of_its_message() {
    let revive = field(15, &field(1, b"a").repeat(ENTRIES_MAX / 2));
    assert_eq!(
        protobuf::<Call>(&revive.repeat(2)).unwrap().revive.unwrap().roles.len(),
        ENTRIES_MAX
    );
    assert_eq!(
        protobuf::<Call>(&revive.repeat(3)).unwrap_err(),
        "'revive.roles' has 15000 entries, the limit is 10000"
    );
}

#[test]
fn escapes_hide_neither_a_field_nor_its_levels() {
    let info = |levels: usize| {
        format!(
            r#"{{"user":"","name":"","rol\u0065":"{}a"}}"#,
            r"a\/".repeat(levels - 1)
        )
    };
    from_json::<FrameworkInfo>(&info(16)).unwrap();
    assert_eq!(
        from_json::<FrameworkInfo>(&info(17)).unwrap_err(),
        "'role' has 17 levels, the limit is 16"
    );
}

#[test]
fn empty_messages_are_rejected_before_they_are_decoded() {
    let unknown_group = [0xa3, 0x06, 0xa4, 0x06];
    assert_eq!(protobuf::<Call>(&unknown_group).unwrap(), Call::default());
    let in_nested_lists = format!(r#"{{"accept":{{"operations":[{}[]]}}}}"#, "[{}],".repeat(100_000));
    for error in [
        protobuf::<Call>(&accept(100_000)),
        protobuf::<Call>(&[&unknown_group[..], &accept(100_000)].concat()),
        from_json::<Call>(&in_nested_lists),
    ] {
        let error = error.unwrap_err();
        assert!(error.starts_with("The decoded request has "), "{error}");
    }
}

#[test]
fn a_long_text_in_place_of_a_number_is_not_parsed() {
    // The syntax error at its end would be reported if it were.
    let body = format!(r#"{{"failover_timeout":"[{}"}}"#, "0,".repeat(1_000));
    let error = from_json::<FrameworkInfo>(&body).unwrap_err();
    assert!(error.ends_with("Unexpected JSON type parsed"), "{error}");
}

#[test]
fn the_parts_of_nested_messages_are_merged() {
    let (value, parent) = (field(1, b"v"), |content: &[u8]| field(2, content));
    let inner = [parent(b""), parent(&value)].concat();
    let id: ContainerId = protobuf(&[&value[..], &parent(&inner), &parent(&value)].concat()).unwrap();
    assert_eq!(id.parent.unwrap().parent.unwrap().value, "v");
    protobuf::<ContainerId>(&[&value[..], &parent(&inner), &parent(b"")].concat()).unwrap_err();
}

#[test]
fn an_unchecked_field_does_not_hide_the_next_one() {
    let mut message = StatusUpdateMessage::default();
    message.update.status.task_id.value = "x".repeat(100_000);
    fields::check(&message).unwrap();
    message.pid = Some("x".repeat(100_000));
    assert_eq!(
        fields::check(&message).unwrap_err().to_string(),
        "'pid' has 100000 bytes, the limit is 65536"
    );
}

#[test]
fn requests_share_the_budget_until_their_leases_are_dropped() {
    let budget = Budget::new(0);
    let decode = |body: &[u8]| {
        let mut lease = budget.lease(body);
        let decoded = lease.protobuf::<Call>(body, "Call");
        decoded.map(|_| lease).map_err(|rejection| rejection.status())
    };
    let message = |bytes: usize| {
        let id = field(1, b"id");
        field(10, &[field(1, &id), field(2, &id), field(3, &vec![0; bytes])].concat())
    };
    let large = message(12 << 20);
    let held = [decode(&large).unwrap(), decode(&large).unwrap()];
    assert_eq!(decode(&large).unwrap_err(), 503);
    assert_eq!(decode(&message(33 << 20)).unwrap_err(), 413);
    decode(&accept(1)).unwrap();
    drop(held);
    decode(&large).unwrap();
    let text = format!(r#"{{"x":[{}0]}}"#, "0,".repeat(100_000));
    let mut lease = budget.lease(text.as_bytes());
    lease.json::<Call>(text.as_bytes(), "Call").unwrap();
    assert_eq!(budget.reserved.load(Ordering::Relaxed), 0, "the tree is freed");
}
