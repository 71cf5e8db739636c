//! One turn of the actor for its queued inputs.

use std::time::Duration;

use tokio::time::Instant;

use super::lane::Lane;
use super::queue::Queue;
use super::{Context, INPUTS_PER_TURN, Input, State};
use crate::overload::Source;

/// A lane's turn ends after this many inputs or this time, so that costly inputs get no larger share.
const SLICE_INPUTS: u64 = 16;
const SLICE_TIME: Duration = Duration::from_millis(1);
/// After this, committed entries and timers come first again.
const TURN_TIME: Duration = Duration::from_millis(4);

/// Tells the queue what the last turn has left to do, and how the log keeps up.
pub(super) fn prepare(context: &Context, state: &mut State, queue: &mut Queue) {
    let State::Leading(leadership) = state else {
        return queue.set_congested(false);
    };
    for input in leadership.take_deferred_reconciliations().map(Input::Reconcile) {
        let ticket = context.mailbox.ticket(&input);
        queue.push(input, ticket);
    }
    leadership.note_delay(queue.delay_of_agents());
    queue.set_congested(leadership.proposer().is_congested());
}

pub(super) fn run(context: &Context, state: &mut State, queue: &mut Queue) {
    let (began, mut handled) = (Instant::now(), 0);
    while handled < INPUTS_PER_TURN as u64 {
        let (slice_began, mut count) = (Instant::now(), 0);
        let slice = |input| {
            handle(state, input);
            context.service.note_progress();
            count += 1;
            count < SLICE_INPUTS && slice_began.elapsed() < SLICE_TIME
        };
        let Some(lane) = queue.serve(slice) else { return };
        if let Some(source) = source(state, lane) {
            context.overload.usage.charge(source, count, slice_began.elapsed());
        }
        handled += count;
        if began.elapsed() >= TURN_TIME {
            return;
        }
    }
}

fn source(state: &State, lane: Lane) -> Option<Source> {
    let State::Leading(leadership) = state else { return None };
    Some(match lane {
        Lane::Framework(id) => Source::Framework(id),
        Lane::Driver(pid) => match leadership.framework_of_driver(&pid) {
            Some(id) => Source::Framework(id.clone()),
            None => Source::Driver((*pid.address.ip()).into()),
        },
        Lane::Reports | Lane::Authentications | Lane::Agents => Source::Agents,
        Lane::Pongs | Lane::Other => return None,
    })
}

pub(super) fn handle(state: &mut State, input: Input) {
    // A leadership that the log has refused may still go on. It keeps taking what cannot be redirected, which would be lost.
    let has_no_caller = matches!(
        input,
        Input::Message(..) | Input::StreamClosed(..) | Input::StreamHasRoom(..) | Input::Reconcile(_)
    );
    let leading = match state {
        State::Leading(leadership) if leadership.is_accepting() || has_no_caller => Some(leadership),
        _ => None,
    };
    let Some(leadership) = leading else {
        match input {
            // They came in the moment in which leadership moved; the edge knows that already.
            Input::Scheduler(call) => call.reply.ask_leader(),
            Input::Teardown(_, reply) => reply.ask_leader(),
            Input::Change(change) => change.reply.ask_leader(),
            Input::Operation(operation) => operation.reply.ask_leader(),
            // Agents repeat their messages to the next leader, readers are told by the dropped sender.
            Input::Message(..)
            | Input::StreamClosed(..)
            | Input::StreamHasRoom(..)
            | Input::Reconcile(_)
            | Input::Read(_) => {}
        }
        return;
    };
    leadership.handle(input);
}
