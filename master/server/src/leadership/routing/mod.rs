//! Passes each input and each committed effect to the handler of its subject.

pub(crate) mod calls;
mod effects;
mod failures;
mod messages;
mod timers;
#[cfg(test)]
mod timing_tests;

use super::Leadership;
use crate::actor::Input;

impl Leadership {
    pub(crate) fn handle(&mut self, input: Input) {
        let _span = self.enter();
        match input {
            Input::Scheduler(call) => self.scheduler_call(call),
            Input::Message(message, token) => self.receive(&message, token),
            Input::StreamClosed(framework_id, stream) => self.framework_handler().stream_closed(&framework_id, stream),
            Input::StreamHasRoom(framework_id, stream) => {
                self.framework_handler().stream_has_room(&framework_id, stream)
            }
            Input::Reconcile(framework_id) => self.framework_handler().resume_reconciliation(&framework_id),
            Input::Read(reader) => (reader.read)(self),
            Input::Teardown(framework_id, reply) => self.framework_handler().operator_teardown(&framework_id, reply),
            Input::Change(change) => self.settings().change_settings(*change),
            Input::Operation(operation) => self.operation_handler().operator_operation(*operation),
        }
        self.fail_rejected();
        self.offering().note_requested_runs();
    }
}
