//! TLS as a layer around the network seam: what is given a [`TlsNetwork`] speaks TLS without knowing it.
//!
//! `settings` says what is asked for, `variables` reads that under the names of Mesos, `context` turns the files into OpenSSL's
//! contexts, `reload` keeps those current and `inspection` checks that peers would accept them. `network` connects, `spares`
//! connects in advance, `peers` watches the certificates of open connections, `listener` accepts, [`pki`] makes certificates.
//!
//! The library is OpenSSL because agents and drivers of Apache Mesos offer, by default, only suites that rustls does not have.
//! Only programs depend on this crate, so that the simulation and the fuzzer build without it. It must never know what is sent.

mod abandoned;
mod admission;
mod context;
mod inspection;
mod lenient;
mod listener;
mod misconfigured;
mod names;
mod network;
mod peer_names;
mod peers;
pub mod pki;
mod reload;
mod settings;
mod spares;
mod stream;
#[cfg(test)]
mod tests;
mod threads;
mod variables;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use seams::Seams;

pub use inspection::CertificateStatus;
pub use names::is_for_host;
pub use network::TlsNetwork;
pub use peers::PeerCertificate;
pub use reload::request_reload;
pub use settings::{Identity, NameCheck, Purpose, Requirement, Settings};
pub use variables::{Side, Variables};

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be used.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// A setting is wrong or missing; the text names it.
    #[error("{0}")]
    Setting(String),
    /// OpenSSL failed for a reason that lies in no setting.
    #[error("OpenSSL: {0}")]
    Library(#[from] openssl::error::ErrorStack),
    /// The system has no thread left.
    #[error("cannot start the thread that watches the certificates")]
    Thread(#[source] std::io::Error),
}

impl Error {
    fn file(path: &Path, problem: impl ToString) -> Self {
        Error::File {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// The seams of a client, such as an executor, with the TLS that its `LIBPROCESS_SSL_*` variables ask for.
///
/// Errors: a variable or a file that cannot be used.
pub fn seams_from_environment() -> Result<Seams, Error> {
    let real = Seams::real();
    let Some(settings) = Variables::from_environment(Side::Client).settings()? else {
        return Ok(real);
    };
    let network = TlsNetwork::new(real.network.clone(), settings)?;
    Ok(real.with_network(Arc::new(network)))
}
