//! `mesoraft init`: starts a first master with certificates that it issues itself, stores the authority in its log, and then
//! joins like any other machine.

use std::fs::File;
use std::io::BufReader;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use enrollment::{Admission, Authority, Bundle, Change, Identity, JoinToken, Role, Token};
use tokio::time::Instant;

use super::machine::Machine;
use super::service::Service;
use super::{checks, join};
use crate::commands::tokens;
use crate::identity::issuer::{self, AuthorityFlags};
use crate::identity::joining::Session;
use crate::output::say;
use crate::private;

/// The roles have built-in permissions.
const ACLS: &str = "{\n  \"permissive\": false\n}\n";
/// In the work directory, to which the service is confined.
const BACKUP_COPY: &str = "restore.snapshot";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Cluster name [default: mesoraft, or that of the backup]
    #[arg(long = "cluster", value_name = "NAME", value_parser = cluster_name)]
    cluster: Option<String>,
    /// Restore the cluster from this backup, with its authority and identities
    #[arg(long = "restore", value_name = "FILE", requires = "secrets_key", conflicts_with_all = ["names", "certificate_lifetime"])]
    restore: Option<PathBuf>,
    /// The cluster's key, which is copied to /etc/mesoraft [default: a new one]
    #[arg(long = "secrets_key", value_name = "FILE")]
    secrets_key: Option<PathBuf>,
    #[command(flatten)]
    authority: AuthorityFlags,
    #[command(flatten)]
    machine: Machine,
}

fn cluster_name(text: &str) -> Result<String, &'static str> {
    let is_valid =
        !text.is_empty() && text == text.trim() && !text.contains(|it: char| it.is_control() || "\"'\\".contains(it));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a name without quotes, backslashes and control characters")
}

/// What a restore continues with.
struct Backup {
    cluster: String,
    authority: Arc<Authority>,
    node_id: u64,
}

impl Backup {
    fn read(file: &Path, secrets_key: &Path) -> Result<Backup> {
        let (head, registry) = master_server::read_snapshot(&mut BufReader::new(File::open(file)?))?;
        let authority = registry
            .enrollment()
            .authority()
            .ok()
            .context("its cluster issued no identities; see docs/operating/backup.md")?;
        issuer::unseal(&issuer::read_keys(secrets_key)?, authority)?;
        Ok(Backup {
            cluster: head.cluster,
            authority: authority.clone(),
            node_id: registry.enrollment().next_node_id(),
        })
    }
}

pub(crate) fn main(args: Args) -> Result<ExitCode> {
    crate::commands::run_command(args.run()).map(|()| ExitCode::SUCCESS)
}

impl Args {
    async fn run(&self) -> Result<()> {
        let machine = &self.machine;
        checks::permission(machine)?;
        self.authority.check()?;
        self.secrets_key.as_deref().map(issuer::read_keys).transpose()?;
        let read = |(file, key): (&PathBuf, &PathBuf)| {
            Backup::read(file, key).with_context(|| format!("--restore={}", file.display()))
        };
        let backup = self
            .restore
            .as_ref()
            .zip(self.secrets_key.as_ref())
            .map(read)
            .transpose()?;
        let (mut master, services) = (machine.service(Role::Master)?, machine.services(&Role::Master)?);
        let is_new = self.needs_bootstrap(&master, backup.as_ref())?;
        let address = machine.address(&services, &[])?;
        checks::fitness(machine, &services, address)?;
        let _lock = machine.lock()?;
        if is_new {
            self.prepare(&mut master, address, backup)?;
        }
        master.start().await?;
        let session = Session::open(self.first_token(&master).await?, machine.timeout.0).await?;
        join::install(machine, &session, address).await?;

        let mut master = machine.service(Role::Master)?;
        if let Some(bundle) = master
            .identity
            .bundle()?
            .filter(|_| master.settings.get("join").is_none())
        {
            master.join_through(&bundle);
            master.save_for_next_start()?;
        }
        private::remove(&master.work_dir().join(BACKUP_COPY))?;
        tokens::print_join_commands(
            &machine.identity(&Role::Operator).operator(CALL_TIMEOUT)?,
            machine.kubernetes,
        )
        .await?;
        say(&master.backup_advice()?);
        Ok(())
    }

