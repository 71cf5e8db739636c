//! What a process asks of TLS, for one of its ports and for its connections to such ports of others.

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use openssl::ssl::{SslContext, SslMethod};

/// Suites of TLS 1.2 with forward secrecy and authenticated encryption.
const MODERN_CIPHERS: &str = "ECDHE+AESGCM:ECDHE+CHACHA20";
/// The two of its default suites that Apache Mesos can use both as client and as server. They need RSA certificates.
const MESOS_CIPHERS: &str = "AES128-SHA:AES256-SHA";

/// X25519 first: with OpenSSL 3.0 a key exchange with P-384, which some systems prefer, takes 25 times as long. The first list is for
/// OpenSSL 3.5 and later, whose post-quantum default must not get lost; older versions reject it.
const FAST_CURVES: [&str; 2] = [
    "*X25519MLKEM768:*X25519:P-256:X448:P-384:P-521",
    "X25519:P-256:X448:P-384:P-521",
];

/// What a process shows to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// PEM: its certificate, then intermediate authorities.
    pub cert_file: PathBuf,
    /// PEM, without a passphrase.
    pub key_file: PathBuf,
}

/// Which port the settings are for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The HTTP APIs and libprocess messages.
    Api,
    /// Replicas among themselves: whoever gets in can do everything.
    Raft {
        /// A peer's certificate needs one of these names; if there are none, any of the authority will do.
        allowed_names: Vec<String>,
        /// Certificates and authorities of the APIs. Without `allowed_names`, the authority of this port must not be theirs.
        api_files: Vec<PathBuf>,
    },
}

/// How a verified certificate has to fit its peer: the hostname validation schemes of Mesos.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameCheck {
    /// `openssl`: a server's is for the name or address that was dialled; a client's may be for any.
    Dialled,
    /// `legacy`: that of a server or a client is for the name which reverse DNS gives its address.
    ReverseLookup {
        /// The address itself will do, too.
        or_address: bool,
    },
}

/// What the masters from which a cluster was imported have required of their peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// They accepted plain text.
    #[default]
    None,
    /// TLS.
    Tls,
    /// A client certificate of their authority.
    Certificate,
    /// One that is also for the client's host.
    HostCertificate,
}

impl Requirement {
    /// As in flags.
    pub fn name(self) -> &'static str {
        match self {
            Requirement::None => "none",
            Requirement::Tls => "tls",
            Requirement::Certificate => "certificate",
            Requirement::HostCertificate => "host_certificate",
        }
    }
}

impl std::str::FromStr for Requirement {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::None, Self::Tls, Self::Certificate, Self::HostCertificate].into_iter();
        all.find(|it| it.name() == text)
            .ok_or("expected none, tls, certificate or host_certificate")
    }
}

/// The settings of a [`TlsNetwork`](crate::TlsNetwork).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Which port they are for.
    pub purpose: Purpose,
    /// Needed to listen, and to connect to servers that require it.
    pub identity: Option<Identity>,
    /// Trusted authorities (PEM). Without this and `ca_dir`, those of the system.
    pub ca_file: Option<PathBuf>,
    /// Trusted authorities under the names that `openssl rehash` gives them.
    pub ca_dir: Option<PathBuf>,
    /// Whether servers need a trusted certificate.
    pub verify_server_cert: bool,
    /// Whether clients need one.
    pub require_client_cert: bool,
    /// How it has to fit.
    pub name_check: NameCheck,
    /// Most intermediate authorities in a chain.
    pub verification_depth: u32,
    /// Accepts plain connections too, and connects in plain text where TLS fails.
    pub support_downgrade: bool,
    /// Addresses that may connect in plain text, unless clients need certificates.
    pub plain_from: Vec<IpAddr>,
    /// Limits the exceptions of [`seams::Leniency`].
    pub former_requirement: Requirement,
    /// The authorities that the former masters have trusted (PEM).
    pub former_ca_file: Option<PathBuf>,
    /// Suites of TLS 1.2 in OpenSSL's syntax, the preferred first.
    pub ciphers: String,
    /// Curves, separated by colons; `None` leaves them to OpenSSL.
    pub ecdh_curves: Option<String>,
    /// Whether TLS 1.2 is spoken.
    pub tls_v1_2: bool,
    /// Whether TLS 1.3 is spoken.
    pub tls_v1_3: bool,
    /// Threads of its own for handshakes, so that a rush of them delays no open connection. Outgoing ones between replicas do not
    /// use them.
    pub handshake_threads: Option<NonZeroUsize>,
}

impl Settings {
    /// For the APIs: TLS only, and servers are verified.
    pub fn api(identity: Option<Identity>, ca_file: Option<PathBuf>) -> Self {
        Settings {
            purpose: Purpose::Api,
            identity,
            ca_file,
            ca_dir: None,
            verify_server_cert: true,
            require_client_cert: false,
            name_check: NameCheck::Dialled,
            verification_depth: 4,
            support_downgrade: false,
            plain_from: Vec::new(),
            former_requirement: Requirement::None,
            former_ca_file: None,
            ciphers: format!("{MODERN_CIPHERS}:{MESOS_CIPHERS}"),
            ecdh_curves: default_curves(),
            tls_v1_2: true,
            tls_v1_3: true,
            handshake_threads: None,
        }
    }

    /// For the Raft port: TLS 1.3 only, and both sides are verified.
    pub fn raft(identity: Identity, ca_file: PathBuf) -> Self {
        Settings {
            purpose: Purpose::Raft {
                allowed_names: Vec::new(),
                api_files: Vec::new(),
            },
            require_client_cert: true,
            tls_v1_2: false,
            handshake_threads: Some(NonZeroUsize::MIN),
            ..Settings::api(Some(identity), Some(ca_file))
        }
    }

    pub(crate) fn accepts_plain(&self, peer: IpAddr) -> bool {
        self.support_downgrade || (!self.require_client_cert && self.plain_from.contains(&peer))
    }
}

/// `None` where OpenSSL has no X25519, as in FIPS mode.
fn default_curves() -> Option<String> {
    let mut probe = SslContext::builder(SslMethod::tls()).ok()?;
    let known = FAST_CURVES
        .into_iter()
        .find(|curves| probe.set_groups_list(curves).is_ok());
    known.map(str::to_owned)
}
