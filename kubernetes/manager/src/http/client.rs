//! Calls the active manager, and retries through failovers of managers and masters.

use std::fs::File;
use std::io::{Seek, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use client::{Encoding, MasterList, Operator, OperatorError};
use credentials::{ExposeSecret, basic_authorization};
use kubernetes_api::{Changes, Manager, OVERVIEW_PATH, Overview, RotatedKeys, Spec, User, Verb, Version};
use libprocess::{BodyReader, ClientError, HttpClient, Request, Response};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::{BACKUP_BYTES_MAX, BODY_BYTES_MAX, Event, JSON, error_of};
use crate::Error;

/// Counted from the first failure. Covers a master failover followed by the expiry of the active manager's session.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const UPLOAD_CHUNK_BYTES: usize = 256 << 10;

/// A client of the managers. Like those of [`Service`](crate::Service), its operations return once they are stored.
pub struct Client {
    masters: MasterList,
    operator: Operator,
    http: HttpClient,
    progress: fn(&str),
}

fn lost(error: ClientError) -> Error {
    Error::unavailable(anyhow::Error::from(error))
}

fn with_body(mut request: Request, body: &Value) -> Request {
    request.body = body.to_string().into();
    request.header("Content-Type", JSON)
}

async fn text(body: BodyReader) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&body.collect(BODY_BYTES_MAX).await.map_err(lost)?).into_owned())
}

async fn accepted(response: Result<Response, ClientError>) -> Result<BodyReader, Error> {
    match response.map_err(lost)? {
        Response { status: 200, body, .. } => Ok(body),
        Response { status, body, .. } => Err(error_of(status, text(body).await?)),
    }
}

impl Client {
    /// Finds the managers through `masters`, and calls them with the same credential and TLS settings.
    pub fn new(masters: MasterList, progress: fn(&str)) -> Client {
        let operator = Operator::new(&masters, Encoding::Json, masters.seams());
        Client {
            http: HttpClient::new(masters.seams()),
            masters,
            operator,
            progress,
        }
    }

    /// Needs only the masters.
    pub async fn overview(&self) -> Result<Overview, Error> {
        match self.operator.get(OVERVIEW_PATH).await {
            Ok(body) => Overview::parse(&body)
                .context("invalid response from the masters")
                .map_err(Error::rejected),
            Err(error @ OperatorError::Refused { status, .. }) => Err(error_of(status, error.to_string())),
            Err(error) => Err(Error::Unavailable(format!("cannot query the masters: {error}"))),
        }
    }

    /// See [`Service::create`](crate::Service::create).
    pub async fn create(&self, spec: &Spec, version: Version) -> Result<(), Error> {
        crate::validate::spec(spec).map_err(Error::rejected)?;
        version.check_supported().map_err(Error::Rejected)?;
        let request = self.request(Verb::Create, &spec.name, &[("version", version.to_string())]);
        self.start(with_body(request, &json!(spec))).await
    }

    /// See [`Service::update`](crate::Service::update).
    pub async fn update(&self, name: &str, changes: &Changes, is_dry_run: bool) -> Result<Vec<String>, Error> {
        let request = self.request(Verb::Update, name, &[("dry_run", is_dry_run.to_string())]);
        let description = serde_json::from_str(&self.fetch(with_body(request, &json!(changes))).await?);
        description
            .context("invalid response from the manager")
            .map_err(Error::rejected)
    }

    /// See [`Service::rotate`](crate::Service::rotate).
    pub async fn rotate(&self, name: &str, keys: RotatedKeys, keeps_old: bool) -> Result<(), Error> {
        let request = self.request(Verb::Rotate, name, &[("keep_old", keeps_old.to_string())]);
        self.start(with_body(request, &json!(keys))).await
    }

    /// See [`Service::rebuild`](crate::Service::rebuild).
    pub async fn rebuild(&self, name: &str, member: Option<&str>) -> Result<(), Error> {
        let member = member.map(|member| ("member", member.to_owned()));
        self.start(self.request(Verb::Rebuild, name, member.as_slice())).await
    }

    /// See [`Service::upgrade`](crate::Service::upgrade).
    pub async fn upgrade(&self, name: &str, version: Version) -> Result<(), Error> {
        let request = self.request(Verb::Upgrade, name, &[("version", version.to_string())]);
        self.start(request).await
    }

