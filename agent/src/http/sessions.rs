//! Calls about containers that somebody runs, attaches to, waits for or ends.
//!
//! Source: Mesos `docs/operator-http-api.md`; statuses and texts as in its agent's `http.cpp` where tools could match on them.

use authorization::Rights;
use bytes::Bytes;
use client::Encoding;
use libprocess::{BodyStream, Headers, HttpRequest, HttpResponse};
use nix::sys::signal::Signal;
use proto::recordio;
use proto::v1::agent::call::{LaunchNestedContainerSession, attach_container_input};
use proto::v1::agent::{Call, Response, call, response};
use proto::v1::{ContainerId, ContainerInfo};
use tokio::sync::{mpsc, oneshot};

use super::guard::Caller;
use super::{JSON, PROTOBUF, Port, respond, stopping};
use crate::actor;
use crate::processes;
use crate::sessions::{End, InputError, Refusal, Request, task, text_of};

/// Media type of streams whose records have a type of their own.
const RECORDIO: &str = "application/recordio";

/// Longest record of an input, in bytes.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// Longest id of a container, in bytes, as in Mesos.
const ID_BYTES_MAX: usize = 242;

/// Whether a request brings the input of a session.
pub(super) fn is_input(headers: &Headers) -> bool {
    media_type(headers.get("Content-Type")) == RECORDIO
}

fn media_type(value: Option<&str>) -> &str {
    value.unwrap_or_default().split(';').next().unwrap_or_default().trim()
}

/// How an answer that is a stream is written.
struct StreamTypes {
    encoding: Encoding,
    content_type: &'static str,
    /// Type of each record, where the content type does not say it.
    message_type: Option<&'static str>,
}

impl StreamTypes {
    fn accepted_by(headers: &Headers) -> Result<Self, HttpResponse> {
        for (encoding, content_type) in [(Encoding::Json, JSON), (Encoding::Protobuf, PROTOBUF)] {
            if headers.accepts_media_type(content_type) {
                return Ok(StreamTypes {
                    encoding,
                    content_type,
                    message_type: None,
                });
            }
        }
        if !headers.accepts_media_type(RECORDIO) {
            let text = format!("Expecting 'Accept' to allow {JSON} or {PROTOBUF} or {RECORDIO}");
            return Err(HttpResponse::text(406, text));
        }
        let (encoding, message_type) = match media_type(headers.get("Message-Accept")) {
            "" | "*/*" | JSON => (Encoding::Json, JSON),
            PROTOBUF => (Encoding::Protobuf, PROTOBUF),
            _ => {
                let text = format!("Expecting 'Message-Accept' to allow {JSON} or {PROTOBUF}");
                return Err(HttpResponse::text(406, text));
            }
        };
        Ok(StreamTypes {
            encoding,
            content_type: RECORDIO,
            message_type: Some(message_type),
        })
    }

    fn answer(&self, records: mpsc::Receiver<Bytes>) -> HttpResponse {
        let response = HttpResponse::stream(self.content_type, records);
        match self.message_type {
            Some(message_type) => response.header("Message-Content-Type", message_type),
            None => response,
        }
    }
}

impl Port {
    /// Answers a call about a container; `None` if it is about something else.
    pub(super) async fn container_call(
        &self,
        rights: &Rights,
        headers: &Headers,
        call: &Call,
        is_json: bool,
    ) -> Option<HttpResponse> {
        let kind = call.r#type.and_then(|number| call::Type::try_from(number).ok())?;
        let missing = |field: &str| {
            let text = format!("Failed to validate agent::Call: Expecting '{field}' to be present");
            Some(HttpResponse::text(400, text))
        };
        match kind {
            call::Type::GetContainers => {
                let shows = call.get_containers.as_ref().and_then(|get| get.show_nested);
                Some(self.list_containers(rights, shows.unwrap_or(false), is_json).await)
            }
            call::Type::LaunchNestedContainerSession => match &call.launch_nested_container_session {
                Some(launch) => Some(self.launch_session(headers, launch).await),
                None => missing("launch_nested_container_session"),
            },
            call::Type::AttachContainerOutput => match &call.attach_container_output {
                Some(attach) => Some(self.attach_output(headers, &attach.container_id).await),
                None => missing("attach_container_output"),
            },
            call::Type::WaitNestedContainer => match &call.wait_nested_container {
                Some(wait) => Some(self.wait(&wait.container_id, true, is_json).await),
                None => missing("wait_nested_container"),
            },
            call::Type::WaitContainer => match &call.wait_container {
                Some(wait) => Some(self.wait(&wait.container_id, false, is_json).await),
                None => missing("wait_container"),
            },
            call::Type::KillNestedContainer => match &call.kill_nested_container {
                Some(kill) => Some(self.kill_container(&kill.container_id, kill.signal).await),
                None => missing("kill_nested_container"),
            },
            call::Type::KillContainer => match &call.kill_container {
                Some(kill) => Some(self.kill_container(&kill.container_id, kill.signal).await),
                None => missing("kill_container"),
            },
            call::Type::RemoveNestedContainer => match &call.remove_nested_container {
                Some(remove) => Some(self.remove_container(&remove.container_id)),
                None => missing("remove_nested_container"),
            },
            call::Type::RemoveContainer => match &call.remove_container {
                Some(remove) => Some(self.remove_container(&remove.container_id)),
                None => missing("remove_container"),
            },
            call::Type::AttachContainerInput => Some(HttpResponse::text(
                415,
                format!("Expecting 'Content-Type' of {RECORDIO} for ATTACH_CONTAINER_INPUT"),
            )),
            _ => None,
        }
    }

