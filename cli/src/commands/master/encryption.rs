//! TLS of the two ports of a master.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, ensure};
use master_server::health::{CertificateSource, Certificates, Port};
use master_server::{Encryption, MasterConfig, Protection};
use seams::{Network, Seams};
use tls::{Purpose, Requirement, Settings, TlsNetwork};

use crate::flags::Declaration;
use crate::identity::IdentityDir;
use crate::identity::issuer::{Issuer, is_of_manager, with_remedy};
use crate::identity::owner::DataDir;
use crate::tls_flags::{self, HEADING, RaftTlsFlags, ServerTlsFlags};

/// All flags of TLS that a master has.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct EncryptionFlags {
    #[command(flatten)]
    api: ServerTlsFlags,

    #[command(flatten)]
    raft: RaftTlsFlags,

    /// Accept only certificates with one of these names or addresses on the Raft port. Set this if the Raft CA issues
    /// certificates to anyone besides masters and operators
    #[arg(long, setting = "NAMES", value_delimiter = ',', help_heading = HEADING)]
    raft_allowed_names: Vec<String>,

    /// What the masters from which `init --import` has taken over required: none, tls, certificate, or host_certificate (one
    /// for the client's host). Only passwords that this cluster has issued need no such certificate
    #[arg(long, setting = "REQUIREMENT", default_value = "none", help_heading = HEADING)]
    former_requirement: Requirement,

    /// The CA certificates that those masters trusted (PEM)
    #[arg(long, setting = "FILE", help_heading = HEADING)]
    former_ca_file: Option<PathBuf>,

    /// The network of [`EncryptionFlags::mutual_tls`]. Its clients are reported with those of the HTTP port.
    #[arg(skip)]
    mutual: Arc<OnceLock<Arc<TlsNetwork>>>,
}

impl EncryptionFlags {
    /// Call it before the certificates are loaded, which may have expired while the master was down.
    pub(super) fn start_renewal(
        &self,
        keys: &master_server::SecretsKeys,
        own_address: SocketAddrV4,
        data: DataDir,
    ) -> anyhow::Result<()> {
        let Some(directory) = self.api.folder().identity() else {
            return Ok(());
        };
        let directory = directory.of_service(own_address, data);
        if directory.has_identity()
            && let Err(error) = directory.renew_alone(keys)
        {
            tracing::warn!("starting with the present certificates: {error:#}");
        }
        directory
            .with_masters(vec![own_address.to_string()])
            .keep_current(Some(keys.clone()))
            .map(drop)
    }

    /// The members in `--join` may all have been replaced since the installation.
    pub(super) fn with_known_voters(&self, mut join: Vec<String>) -> Vec<String> {
        // `start_renewal` has reported a damaged identity.
        let bundle = self.api.folder().identity().and_then(|it| it.bundle().ok().flatten());
        let voters = bundle
            .filter(|_| !join.is_empty())
            .map(|it| it.voters)
            .unwrap_or_default();
        let unlisted = Vec::from_iter(voters.into_values().filter(|it| !join.contains(it)));
        join.extend(unlisted);
        join
    }

    /// Whether the HTTP port and the Raft port admit only clients with a trusted certificate.
    pub(super) fn are_mutual(&self) -> anyhow::Result<[bool; 2]> {
        let ports = [
            self.api.settings(false)?,
            self.raft.clone().settings(self.api.folder())?,
        ];
        Ok(ports.map(|it| tls_flags::is_mutual(it.as_ref())))
    }

    pub(super) fn identity(&self) -> Option<IdentityDir> {
        self.api.folder().identity()
    }

    /// The TLS of the HTTP port, with mandatory client certificates.
    pub(super) fn mutual_tls(&self) -> anyhow::Result<Arc<dyn Network>> {
        // The system's authorities would admit anybody.
        let settings = self
            .api
            .settings(false)?
            .filter(|it| it.ca_file.is_some() || it.ca_dir.is_some());
        let settings = Settings {
            require_client_cert: true,
            handshake_threads: std::thread::available_parallelism().ok(),
            ..settings.context("--zk_require_client_cert needs TLS with a CA: set --tls_dir or --ssl_ca_file")?
        };
        let network = TlsNetwork::new(crate::patient_network::seams(Default::default()).network, settings)
            .context("cannot set up TLS")?;
        Ok(self.mutual.get_or_init(|| Arc::new(network)).clone())
    }

