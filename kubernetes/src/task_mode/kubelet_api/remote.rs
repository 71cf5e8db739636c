//! `kubectl exec` and `attach`: a WebSocket whose messages begin with the number of their stream.
//!
//! Source: subprotocols `channel.k8s.io`, `v4.channel.k8s.io` and `v5.channel.k8s.io`, `k8s.io/apimachinery/pkg/util/remotecommand`. The API server
//! speaks them to nodes that declare `ExtendWebSocketsToKubelet` (Kubernetes 1.36).

use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::{BufMut, Bytes, BytesMut};
use client::{ContainerInput, ContainerOutput, OperatorError, SessionEvent};
use futures_util::StreamExt;
use futures_util::stream::{poll_fn, select};
use proto::v1::tty_info::WindowSize;
use proto::v1::{CommandInfo, ContainerId};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::logs::{self, Piece};
use super::{Kubelet, Refusal};
use crate::task_mode::pod::probes::direct;

const PROTOCOLS: [&str; 3] = ["v5.channel.k8s.io", "v4.channel.k8s.io", SILENT_PROTOCOL];
/// The first one: it speaks of failures only.
const SILENT_PROTOCOL: &str = "channel.k8s.io";

/// Numbers of the streams.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Says that the stream named behind it has ended (v5).
const CLOSE: u8 = 255;

/// A terminal until its size is told.
const WINDOW: WindowSize = WindowSize { rows: 24, columns: 80 };

type Names = (String, String, String);
type NamesWithUid = (String, String, String, String);
/// In order; `command` comes once for each word.
type Options = Vec<(String, String)>;

fn is_set(options: &Options, names: &[&str]) -> bool {
    let is_yes = |value: &str| matches!(value, "1" | "true");
    options
        .iter()
        .any(|(name, value)| names.contains(&name.as_str()) && is_yes(value))
}

