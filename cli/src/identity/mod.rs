//! A directory with one issued identity. It serves as `--tls_dir`, and holds the files for `--credential` and `--master`.

pub(crate) mod issuer;
pub(crate) mod joining;
mod libprocess;
pub(crate) mod owner;
pub(crate) mod renewal;

use std::fs::{self, File};
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use client::{Encoding, MasterList, Operator};
use credentials::Credential;
use enrollment::{Bundle, Claim, Pems, Role};
use replicated_log::Admin;
use seams::Seams;
use tls::pki::{Authority as Port, online};

use self::owner::DataDir;
use crate::{private, tls_flags};

/// Holds [`Claim::seed`].
const SEED: &str = "identity.key";

pub(crate) fn now() -> u64 {
    Seams::real().clock.now_micros()
}

#[derive(Clone, Debug)]
pub(crate) struct IdentityDir {
    path: PathBuf,
    /// From the flags, in case all that the directory lists have been replaced.
    more_masters: Vec<String>,
    /// Where the others reach the master or agent that holds it. The identity follows that address.
    location: Option<SocketAddrV4>,
    /// Of that service.
    data: Option<DataDir>,
}

impl IdentityDir {
    pub(crate) fn new(path: impl Into<PathBuf>) -> IdentityDir {
        IdentityDir {
            path: path.into(),
            more_masters: Vec::new(),
            location: None,
            data: None,
        }
    }

    pub(crate) fn with_masters(self, more_masters: Vec<String>) -> IdentityDir {
        IdentityDir { more_masters, ..self }
    }

