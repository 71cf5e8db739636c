//! The agent's port: libprocess messages, the executor API, reads for operators, sandbox files.
//!
//! Must never hold state: everything is asked of the actor, or read from sandboxes.

mod access;
mod files;
mod grants;
mod guard;
mod help;
mod monitoring;
mod sessions;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use authorization::{Action, Rights};
use bytes::Bytes;
use client::MasterList;
use client::{Encoding, NEXT_OFFSET_HEADER};
use futures_util::future::BoxFuture;
use libprocess::{BodyStream, Firewall, Headers, HttpRequest, HttpResponse, Message, Method, Routes, Service, Token};
use proto::json::JsonMessage;
use proto::limits::{Lease, Rejection};
use proto::v1::agent::{Call as OperatorCall, Response, call as operator_call, response};
use proto::v1::executor::{Call, call};
use proto::v1::{Metric, VersionInfo};
use seams::{Clock, Gate, Seams, Stranger};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::ACTOR_ID;
use crate::actor::{Input, OpenStream};
use crate::authentication::is_authenticatee;
use crate::book::Proof;
use crate::book::view::{Question, View};
use crate::config::{AgentConfig, MESOS_VERSION};
use crate::decoding;
use crate::output::reader::Part;
use crate::sessions::Sessions;
use crate::store::Layout;
use access::{Access, Realm};
use files::{Files, Name, VirtualName};
use guard::Caller;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Endpoint {
    Executor,
    Operator,
    State,
    Statistics,
    Containers,
    Health,
    Version,
    Metrics,
    Prometheus,
    Browse,
    Read,
    Download,
    Sandboxes,
    Help,
}

impl Endpoint {
    /// Its name in `get_endpoints`, if that entry guards it.
    fn guarded_path(self) -> Option<&'static str> {
        match self {
            Endpoint::Statistics => Some("/monitor/statistics"),
            Endpoint::Sandboxes => Some("/files/debug"),
            Endpoint::Containers => Some("/containers"),
            Endpoint::Metrics | Endpoint::Prometheus => Some("/metrics/snapshot"),
            _ => None,
        }
    }

    /// `None`: open to everybody.
    fn realm(self) -> Option<Realm> {
        match self {
            Endpoint::Executor | Endpoint::Health | Endpoint::Help | Endpoint::Version => None,
            Endpoint::Operator => Some(Realm::Readwrite),
            Endpoint::State
            | Endpoint::Statistics
            | Endpoint::Containers
            | Endpoint::Metrics
            | Endpoint::Prometheus
            | Endpoint::Browse
            | Endpoint::Read
            | Endpoint::Sandboxes
            | Endpoint::Download => Some(Realm::Readonly),
        }
    }
}

/// What stands behind the port.
#[derive(Debug)]
pub(crate) struct Port {
    routes: Routes<Endpoint>,
    firewall: Firewall,
    /// It passes strangers on, because executors may be any user.
    gate: Option<Arc<Gate>>,
    inputs: mpsc::Sender<Input>,
    files: Files,
    sessions: Sessions,
    clock: Arc<dyn Clock>,
    pub(crate) access: Access,
}

impl Port {
    /// A port that asks the actor behind `inputs`.
    pub(crate) fn new(
        config: &AgentConfig,
        masters: &MasterList,
        layout: Layout,
        inputs: mpsc::Sender<Input>,
        seams: &Seams,
    ) -> Self {
        let own = |path: &str| format!("/{ACTOR_ID}{path}");
        let routes = Routes::new(ACTOR_ID)
            .route(&own("/api/v1/executor"), Endpoint::Executor)
            .route(&own("/api/v1"), Endpoint::Operator)
            .route(&own("/state"), Endpoint::State)
            .route(&own("/monitor/statistics"), Endpoint::Statistics)
            .route(&own("/containers"), Endpoint::Containers)
            .route(&own("/health"), Endpoint::Health)
            .route(&own("/version"), Endpoint::Version)
            .route("/version", Endpoint::Version)
            .route("/metrics/snapshot", Endpoint::Metrics)
            .route("/metrics", Endpoint::Prometheus)
            .route("/help", Endpoint::Help)
            .route("/files/debug", Endpoint::Sandboxes)
            .route("/files/debug.json", Endpoint::Sandboxes)
            .route("/files/browse", Endpoint::Browse)
            .route("/files/browse.json", Endpoint::Browse)
            .route("/files/read", Endpoint::Read)
            .route("/files/read.json", Endpoint::Read)
            .route("/files/download", Endpoint::Download)
            .route("/files/download.json", Endpoint::Download);
        Port {
            routes,
            firewall: config.firewall.clone(),
            gate: seams.network.gate(config.port),
            inputs,
            sessions: Sessions::new(&layout, config.supervisor.clone()),
            files: Files::new(layout),
            clock: seams.clock.clone(),
            access: Access::new(config, masters, seams),
        }
    }

