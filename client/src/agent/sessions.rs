//! Commands in the container of a running task: what they say, what they are told, how they end.
//!
//! ```text
//! let mut session = agent.launch_session(task, command, None).await?;   // the container id of the task's newest status
//! let input = session.input();
//! while let Some(event) = session.next().await? { … }                   // the last one says how it ended
//! ```
//!
//! Works with every Mesos agent. Source: Mesos `docs/operator-http-api.md`.

use std::time::Duration;

use bytes::Bytes;
use proto::recordio;
use proto::v1::agent::call::{self, AttachContainerInput, attach_container_input};
use proto::v1::agent::process_io::{Control, Data, control, data};
use proto::v1::agent::{Call, ProcessIo, process_io, response::get_containers::Container};
use proto::v1::tty_info::WindowSize;
use proto::v1::{CommandInfo, ContainerId, ContainerInfo, TtyInfo, container_info};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{AGENT_PATH, AGENT_TIMEOUT, AgentClient};
use crate::http::{EventStream, HttpError, error_text};
use crate::operator::OperatorError;

/// Media type of streams whose records have a type of their own.
const RECORDIO: &str = "application/recordio";

/// Pieces of input that wait for the agent.
const PIECES_MAX: usize = 16;

/// Longest wait for the beginning of a session: its container may take a while.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(60);

/// What comes of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// It wrote to its standard output, or to its terminal.
    Stdout(Bytes),
    /// It wrote to its standard error.
    Stderr(Bytes),
    /// It has ended; nothing more follows.
    Ended(ContainerEnd),
}

/// How a container ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerEnd {
    /// As `waitpid` says it; absent when the agent does not know.
    pub wait_status: Option<i32>,
}

impl ContainerEnd {
    /// The exit code, or 128 and the number of the signal that ended it, as shells say it.
    pub fn code(self) -> Option<i32> {
        let status = self.wait_status?;
        let signal = status & 0x7f;
        Some(if signal == 0 { status >> 8 & 0xff } else { 128 + signal })
    }
}

/// A command in the container of a task. Dropping it ends the command.
#[derive(Debug)]
pub struct ContainerSession {
    agent: AgentClient,
    id: ContainerId,
    /// `None` once its end was told.
    events: Option<EventStream>,
}

impl ContainerSession {
    /// The id of its own container.
    pub fn id(&self) -> &ContainerId {
        &self.id
    }

    /// What comes next; `None` behind [`SessionEvent::Ended`]. Cancel safety: a dropped future loses nothing before the end
    /// of the output; behind it, call again.
    ///
    /// Errors: the connection broke, and the command ends.
    pub async fn next(&mut self) -> Result<Option<SessionEvent>, OperatorError> {
        let Some(events) = &mut self.events else {
            return Ok(None);
        };
        if let Some(event) = next_output(events).await.map_err(|error| self.agent.lost(&error))? {
            return Ok(Some(event));
        }
        let end = self.agent.wait_container(&self.id).await?;
        self.events = None;
        Ok(Some(SessionEvent::Ended(end)))
    }

    /// A way to write to it. Not needed by a command that reads nothing.
    pub fn input(&self) -> ContainerInput {
        self.agent.attach_input(self.id.clone())
    }
}

/// What a container says that somebody else has started.
#[derive(Debug)]
pub struct ContainerOutput {
    agent: AgentClient,
    events: EventStream,
}

impl ContainerOutput {
    /// What comes next, from the moment of attaching on; `None` at its end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<SessionEvent>, OperatorError> {
        next_output(&mut self.events)
            .await
            .map_err(|error| self.agent.lost(&error))
    }
}

async fn next_output(events: &mut EventStream) -> Result<Option<SessionEvent>, HttpError> {
    while let Some(message) = events.next::<ProcessIo>().await? {
        // Heartbeats only keep the connection.
        let Some(data) = message.data else { continue };
        let bytes = data.data.unwrap_or_default();
        match data.r#type.and_then(|number| data::Type::try_from(number).ok()) {
            Some(data::Type::Stdout) => return Ok(Some(SessionEvent::Stdout(bytes))),
            Some(data::Type::Stderr) => return Ok(Some(SessionEvent::Stderr(bytes))),
            _ => {}
        }
    }
    Ok(None)
}

