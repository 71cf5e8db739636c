//! The endpoints.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::BoxFuture;
use kubernetes_api::{Access, Changes, RotatedKeys, Spec, Status, Verb, Version};
use libprocess::percent::decode_query;
use libprocess::{BodyStream, Headers, HttpRequest, HttpResponse, Limits, Message, Method, Server};
use serde::de::DeserializeOwned;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::masters::Masters;
use super::{BACKUP_BYTES_MAX, Event, JSON, gauges, status_of};
use crate::service::TEMPORARY;
use crate::{Error, Service};

const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const EVENTS_QUEUED_MAX: usize = 64;
/// The user of a kubeconfig if the masters do not authenticate.
const ANONYMOUS_USER: &str = "admin";

/// Serves the API until the result is dropped. `verifies_clients`: the network of the service's masters, which this port uses
/// too, admits only clients with a trusted certificate. `is_insecure`: `--insecure`.
pub async fn serve(service: Service, verifies_clients: bool, is_insecure: bool) -> anyhow::Result<Server> {
    let config = &service.shared.config;
    let (address, seams) = (
        SocketAddr::new(config.ip, config.advertised.port),
        config.masters.seams(),
    );
    let limits = Limits {
        max_body_bytes: 1 << 20,
        max_bodies_bytes: 64 << 20,
        max_connections: 512,
        ..Limits::default()
    };
    let serves_anonymous = is_insecure || verifies_clients || seams.network.gate(address.port()).is_some();
    let endpoints = Endpoints {
        masters: Masters::new(&config.masters, verifies_clients, serves_anonymous),
        service,
    };
    let server = Server::start(seams, address, limits, Arc::new(endpoints)).await;
    server.with_context(|| format!("cannot listen on {address}"))
}

impl From<Error> for HttpResponse {
    fn from(error: Error) -> HttpResponse {
        HttpResponse::text(status_of(&error), error.to_string())
    }
}

struct Query(BTreeMap<String, String>);

impl Query {
    fn get<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Error> {
        let text = self
            .0
            .get(name)
            .ok_or_else(|| Error::Rejected(format!("the parameter '{name}' is missing")))?;
        text.parse()
            .map_err(|error| Error::Rejected(format!("invalid '{name}': {error}")))
    }

    fn is_set(&self, name: &str) -> Result<bool, Error> {
        Ok(self.0.contains_key(name) && self.get(name)?)
    }

    fn request_id(&self) -> Result<String, Error> {
        let id: String = self.get("request")?;
        let is_valid =
            (1..=64).contains(&id.len()) && id.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        is_valid
            .then_some(id)
            .ok_or_else(|| Error::rejected("invalid 'request': expected 1 to 64 of a-z, 0-9 and -"))
    }
}

fn body<T: DeserializeOwned>(request: &HttpRequest) -> Result<T, Error> {
    let parsed = serde_json::from_slice(&request.body);
    parsed.context("invalid settings").map_err(Error::rejected)
}

/// An authorized change.
enum Change {
    Create(String, Box<Spec>, Version),
    Upgrade(Version),
    Restore(String, NamedTempFile),
    Delete,
    Rotate(String, RotatedKeys, bool),
    Rebuild(String, Option<String>),
}

struct Endpoints {
    service: Service,
    masters: Masters,
}

impl Endpoints {
    async fn route(&self, request: &HttpRequest, upload: Option<BodyStream>) -> Result<HttpResponse, HttpResponse> {
        if let Some(rejection) = libprocess::reject_cross_origin(request, false) {
            return Err(rejection);
        }
        let is_active = self.service.is_active();
        match (request.path.as_str(), Verb::of_path(&request.path)) {
            ("/health", _) => Ok(HttpResponse::text(200, if is_active { "active" } else { "standby" })),
            ("/metrics", _) => {
                let clusters = self.monitored(request).await?;
                Ok(HttpResponse::ok(
                    metrics::prometheus::CONTENT_TYPE,
                    gauges::text(is_active, &clusters),
                ))
            }
            (_, None) => Err(HttpResponse::status(404)),
            _ if request.method != "POST" => Err(HttpResponse::method_not_allowed(&["POST"], request.method)),
            _ if !is_active => Err(Error::Standby.into()),
            (_, Some(verb)) => self.operate(verb, request, upload).await,
        }
    }

    /// The clusters whose gauges the caller gets. A monitor may not view their statuses, which quote tasks.
    async fn monitored(&self, request: &HttpRequest) -> Result<Vec<Status>, HttpResponse> {
        let Ok(leadership) = self.service.leadership() else {
            return Ok(Vec::new());
        };
        let (overview, mut others) = (self.masters.overview(request).await?, leadership.statuses().await);
        others.retain(|it| overview.cluster(&it.name).is_none());
        if !others.is_empty() && !self.masters.allow_metrics(request).await {
            others.clear();
        }
        Ok(overview.clusters.iter().cloned().chain(others).collect())
    }