    /// Sets the encryption of `config`. Returns `seams` with the TLS of the APIs, and the state of the certificates.
    ///
    /// Errors: flags that make no sense, or a file that cannot be used.
    pub(super) fn apply(
        self,
        mut seams: Seams,
        config: &mut MasterConfig,
        secrets_key: Option<PathBuf>,
    ) -> anyhow::Result<(Seams, CertificateSource)> {
        config.has_identity = self.api.folder().identity().is_some_and(|it| it.has_identity());
        let former = self.former_requirement;
        config.former_requirement = (former != Requirement::None).then(|| former.name());
        ensure!(
            config.has_identity || former == Requirement::None,
            "--former_requirement needs a master from `mesoraft init` or `mesoraft join`; use --ssl_require_client_cert"
        );
        ensure!(
            former < Requirement::Certificate || self.former_ca_file.is_some(),
            "--former_requirement={} needs --former_ca_file",
            former.name()
        );
        let local = config.relay.as_ref().and_then(|it| it.local.as_ref());
        let api = self.api.settings(false)?.map(|settings| Settings {
            former_requirement: former,
            former_ca_file: self.former_ca_file.clone(),
            plain_from: local.map(|it| it.addresses.clone()).unwrap_or_default(),
            handshake_threads: std::thread::available_parallelism().ok(),
            ..settings
        });
        let raft = self.raft.settings(self.api.folder())?;
        ensure!(
            raft.is_some() || self.raft_allowed_names.is_empty(),
            "--raft_allowed_names needs TLS on the Raft port: set --tls_dir or --raft_cert_file"
        );
        let api_files = api
            .iter()
            .flat_map(|api| [api.identity.clone().map(|own| own.cert_file), api.ca_file.clone()]);
        let purpose = Purpose::Raft {
            allowed_names: self.raft_allowed_names,
            api_files: api_files.flatten().collect(),
        };
        let api = tls_flags::network(&seams, api)?;
        let raft = tls_flags::network(&seams, raft.map(|settings| Settings { purpose, ..settings }))?;
        if let Some(api) = &api {
            let address = config.advertise_ip.unwrap_or(config.ip).to_string();
            let name = config.hostname.as_ref().filter(|_| api.is_known_by_name());
            api.advertise(name.unwrap_or(&address));
            // Its probes of the leader, and the requests that it forwards, must not wait for a fleet.
            api.declare_http_client();
            seams.network = api.clone();
        }
        if let Some((raft, (host, _))) = raft.as_ref().zip(config.raft_address().rsplit_once(':')) {
            raft.advertise(host.trim_matches(['[', ']']));
        }
        if let Some(directory) = self.api.folder().identity() {
            let issuer = Issuer {
                directory,
                ports: api.iter().chain(&raft).cloned().collect(),
                store: self.mutual.get().cloned(),
                secrets_key,
                credentials: config.credentials.clone(),
                whitelist: config.whitelist.clone(),
                former_ca_file: self.former_ca_file.clone(),
            };
            issuer.load_revocations()?;
            config.issuer = Some(Arc::new(issuer));
        }
        let ports = [(Port::Api, api.clone()), (Port::Raft, raft.clone())];
        let source = move || {
            let secured = ports
                .iter()
                .filter_map(|(port, network)| Some((*port, network.as_ref()?)));
            let mutual = |port| self.mutual.get().filter(|_| port == Port::Api).map(Arc::as_ref);
            secured
                .map(|(port, network)| certificates(port, network, mutual(port)))
                .collect()
        };
        config.encryption = Encryption {
            api: protection(api.as_deref()),
            raft: protection(raft.as_deref()),
            raft_network: raft.clone().map(|network| network as Arc<dyn Network>),
        };
        Ok((seams, Arc::new(source)))
    }
}

fn certificates(port: Port, network: &TlsNetwork, mutual: Option<&TlsNetwork>) -> Certificates {
    let status = network.certificate_status();
    let mut certificates = Certificates::new(port);
    certificates.expires_at = status.expires_at.map(|seconds| seconds.saturating_mul(1_000_000));
    certificates.defects = status.defects;
    certificates.expiring = status.expiring;
    certificates.reload_error = status.reload_error;
    certificates.authorities_changed_at = network.authorities_changed_at();
    for peers in [network].into_iter().chain(mutual).map(TlsNetwork::expiring_peers) {
        for peer in peers.iter().filter(|it| !is_of_manager(it)) {
            certificates.add_peer(&with_remedy(peer), peer.blocks_reconnection);
        }
    }
    certificates
}

fn protection(network: Option<&TlsNetwork>) -> Protection {
    match network.map(TlsNetwork::settings) {
        None => Protection::Plain,
        Some(settings) if settings.support_downgrade => Protection::Optional,
        Some(settings) if settings.require_client_cert => Protection::Mutual,
        Some(_) => Protection::Required,
    }
}