    pub(crate) fn check_firewall(&self) -> Result<Vec<String>, String> {
        self.firewall.check(&self.routes)
    }

    fn stranger(&self, peer: SocketAddr) -> Option<Stranger> {
        self.gate.as_ref()?.stranger(peer)
    }

    /// Whether more than the executors' calls lack authentication.
    fn is_open(&self) -> bool {
        self.gate.as_ref().is_some_and(|it| !it.is_partial)
    }

    fn proof(&self, peer: SocketAddr, token: Option<Token>) -> Proof {
        Proof {
            token,
            source: peer.ip(),
            stranger: self.stranger(peer),
            is_port_open: self.is_open(),
        }
    }

    /// The checks that every request has to pass, whether its body is buffered or streamed.
    async fn admit(&self, request: &HttpRequest) -> Result<(Endpoint, Caller), HttpResponse> {
        if let Some(rejection) = self.firewall.reject(&self.routes, &request.path) {
            return Err(rejection);
        }
        let Some((&endpoint, _)) = self.routes.lookup(&request.path) else {
            return Err(HttpResponse::status(404));
        };
        let expected = if matches!(endpoint, Endpoint::Executor | Endpoint::Operator) {
            "POST"
        } else {
            "GET"
        };
        if request.method != expected && !(expected == "GET" && request.method == "HEAD") {
            return Err(HttpResponse::method_not_allowed(&[expected], request.method));
        }
        if let Some(stranger) = self
            .stranger(request.peer)
            .filter(|_| self.is_open() && endpoint.realm().is_some())
        {
            self.access.audit_log.begin(request, None).settle(Some(403));
            return Err(HttpResponse::text(403, stranger.rejection()));
        }
        Ok((endpoint, self.access.caller(endpoint.realm(), request).await?))
    }

    /// Toil's executor logs `/state` before it subscribes, and exits at a `401`. It gets a state that reveals nothing.
    async fn state_for_executor(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let applies = request.method == "GET"
            && (self.access.lacks_credential(request) || (self.is_open() && self.stranger(request.peer).is_some()))
            && matches!(self.routes.lookup(&request.path), Some((Endpoint::State, _)))
            && self.firewall.reject(&self.routes, &request.path).is_none();
        let question = applies.then(|| Question::StateForExecutor(self.proof(request.peer, None)))?;
        Some(self.ask(&Rights::new(None, None), question).await).filter(|it| it.status == 200)
    }

    async fn route(&self, request: HttpRequest) -> HttpResponse {
        if let Some(response) = self.state_for_executor(&request).await {
            return response;
        }
        let (endpoint, caller) = match self.admit(&request).await {
            Ok(admitted) => admitted,
            Err(rejection) => return rejection,
        };
        let response = self.answer(endpoint, request, &caller).await;
        // To an executor, 403 says that it is not subscribed.
        if endpoint.realm().is_some() || response.status == 401 {
            caller.audit.settle(Some(response.status));
        }
        response
    }

    async fn answer(&self, endpoint: Endpoint, request: HttpRequest, caller: &Caller) -> HttpResponse {
        if let Some(path) = endpoint.guarded_path()
            && let Err(refusal) = caller.require(Action::GetEndpoints, Some(path))
        {
            return refusal;
        }
        let rights = &caller.rights;
        match endpoint {
            Endpoint::Executor => self.executor(request).await,
            Endpoint::Operator => self.operator(request, caller).await,
            Endpoint::State => self.ask(rights, Question::State).await,
            Endpoint::Statistics => self.container_usage(rights, false).await,
            Endpoint::Containers => self.container_usage(rights, true).await,
            Endpoint::Metrics => self.metrics_snapshot().await,
            Endpoint::Prometheus => self.metrics_for_prometheus().await,
            Endpoint::Sandboxes => self.ask(rights, Question::Sandboxes).await,
            Endpoint::Help => self.routes.help(&request, |endpoint| help::describe(*endpoint)),
            Endpoint::Health => HttpResponse::new(200),
            Endpoint::Version => HttpResponse::ok(JSON, json!({"version": MESOS_VERSION}).to_string()),
            Endpoint::Browse => self.files.browse(self.name_in(rights, &request).await).await,
            Endpoint::Read => {
                let name = self.name_in(rights, &request).await;
                self.files.read(name, request.query.as_deref()).await
            }
            Endpoint::Download => self.files.download(self.name_in(rights, &request).await).await,
        }
    }

