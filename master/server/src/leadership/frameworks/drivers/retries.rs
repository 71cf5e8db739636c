//! Retries the kills and teardowns of v0 drivers. A driver gets no response, so it cannot know that the log rejected its call.

use std::time::Duration;

use master_core::Timestamp;
use master_core::command::KillTask;
use master_core::ids::FrameworkId;
use tokio::time::Instant;

use crate::actor::reply::Reply;
use crate::leadership::handlers::FrameworkHandler;
use crate::leadership::proposals::Pending;
use crate::leadership::timers::Timer;

pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A call that is proposed until it is committed, or the leadership ends.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DriverCall {
    /// With the time of the call: a task launched later only has the same id.
    Kill(KillTask, Timestamp),
    Teardown(FrameworkId),
}

impl FrameworkHandler<'_> {
    pub(crate) fn propose_kill(&mut self, kill: KillTask, reply: Reply) {
        let pending = if reply.is_heard() {
            Pending::Call(reply)
        } else {
            let now = Timestamp(self.context.seams.clock.now_micros());
            let called_at = self.proposals.next_time(now, self.registry.cluster().clock);
            Pending::DriverCall(Box::new(DriverCall::Kill(kill.clone(), called_at)))
        };
        self.proposer().propose(kill, pending);
    }

    pub(crate) fn retry_later(&mut self, call: Box<DriverCall>) {
        self.timers.at(Instant::now() + RETRY_INTERVAL, Timer::Retry(call));
    }

    pub(crate) fn retry(&mut self, call: Box<DriverCall>) {
        match &*call {
            DriverCall::Kill(kill, called_at) => {
                let (framework_id, task_id) = (&kill.framework_id, &kill.task_id);
                if self.launches.has_task(framework_id, task_id) {
                    // Its commit will show whether this is the launch that was meant.
                    return self.retry_later(call);
                }
                let task = self.registry.task(framework_id, task_id);
                let task = task.or_else(|| self.registry.unreachable_task(framework_id, task_id));
                if task.is_some_and(|task| task.launched_at < *called_at) {
                    self.proposer().propose(kill.clone(), Pending::DriverCall(call));
                }
            }
            // A scheduler that has subscribed since keeps the framework.
            DriverCall::Teardown(framework_id) if self.frameworks.is_removing(framework_id) => {
                self.teardown(framework_id, Reply::to_nobody());
            }
            DriverCall::Teardown(_) => {}
        }
    }
}
