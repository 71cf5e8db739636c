//! Recognises the updates that agents repeat after a failover.
//!
//! A repetition would reach the scheduler together with the task's next update, and Marathon may apply the two in reverse.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use proto::v1::FrameworkId;
use proto::v1::scheduler::{Call, Event, call};
use tokio::time::Instant;

use crate::leadership::frameworks::drivers::decoding;

/// For so long after an update, its acknowledgement is assumed to be in flight. Agents retry after 10 s.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Tasks and operations that are remembered after their end.
const ENDED_MAX: usize = 65_536;

/// The id of a task or an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Task(String),
    Operation(String),
}

/// The parts that task and operation updates have in common.
pub(super) struct Update<'a> {
    pub(super) subject: Subject,
    pub(super) is_final: bool,
    uuid: Option<&'a Bytes>,
}

impl<'a> Update<'a> {
    pub(super) fn of(event: &'a Event) -> Option<Self> {
        if let Some(status) = event.update.as_ref().map(|it| &it.status) {
            return Some(Update {
                subject: Subject::Task(status.task_id.value.clone()),
                is_final: super::ledger::is_final(status.state()),
                uuid: status.uuid.as_ref(),
            });
        }
        let status = &event.update_operation_status.as_ref()?.status;
        Some(Update {
            subject: Subject::Operation(status.operation_id.as_ref()?.value.clone()),
            is_final: status.state().is_terminal(),
            uuid: status.uuid.as_ref().map(|it| &it.value),
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Deliver,
    /// The scheduler has just got it.
    Skip,
    /// The scheduler's acknowledgement has not reached the agent.
    Acknowledge,
}

/// An agent repeats only the oldest update that is not acknowledged, so the last one of each subject is enough.
#[derive(Debug)]
struct Last {
    uuid: Vec<u8>,
    /// `None` once it is acknowledged.
    delivered_at: Option<Instant>,
    has_ended: bool,
}

#[derive(Debug, Default)]
pub(super) struct Updates {
    last: BTreeMap<Subject, Last>,
    /// Oldest first.
    ended: VecDeque<Subject>,
}

impl Updates {
    pub(super) fn received(&mut self, update: &Update<'_>, now: Instant) -> Verdict {
        if let Some(uuid) = update.uuid {
            let same = self.last.get(&update.subject).filter(|last| last.uuid == *uuid);
            match same.map(|last| last.delivered_at) {
                Some(None) => return Verdict::Acknowledge,
                Some(Some(at)) if now < at + ACKNOWLEDGEMENT_TIMEOUT => return Verdict::Skip,
                _ => {}
            }
            // A copy, because a slice would keep the whole event.
            let last = Last {
                uuid: uuid.to_vec(),
                delivered_at: Some(now),
                has_ended: false,
            };
            self.last.insert(update.subject.clone(), last);
        }
        if let Some(last) = self
            .last
            .get_mut(&update.subject)
            .filter(|last| update.is_final && !last.has_ended)
        {
            last.has_ended = true;
            self.ended.push_back(update.subject.clone());
        }
        if self.ended.len() > ENDED_MAX
            && let Some(oldest) = self.ended.pop_front()
            && self.last.get(&oldest).is_some_and(|last| last.has_ended)
        {
            self.last.remove(&oldest);
        }
        Verdict::Deliver
    }

    /// The scheduler has made a call.
    pub(super) fn called(&mut self, call: &Call) {
        let (subject, uuid) = match (&call.acknowledge, &call.acknowledge_operation_status) {
            (Some(it), _) => (Subject::Task(it.task_id.value.clone()), &it.uuid),
            (_, Some(it)) => (Subject::Operation(it.operation_id.value.clone()), &it.uuid),
            _ => return,
        };
        if let Some(last) = self.last.get_mut(&subject).filter(|last| last.uuid == *uuid) {
            last.delivered_at = None;
        }
    }
}

/// The call that acknowledges an update.
pub(super) fn acknowledgement(framework_id: FrameworkId, event: Event) -> Option<Call> {
    if let Some(status) = event.update.map(|it| it.status) {
        return Some(Call {
            acknowledge: Some(call::Acknowledge {
                agent_id: status.agent_id?,
                task_id: status.task_id,
                uuid: status.uuid?,
            }),
            ..decoding::call(framework_id, call::Type::Acknowledge)
        });
    }
    let status = event.update_operation_status?.status;
    Some(Call {
        acknowledge_operation_status: Some(call::AcknowledgeOperationStatus {
            agent_id: status.agent_id,
            resource_provider_id: status.resource_provider_id,
            uuid: status.uuid?.value,
            operation_id: status.operation_id?,
        }),
        ..decoding::call(framework_id, call::Type::AcknowledgeOperationStatus)
    })
}