    async fn ask(&self, rights: &Rights, question: Question) -> HttpResponse {
        let (reply, answer) = oneshot::channel();
        self.put(Input::View {
            question,
            rights: rights.clone(),
            reply,
        })
        .await;
        match answer.await {
            Ok(View::Json(value)) => HttpResponse::ok(JSON, value.to_string()),
            Ok(View::Operator(response, is_json)) => respond(&*response, is_json),
            Ok(View::Unsupported) => HttpResponse::status(501),
            Err(_) => stopping(),
        }
    }

    async fn name_in(&self, rights: &Rights, request: &HttpRequest) -> Name {
        let name = files::parameter(request.query.as_deref(), "path");
        self.name(rights, name.unwrap_or_default()).await
    }

    /// Finds out what a name stands for.
    async fn name(&self, rights: &Rights, shown: String) -> Name {
        let in_sandbox = match VirtualName::parse(&shown) {
            Some(name) => {
                let (reply, answer) = oneshot::channel();
                self.put(Input::FindSandbox {
                    framework: name.framework.to_owned(),
                    executor: name.executor.to_owned(),
                    reply,
                })
                .await;
                let sandbox: Option<PathBuf> = answer.await.unwrap_or_default();
                match sandbox {
                    Some(sandbox) => Some((name.within(&sandbox).await, sandbox)),
                    None => None,
                }
            }
            None => None,
        };
        let (real, sandbox) = in_sandbox.unzip();
        let permitted = self.permitted(rights, Action::AccessSandboxes).await;
        let within = permitted.map(|runs| runs.into_iter().map(|run| run.sandbox).collect());
        Name {
            shown,
            real,
            sandbox,
            within,
        }
    }

    async fn put(&self, input: Input) {
        if self.inputs.send(input).await.is_err() {
            tracing::debug!("the agent is stopping; dropped an input");
        }
    }

    async fn executor(&self, request: HttpRequest) -> HttpResponse {
        let (call, _lease) = match decode::<Call>(&request) {
            Ok(decoded) => decoded,
            Err(response) => return response,
        };
        if let Err(rejection) = decoding::check_status(&call) {
            return rejected(rejection);
        }
        let proof = self.proof(request.peer, access::bearer_token(&request.headers));
        if call.r#type != Some(call::Type::Subscribe as i32) {
            let (reply, answer) = oneshot::channel();
            self.put(Input::ExecutorCall {
                call: Box::new(call),
                proof,
                reply,
            })
            .await;
            return match answer.await {
                Ok(Ok(())) => HttpResponse::new(202),
                Ok(Err(refusal)) => access::executor_response(refusal),
                Err(_) => stopping(),
            };
        }
        let (encoding, content_type) = match (
            request.headers.accepts_media_type(JSON),
            request.headers.accepts_media_type(PROTOBUF),
        ) {
            (true, _) => (Encoding::Json, JSON),
            (false, true) => (Encoding::Protobuf, PROTOBUF),
            (false, false) => {
                return HttpResponse::text(406, format!("Expecting 'Accept' to allow '{PROTOBUF}' or '{JSON}'"));
            }
        };
        let (reply, answer) = oneshot::channel();
        self.put(Input::Subscribe {
            framework: call.framework_id.value,
            executor: call.executor_id.value,
            subscribe: call.subscribe.unwrap_or_default(),
            encoding,
            proof,
            reply,
        })
        .await;
        match answer.await {
            Ok(Ok(OpenStream {
                container,
                number,
                records,
            })) => {
                let inputs = self.inputs.clone();
                seams::spawn(async move {
                    request.closed.closed().await;
                    // Closed only when the agent stops.
                    inputs.send(Input::StreamClosed { container, number }).await.ok();
                });
                HttpResponse::stream(content_type, records)
            }
            Ok(Err(refusal)) => access::executor_response(refusal),
            Err(_) => stopping(),
        }
    }

    async fn operator(&self, request: HttpRequest, caller: &Caller) -> HttpResponse {
        let (call, _lease) = match decode::<OperatorCall>(&request) {
            Ok(decoded) => decoded,
            Err(response) => return response,
        };
        if let Err(refusal) = self.authorize(caller, &call).await {
            return refusal;
        }
        let rights = &caller.rights;
        let is_json = request.headers.accepts_media_type(JSON);
        if let Some(response) = self.container_call(rights, &request.headers, &call, is_json).await {
            return response;
        }
        let mut answer = Response::default();
        match call
            .r#type
            .and_then(|number| operator_call::Type::try_from(number).ok())
        {
            Some(operator_call::Type::GetHealth) => {
                answer.r#type = Some(response::Type::GetHealth as i32);
                answer.get_health = Some(response::GetHealth { healthy: true });
            }
            Some(operator_call::Type::GetVersion) => {
                answer.r#type = Some(response::Type::GetVersion as i32);
                let version_info = VersionInfo {
                    version: MESOS_VERSION.to_owned(),
                    ..Default::default()
                };
                answer.get_version = Some(response::GetVersion { version_info });
            }
            Some(operator_call::Type::GetMetrics) => match self.metrics().await {
                Some(samples) => {
                    let metrics = samples.into_iter().map(|sample| Metric {
                        name: sample.name,
                        value: Some(sample.value),
                    });
                    answer.r#type = Some(response::Type::GetMetrics as i32);
                    answer.get_metrics = Some(response::GetMetrics {
                        metrics: metrics.collect(),
                    });
                }
                None => return stopping(),
            },
            Some(operator_call::Type::ListFiles) => {
                let path = call.list_files.map(|list| list.path).unwrap_or_default();
                match self.files.list(self.name(rights, path).await).await {
                    Ok(file_infos) => {
                        answer.r#type = Some(response::Type::ListFiles as i32);
                        answer.list_files = Some(response::ListFiles { file_infos });
                    }
                    Err(refused) => return refused,
                }
            }
            Some(operator_call::Type::ReadFile) => {
                let Some(read) = call.read_file else {
                    return HttpResponse::text(400, "Expecting 'read_file' to be present");
                };
                let name = self.name(rights, read.path).await;
                match self.files.read_part(name, read.offset, read.length).await {
                    Ok(Part { size, offset, data }) => {
                        // The message has no offset, so a client would take other data for what it has asked for.
                        let is_discarded = offset > read.offset;
                        let data = if is_discarded { Bytes::new() } else { data.into() };
                        answer.r#type = Some(response::Type::ReadFile as i32);
                        answer.read_file = Some(response::ReadFile { size, data });
                        if is_discarded {
                            return respond(&answer, is_json).header(NEXT_OFFSET_HEADER, offset.to_string());
                        }
                    }
                    Err(refused) => return refused,
                }
            }
            _ => return self.ask(rights, Question::Operator(Box::new(call), is_json)).await,
        }
        respond(&answer, is_json)
    }
}