    pub(crate) fn of_service(self, location: SocketAddrV4, data: DataDir) -> IdentityDir {
        IdentityDir {
            location: Some(location).filter(|it| !it.ip().is_unspecified()),
            data: Some(data),
            ..self
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn has_identity(&self) -> bool {
        self.file(Bundle::FILE).exists()
    }

    pub(crate) fn bundle(&self) -> Result<Option<Bundle>> {
        let path = self.file(Bundle::FILE);
        // The parser's message could quote the secret.
        let parse = |text: String| {
            serde_json::from_str(&text).ok().with_context(|| {
                format!(
                    "{} is damaged; delete it, and run `mesoraft join` again",
                    path.display()
                )
            })
        };
        private::read(&path)?.map(parse).transpose()
    }

    pub(crate) fn require_bundle(&self) -> Result<Bundle> {
        self.bundle()?
            .with_context(|| format!("{} holds no identity from `mesoraft join`", self.path.display()))
    }

    /// What proves the identity that it holds, or that an interrupted join has got.
    pub(crate) fn claim(&self, role: &Role) -> Result<Claim> {
        let (mut claim, bundle) = (Claim::default(), self.bundle()?);
        claim.role = role.clone();
        claim.seed = private::read(&self.file(SEED))?.unwrap_or_default().trim().to_owned();
        claim.port = self.location.map_or(0, |it| it.port());
        if let Some(bundle) = bundle {
            (claim.identity, claim.secret) = (Some(bundle.identity), bundle.secret);
        }
        Ok(claim)
    }

    /// Must precede the request to join.
    pub(crate) fn create_seed(&self) -> Result<()> {
        match private::read(&self.file(SEED))? {
            Some(_) => Ok(()),
            None => private::replace(&self.file(SEED), &format!("{:032x}\n", rand::random::<u128>())),
        }
    }

    /// Certificate signing requests. Missing keys are generated and stored first.
    pub(crate) fn requests(&self, role: &Role) -> Result<Pems> {
        let _lock = self.lock()?;
        let request = |port: Port| -> Result<String> {
            let path = port.identity(&self.path).key_file;
            let key = private::read(&path)?.map_or_else(|| online::new_key(port), Ok)?;
            private::replace(&path, &key)?;
            online::request(&key).with_context(|| path.display().to_string())
        };
        Ok(Pems::new(
            request(Port::Api)?,
            role.has_raft_access()
                .then(|| request(Port::Raft))
                .transpose()?
                .unwrap_or_default(),
        ))
    }

    /// Makes room for another identity. `ca.pem` stays, as evidence of the cluster that the machine belongs to.
    pub(crate) fn discard(&self) -> Result<()> {
        let _lock = self.lock()?;
        let keys = [Port::Raft, Port::Api].map(|port| port.identity(&self.path).key_file);
        // The last one makes an interrupted call recognizable.
        let mut files = keys.into_iter().chain([self.file(SEED), self.file(Bundle::FILE)]);
        files.try_for_each(|file| private::remove(&file))
    }

    /// Keeps a service's renewal and a command from writing at once.
    pub(crate) fn lock(&self) -> Result<File> {
        let locked = File::open(&self.path).and_then(|directory| directory.lock().map(|()| directory));
        locked.with_context(|| format!("cannot lock {}", self.path.display()))
    }

    /// Writes the files that differ. Errors: also, the certificates would not work.
    pub(crate) fn install(&self, bundle: &Bundle) -> Result<()> {
        let _lock = self.lock()?;
        self.write(bundle)
    }

    /// Like [`Self::install`], unless another process has replaced `former` meanwhile.
    fn update(&self, former: &Bundle, bundle: &Bundle) -> Result<()> {
        let _lock = self.lock()?;
        match self.require_bundle()?.files() == former.files() {
            true => self.write(bundle),
            false => Ok(()),
        }
    }

    fn write(&self, bundle: &Bundle) -> Result<()> {
        verify(bundle)
            .context("the certificates are not valid here; compare this machine's clock with the masters'")?;
        let directory = std::path::absolute(&self.path).context("cannot find the working directory")?;
        let variables = libprocess::variables(bundle, &directory).map(|text| (libprocess::FILE, text));
        bundle
            .files()
            .iter()
            .chain(&variables)
            .try_for_each(|(name, text)| private::replace(&self.file(name), text))
    }

    /// The identity of the master on the same machine, if this user may read it. That master reports any damage itself.
    fn master_beside(&self, own: &Bundle) -> Option<(IdentityDir, Bundle)> {
        let master = IdentityDir::new(self.path.with_file_name(Role::Master.name()));
        let bundle = master.bundle().ok()?.filter(|it| it.cluster_uid == own.cluster_uid)?;
        Some((master, bundle))
    }

    /// Its cluster's, if `masters` are those that it lists. Others are the operator's choice, which always wins.
    pub(crate) fn lineage_for(&self, masters: &MasterList) -> Vec<String> {
        // The refresh reports a damaged file.
        let bundle = self.bundle().ok().flatten().filter(|it| lists(it, masters));
        bundle.map(|it| it.lineage).unwrap_or_default()
    }

    /// For the Raft port.
    pub(crate) fn admin(&self) -> Result<Admin> {
        let settings = tls::Settings::raft(Port::Raft.identity(&self.path), Port::Raft.ca_file(&self.path));
        let voters = self.require_bundle()?.voters.into_values().collect();
        Ok(Admin::new(voters, tls_flags::secured(Seams::real(), Some(settings))?))
    }

    /// A client of the holder's cluster.
    pub(crate) fn operator(&self, limit: Duration) -> Result<Operator> {
        let (bundle, own) = (self.require_bundle()?, Port::Api.identity(&self.path));
        let settings = tls::Settings::api(
            (fs::exists(&own.cert_file)? && fs::exists(&own.key_file)?).then_some(own),
            Some(Port::Api.ca_file(&self.path)),
        );
        let neighbor = self.master_beside(&bundle).map(|it| it.1.masters).unwrap_or_default();
        let credential = Credential::new(bundle.identity.principal, bundle.secret.into());
        let masters = [&bundle.gateways[..], &bundle.masters, &neighbor, &self.more_masters]
            .concat()
            .join(",")
            .parse::<MasterList>()?
            .with_lineage(&bundle.lineage, Some(limit / 2))
            .with_credential(Some(credential));
        // An agent's refreshes come from a whole fleet.
        let seams = match bundle.identity.role {
            Role::Agent => tls_flags::secured(Seams::real(), Some(settings))?,
            _ => tls_flags::for_requests(Some(settings))?,
        };
        Ok(Operator::new(&masters, Encoding::Json, seams).with_limit(limit))
    }
}

/// Whether the bundle names each of `masters`.
fn lists(bundle: &Bundle, masters: &MasterList) -> bool {
    let addresses = masters.addresses();
    !addresses.is_empty() && addresses.iter().all(|it| lists_address(bundle, it))
}

fn lists_address(bundle: &Bundle, address: &str) -> bool {
    bundle.masters.iter().chain(&bundle.gateways).any(|it| it == address)
}

/// Both ports have the same dates.
fn verify(bundle: &Bundle) -> Result<(), tls::Error> {
    bundle
        .certificates
        .iter()
        .try_for_each(|it| online::verify(&it.chains.api, &bundle.trusted.api))
}
