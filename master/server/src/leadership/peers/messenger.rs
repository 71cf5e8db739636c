//! Sends messages to agents and drivers. It changes no state of the leadership.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use libprocess::Upid;
use master_core::effect::{SendKill, SendTasks};
use master_core::ids::{AgentId, FrameworkId};
use master_core::version::CALLS;
use planted::Bug;
use proto::internal::{
    CountedPingSlaveMessage, DatedShutdownFrameworkMessage, DrainSlaveMessage, KillTaskMessage, MasterSlaveConnection,
    PingSlaveMessage, ShutdownFrameworkMessage, UpdateFrameworkMessage,
};
use proto::v1::TaskInfo;
use proto::v1::agent_info::capability::Type as Capability;

use crate::leadership::agents::registration::NO_PID;
use crate::leadership::frameworks::drivers::send_error;
use crate::leadership::handlers::Messenger;
use crate::leadership::launches::messages::{Circumstances, Launch};
use crate::metrics::Event;
use crate::security::identities::info_for_agents;

/// Looking through one agent's tasks costs about as much as visiting so many of a framework.
const TASKS_PER_AGENT_LOOKUP: usize = 2;

impl<'a> Messenger<'a> {
    /// Where the agent is, if the link stands over which it has got all that was sent since it registered.
    ///
    /// Launches and kills go nowhere else, and wait until the agent is back. A launch may be lost with the former link: told to kill that task, or asked
    /// about it, the agent says that there is none, and must not get the launch after that.
    pub(crate) fn connected_at(&self, agent_id: &AgentId) -> Option<&'a Upid> {
        let agent = self.agents.get(agent_id)?;
        let stands = agent.is_connected() && agent.is_behind(self.context.links.link(agent.pid().address));
        (stands || Bug::KillOvertakesLaunch.is_injected()).then_some(agent.pid())
    }

    /// Whether the agent may be one of Apache Mesos.
    pub(crate) fn is_apache(&self, agent_id: &AgentId) -> bool {
        self.registry
            .agent(agent_id)
            .is_some_and(|it| !it.deduplicates_launches)
    }

    /// Sends a message to a registered agent; returns whether there is one to send to.
    pub(crate) fn send_to_agent<M: prost::Message + prost::Name>(&self, agent_id: &AgentId, message: &M) -> bool {
        let Some(connection) = self.agents.get(agent_id) else {
            return false;
        };
        self.send_to_pid(connection.pid(), message);
        connection.is_connected()
    }

    /// Sends a message from the master, under the name by which its reader knows it.
    pub(crate) fn send_to_pid<M: prost::Message + prost::Name>(&self, pid: &Upid, message: &M) {
        self.send_encoded::<M>(self.names.known_to(pid), pid, message.encode_to_vec());
    }

    /// The same for a message that Apache Mesos does not have.
    pub(crate) fn send_named(&self, pid: &Upid, name: &str, body: bytes::Bytes) {
        let (links, actor) = (&self.context.links, self.names.known_to(pid));
        links.send_with_token(actor, pid, name, body, self.token_of(pid));
    }

    pub(crate) fn token_of(&self, pid: &Upid) -> Option<libprocess::Token> {
        self.senders.token(pid)
    }

    pub(crate) fn send_encoded<M: prost::Name>(&self, actor: &str, pid: &Upid, body: Vec<u8>) {
        // As after a broken link, an agent gets what it has missed when it reregisters.
        if self.senders.is_revoked(pid) && !["PingSlaveMessage", "ShutdownMessage"].contains(&M::NAME) {
            return;
        }
        let (links, token) = (&self.context.links, self.senders.token(pid));
        links.send_with_token(actor, pid, &M::full_name(), body.into(), token);
    }

    pub(crate) fn connection(&self) -> Option<MasterSlaveConnection> {
        let seconds = self.context.config.total_ping_timeout().as_secs_f64();
        Some(MasterSlaveConnection {
            total_ping_timeout_seconds: Some(seconds),
        })
    }

    /// The regular ping. It tells our agents how long a call may take after a failover.
    pub(crate) fn ping(&self, agent_id: &AgentId, connected: bool) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let count = self.registry.agent_count().try_into().unwrap_or(u32::MAX);
        let ping = CountedPingSlaveMessage {
            connected,
            called_agents: (self.registry.has(CALLS) && !self.is_apache(agent_id)).then_some(count),
        };
        let (pid, body) = (agent.pid(), prost::Message::encode_to_vec(&ping));
        self.send_encoded::<PingSlaveMessage>(self.names.known_to(pid), pid, body);
    }

    /// Tells one agent that this leadership does not know it.
    pub(crate) fn nudge(&self, pid: &Upid) {
        self.context.metrics.event(Event::AgentNudged);
        self.send_to_pid(pid, &PingSlaveMessage { connected: false });
    }

    /// Something came from an agent that is not registered with this leadership: it is dropped, and the agent told to come
    /// back. It repeats what was not acknowledged then.
    pub(crate) fn stray_message(&self, agent_id: &AgentId, from: &Upid) {
        self.context.metrics.dropped_message();
        let may_return = self.registry.gone_agent(agent_id).is_none();
        if may_return && !self.agents.is_registering(from) {
            self.nudge(from);
        }
    }

    /// RunTaskMessage or RunTaskGroupMessage. An agent that is away gets it when it reregisters.
    pub(crate) fn send_tasks(&self, launch: &SendTasks) {
        let (Some(framework), Some(agent), Some(pid)) = (
            self.registry.framework(&launch.framework_id),
            self.registry.agent(&launch.agent_id),
            self.connected_at(&launch.agent_id),
        ) else {
            return;
        };
        // All were taken by one command.
        let launched_at = launch.tasks.iter().map(|task| task.launched_at).max();
        let keys = &self.context.config.secrets_keys;
        let payloads = launch.tasks.iter().filter_map(|task| task.launch.as_ref());
        let tasks = payloads.map(|payload| &payload.task);
        let open = |task| keys.open(&launch.framework_id, task);
        let circumstances = Circumstances {
            launched_at: launched_at.filter(|_| agent.deduplicates_launches),
            framework: info_for_agents(self.context, self.registry, &framework.info),
            pid: self.pid_for_agents(&launch.framework_id),
            version: agent.resource_version,
            providers: self.registry.providers(&agent.id).to_vec(),
            launch_executor: launch.launch_executor,
            knows_refinement: agent.has_capability(Capability::ReservationRefinement),
        };
        let send = |checked: Result<Launch, String>| match checked {
            Ok(checked) => self.send_launch(pid, checked),
            // A key is missing, or validation has let something through that would end the agent.
            Err(problem) => tracing::error!(
                framework_id = %launch.framework_id,
                agent_id = %launch.agent_id,
                problem,
                "a launch cannot be sent to its agent"
            ),
        };
        match &launch.group {
            Some(executor) => {
                let tasks: Result<Vec<TaskInfo>, String> = tasks.map(open).collect();
                let executor = keys.open(&launch.framework_id, executor);
                send(executor.and_then(|executor| Launch::group(&circumstances, executor, tasks?)));
            }
            None => {
                for task in tasks {
                    send(match Launch::as_stored(&circumstances, task) {
                        Some(as_stored) => Ok(as_stored),
                        None => open(task).and_then(|task| Launch::task(&circumstances, task)),
                    });
                }
            }
        }
    }

    /// KillTaskMessage. An agent that is away gets it when it reregisters.
    pub(crate) fn send_kill(&self, kill: &SendKill) {
        let Some(pid) = self.connected_at(&kill.agent_id) else {
            return;
        };
        let agent = self.registry.agent(&kill.agent_id);
        let task = agent
            .filter(|agent| agent.deduplicates_launches)
            .and_then(|_| self.registry.task(&kill.framework_id, &kill.task_id));
        let message = KillTaskMessage {
            launched_at: task.map(|task| task.launched_at.0),
            framework_id: kill.framework_id.to_proto(),
            task_id: kill.task_id.to_proto(),
            kill_policy: kill.kill_policy.as_ref().and_then(|policy| policy.decode().ok()),
        };
        self.send_to_pid(pid, &message);
    }

    /// DrainSlaveMessage, if the agent is drained; one that has nothing ignores it.
    pub(crate) fn send_drain(&self, agent_id: &AgentId) {
        if let Some(drain) = self.registry.drain(agent_id) {
            let config = drain.config();
            self.send_to_agent(agent_id, &DrainSlaveMessage { config });
        }
    }

    /// ShutdownFrameworkMessage for a removed framework. Its date tells the agent which launches came before.
    pub(crate) fn shut_down_framework_at(&self, agent_id: &AgentId, pid: &Upid, framework_id: &FrameworkId) {
        let dates_launches = self
            .registry
            .agent(agent_id)
            .is_some_and(|agent| agent.deduplicates_launches);
        let message = DatedShutdownFrameworkMessage {
            framework_id: framework_id.to_proto(),
            removed_at: dates_launches.then_some(self.registry.cluster().clock.0),
        };
        let body = prost::Message::encode_to_vec(&message);
        self.send_encoded::<ShutdownFrameworkMessage>(self.names.known_to(pid), pid, body);
    }

    /// Where executors may write to a framework directly: the address of its driver, or the empty one.
    fn pid_for_agents(&self, framework_id: &FrameworkId) -> String {
        let driver = self.frameworks.get(framework_id).and_then(|it| it.driver());
        driver.map_or_else(|| NO_PID.to_owned(), Upid::to_string)
    }

    /// What agents are told of a framework: its information, and where its executors may write to.
    pub(crate) fn framework_update(&self, framework_id: &FrameworkId) -> Option<UpdateFrameworkMessage> {
        let framework = self.registry.framework(framework_id)?;
        Some(UpdateFrameworkMessage {
            framework_id: framework_id.to_proto(),
            pid: Some(self.pid_for_agents(framework_id)),
            framework_info: Some(
                info_for_agents(self.context, self.registry, &framework.info)
                    .message()
                    .as_ref()
                    .clone(),
            ),
        })
    }

    pub(crate) fn broadcast_framework_update(&self, framework_id: &FrameworkId) {
        let Some(message) = self.framework_update(framework_id) else {
            return;
        };
        for pid in self.agents.pids() {
            self.send_to_pid(pid, &message);
        }
    }

    /// The framework's scheduler is back, perhaps somewhere else. Only agents that run something of it need to know: after a failover
    /// every scheduler comes back, and a message to each agent for each of them would be in the way.
    pub(crate) fn tell_agents_of_scheduler(&self, framework_id: &FrameworkId) {
        let Some(message) = self.framework_update(framework_id) else {
            return;
        };
        // Right after a failover few agents are connected, and a walk over all tasks of a large framework would delay them.
        let mut tasks = self.registry.tasks_of_framework(framework_id);
        let some = tasks.by_ref().take(TASKS_PER_AGENT_LOOKUP * self.agents.iter().count());
        let with_tasks: BTreeSet<&AgentId> = some.map(|task| &task.agent_id).collect();
        let is_partial = tasks.next().is_some();
        for (agent_id, agent) in self.agents.iter() {
            let has_task = || {
                self.registry
                    .tasks_of_agent(agent_id)
                    .any(|task| task.framework_id == *framework_id)
            };
            if with_tasks.contains(agent_id)
                || (is_partial && has_task())
                || self.registry.has_executors(agent_id, framework_id)
            {
                self.send_to_pid(agent.pid(), &message);
            }
        }
    }

    /// Where the agents and drivers are that this leadership keeps connections to.
    pub(crate) fn linked_addresses(&self) -> impl Iterator<Item = SocketAddrV4> {
        let agents = self.agents.pids().map(|pid| pid.address);
        agents.chain(self.frameworks.linked_addresses())
    }

    /// Closes the connection to somebody who is not needed any more, unless others are behind the same address. What is
    /// queued is still sent.
    pub(crate) fn release_link(&self, address: SocketAddrV4) {
        if !self.linked_addresses().any(|needed| needed == address) {
            self.context.links.unlink(address);
        }
    }

    /// Ends a driver, with the reason.
    pub(crate) fn end_driver(&self, driver: &Upid, message: &str) {
        send_error(&self.context.links, self.names.known_to(driver), driver, message);
    }
}
