//! A framework's calls from their arrival at the relay to their response, in order.
//!
//! Those without a response are sent again on the next tunnel, since twice is mostly the same as once. MESSAGE is delivered at
//! most once, as in Mesos. ACCEPT is repeated only between leaders that deduplicate it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use prost::Message;
use proto::v1::offer::Operation;
use proto::v1::scheduler::{Call, call};

use super::frames::RelayedCall;
use super::offers::Accepted;
use super::updates::Subject;
use crate::leadership::frameworks::drivers::decoding;
use crate::leadership::launched_by;
use crate::leadership::offers::accept::replay::placeholder;

/// The most that is held for one framework. A single call may be larger.
pub(super) const CALLS_MAX: usize = 65_536;
pub(super) const BYTES_MAX: usize = 64 << 20;

/// One call. `R` stands for its caller.
#[derive(Debug)]
pub(super) struct Held<R> {
    pub(super) kind: call::Type,
    number: u64,
    encoded: Bytes,
    peer: String,
    offers: Option<Accepted>,
    /// The number of tunnels into which it was sent.
    pub(super) sends: u32,
    /// Whether all of their leaders deduplicate.
    is_deduplicated: bool,
    /// `None` for the relay's own calls.
    pub(super) caller: Option<R>,
}

impl<R> Held<R> {
    pub(super) fn call(&self) -> Call {
        // It was encoded here.
        Call::decode(self.encoded.clone()).unwrap_or_default()
    }
}

#[derive(Debug)]
pub(super) struct Calls<R> {
    held: VecDeque<Held<R>>,
    /// How many of the first ones are in the present tunnel.
    in_flight: usize,
    bytes: usize,
    pushed: u64,
    /// What the sent and unanswered ACCEPTs create, with the call's number, until the scheduler is told of its end.
    open: BTreeMap<Subject, u64>,
}

impl<R> Calls<R> {
    pub(super) fn new() -> Self {
        Calls {
            held: VecDeque::new(),
            in_flight: 0,
            bytes: 0,
            pushed: 0,
            open: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn has_room_for(&self, call: &Call) -> bool {
        self.held.is_empty() || (self.held.len() < CALLS_MAX && self.bytes + call.encoded_len() <= BYTES_MAX)
    }

    pub(super) fn push(&mut self, call: &Call, peer: String, offers: Option<Accepted>, caller: Option<R>) {
        let encoded = Bytes::from(call.encode_to_vec());
        self.bytes += encoded.len();
        self.pushed += 1;
        self.held.push_back(Held {
            kind: call.r#type(),
            number: self.pushed,
            encoded,
            peer,
            offers,
            sends: 0,
            is_deduplicated: true,
            caller,
        });
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.in_flight < self.held.len()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        self.in_flight > 0
    }

    /// Whether an ACCEPT that was sent may still create it.
    pub(super) fn is_open(&self, subject: &Subject) -> bool {
        self.open.contains_key(subject)
    }

    /// The scheduler is told that it has ended, so a repetition must not create it.
    pub(super) fn close(&mut self, subject: &Subject) {
        self.open.remove(subject);
    }

    /// The next call for the tunnel.
    pub(super) fn send_next(&mut self, deduplicates: bool) -> Option<(&Held<R>, RelayedCall)> {
        let held = self.held.get_mut(self.in_flight)?;
        self.in_flight += 1;
        held.sends += 1;
        held.is_deduplicated &= deduplicates;
        let mut relayed = RelayedCall {
            call: held.encoded.clone(),
            peer: held.peer.clone(),
            number: deduplicates.then_some(held.number),
            source: held
                .offers
                .as_ref()
                .filter(|it| it.is_voided)
                .map(|it| it.source.clone()),
        };
        if held.kind != call::Type::Accept {
            return Some((held, relayed));
        }
        let mut call = held.call();
        if held.sends == 1 {
            self.open
                .extend(created_by(&call).map(|subject| (subject, held.number)));
            return Some((held, relayed));
        }
        for operation in call.accept.iter_mut().flat_map(|it| &mut it.operations) {
            retain(operation, |subject| self.open.get(&subject) == Some(&held.number));
        }
        if !held.is_deduplicated {
            (call, relayed.source) = (question_about(call), None);
        }
        relayed.call = call.encode_to_vec().into();
        Some((held, relayed))
    }

    /// Takes the call that a response is for.
    pub(super) fn answered(&mut self) -> Option<Held<R>> {
        self.in_flight = self.in_flight.checked_sub(1)?;
        let held = self.held.pop_front()?;
        self.bytes -= held.encoded.len();
        if held.kind == call::Type::Accept {
            for subject in created_by(&held.call()) {
                if self.open.get(&subject) == Some(&held.number) {
                    self.open.remove(&subject);
                }
            }
        }
        Some(held)
    }

    /// The tunnel broke, so the calls in flight may or may not take effect. Returns those that are not sent again.
    pub(super) fn interrupt(&mut self) -> VecDeque<Held<R>> {
        for offers in self.held.iter_mut().filter_map(|held| held.offers.as_mut()) {
            offers.is_voided = true;
        }
        self.take(|held| held.kind == call::Type::Message && held.sends > 0)
    }

    /// Takes calls out when a tunnel has ended.
    pub(super) fn take(&mut self, is_meant: impl Fn(&Held<R>) -> bool) -> VecDeque<Held<R>> {
        let taken;
        (taken, self.held) = std::mem::take(&mut self.held).into_iter().partition(is_meant);
        self.bytes -= taken.iter().map(|held| held.encoded.len()).sum::<usize>();
        self.in_flight = 0;
        taken
    }
}

fn subjects(operation: &Operation) -> impl Iterator<Item = Subject> {
    let tasks = launched_by(operation).map(|task| Subject::Task(task.task_id.value.clone()));
    tasks.chain(operation.id.iter().map(|id| Subject::Operation(id.value.clone())))
}

fn created_by(call: &Call) -> impl Iterator<Item = Subject> {
    call.accept.iter().flat_map(|it| &it.operations).flat_map(subjects)
}

/// Only the tasks of a LAUNCH are independent of each other.
fn retain(operation: &mut Operation, is_open: impl Fn(Subject) -> bool) {
    if let Some(launch) = &mut operation.launch {
        launch
            .task_infos
            .retain(|task| is_open(Subject::Task(task.task_id.value.clone())));
    }
    if !subjects(operation).all(is_open) {
        *operation = placeholder();
    }
}

/// Takes the place of an ACCEPT that cannot be repeated. Its tasks are [verified](super::ledger).
fn question_about(accept: Call) -> Call {
    let framework_id = accept.framework_id.unwrap_or_default();
    let ids = accept.accept.into_iter().flat_map(|it| it.operations);
    let operation = |operation_id| call::reconcile_operations::Operation {
        operation_id,
        ..Default::default()
    };
    let operations: Vec<_> = ids.filter_map(|it| it.id).map(operation).collect();
    if operations.is_empty() {
        // Does nothing, but keeps the response in its place.
        return Call {
            decline: Some(call::Decline::default()),
            ..decoding::call(framework_id, call::Type::Decline)
        };
    }
    Call {
        reconcile_operations: Some(call::ReconcileOperations { operations }),
        ..decoding::call(framework_id, call::Type::ReconcileOperations)
    }
}