/// `GET /exec/NAMESPACE/POD/CONTAINER?command=…`.
pub(super) async fn exec(
    State(kubelet): State<Kubelet>,
    Path((namespace, pod, container)): Path<Names>,
    Query(options): Query<Options>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Refusal> {
    let found = kubelet.find(&namespace, &pod, &container, 0).await?;
    let words = options.iter().filter(|(name, _)| name == "command");
    let command = direct(words.map(|(_, word)| word.clone()).collect());
    let command = command.ok_or_else(|| Refusal(StatusCode::BAD_REQUEST, "no command was given".to_owned()))?;
    let task = container_of(&kubelet, &found.task.to_string())?;
    let has_terminal = is_set(&options, &["tty"]);
    let has_input = is_set(&options, &["input", "stdin"]);
    let agent = found.agent;
    Ok(upgrade.protocols(PROTOCOLS).on_upgrade(async move |socket| {
        let terminal = has_terminal.then_some(WINDOW);
        let socket = Socket(socket);
        session(socket, agent, task, command, terminal, has_input).await;
    }))
}

/// The same with the pod's uid in the path.
pub(super) async fn exec_by_uid(
    state: State<Kubelet>,
    Path((namespace, pod, _, container)): Path<NamesWithUid>,
    options: Query<Options>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Refusal> {
    exec(state, Path((namespace, pod, container)), options, upgrade).await
}

/// `GET /attach/NAMESPACE/POD/CONTAINER`: at the terminal of the container, if it has one. Others read nothing, and what they
/// write is in their log.
pub(super) async fn attach(
    State(kubelet): State<Kubelet>,
    Path((namespace, pod, container)): Path<Names>,
    Query(options): Query<Options>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Refusal> {
    let found = kubelet.find(&namespace, &pod, &container, 0).await?;
    let task = container_of(&kubelet, &found.task.to_string())?;
    let upgrade = upgrade.protocols(PROTOCOLS);
    if !found.has_terminal {
        let written = logs::from_now(&kubelet, &found).await?;
        return Ok(upgrade.on_upgrade(async move |socket| listen(Socket(socket), written).await));
    }
    let output = found
        .agent
        .attach_output(task.clone())
        .await
        .map_err(|error| refused(&error))?;
    let input = is_set(&options, &["input", "stdin"]).then(|| found.agent.attach_input(task));
    Ok(upgrade.on_upgrade(async move |socket| at_terminal(Socket(socket), output, input).await))
}

/// Passes on what a container writes until it ends or the caller has gone.
async fn listen(mut socket: Socket, [mut stdout, mut stderr]: [mpsc::Receiver<Piece>; 2]) {
    if !socket.send(STDOUT, &[]).await {
        return;
    }
    let stdout = poll_fn(move |context| stdout.poll_recv(context)).map(|piece| (STDOUT, piece));
    let stderr = poll_fn(move |context| stderr.poll_recv(context)).map(|piece| (STDERR, piece));
    let mut written = select(stdout, stderr);
    loop {
        tokio::select! {
            piece = written.next() => match piece {
                Some((stream, Ok(bytes))) => if !socket.send(stream, &bytes).await { return },
                Some((_, Err(error))) => return socket.end(&failure("InternalError", &error.to_string(), None)).await,
                None => return socket.end(&success()).await,
            },
            message = socket.0.recv() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                // It reads nothing.
                Some(Ok(_)) => {}
            },
        }
    }
}

/// Carries both directions until the container ends or the caller has gone, which changes nothing for the container.
async fn at_terminal(mut socket: Socket, mut output: ContainerOutput, input: Option<ContainerInput>) {
    if !socket.send(STDOUT, &[]).await {
        return;
    }
    loop {
        tokio::select! {
            event = output.next() => match event {
                Ok(Some(event)) => if !socket.tell(&event).await { return },
                Ok(None) => return socket.end(&success()).await,
                Err(error) => return socket.end(&failure("InternalError", &error.to_string(), None)).await,
            },
            message = socket.0.recv() => match message {
                Some(Ok(Message::Binary(bytes))) => if let Some(input) = &input { heard(input, &bytes).await },
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => {}
            },
        }
    }
}

/// The same with the pod's uid in the path.
pub(super) async fn attach_by_uid(
    state: State<Kubelet>,
    Path((namespace, pod, _, container)): Path<NamesWithUid>,
    options: Query<Options>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Refusal> {
    attach(state, Path((namespace, pod, container)), options, upgrade).await
}

fn container_of(kubelet: &Kubelet, task_id: &str) -> Result<ContainerId, Refusal> {
    let missing = || {
        Refusal(
            StatusCode::NOT_FOUND,
            format!("the container of task {task_id} is not running"),
        )
    };
    kubelet.running.get(task_id).ok_or_else(missing)
}

fn refused(error: &OperatorError) -> Refusal {
    Refusal(
        StatusCode::BAD_GATEWAY,
        format!("the request to the agent failed: {error}"),
    )
}

/// Runs the command and carries its streams until it has ended or the caller has gone, which ends it.
async fn session(
    mut socket: Socket,
    agent: client::AgentClient,
    task: ContainerId,
    command: CommandInfo,
    terminal: Option<WindowSize>,
    has_input: bool,
) {
    let mut session = match agent.launch_session(task, command, terminal).await {
        Ok(session) => session,
        Err(error) => {
            socket.end(&failure("InternalError", &error.to_string(), None)).await;
            return;
        }
    };
    // Callers wait for a first word.
    if !socket.send(STDOUT, &[]).await {
        return;
    }
    let input = (has_input || terminal.is_some()).then(|| session.input());
    loop {
        tokio::select! {
            event = session.next() => match event {
                Ok(Some(SessionEvent::Ended(end))) => {
                    let status = match end.code() {
                        Some(0) => success(),
                        code => {
                            let text = format!("command terminated with {}", code.map_or("no exit code".to_owned(), |it| format!("exit code {it}")));
                            failure("NonZeroExitCode", &text, code)
                        }
                    };
                    socket.end(&status).await;
                    return;
                }
                Ok(Some(event)) => if !socket.tell(&event).await { return },
                Ok(None) => return,
                Err(error) => {
                    socket.end(&failure("InternalError", &error.to_string(), None)).await;
                    return;
                }
            },
            message = socket.0.recv() => match message {
                Some(Ok(Message::Binary(bytes))) => if let Some(input) = &input { heard(input, &bytes).await },
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => {}
            },
        }
    }
}

/// Hands on what the caller sent.
async fn heard(input: &ContainerInput, message: &Bytes) {
    let Some((stream, data)) = message.split_first() else {
        return;
    };
    // A command that reads no more is no error of its caller.
    match *stream {
        STDIN => drop(input.write(message.slice(1..)).await),
        CLOSE if data == [STDIN] => drop(input.close().await),
        RESIZE => {
            let size: Option<Value> = serde_json::from_slice(data).ok();
            let part = |name: &str| u32::try_from(size.as_ref()?.get(name)?.as_u64()?).ok();
            if let (Some(rows), Some(columns)) = (part("Height"), part("Width")) {
                input.resize(rows, columns).await;
            }
        }
        _ => {}
    }
}

struct Socket(WebSocket);

impl Socket {
    /// False when the caller has gone.
    async fn send(&mut self, stream: u8, data: &[u8]) -> bool {
        let mut message = BytesMut::with_capacity(1 + data.len());
        message.put_u8(stream);
        message.put_slice(data);
        self.0.send(Message::Binary(message.freeze())).await.is_ok()
    }

    async fn tell(&mut self, event: &SessionEvent) -> bool {
        match event {
            SessionEvent::Stdout(data) => self.send(STDOUT, data).await,
            SessionEvent::Stderr(data) => self.send(STDERR, data).await,
            SessionEvent::Ended(_) => true,
        }
    }

    /// Says how it ended, and closes. A caller that has gone does not hear it.
    async fn end(mut self, status: &Value) {
        let says_little = self.0.protocol().is_none_or(|protocol| protocol == SILENT_PROTOCOL);
        let is_told = !says_little || status["status"] != "Success";
        if !is_told || self.send(ERROR, status.to_string().as_bytes()).await {
            let normal = CloseFrame {
                code: close_code::NORMAL,
                reason: "".into(),
            };
            self.0.send(Message::Close(Some(normal))).await.ok();
        }
    }
}

fn success() -> Value {
    json!({"metadata": {}, "status": "Success"})
}

fn failure(reason: &str, message: &str, exit_code: Option<i32>) -> Value {
    let causes: Vec<Value> = exit_code
        .into_iter()
        .map(|code| json!({"reason": "ExitCode", "message": code.to_string()}))
        .collect();
    json!({"metadata": {}, "status": "Failure", "reason": reason, "message": message, "details": {"causes": causes}})
}