/// The standard input of a container. Dropping it lets go of the input without ending it.
#[derive(Debug)]
pub struct ContainerInput {
    agent: AgentClient,
    records: mpsc::Sender<Bytes>,
    answer: JoinHandle<Result<(), OperatorError>>,
}

impl ContainerInput {
    /// Writes bytes; waits while the container does not read. False if nothing is taken any more: [`ContainerInput::finish`]
    /// says why.
    pub async fn write(&self, bytes: impl Into<Bytes>) -> bool {
        let bytes = bytes.into();
        // Nothing at all would mean the end.
        bytes.is_empty() || self.send_data(bytes).await
    }

    /// Ends the input. On a terminal, write the character for that instead: `\x04`.
    pub async fn close(&self) -> bool {
        self.send_data(Bytes::new()).await
    }

    /// Tells the container that its terminal has another size.
    pub async fn resize(&self, rows: u32, columns: u32) -> bool {
        let window_size = Some(WindowSize { rows, columns });
        let message = ProcessIo {
            r#type: Some(process_io::Type::Control as i32),
            control: Some(Control {
                r#type: Some(control::Type::TtyInfo as i32),
                tty_info: Some(TtyInfo { window_size }),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.send(message).await
    }

    /// Lets go of the input, and answers what came of it.
    pub async fn finish(self) -> Result<(), OperatorError> {
        drop(self.records);
        match self.answer.await {
            Ok(answer) => answer,
            Err(error) => Err(self.agent.unavailable(error.to_string())),
        }
    }

    async fn send_data(&self, data: Bytes) -> bool {
        let message = ProcessIo {
            r#type: Some(process_io::Type::Data as i32),
            data: Some(Data {
                r#type: Some(data::Type::Stdin as i32),
                data: Some(data),
            }),
            ..Default::default()
        };
        self.send(message).await
    }

    async fn send(&self, message: ProcessIo) -> bool {
        let attach = AttachContainerInput {
            r#type: Some(attach_container_input::Type::ProcessIo as i32),
            process_io: Some(message),
            ..Default::default()
        };
        self.records.send(self.agent.input_record(attach)).await.is_ok()
    }
}

impl AgentClient {
    /// Runs a command beside a task: with its environment, files, user and limits. `task` is the container id in a status of
    /// the task. With a size it gets a terminal.
    ///
    /// Errors: the agent does not have the task any more, or cannot start the command; the text says which.
    pub async fn launch_session(
        &self,
        task: ContainerId,
        command: CommandInfo,
        terminal: Option<WindowSize>,
    ) -> Result<ContainerSession, OperatorError> {
        let id = ContainerId {
            value: uuid_text(self.seams.random_uuid()),
            parent: Some(Box::new(task)),
        };
        let container = terminal.map(|size| ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            tty_info: Some(TtyInfo {
                window_size: Some(size),
            }),
            ..Default::default()
        });
        let call = Call {
            r#type: Some(call::Type::LaunchNestedContainerSession as i32),
            launch_nested_container_session: Some(call::LaunchNestedContainerSession {
                container_id: id.clone(),
                command: Some(command),
                container,
            }),
            ..Default::default()
        };
        let events = self.stream(call).await?;
        Ok(ContainerSession {
            agent: self.clone(),
            id,
            events: Some(events),
        })
    }

    /// Listens to a container that has a terminal or is a session.
    pub async fn attach_output(&self, container: ContainerId) -> Result<ContainerOutput, OperatorError> {
        let call = Call {
            r#type: Some(call::Type::AttachContainerOutput as i32),
            attach_container_output: Some(call::AttachContainerOutput {
                container_id: container,
            }),
            ..Default::default()
        };
        let events = self.stream(call).await?;
        Ok(ContainerOutput {
            agent: self.clone(),
            events,
        })
    }

    /// Opens the input of such a container; one at a time is taken.
    pub fn attach_input(&self, container: ContainerId) -> ContainerInput {
        let (records, body) = mpsc::channel(PIECES_MAX);
        let first = self.input_record(AttachContainerInput {
            r#type: Some(attach_container_input::Type::ContainerId as i32),
            container_id: Some(container),
            ..Default::default()
        });
        // An empty channel has room for it.
        records.try_send(first).ok();
        let agent = self.clone();
        let answer = seams::spawn(async move {
            let headers = [
                ("Content-Type", RECORDIO),
                ("Message-Content-Type", agent.encoding.media_type()),
                ("Accept", agent.encoding.media_type()),
            ];
            let response = agent
                .http()
                .await?
                .upload(&agent.address, AGENT_PATH, &headers, body)
                .await;
            let response = response.map_err(|error| agent.lost(&error))?;
            match response.status {
                200 => Ok(()),
                status => Err(agent.refused(status, error_text(response).await)),
            }
        });
        ContainerInput {
            agent: self.clone(),
            records,
            answer,
        }
    }

    /// Waits for the end of a session, also of one that has ended a while ago.
    pub async fn wait_container(&self, container: &ContainerId) -> Result<ContainerEnd, OperatorError> {
        let call = Call {
            r#type: Some(call::Type::WaitNestedContainer as i32),
            wait_nested_container: Some(call::WaitNestedContainer {
                container_id: container.clone(),
            }),
            ..Default::default()
        };
        // As long as it takes.
        let answer = self.call_within(call, Duration::MAX).await?.wait_nested_container;
        let answer = answer.ok_or_else(|| self.bad_answer("no WAIT_NESTED_CONTAINER result"))?;
        Ok(ContainerEnd {
            wait_status: answer.exit_status,
        })
    }

    /// Sends a signal to a container; SIGKILL without one.
    pub async fn kill_container(&self, container: ContainerId, signal: Option<i32>) -> Result<(), OperatorError> {
        let call = Call {
            r#type: Some(call::Type::KillNestedContainer as i32),
            kill_nested_container: Some(call::KillNestedContainer {
                container_id: container,
                signal,
            }),
            ..Default::default()
        };
        self.exchange(call, AGENT_TIMEOUT).await.map(|_| ())
    }

    /// The containers on the agent with what they use; with `show_nested` also those of the members of task groups.
    pub async fn containers(&self, show_nested: bool) -> Result<Vec<Container>, OperatorError> {
        let call = Call {
            r#type: Some(call::Type::GetContainers as i32),
            get_containers: Some(call::GetContainers {
                show_nested: Some(show_nested),
                show_standalone: None,
            }),
            ..Default::default()
        };
        let answer = self.call(call).await?.get_containers;
        answer
            .map(|answer| answer.containers)
            .ok_or_else(|| self.bad_answer("no GET_CONTAINERS result"))
    }

    async fn stream(&self, call: Call) -> Result<EventStream, OperatorError> {
        let body = self.encoding.encode(&call);
        let headers = [("Message-Accept", self.encoding.media_type())];
        let http = self.http().await?;
        let exchange = http.post_for(&self.address, AGENT_PATH, self.encoding, RECORDIO, &headers, body);
        match timeout(LAUNCH_TIMEOUT, exchange).await {
            Ok(Ok(response)) if response.status == 200 => Ok(EventStream::new(response, self.encoding)),
            Ok(Ok(response)) => Err(self.refused(response.status, error_text(response).await)),
            Ok(Err(error)) => Err(self.lost(&error)),
            Err(_) => Err(self.unavailable(format!("{} does not respond", self.address))),
        }
    }

    fn input_record(&self, attach: AttachContainerInput) -> Bytes {
        let call = Call {
            r#type: Some(call::Type::AttachContainerInput as i32),
            attach_container_input: Some(attach),
            ..Default::default()
        };
        recordio::encode(&self.encoding.encode(&call))
    }
}

/// 16 random bytes as uuids are written.
fn uuid_text(bytes: [u8; 16]) -> String {
    let mut text = String::with_capacity(36);
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        text.push_str(&format!("{byte:02x}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_said_as_shells_say_it() {
        let code = |wait_status| ContainerEnd { wait_status }.code();
        assert_eq!(code(Some(0)), Some(0));
        assert_eq!(code(Some(3 << 8)), Some(3));
        assert_eq!(code(Some(9)), Some(137));
        assert_eq!(code(None), None);
    }

    #[test]
    fn ids_are_written_as_uuids() {
        let bytes = std::array::from_fn(|index| u8::try_from(index).unwrap());
        assert_eq!(uuid_text(bytes), "00010203-0405-0607-0809-0a0b0c0d0e0f");
    }
}
