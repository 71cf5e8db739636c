//! The parts of the cluster's authority that need OpenSSL or a master's files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::Operator;
use enrollment::{Authority, Call, Certificates, Change, Identity, Pems, Role, Secrets, Trust};
use master_server::SecretsKeys;
use seams::Seams;
use tls::pki::online::{self, Signer};
use tls::pki::{Authority as Port, Holder};
use tls::{PeerCertificate, TlsNetwork};
use user_text::Kind;

use super::{IdentityDir, now};
use crate::duration::MesosDuration;
use crate::private;

/// The units whose certificates a master rejects until it has caught up with the log.
const REVOKED: &str = "revoked";
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);

#[derive(Debug, clap::Args)]
pub(crate) struct AuthorityFlags {
    /// DNS names that cover all masters. They go into the masters' certificates, the tokens and the agents' settings
    #[arg(long = "names", value_name = "NAMES", value_delimiter = ',')]
    pub(crate) names: Vec<String>,
    /// Lifetime of the certificates of machines and operators, which are renewed after half of it [default: 90days]
    #[arg(long = "certificate_lifetime", value_name = "DURATION")]
    certificate_lifetime: Option<MesosDuration>,
}

impl AuthorityFlags {
    fn lifetime(&self) -> Duration {
        self.certificate_lifetime.map_or(LIFETIME, |it| it.0)
    }

    /// Whether they ask for another lifetime than `authority` has.
    pub(crate) fn change_lifetime_of(&self, authority: &Authority) -> bool {
        self.certificate_lifetime.is_some() && self.lifetime().as_micros() != u128::from(authority.lifetime)
    }

    pub(crate) fn check(&self) -> Result<()> {
        ensure!(
            (10..=3650 * 86_400).contains(&self.lifetime().as_secs()),
            "--certificate_lifetime must be between 10secs and 3650days"
        );
        tls::pki::check_hosts(&self.names).context("--names")
    }

    /// With the CAs of `mesoraft certs init` in `adopted`, or else with new ones.
    pub(crate) fn create(
        &self,
        keys: &SecretsKeys,
        adopted: Option<&Path>,
        manager_key: Option<String>,
    ) -> Result<Authority> {
        let pems = |port| -> Result<(String, String, String)> {
            let signer = adopted.map_or_else(|| Signer::generate(port), |folder| Signer::read(port, folder))?;
            let (original, key) = signer.to_pem()?;
            let root = signer.with_room_for_bridges()?.unwrap_or_else(|| original.clone());
            Ok((root, key, original))
        };
        let (api, raft) = (pems(Port::Api)?, pems(Port::Raft)?);
        let (mut authority, mut secrets) = (Authority::default(), Secrets::default());
        (secrets.keys, secrets.seed) = (Pems::new(api.1, raft.1), rand::random());
        secrets.manager_key = manager_key.unwrap_or_else(new_key_file);
        authority.cluster_uid = format!("{:032x}", rand::random::<u128>());
        authority.lifetime = self.lifetime().as_micros().try_into()?;
        authority.names.clone_from(&self.names);
        // `join` recognizes the machines of an adopted cluster by the original in their `ca.pem`.
        authority.roots = vec![Pems::new(api.0, raft.0), Pems::new(api.2, raft.2)];
        authority.roots.dedup();
        authority.sealed = keys.seal(&secrets, &Seams::real()).map_err(anyhow::Error::msg)?;
        Ok(authority)
    }
}

/// The content of a new `--secrets_key`.
pub(crate) fn new_key_file() -> String {
    BASE64_STANDARD.encode(rand::random::<[u8; 32]>()) + "\n"
}

pub(crate) fn read_keys(file: &Path) -> Result<SecretsKeys> {
    SecretsKeys::read(file).map_err(|problem| anyhow!("--secrets_key={}: {problem}", file.display()))
}

pub(crate) fn unseal(keys: &SecretsKeys, authority: &Authority) -> Result<Secrets> {
    keys.unseal(&authority.sealed)
        .map_err(|problem| anyhow!("cannot open the cluster's authority: {problem}"))
}

/// Makes changes with the authorization of `--secrets_key`.
pub(crate) async fn bootstrap(masters: &Operator, keys: &SecretsKeys, changes: &[Change]) -> Result<Trust> {
    let sealed = keys.seal(&changes, &Seams::real()).map_err(anyhow::Error::msg)?;
    Ok(masters.enrollment(&Call::Bootstrap(sealed)).await??)
}

fn of_port(pems: &Pems, port: Port) -> &str {
    match port {
        Port::Api => &pems.api,
        Port::Raft => &pems.raft,
    }
}

fn signer(authority: &Authority, secrets: &Secrets, port: Port) -> Result<Signer> {
    let root = authority.roots.first().context("the authority has no root")?;
    Ok(Signer::from_pem(
        port,
        of_port(root, port),
        of_port(&secrets.keys, port),
    )?)
}

/// Whether a peer's expiring certificate is a Kubernetes manager's. A manager renews and reloads it by itself, also after its
/// expiry. But it shows the new one only to the master that it connects to next, and may keep a connection for months.
pub(crate) fn is_of_manager(peer: &PeerCertificate) -> bool {
    peer.units.contains(&Role::Manager.unit())
}

/// The message about a peer's expiring certificate, with the remedy if nothing renews or reloads it.
pub(crate) fn with_remedy(peer: &PeerCertificate) -> String {
    let framework = Role::Framework {
        roles: Vec::new(),
        users: Vec::new(),
    };
    match peer.units.contains(&framework.unit()) {
        true => format!(
            "{}; run `mesoraft identities renew --tls_dir=DIR` on its host, then restart its program, which may not reload it",
            peer.message
        ),
        false if peer.units.contains(&Role::Agent.unit()) => format!(
            "{}; if it is an Apache Mesos agent, run `mesoraft identities renew --tls_dir=DIR` on its host, then restart it",
            peer.message
        ),
        false => peer.message.clone(),
    }
}

