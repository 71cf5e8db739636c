//! Whether the cluster works and would survive losing its leader now, and what would prevent that.
//!
//! Each master describes itself in a [`Report`]. [`assess`] is the only place that turns reports into a verdict: `mesoraft status`,
//! the web UI and the metrics differ only in how they collect its input. `monitor` collects it inside a master.
//! Beside the verdict's findings, each master has those that it has `reported` by itself.

pub(crate) mod drains;
mod finding;
mod kind;
mod kubernetes;
mod monitor;
pub(crate) mod quorums;
pub(crate) mod rejected_subscriptions;
mod report;
pub(crate) mod reported;
pub(crate) mod samples;
pub(crate) mod service;
mod verdict;

pub use finding::{Finding, Reported};
pub use kind::FindingKind;
pub use monitor::CertificateSource;
pub(crate) use monitor::{Monitor, Responses, own_report};
pub use report::{Certificates, Member, Port, Report};
pub use verdict::{Assessment, assess};
