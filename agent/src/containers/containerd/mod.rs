//! A blocking gRPC client for containerd.
//!
//! Each call has its own connection. That costs less than a millisecond, needs no thread in an idle supervisor, and
//! leaves no state that a restart of containerd could invalidate.

pub(super) mod messages;
pub(super) mod shim;

use std::error::Error as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::socket::{getsockopt, sockopt};
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

/// The namespace into which the CRI image service pulls.
const NAMESPACE: &str = "k8s.io";

/// Hundreds of containers may start at once.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a launch waits for containerd. Its systemd unit restarts it after 5 s.
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_secs(7);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A list of containers includes their specs.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(super) const CONTAINERS: &str = "containerd.services.containers.v1.Containers";
pub(super) const SNAPSHOTS: &str = "containerd.services.snapshots.v1.Snapshots";
pub(super) const TASKS: &str = "containerd.services.tasks.v1.Tasks";
pub(super) const IMAGES: &str = "runtime.v1.ImageService";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The call had no effect.
    #[error("containerd is not available at {0}")]
    Unavailable(String),
    /// The outcome is unknown.
    #[error("no response from containerd: {0}")]
    Interrupted(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Whether it says nothing about the container.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Error::Unavailable(_) | Error::Interrupted(_))
    }
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

pub(super) fn unless_not_found(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(Error::NotFound(_)) => Ok(()),
        result => result,
    }
}

#[derive(Clone, Debug)]
pub(super) struct Client {
    socket: PathBuf,
    call_timeout: Duration,
    restart_timeout: Duration,
}

impl Client {
    pub(super) fn new(socket: &Path) -> Client {
        Client {
            socket: socket.to_owned(),
            call_timeout: CALL_TIMEOUT,
            restart_timeout: Duration::ZERO,
        }
    }

    /// Calls wait for a restart of containerd.
    pub(super) fn retrying(self) -> Client {
        Client {
            restart_timeout: RESTART_TIMEOUT,
            ..self
        }
    }

    pub(super) fn with_timeout(&self, call_timeout: Duration) -> Client {
        Client {
            call_timeout,
            ..self.clone()
        }
    }

    pub(super) fn call<A: Message + Default + 'static>(
        &self,
        service: &str,
        method: &str,
        request: impl Message + Clone + 'static,
    ) -> Result<A, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Error::Failed(format!("cannot create an event loop: {error}")))?;
        let late = |_| {
            Error::Interrupted(format!(
                "{method} timed out after {}",
                proto::duration::format(self.call_timeout)
            ))
        };
        let began = Instant::now();
        loop {
            let call = self.call_once(service, method, request.clone());
            match runtime
                .block_on(async { tokio::time::timeout(self.call_timeout, call).await })
                .map_err(late)?
            {
                Err(Error::Unavailable(_)) if began.elapsed() < self.restart_timeout => {
                    std::thread::sleep(RETRY_INTERVAL)
                }
                result => return result,
            }
        }
    }

    async fn call_once<A: Message + Default + 'static>(
        &self,
        service: &str,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<A, Error> {
        let unavailable = |error: tonic::transport::Error| self.unavailable(&root_cause(&error));
        let endpoint = Endpoint::from_shared(format!("unix://{}", self.socket.display())).map_err(unavailable)?;
        let channel = endpoint.connect().await.map_err(unavailable)?;
        let mut grpc = tonic::client::Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        grpc.ready().await.map_err(unavailable)?;
        let mut request = tonic::Request::new(request);
        request
            .metadata_mut()
            .insert("containerd-namespace", MetadataValue::from_static(NAMESPACE));
        let path = format!("/{service}/{method}")
            .try_into()
            .expect("methods are plain words");
        let response = grpc.unary(request, path, tonic_prost::ProstCodec::default()).await;
        response
            .map(tonic::Response::into_inner)
            .map_err(|status| self.error_of(service, &status))
    }

    fn unavailable(&self, cause: &str) -> Error {
        Error::Unavailable(format!("{}: {cause}", self.socket.display()))
    }

    fn error_of(&self, service: &str, status: &Status) -> Error {
        let message = status.message();
        match (status.source(), status.code()) {
            (Some(transport), _) => Error::Interrupted(root_cause(transport)),
            (_, Code::NotFound) => Error::NotFound(message.into()),
            (_, Code::Unimplemented) if service == IMAGES => Error::Failed(format!(
                "containerd's CRI plugin is needed for images; remove \"cri\" from its disabled_plugins ({message})"
            )),
            // The CRI plugin has no code for it.
            _ if message == "server is not initialized yet" => self.unavailable(message),
            _ => Error::Failed(message.into()),
        }
    }

    /// The capabilities that containerd can grant, as a bit mask.
    ///
    /// Errors: also if its process ids are not the agent's, which would misdirect signals and output.
    pub(super) fn capabilities(&self) -> Result<u64, String> {
        let peer =
            UnixStream::connect(&self.socket).and_then(|stream| Ok(getsockopt(&stream, sockopt::PeerCredentials)?));
        let pid = peer.map_err(|error| self.unavailable(&error.to_string()))?.pid();
        let namespace =
            |process: &str| super::process::status_field(process, "NSpid").map(|ids| ids.split_whitespace().count());
        if namespace(&pid.to_string()) != namespace("self") {
            return Err("containerd and the agent must run in the same PID namespace".into());
        }
        super::process::status_mask(pid, "CapBnd").ok_or_else(|| "cannot read the capabilities of containerd".into())
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
