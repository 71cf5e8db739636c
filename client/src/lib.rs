//! Client library for mesoraft and for Apache Mesos masters: leader discovery and the scheduler, executor, operator
//! and agent APIs over HTTP, protobuf and JSON.
//!
//! Start reading at [`Scheduler`], which keeps one framework subscribed while masters come and go;
//! [`LeaderFinder`] finds the leading master and [`Operator`] asks it questions.
//!
//! This follows the cluster's events, with a password and over TLS:
//!
//! ```no_run
//! use client::{Encoding, MasterList, Operator};
//! use tls::{Identity, Settings, TlsNetwork};
//!
//! # async fn follow() -> Result<(), Box<dyn std::error::Error>> {
//! let seams: seams::Seams = tls::seams_from_environment()?;
//! let identity = Identity { cert_file: "cert.pem".into(), key_file: "key.pem".into() };
//! let settings = Settings::api(Some(identity), Some("ca.pem".into()));
//! let network = TlsNetwork::new(seams::Seams::real().network, settings)?;
//! let masters = "10.0.0.1:5050,10.0.0.2:5050".parse::<MasterList>()?
//!     .with_credential(Some(credentials::Credential::new("ops", "password".into())))
//!     .with_network(std::sync::Arc::new(network));
//! let mut events = Operator::new(&masters, Encoding::Protobuf, seams).subscribe(None);
//! while let Some(notice) = events.next().await {
//!     println!("{notice:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! What a call returns is what is known: a call that may or may not have been carried out is
//! [`CallOutcome::Unknown`] and never repeated by this library. Nothing here may touch the network, the clock or
//! randomness but through `seams`, and nothing may retry without a pause.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod agent;
mod backoff;
mod cluster;
mod directory;
mod encoding;
mod events;
mod executor;
mod http;
mod leader;
mod masters;
mod membership;
mod operator;
mod outcome;
mod scheduler;
mod subscribing;
#[cfg(test)]
mod testing;

pub use agent::sessions::{ContainerEnd, ContainerInput, ContainerOutput, ContainerSession, SessionEvent};
pub use agent::{AgentClient, FilePart, NEXT_OFFSET_HEADER};
pub use backoff::Backoff;
pub use encoding::Encoding;
pub use events::{EventNotice, OperatorEvents};
pub use executor::{Executor, ExecutorConfig, ExecutorConfigError, ExecutorEvents, ExecutorNotice};
pub use leader::{LeaderChanges, LeaderFinder};
pub use masters::{MasterList, MasterListError};
pub use operator::{Download, Operator, OperatorError, Snapshot};
pub use outcome::CallOutcome;
pub use scheduler::operations;
pub use scheduler::{FrameworkUpdate, Notice, Notices, Scheduler, SchedulerConfig, SchedulerConfigError};