    async fn launch_session(&self, headers: &Headers, launch: &LaunchNestedContainerSession) -> HttpResponse {
        let types = match StreamTypes::accepted_by(headers) {
            Ok(types) => types,
            Err(refused) => return refused,
        };
        let invalid = |text: &str| {
            let text = format!("Failed to validate agent::Call: 'launch_nested_container_session.{text}");
            HttpResponse::text(400, text)
        };
        let id = &launch.container_id;
        if let Err(text) = check_id(id) {
            return invalid(&format!("container_id' is invalid: {text}"));
        }
        let Some(parent) = &id.parent else {
            return invalid("container_id.parent' is missing");
        };
        let Some(command) = launch.command.clone() else {
            return invalid("command' is missing");
        };
        if has_more_than_terminal(launch.container.as_ref()) {
            return invalid("container' may specify only a terminal: the session inherits the rest from its task");
        }
        let Some(task) = self.find_container(parent).await else {
            return not_found(parent);
        };
        let request = Request {
            id: id.clone(),
            task: task.directory,
            may_switch_user: task.may_switch_user,
            command,
            container: launch.container.clone(),
        };
        match self.sessions.launch(request, types.encoding).await {
            Ok(records) => types.answer(records),
            Err(Refusal(status, text)) => HttpResponse::text(status, text),
        }
    }

    async fn list_containers(&self, rights: &Rights, show_nested: bool, is_json: bool) -> HttpResponse {
        let containers = match self.containers(rights, show_nested).await {
            Ok(containers) => containers,
            Err(refused) => return refused,
        };
        let containers = containers.into_iter().map(|listed| listed.container).collect();
        let answer = Response {
            r#type: Some(response::Type::GetContainers as i32),
            get_containers: Some(response::GetContainers { containers }),
            ..Default::default()
        };
        respond(&answer, is_json)
    }

    async fn find_container(&self, id: &ContainerId) -> Option<crate::book::TaskContainer> {
        let (reply, answer) = oneshot::channel();
        let id = id.clone();
        self.put(actor::Input::FindContainer { id, reply }).await;
        answer.await.ok()?
    }

    async fn attach_output(&self, headers: &Headers, id: &ContainerId) -> HttpResponse {
        match StreamTypes::accepted_by(headers) {
            Ok(types) => match self.sessions.listen(id, types.encoding).await {
                Some(records) => types.answer(records),
                None => match self.find_container(id).await {
                    Some(task) => match task::listen(&task.directory, types.encoding).await {
                        Ok(records) => types.answer(records),
                        Err(error) => not_attachable(id, &error),
                    },
                    None => not_found(id),
                },
            },
            Err(refused) => refused,
        }
    }

    /// The older call has an answer of its own type, with the same fields.
    async fn wait(&self, id: &ContainerId, is_nested: bool, is_json: bool) -> HttpResponse {
        let Some(End { exit_status }) = self.sessions.wait(id).await else {
            return not_found(id);
        };
        let mut answer = Response::default();
        if is_nested {
            answer.r#type = Some(response::Type::WaitNestedContainer as i32);
            answer.wait_nested_container = Some(response::WaitNestedContainer {
                exit_status,
                ..Default::default()
            });
        } else {
            answer.r#type = Some(response::Type::WaitContainer as i32);
            answer.wait_container = Some(response::WaitContainer {
                exit_status,
                ..Default::default()
            });
        }
        respond(&answer, is_json)
    }

    async fn kill_container(&self, id: &ContainerId, signal: Option<i32>) -> HttpResponse {
        let signal = signal.unwrap_or(Signal::SIGKILL as i32);
        if Signal::try_from(signal).is_err() {
            return HttpResponse::text(400, format!("{signal} is not a signal"));
        }
        let is_told = self.sessions.signal(id, signal)
            || self
                .find_container(id)
                .await
                .is_some_and(|task| processes::signal(&task.directory, signal));
        if is_told {
            return HttpResponse::new(200);
        }
        let text = format!("Container '{}' cannot be found (or is already killed)", text_of(id));
        HttpResponse::text(404, text)
    }

    fn remove_container(&self, id: &ContainerId) -> HttpResponse {
        if self.sessions.forget(id) {
            HttpResponse::new(200)
        } else {
            HttpResponse::text(409, format!("Container {} has not terminated", text_of(id)))
        }
    }

