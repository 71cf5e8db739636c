//! The flags of TLS. `--ssl_NAME` stands for `LIBPROCESS_SSL_NAME` and wins over it; `--tls_dir` stands for several of them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use clap::builder::BoolishValueParser;
use seams::Seams;
use tls::pki::Authority;
use tls::{Identity, Settings, Side, TlsNetwork, Variables};

use crate::flags::Declaration;
use crate::identity::IdentityDir;

/// Of these flags in the help.
pub(crate) const HEADING: &str = "TLS";

/// `seams` with TLS, if there are settings for it.
///
/// Errors: a file cannot be used.
pub(crate) fn secured(seams: Seams, settings: Option<Settings>) -> anyhow::Result<Seams> {
    Ok(match network(&seams, settings)? {
        Some(network) => seams.with_network(network),
        None => seams,
    })
}

/// [`secured`] for the requests of a command, which must not wait for a fleet's handshakes.
pub(crate) fn for_requests(settings: Option<Settings>) -> anyhow::Result<Seams> {
    let seams = Seams::real();
    let Some(network) = network(&seams, settings)? else {
        return Ok(seams);
    };
    network.declare_http_client();
    Ok(seams.with_network(network))
}

/// Accepts any certificate, so nothing secret may be sent.
pub(crate) fn unverified() -> anyhow::Result<Seams> {
    let settings = Settings {
        verify_server_cert: false,
        ..Settings::api(None, None)
    };
    secured(Seams::real(), Some(settings))
}

/// The network of [`secured`].
pub(crate) fn network(seams: &Seams, settings: Option<Settings>) -> anyhow::Result<Option<Arc<TlsNetwork>>> {
    let network = settings.map(|settings| TlsNetwork::new(seams.network.clone(), settings));
    Ok(network.transpose().context("cannot set up TLS")?.map(Arc::new))
}

/// Whether a port with these settings admits only clients with a trusted certificate.
pub(crate) fn is_mutual(settings: Option<&Settings>) -> bool {
    settings.is_some_and(|it| it.require_client_cert && !it.support_downgrade)
}

/// The one flag that is enough with the certificates of `mesoraft certs`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TlsDir {
    /// Certificate directory from `mesoraft join` or `mesoraft certs issue`; enables TLS and server verification
    #[arg(long, setting = "DIR", global = true, help_heading = HEADING)]
    tls_dir: Option<PathBuf>,
}

impl TlsDir {
    /// It may not hold an identity yet.
    pub(crate) fn identity(&self) -> Option<IdentityDir> {
        self.tls_dir.as_ref().map(IdentityDir::new)
    }
}

/// TLS of whoever speaks to the APIs.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ClientTlsFlags {
    #[command(flatten)]
    pub(crate) folder: TlsDir,

    /// Enable TLS [default: true if --tls_dir or an API certificate, key or CA file is set, or a master address begins
    /// with https://]
    #[arg(long, setting = "BOOL", global = true, value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    ssl_enabled: Option<bool>,

    /// Trusted CA certificates (PEM) [default: ca.pem in --tls_dir, otherwise the system's]
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    ssl_ca_file: Option<PathBuf>,

    /// Certificate to present (PEM), followed by its chain
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    ssl_cert_file: Option<PathBuf>,

    /// Private key for --ssl_cert_file (PEM, without a passphrase)
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    ssl_key_file: Option<PathBuf>,

    /// Verify server certificates [default: true; for masters and agents, only with --tls_dir or --ssl_ca_file]
    #[arg(long, setting = "BOOL", global = true, value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    ssl_verify_server_cert: Option<bool>,

    /// Fall back to plain text for peers without TLS. Use only while migrating to TLS
    #[arg(long, setting = "BOOL", global = true, value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    ssl_support_downgrade: Option<bool>,
}

impl ClientTlsFlags {
    /// Those of a command; `is_https` if its masters were named so.
    ///
    /// Errors: flags or variables that make no sense.
    pub(crate) fn settings(&self, is_https: bool) -> anyhow::Result<Option<Settings>> {
        Ok(self.variables(Side::Client, is_https)?.settings()?)
    }

    fn variables(&self, side: Side, is_https: bool) -> anyhow::Result<Variables> {
        ensure!(
            !is_https || self.ssl_enabled != Some(false),
            "a master begins with https://, but --ssl_enabled is false"
        );
        let mut variables = Variables::from_environment(side);
        let folder = &self.folder.tls_dir;
        if let Some(folder) = folder {
            variables.set("ca_file", Some(Authority::Api.ca_file(folder).display()));
            variables.set("hostname_validation_scheme", Some("openssl"));
            let own = Authority::Api.identity(folder);
            if side == Side::Server || own.cert_file.exists() {
                variables.set("cert_file", Some(own.cert_file.display()));
                variables.set("key_file", Some(own.key_file.display()));
            }
        }
        // Who names a file by a flag means it to be used. The variables of Mesos imply nothing, as there.
        let names_authority = folder.is_some() || self.ssl_ca_file.is_some();
        let is_meant = is_https || names_authority || self.ssl_cert_file.is_some() || self.ssl_key_file.is_some();
        variables.set("enabled", self.ssl_enabled.or(is_meant.then_some(true)));
        variables.set(
            "verify_server_cert",
            self.ssl_verify_server_cert.or(names_authority.then_some(true)),
        );
        variables.set("ca_file", self.ssl_ca_file.as_deref().map(Path::display));
        variables.set("cert_file", self.ssl_cert_file.as_deref().map(Path::display));
        variables.set("key_file", self.ssl_key_file.as_deref().map(Path::display));
        variables.set("support_downgrade", self.ssl_support_downgrade);
        Ok(variables)
    }
}