pub(crate) fn issue(
    authority: &Authority,
    secrets: &Secrets,
    identity: &Identity,
    requests: &Pems,
) -> Result<Certificates> {
    let (lifetime, bridges) = (authority.lifetime_of(&identity.role), Pems::concat(&authority.bridges));
    let names = authority.names.iter().filter(|_| identity.role == Role::Master);
    let holder = Holder {
        name: identity.principal.clone(),
        hosts: identity.hosts.iter().chain(names).cloned().collect(),
        has_raft_access: identity.role.has_raft_access(),
    };
    let chain = |port| -> Result<String> {
        let units = [&*identity.role.unit(), &identity.id];
        let own = signer(authority, secrets, port)?.issue(
            of_port(requests, port),
            &holder,
            &units,
            Duration::from_micros(lifetime),
        )?;
        Ok(own + of_port(&bridges, port))
    };
    let mut certificates = Certificates::default();
    certificates.chains = Pems::new(
        chain(Port::Api)?,
        holder
            .has_raft_access
            .then(|| chain(Port::Raft))
            .transpose()?
            .unwrap_or_default(),
    );
    certificates.renew_at = now() + lifetime / 2;
    Ok(certificates)
}

fn rotate(authority: &mut Authority, secrets: &mut Secrets) -> Result<()> {
    let (api, api_bridge) = signer(authority, secrets, Port::Api)?.successor()?;
    let (raft, raft_bridge) = signer(authority, secrets, Port::Raft)?.successor()?;
    let (api, raft) = (api.to_pem()?, raft.to_pem()?);
    authority.begin_rotation(Pems::new(api.0, raft.0), Pems::new(api_bridge, raft_bridge));
    secrets.keys = Pems::new(api.1, raft.1);
    Ok(())
}

/// Serves one master.
pub(crate) struct Issuer {
    pub(crate) directory: IdentityDir,
    pub(crate) ports: Vec<Arc<TlsNetwork>>,
    /// The ZooKeeper port that requires client certificates.
    pub(crate) store: Option<Arc<TlsNetwork>>,
    pub(crate) secrets_key: Option<PathBuf>,
    pub(crate) credentials: Option<PathBuf>,
    pub(crate) whitelist: Option<PathBuf>,
    pub(crate) former_ca_file: Option<PathBuf>,
}

impl Issuer {
    /// Call it before the ports open.
    pub(crate) fn load_revocations(&self) -> Result<()> {
        let saved = private::read(&self.directory.file(REVOKED))?.unwrap_or_default();
        self.enforce(saved.lines().map(str::to_owned).collect());
        Ok(())
    }

    fn enforce(&self, mut units: BTreeSet<String>) {
        self.ports.iter().for_each(|port| port.reject(units.clone()));
        // A client of the store can take over the frameworks that use it.
        units.extend([Role::Agent, Role::Monitor, Role::Viewer].iter().map(Role::unit));
        self.store.iter().for_each(|port| port.reject(units.clone()));
    }
}

fn message(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

impl enrollment::Issuer for Issuer {
    fn key_id(&self, request: &str) -> Result<String, String> {
        online::key_id(request).map_err(message)
    }

    fn issue(
        &self,
        authority: &Authority,
        secrets: &Secrets,
        identity: &Identity,
        requests: &Pems,
    ) -> Result<Certificates, String> {
        issue(authority, secrets, identity, requests).map_err(message)
    }

    fn root_for_browsers(&self, authority: &Authority, secrets: &Secrets, hosts: &[String]) -> Result<String, String> {
        let root = signer(authority, secrets, Port::Api).map_err(message)?;
        root.limited_to(hosts).map_err(message)
    }

    fn rotate(&self, authority: &mut Authority, secrets: &mut Secrets) -> Result<(), String> {
        rotate(authority, secrets).map_err(message)
    }

    fn reject(&self, ids: BTreeSet<String>) -> Result<(), String> {
        let text = String::from_iter(ids.iter().flat_map(|id| [id, "\n"]));
        self.enforce(ids);
        match self.directory.has_identity() {
            true => private::replace(&self.directory.file(REVOKED), &text).map_err(message),
            false => Ok(()),
        }
    }

    fn outdated_peers(&self, root: &str, apache_agents: &BTreeSet<String>) -> Result<Vec<String>, String> {
        // These reload their certificates, and reconnect when the former authority is removed.
        let ignored = [Role::Master, Role::Agent, Role::Manager].map(|it| it.unit());
        let ports = self.ports.iter().chain(&self.store);
        let mut peers = Vec::new();
        for port in ports.filter(|it| it.settings().purpose == tls::Purpose::Api) {
            peers.extend(port.peers_outside(root, &ignored, apache_agents).map_err(message)?);
        }
        Ok(peers)
    }

    fn shared_files(&self) -> Result<BTreeMap<String, String>, String> {
        let mut files = BTreeMap::new();
        for (flag, path, kind) in [
            ("secrets_key", &self.secrets_key, Kind::SecretsKey),
            ("credentials", &self.credentials, Kind::Credentials),
            ("whitelist", &self.whitelist, Kind::FlagValue),
            ("former_ca_file", &self.former_ca_file, Kind::Certificate),
        ] {
            if let Some(path) = path {
                let text = user_text::read(path.to_string_lossy().trim_start_matches("file://"), kind);
                files.insert(
                    flag.to_owned(),
                    text.map_err(|error| format!("the leader cannot read its --{flag}: {error}"))?,
                );
            }
        }
        Ok(files)
    }
}