impl Service for Port {
    fn knows_actor(&self, id: &str) -> bool {
        id == ACTOR_ID || is_authenticatee(id)
    }

    fn deliver(&self, message: Message) -> BoxFuture<'_, ()> {
        self.deliver_with_token(message, None)
    }

    fn deliver_with_token(&self, message: Message, token: Option<Token>) -> BoxFuture<'_, ()> {
        let proof = self.proof(message.peer, token);
        Box::pin(self.put(Input::Message(message, proof)))
    }

    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(self.route(request))
    }

    fn streams_body(&self, method: Method, path: &str, headers: &Headers) -> bool {
        let endpoint = || self.routes.lookup(path).map(|(endpoint, _)| *endpoint);
        method == "POST" && sessions::is_input(headers) && matches!(endpoint(), Some(Endpoint::Operator))
    }

    fn handle_stream(&self, request: HttpRequest, body: BodyStream) -> BoxFuture<'_, HttpResponse> {
        Box::pin(async move {
            let (_, caller) = match self.admit(&request).await {
                Ok(admitted) => admitted,
                Err(rejection) => return rejection,
            };
            let response = self.attach_input(&caller, request, body).await;
            caller.audit.settle(Some(response.status));
            response
        })
    }
}

/// A message as the body of an answer.
fn respond(message: &(impl prost::Message + JsonMessage), is_json: bool) -> HttpResponse {
    if is_json {
        HttpResponse::ok(JSON, proto::json::to_vec(message))
    } else {
        HttpResponse::ok(PROTOBUF, message.encode_to_vec())
    }
}

fn stopping() -> HttpResponse {
    HttpResponse::text(503, "Agent is stopping")
}

fn rejected(rejection: Rejection) -> HttpResponse {
    HttpResponse::text(rejection.status(), rejection.to_string())
}

/// Reads a call in the form its `Content-Type` says.
fn decode<T: prost::Message + Default + JsonMessage>(request: &HttpRequest) -> Result<(T, Lease), HttpResponse> {
    let content_type = request.headers.get("Content-Type").unwrap_or_default();
    let body: &Bytes = &request.body;
    let refuse = |text: String| HttpResponse::text(400, text);
    match content_type.split(';').next().unwrap_or_default().trim() {
        JSON => decoding::call(Encoding::Json, body).map_err(rejected),
        PROTOBUF => decoding::call(Encoding::Protobuf, body).map_err(rejected),
        "" => Err(refuse("Expecting 'Content-Type' to be present".into())),
        _ => Err(HttpResponse::text(
            415,
            format!("Expecting 'Content-Type' of {JSON} or {PROTOBUF}"),
        )),
    }
}