    /// See [`Service::delete`](crate::Service::delete). Also succeeds without such a cluster, as a retry must.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.start(self.request(Verb::Delete, name, &[])).await {
            Err(Error::NotFound(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// An administrator's kubeconfig, whose user is the caller's principal.
    pub async fn kubeconfig(&self, name: &str, valid_for: Duration) -> Result<String, Error> {
        let request = self.request(Verb::Kubeconfig, name, &[("seconds", valid_for.as_secs().to_string())]);
        self.fetch(request).await
    }

    /// A kubeconfig for somebody who is not an administrator.
    pub async fn kubeconfig_for(&self, name: &str, user: &User, valid_for: Duration) -> Result<String, Error> {
        let request = self.request(Verb::Kubeconfig, name, &[("seconds", valid_for.as_secs().to_string())]);
        self.fetch(with_body(request, &json!(user))).await
    }

    /// Replaces the contents of `file` with a backup.
    pub async fn backup(&self, name: &str, mut file: &File) -> Result<(), Error> {
        let request = self.request(Verb::Backup, name, &[]);
        let unwritable = |error| Error::Rejected(format!("cannot write the backup: {error}"));
        self.retry(async |manager| {
            let mut body = self.send(manager, &request).await?;
            file.set_len(0).and_then(|()| file.rewind()).map_err(unwritable)?;
            while let Some(chunk) = body.chunk().await.map_err(lost)? {
                file.write_all(&chunk).map_err(unwritable)?;
            }
            Ok(())
        })
        .await
    }

    /// Uploads a backup; see [`Service::restore`](crate::Service::restore).
    pub async fn restore(&self, name: &str, backup: &Path) -> Result<(), Error> {
        let request = self.request(Verb::Restore, name, &[]);
        self.retry(async |manager| {
            let (sender, chunks) = mpsc::channel(2);
            let read = async move {
                let mut file = tokio::fs::File::open(backup).await?;
                ensure!(
                    file.metadata().await?.len() <= BACKUP_BYTES_MAX,
                    "it exceeds {BACKUP_BYTES_MAX} bytes"
                );
                loop {
                    let mut chunk = Vec::with_capacity(UPLOAD_CHUNK_BYTES);
                    if file.read_buf(&mut chunk).await? == 0 || sender.send(chunk.into()).await.is_err() {
                        return Ok(());
                    }
                }
            };
            let response = tokio::select! {
                Err(error) = read => return Err(Error::Rejected(format!("cannot read {}: {error}", backup.display()))),
                response = self.http.upload(manager, request.clone(), chunks) => response,
            };
            self.follow(accepted(response).await?).await
        })
        .await
    }

    /// Has a random id, by which the managers recognize its retries.
    fn request(&self, verb: Verb, name: &str, parameters: &[(&str, String)]) -> Request {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("cluster", name)
            .append_pair("request", &format!("{:016x}", rand::random::<u64>()))
            .extend_pairs(parameters)
            .finish();
        let request = Request::new("POST", format!("{}?{query}", verb.path()));
        match self.masters.credential() {
            Some(credential) => request.header("Authorization", basic_authorization(credential).expose_secret()),
            None => request,
        }
    }

    async fn start(&self, request: Request) -> Result<(), Error> {
        self.retry(async |manager| self.follow(self.send(manager, &request).await?).await)
            .await
    }

    async fn fetch(&self, request: Request) -> Result<String, Error> {
        self.retry(async |manager| text(self.send(manager, &request).await?).await)
            .await
    }

    async fn send(&self, manager: &str, request: &Request) -> Result<BodyReader, Error> {
        accepted(self.http.request(manager, request.clone()).await).await
    }

    async fn follow(&self, mut events: BodyReader) -> Result<(), Error> {
        let mut pending = Vec::new();
        while pending.len() <= BODY_BYTES_MAX
            && let Some(chunk) = events.chunk().await.map_err(lost)?
        {
            pending.extend_from_slice(&chunk);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let event = serde_json::from_slice(pending.drain(..=end).as_slice());
                match event
                    .context("invalid response from the manager")
                    .map_err(Error::rejected)?
                {
                    Event::Progress { message } => (self.progress)(&message),
                    Event::Started => return Ok(()),
                    Event::Failed { status, message } => return Err(error_of(status, message)),
                }
            }
        }
        Err(Error::unavailable("the manager's response ended without a result"))
    }

    async fn active(&self) -> Result<Manager, Error> {
        match self.overview().await? {
            Overview { has_store: false, .. } => Err(Error::rejected(
                "Kubernetes clusters need masters with --zk_port and --zk_store",
            )),
            Overview {
                active: Some(manager), ..
            } => Ok(manager),
            Overview { managers, .. } if managers.is_empty() => Err(Error::unavailable(
                "no manager is running: start `mesoraft kubernetes manager` beside each master",
            )),
            _ => Err(Error::unavailable("no manager is active")),
        }
    }

    /// A download or a snapshot can take any time, so the election decides whether a silent manager is dead.
    async fn deposed(&self, manager: &Manager) -> Error {
        loop {
            sleep(POLL_INTERVAL).await;
            match self.active().await {
                Ok(active) if active == *manager => {}
                Ok(active) => return Error::Unavailable(format!("the manager {active} has taken over")),
                Err(error) => return error,
            }
        }
    }

    async fn retry<T>(&self, mut attempt: impl AsyncFnMut(&str) -> Result<T, Error>) -> Result<T, Error> {
        let (mut first_failure, mut reported) = (None, String::new());
        loop {
            let active = self.active().await.map(|manager| (manager.to_string(), manager));
            // Later on, the manager may just have died.
            if let (Ok((address, _)), None) = (&active, first_failure) {
                self.masters
                    .require_direct(address, "the active manager")
                    .await
                    .map_err(Error::unavailable)?;
            }
            let outcome = match active {
                Ok((address, manager)) => tokio::select! {
                    outcome = attempt(&address) => outcome,
                    error = self.deposed(&manager) => Err(error),
                },
                Err(error) => Err(error),
            };
            match outcome {
                Err(Error::Unavailable(cause))
                    if first_failure.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT =>
                {
                    if cause != reported {
                        (self.progress)(&format!("retrying: {cause}"));
                    }
                    reported = cause;
                }
                outcome => return outcome,
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
