//! KILL and ACKNOWLEDGE.

use libprocess::HttpResponse;
use master_core::Encoded;
use master_core::command::{AcknowledgeStatus, KillTask};
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use proto::internal::StatusUpdateAcknowledgementMessage;
use proto::v1::scheduler::call;

use crate::actor::reply::Reply;
use crate::leadership::handlers::LaunchHandler;
use crate::leadership::proposals::Pending;
use crate::metrics::Event;

impl LaunchHandler<'_> {
    pub(crate) fn kill(&mut self, framework_id: &FrameworkId, kill: &call::Kill, reply: Reply) {
        let task_id = TaskId::from(&kill.task_id);
        let agent_id = kill.agent_id.as_ref().map(AgentId::from);
        // One whose agent is unreachable is killed when that is back.
        let known = self.registry.task(framework_id, &task_id);
        let known = known.or_else(|| self.registry.unreachable_task(framework_id, &task_id));
        let is_there = known.is_some_and(|task| agent_id.is_none_or(|agent_id| agent_id == task.agent_id));
        // Ordered behind a launch in flight, it finds the task in the log.
        if is_there || self.launches.has_task(framework_id, &task_id) {
            let command = KillTask {
                framework_id: framework_id.clone(),
                task_id,
                kill_policy: kill.kill_policy.as_ref().map(Encoded::new),
            };
            return self.framework_handler().propose_kill(command, reply);
        }
        // The framework learns that the task is unknown, or on which agent it really is.
        let task = call::reconcile::Task {
            task_id: kill.task_id.clone(),
            agent_id: kill.agent_id.clone(),
        };
        self.proposer()
            .confirm(Pending::Reconcile(framework_id.clone(), vec![task], reply));
    }

    /// Only the acknowledgement of a terminal update changes the registry; the others go straight to the agent, which
    /// keeps its own record.
    pub(crate) fn acknowledge(&mut self, framework_id: &FrameworkId, acknowledge: call::Acknowledge, reply: Reply) {
        let agent_id = AgentId::from(&acknowledge.agent_id);
        let task_id = TaskId::from(&acknowledge.task_id);
        let uuid = <[u8; 16]>::try_from(&acknowledge.uuid[..]).ok();
        let finishes = uuid.filter(|uuid| self.registry.acknowledgement_completes(framework_id, &task_id, uuid));
        // Otherwise the task would be completed while its own agent keeps retrying the update.
        let is_its_agent = self
            .registry
            .task(framework_id, &task_id)
            .is_none_or(|task| task.agent_id == agent_id);
        if let Some(uuid) = finishes.filter(|_| is_its_agent) {
            let command = AcknowledgeStatus {
                framework_id: framework_id.clone(),
                task_id,
                agent_id,
                uuid,
            };
            self.context.metrics.event(Event::AcknowledgementValid);
            self.proposer()
                .propose(CommandKind::AcknowledgeStatus(command), Pending::Call(reply));
            return;
        }
        // An Apache Mesos agent aborts on a UUID of an unknown version. Ours takes any 16 bytes from its executors.
        if uuid.is_none_or(|uuid| !(1..=5).contains(&(uuid[6] >> 4))) && self.messenger().is_apache(&agent_id) {
            self.context.metrics.event(Event::AcknowledgementInvalid);
            return reply.send(HttpResponse::text(
                400,
                "Failed to validate scheduler::Call: Not a valid UUID",
            ));
        }
        let message = StatusUpdateAcknowledgementMessage {
            slave_id: acknowledge.agent_id,
            framework_id: framework_id.to_proto(),
            task_id: acknowledge.task_id,
            uuid: acknowledge.uuid,
        };
        // Dropped when the agent is away: it sends the update again when it is back.
        let is_sent = self.messenger().send_to_agent(&agent_id, &message);
        self.context.metrics.event(if is_sent {
            Event::AcknowledgementValid
        } else {
            Event::AcknowledgementInvalid
        });
        reply.send(HttpResponse::new(202));
    }
}