/// TLS of the HTTP port of a master or an agent, and of its connections to others.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ServerTlsFlags {
    #[command(flatten)]
    client: ClientTlsFlags,

    /// Require a trusted certificate from clients, including browsers
    #[arg(long, setting = "BOOL", value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    ssl_require_client_cert: Option<bool>,

    /// Match certificates against the name or address connected to (openssl), or against the peer's reverse DNS name
    /// (legacy) [default: openssl with --tls_dir, otherwise legacy]
    #[arg(long, setting = "SCHEME", help_heading = HEADING)]
    ssl_hostname_validation_scheme: Option<String>,

    /// TLS 1.2 cipher suites in OpenSSL syntax [default: ECDHE with GCM or ChaCha20, then the two that Apache Mesos
    /// needs]
    #[arg(long, setting = "LIST", help_heading = HEADING)]
    ssl_ciphers: Option<String>,
}

impl ServerTlsFlags {
    pub(crate) fn folder(&self) -> &TlsDir {
        &self.client.folder
    }

    /// As [`ClientTlsFlags::settings`].
    pub(crate) fn settings(&self, is_https: bool) -> anyhow::Result<Option<Settings>> {
        let mut variables = self.client.variables(Side::Server, is_https)?;
        variables.set("require_client_cert", self.ssl_require_client_cert);
        variables.set(
            "hostname_validation_scheme",
            self.ssl_hostname_validation_scheme.as_ref(),
        );
        variables.set("ciphers", self.ssl_ciphers.as_ref());
        let settings = variables.settings()?;
        ensure!(
            settings.is_some() || self.ssl_require_client_cert != Some(true),
            "--ssl_require_client_cert needs TLS: set --tls_dir, or --ssl_cert_file and --ssl_key_file"
        );
        Ok(settings)
    }
}

/// TLS of whoever speaks to the Raft port.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RaftTlsFlags {
    /// Trusted CA certificates for the Raft port (PEM) [default: raft-ca.pem in --tls_dir]
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    raft_ca_file: Option<PathBuf>,

    /// Certificate for the Raft port (PEM) [default: raft-cert.pem in --tls_dir]
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    raft_cert_file: Option<PathBuf>,

    /// Private key for --raft_cert_file (PEM) [default: raft-key.pem in --tls_dir]
    #[arg(long, setting = "FILE", global = true, help_heading = HEADING)]
    raft_key_file: Option<PathBuf>,

    /// Also allow plain text, and thus unauthenticated peers, on the Raft port. Use only while migrating to TLS
    #[arg(long, setting = "BOOL", global = true, value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    raft_support_downgrade: Option<bool>,
}

impl RaftTlsFlags {
    /// What they ask for; `None` without TLS.
    ///
    /// Errors: only some of the files are named.
    pub(crate) fn settings(self, folder: &TlsDir) -> anyhow::Result<Option<Settings>> {
        let files = (self.raft_ca_file, self.raft_cert_file, self.raft_key_file);
        let (ca_file, cert_file, key_file) = match (files, &folder.tls_dir) {
            ((Some(ca), Some(cert), Some(key)), _) => (ca, cert, key),
            ((ca, cert, key), Some(folder)) => {
                let own = Authority::Raft.identity(folder);
                ensure!(
                    cert.is_some() || !folder.is_dir() || own.cert_file.try_exists().unwrap_or(true),
                    "{} is missing: only masters and operators have a certificate for the Raft port",
                    own.cert_file.display()
                );
                let ca = ca.unwrap_or_else(|| Authority::Raft.ca_file(folder));
                (ca, cert.unwrap_or(own.cert_file), key.unwrap_or(own.key_file))
            }
            ((None, None, None), None) => return Ok(None),
            _ => bail!("TLS on the Raft port needs all of --raft_ca_file, --raft_cert_file and --raft_key_file"),
        };
        let defaults = Settings::raft(Identity { cert_file, key_file }, ca_file);
        // The variable is for the HTTP port, but an operator who sets it does not want our choice on this port either.
        let has_curves = Variables::from_environment(Side::Server).has_curves();
        Ok(Some(Settings {
            support_downgrade: self.raft_support_downgrade == Some(true),
            ecdh_curves: defaults.ecdh_curves.filter(|_| !has_curves),
            ..defaults
        }))
    }
}