    /// False if an earlier `init` or `join` has configured the master. Errors: that would overwrite something.
    fn needs_bootstrap(&self, master: &Service<'_>, backup: Option<&Backup>) -> Result<bool> {
        let Some(bundle) = master.identity.bundle()? else {
            return checks::ownership(&self.machine, None).map(|()| true);
        };
        let is_configured = master.has_cluster() && master.settings.get("tls_dir") == master.identity.path().to_str();
        if let Some(backup) = backup {
            ensure!(
                backup.authority.cluster_uid == bundle.cluster_uid,
                "this machine belongs to another cluster than the backup"
            );
            if master.settings.get("initial_state").is_some() && master.has_data() {
                return Ok(false);
            }
            ensure!(
                !master.has_data() && !master.is_running()?,
                "this machine has a master; to restore over it, stop it and move {} away",
                master.data_dir().display()
            );
            return Ok(true);
        }
        ensure!(
            is_configured || bundle.identity.enrolled_at == 0,
            "this machine has begun to join a cluster; repeat `mesoraft join`"
        );
        let name = master
            .settings
            .get("cluster")
            .filter(|name| is_configured && self.cluster.as_ref().is_some_and(|it| it != name));
        ensure!(
            name.is_none(),
            "this machine belongs to the cluster {}, which is never overwritten",
            name.unwrap_or_default()
        );
        Ok(!is_configured)
    }

    fn prepare(&self, master: &mut Service<'_>, address: Ipv4Addr, backup: Option<Backup>) -> Result<()> {
        let given = self
            .secrets_key
            .as_ref()
            .map(|file| user_file::read(file, user_file::Kind::SecretsKey))
            .transpose()?;
        let key = given
            .or(private::read(&self.machine.etc("secrets.key"))?)
            .unwrap_or_else(issuer::new_key_file);
        master.create_directory(master.identity.path())?;
        master.provide("secrets_key", "secrets.key", &key)?;
        master.provide("acls", "master.acls.json", ACLS)?;
        let keys = issuer::read_keys(master.key_file()?)?;
        let Backup {
            cluster,
            authority,
            node_id,
        } = match backup {
            Some(backup) => backup,
            None => Backup {
                cluster: "mesoraft".to_owned(),
                authority: Arc::new(self.authority.create(&keys, None, None)?),
                node_id: 1,
            },
        };
        // A surviving master may know of a rotation after the backup.
        let later = master
            .identity
            .bundle()?
            .and_then(|it| it.authority)
            .filter(|it| it.cluster_uid == authority.cluster_uid && it.version > authority.version);
        let authority = later.unwrap_or(authority);

        master.identity.discard_keys()?;
        let (requests, secrets) = (
            master.identity.requests(&Role::Master)?,
            issuer::unseal(&keys, &authority)?,
        );
        let mut identity = Identity::of_machine(tls::pki::online::key_id(&requests.api)?, Role::Master, address);
        identity.hosts.extend(join::hosts(master)?);
        identity.node_id = Some(node_id);
        let mut bundle = Bundle::new(&authority, &secrets, &identity);
        bundle.certificates = Some(issuer::issue(&authority, &secrets, &identity, &requests)?);
        bundle.masters = vec![format!("{address}:{}", master.advertised_port()?)];

        if let Some(file) = &self.restore {
            master.create_directory(&master.work_dir())?;
            let copy = tempfile::NamedTempFile::new_in(master.work_dir())?;
            std::io::copy(&mut File::open(file)?, &mut copy.as_file()).context("cannot copy the backup")?;
            master.own(copy.path())?;
            copy.persist(master.work_dir().join(BACKUP_COPY))?.sync_all()?;
            master
                .settings
                .set("initial_state", master.work_dir().join(BACKUP_COPY).display());
        }
        let (raft_address, settings) = (format!("{address}:{}", master.raft_port()?), &mut master.settings);
        self.cluster.iter().for_each(|name| settings.set("cluster", name));
        settings.set_default("cluster", cluster);
        settings.set("node_id", node_id);
        settings.unset("join");
        settings.set(
            "initial_cluster",
            format!("{node_id}={}", settings.get("raft_advertise").unwrap_or(&raft_address)),
        );
        for realm in [
            "agents",
            "frameworks",
            "http_frameworks",
            "http_readonly",
            "http_readwrite",
        ] {
            settings.set(&format!("authenticate_{realm}"), true);
        }
        master.configure(address, &bundle, &Admission::default())
    }

    /// Needs no credential, so a repeated `init` also recovers from the revocation of all operators.
    async fn first_token(&self, master: &Service<'_>) -> Result<JoinToken> {
        let (secret, mut token) = (rand::random(), Token::default());
        (token.digest, token.role, token.uses_left) = (Token::digest_of(&secret), Role::Master, Some(1));
        token.lifetime = self.machine.timeout.0.as_micros().try_into()?;
        let authority = master
            .identity
            .bundle()?
            .and_then(|it| it.authority)
            .context("the master's identity has no authority")?;
        let (keys, changes) = (
            issuer::read_keys(master.key_file()?)?,
            [Change::SetAuthority(authority), Change::AddToken(token)],
        );
        let attempt = async || issuer::bootstrap(&master.identity.operator(CALL_TIMEOUT)?, &keys, &changes).await;
        Ok(JoinToken::new(
            Role::Master,
            &master.wait(Instant::now() + self.machine.timeout.0, attempt).await?,
            secret,
        ))
    }
}