    async fn operate(
        &self,
        verb: Verb,
        request: &HttpRequest,
        upload: Option<BodyStream>,
    ) -> Result<HttpResponse, HttpResponse> {
        let query = Query(decode_query(request.query.as_deref().unwrap_or_default()).map_err(Error::rejected)?);
        let name: String = query.get("cluster")?;
        let (mut access, mut spec, mut changes) = (Access::new(verb, &name), Spec::default(), Changes::default());
        match verb {
            Verb::Create => {
                spec = body(request)?;
                (spec.name, access.roles) = (name.clone(), spec.roles.clone());
            }
            Verb::Update => {
                changes = body(request)?;
                access.roles = changes.roles.clone().unwrap_or_default();
            }
            Verb::Kubeconfig if !matches!(request.body.trim_ascii(), b"" | b"{}") => access.user = Some(body(request)?),
            _ => {}
        }
        access.version = matches!(verb, Verb::Create | Verb::Upgrade)
            .then(|| query.get("version"))
            .transpose()?;
        access.seconds = (verb == Verb::Kubeconfig).then(|| query.get("seconds")).transpose()?;

        let principal = self.masters.authorize(request, &access).await?;
        tracing::info!(principal, peer = %request.peer, cluster = ?name, "{}", request.path);
        let change = match (verb, upload) {
            (Verb::Kubeconfig, _) => {
                let (caller, validity) = (
                    principal.as_deref().unwrap_or(ANONYMOUS_USER),
                    Duration::from_secs(query.get("seconds")?),
                );
                let kubeconfig = match &access.user {
                    Some(user) => self.service.kubeconfig_for(&name, user, validity).await?,
                    None => self.service.kubeconfig(&name, caller, validity).await?,
                };
                return Ok(HttpResponse::ok("application/yaml", kubeconfig));
            }
            (Verb::Update, _) => {
                let (id, is_dry_run) = (query.request_id()?, query.is_set("dry_run")?);
                let description = self.service.update(&id, &name, &changes, is_dry_run).await?;
                return Ok(HttpResponse::ok(JSON, json!(description).to_string()));
            }
            (Verb::Rotate, _) => Change::Rotate(query.request_id()?, body(request)?, query.is_set("keep_old")?),
            (Verb::Rebuild, _) => Change::Rebuild(query.request_id()?, query.0.get("member").cloned()),
            (Verb::Backup, _) => {
                let file = self.service.backup(&name).await?;
                let response = file
                    .reopen()
                    .and_then(|file| HttpResponse::download(file, &format!("{name}.backup")));
                return Ok(response.map_err(Error::rejected)?);
            }
            (Verb::Create, _) => Change::Create(query.request_id()?, Box::new(spec), query.get("version")?),
            (Verb::Upgrade, _) => Change::Upgrade(query.get("version")?),
            (Verb::Restore, Some(upload)) => {
                let id = query.request_id()?;
                Change::Restore(
                    id,
                    self.receive(upload)
                        .await
                        .context("cannot receive the backup")
                        .map_err(Error::rejected)?,
                )
            }
            (Verb::Delete, _) => Change::Delete,
            _ => return Err(Error::rejected("the request has no body").into()),
        };
        Ok(start(self.service.clone(), name, change))
    }

    async fn receive(&self, mut upload: BodyStream) -> anyhow::Result<NamedTempFile> {
        let file = NamedTempFile::new_in(self.service.work_dir().join(TEMPORARY))?;
        let (mut output, mut bytes) = (tokio::fs::File::from_std(file.reopen()?), 0);
        while let Some(piece) = timeout(UPLOAD_IDLE_TIMEOUT, upload.next())
            .await
            .context("the upload has stalled")??
        {
            bytes += piece.len() as u64;
            ensure!(bytes <= BACKUP_BYTES_MAX, "it exceeds {BACKUP_BYTES_MAX} bytes");
            output.write_all(&piece).await?;
        }
        output.flush().await?;
        Ok(file)
    }
}

/// Responds with the events of a change. A caller that disconnects before the change is stored cancels it.
fn start(service: Service, name: String, change: Change) -> HttpResponse {
    let (events, receiver) = mpsc::channel(EVENTS_QUEUED_MAX);
    let line = |event: Event| format!("{}\n", json!(event)).into();
    seams::spawn(async move {
        // A slow reader misses some progress, but not the result.
        let progress = |message| drop(events.try_send(line(Event::Progress { message })));
        let work = async {
            match change {
                Change::Create(id, spec, version) => service.create(&id, *spec, version, &progress).await,
                Change::Upgrade(version) => service.upgrade(&name, version, &progress).await,
                Change::Restore(id, file) => service.restore(&id, &name, file, &progress).await,
                Change::Delete => service.delete(&name).await,
                Change::Rotate(id, keys, keeps_old) => service.rotate(&id, &name, keys, keeps_old).await,
                Change::Rebuild(id, member) => service.rebuild(&id, &name, member.as_deref()).await,
            }
        };
        let outcome = tokio::select! {
            outcome = work => outcome,
            () = events.closed() => Err(Error::unavailable("the caller has disconnected")),
        };
        let result = match outcome {
            Ok(()) => Event::Started,
            Err(error) => {
                tracing::info!(cluster = ?name, error = ?error.to_string(), "a request has failed");
                Event::Failed {
                    status: status_of(&error),
                    message: error.to_string(),
                }
            }
        };
        // Fails only if the caller is gone.
        events.send(line(result)).await.ok();
    });
    HttpResponse::stream("application/x-ndjson", receiver)
}

impl libprocess::Service for Endpoints {
    fn knows_actor(&self, _: &str) -> bool {
        false
    }

    fn deliver(&self, _: Message) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(async move { self.route(&request, None).await.unwrap_or_else(|rejection| rejection) })
    }

    fn streams_body(&self, _: Method, path: &str, _: &Headers) -> bool {
        path == Verb::Restore.path()
    }

    fn handle_stream(&self, request: HttpRequest, body: BodyStream) -> BoxFuture<'_, HttpResponse> {
        Box::pin(async move {
            self.route(&request, Some(body))
                .await
                .unwrap_or_else(|rejection| rejection)
        })
    }
}