    /// `ATTACH_CONTAINER_INPUT`: the first record names the container, the others are for it.
    pub(super) async fn attach_input(&self, caller: &Caller, request: HttpRequest, body: BodyStream) -> HttpResponse {
        let encoding = match media_type(request.headers.get("Message-Content-Type")) {
            JSON => Encoding::Json,
            PROTOBUF => Encoding::Protobuf,
            "" => {
                let text = "Expecting 'Message-Content-Type' to be set for streaming requests";
                return HttpResponse::text(400, text);
            }
            _ => {
                let text = format!("Expecting 'Message-Content-Type' of {JSON} or {PROTOBUF}");
                return HttpResponse::text(415, text);
            }
        };
        let mut calls = Calls {
            body,
            records: recordio::Decoder::new(RECORD_BYTES_MAX),
            encoding,
        };
        let id = match calls.next().await {
            Ok(Some(call)) => match call.attach_container_input {
                Some(attach) if attach.r#type == Some(attach_container_input::Type::ContainerId as i32) => {
                    attach.container_id.unwrap_or_default()
                }
                _ => return HttpResponse::text(400, "Expecting 'attach_container_input.type' to be CONTAINER_ID"),
            },
            Ok(None) => return HttpResponse::text(400, "Received EOF while reading request body"),
            Err(text) => return HttpResponse::text(400, text),
        };
        let kind = call::Type::AttachContainerInput;
        if let Err(refusal) = self.authorize_container(caller, kind, &id, None).await {
            return refusal;
        }
        let (input, mut end) = match self.sessions.input(&id) {
            Some(session) => session,
            None => match self.find_container(&id).await {
                Some(found) => match task::input(&found.directory).await {
                    Ok(terminal) => terminal,
                    Err(error) => return not_attachable(&id, &error),
                },
                None => return not_found(&id),
            },
        };
        let Some(_turn) = input.turn() else {
            return HttpResponse::text(409, "Multiple input connections are not allowed");
        };
        // The answer may be hours away.
        caller.audit.settle(None);
        let pass_on = async {
            while let Some(call) = calls.next().await.map_err(InputError::Invalid)? {
                let message = call.attach_container_input.and_then(|attach| attach.process_io);
                let text = "Expecting 'attach_container_input.process_io' to be present";
                let message = message.ok_or_else(|| InputError::Invalid(text.into()))?;
                input.take(&message).await?;
            }
            Ok(())
        };
        let passed_on = tokio::select! {
            passed_on = pass_on => passed_on,
            // What is still to come is for nobody.
            ended = end.wait_for(Option::is_some) => match ended {
                Ok(_) => Ok(()),
                Err(_) => return stopping(),
            },
        };
        match passed_on {
            Ok(()) => HttpResponse::new(200),
            Err(InputError::Invalid(text)) => HttpResponse::text(400, text),
            Err(InputError::Closed(text)) => HttpResponse::text(500, text),
        }
    }
}

/// Calls in the body of a request.
struct Calls {
    body: BodyStream,
    records: recordio::Decoder,
    encoding: Encoding,
}

impl Calls {
    /// The next call; `None` at the end. Cancel safe.
    async fn next(&mut self) -> Result<Option<Call>, String> {
        loop {
            if let Some(record) = self.records.next().map_err(|error| error.to_string())? {
                let (call, _) = crate::decoding::call(self.encoding, &record).map_err(|error| error.to_string())?;
                return Ok(Some(call));
            }
            match self.body.next().await.map_err(|error| error.to_string())? {
                Some(piece) => self.records.push(&piece),
                None => return Ok(None),
            }
        }
    }
}

pub(super) fn not_found(id: &ContainerId) -> HttpResponse {
    HttpResponse::text(404, format!("Container {} cannot be found", text_of(id)))
}

/// A task without a terminal writes to files and reads nothing.
fn not_attachable(id: &ContainerId, error: &std::io::Error) -> HttpResponse {
    let text = format!(
        "Cannot attach to container {}: it has no terminal ({error})",
        text_of(id)
    );
    HttpResponse::text(500, text)
}

/// Volumes, limits and the like of a session are those of its task.
fn has_more_than_terminal(container: Option<&ContainerInfo>) -> bool {
    container.is_some_and(|container| {
        let rest = ContainerInfo {
            tty_info: None,
            ..container.clone()
        };
        let nothing = ContainerInfo {
            r#type: rest.r#type,
            ..Default::default()
        };
        rest != nothing
    })
}

/// Ids become part of texts whose parts are separated by points.
fn check_id(id: &ContainerId) -> Result<(), String> {
    let value = &id.value;
    if value.is_empty() || value.len() > ID_BYTES_MAX {
        return Err(format!("id of {} bytes: expected 1 to {ID_BYTES_MAX}", value.len()));
    }
    if value
        .bytes()
        .any(|byte| matches!(byte, b'.' | b'/' | b'\\') || !byte.is_ascii_graphic())
    {
        return Err(format!("'ContainerID.value' '{value}' contains invalid characters"));
    }
    Ok(())
}
