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
use enrollment::{Admission, Authority, Bundle, Change, Identity, JoinToken, Role, Token, Trust};
use tokio::time::Instant;

use super::converge::{Command, converge};
use super::fleet::{Fleet, FleetFlags};
use super::machine::{Machine, cluster_of};
use super::plan::{self, Flags, Source};
use super::restored::Services;
use super::service::Service;
use crate::commands::{import, tokens};
use crate::identity::issuer::{self, AuthorityFlags};
use crate::identity::joining::{Contacts, Session};
use crate::identity::renewal::BRIEF_TIMEOUT;
use crate::output::say;
use crate::private;

/// The roles have built-in permissions.
const ACLS: &str = "{\n  \"permissive\": false\n}\n";
/// In the work directory, to which the service is confined.
const INITIAL_STATE: &str = "restore.snapshot";
/// Among the files of the master's identity: names the backup that it has begun with.
const RESTORED_FROM: &str = "restored-from";
/// The same for `--import`.
const IMPORTED_FROM: &str = "imported-from";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Cluster name [default: mesoraft, or that of the backup]
    #[arg(long = "cluster", value_name = "NAME", value_parser = cluster_name)]
    cluster: Option<String>,
    /// Restore the cluster from this backup, with its authority, identities, ZooKeeper store and Kubernetes managers
    #[arg(long = "restore", value_name = "FILE", requires = "secrets_key", conflicts_with_all = ["names", "certificate_lifetime"])]
    restore: Option<PathBuf>,
    /// The cluster's key, which is copied to /etc/mesoraft. With it, the data of a reinstalled master is used again [default: a
    /// new one]
    #[arg(long = "secrets_key", value_name = "FILE")]
    secrets_key: Option<PathBuf>,
    #[command(flatten)]
    fleet: FleetFlags,
    #[command(flatten)]
    authority: AuthorityFlags,
    #[command(flatten)]
    machine: Machine,
}

pub(super) fn cluster_name(text: &str) -> Result<String, &'static str> {
    let is_valid =
        !text.is_empty() && text == text.trim() && !text.contains(|it: char| it.is_control() || "\"'\\".contains(it));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a name without quotes, backslashes and control characters")
}

/// What a first master begins with.
#[derive(Clone)]
struct Beginning {
    cluster: String,
    authority: Arc<Authority>,
    node_id: u64,
    /// Tells a backup from the others of its cluster.
    position: String,
}

impl Beginning {
    fn of_backup(file: &Path, secrets_key: &Path) -> Result<(Beginning, Services)> {
        let keys = issuer::read_keys(secrets_key)?;
        let (head, registry) = master_server::read_snapshot(&mut BufReader::new(File::open(file)?), &keys)?;
        let authority = registry
            .enrollment()
            .authority()
            .ok()
            .context("its cluster issued no identities; see docs/operating/backup.md")?;
        issuer::unseal(&keys, authority)?;
        let beginning = Beginning {
            position: format!(
                "{} {} {}\n",
                registry.cluster().id.as_deref().unwrap_or_default(),
                head.term,
                head.index
            ),
            cluster: head.cluster,
            authority: authority.clone(),
            node_id: registry.enrollment().next_node_id(),
        };
        Ok((beginning, Services::of(&registry)))
    }

    fn of_disk(master: &Service<'_>) -> Result<Option<Beginning>> {
        let owner = master.owner_of_data()?;
        Ok(owner.and_then(|mut it| {
            Some(Beginning {
                cluster: it.settings.remove("cluster")?,
                authority: it.bundle.authority?,
                node_id: it.bundle.identity.node_id?,
                position: String::new(),
            })
        }))
    }
}

struct Init<'a> {
    args: &'a Args,
    backup: Option<Beginning>,
    fleet: Option<Fleet>,
}

pub(crate) fn main(mut args: Args) -> Result<ExitCode> {
    let fleet = args.fleet.read(&args.machine)?;
    if fleet.is_some() && !args.machine.identity(&Role::Agent).has_identity() {
        // During the migration, anybody may be able to launch a task, which could read the master's keys.
        args.machine.agent.get_or_insert(false);
    }
    args.authority.check()?;
    args.secrets_key.as_deref().map(issuer::read_keys).transpose()?;
    let read = |(file, key): (&PathBuf, &PathBuf)| {
        Beginning::of_backup(file, key).with_context(|| format!("--restore={}", file.display()))
    };
    let backup = args
        .restore
        .as_ref()
        .zip(args.secrets_key.as_ref())
        .map(read)
        .transpose()?;
    let (backup, services) = backup.unzip();
    services.map(|it| it.add_to(&mut args.machine)).transpose()?;
    crate::commands::run_command(
        Init {
            args: &args,
            backup,
            fleet,
        }
        .run(),
    )
    .map(|()| ExitCode::SUCCESS)
}

impl Command for Init<'_> {
    fn flags(&self) -> Result<Flags> {
        let (machine, master) = (&self.args.machine, self.master()?);
        let restored_from = private::read(&master.identity.file(RESTORED_FROM))?;
        let is_restored = |backup: &Beginning| match &restored_from {
            Some(position) => *position == backup.position,
            // Release 0.6.0 was interrupted.
            None => master.settings.get("initial_state").is_some(),
        };
        let init = plan::Init {
            is_restored: self.backup.as_ref().map(is_restored),
            has_key: self.args.secrets_key.is_some(),
            conflict: self.conflict(&master)?,
        };
        Ok(Flags {
            init: Some(init),
            ..machine.flags(Some(Role::Master))
        })
    }

    fn expected_cluster(&self) -> Result<Trust> {
        match &self.backup {
            Some(backup) => Ok(cluster_of(&backup.authority)),
            None => self.args.machine.own_cluster(),
        }
    }

    /// Needs no credential, so a repeated `init` also recovers from the revocation of all operators.
    async fn connect(&self, deadline: Instant) -> Result<Session> {
        let (machine, master) = (&self.args.machine, self.master()?);
        let (secret, mut token) = (rand::random(), Token::default());
        (token.digest, token.role, token.uses_left) = (Token::digest_of(&secret), Role::Master, Some(1));
        token.lifetime = machine.timeout.0.as_micros().try_into()?;
        let mut changes = vec![Change::SetAuthority(authority_of(&master)?)];
        changes.extend(
            self.fleet
                .iter()
                .map(|it| Change::BeginMigration(Arc::new(it.migration.clone()))),
        );
        changes.push(Change::AddToken(token));
        let (keys, mut contacts) = (issuer::read_keys(master.key_file()?)?, Contacts::default());
        contacts.known.extend(machine.own_master()?);
        let own = master.identity.clone().with_masters(contacts.known.clone());
        let attempt = async || issuer::bootstrap(&own.operator(BRIEF_TIMEOUT)?, &keys, &changes).await;
        let trust = master.wait(deadline, attempt).await?;
        Session::open(JoinToken::new(Role::Master, &trust, secret), &contacts, deadline).await
    }

    fn bootstrap(&self, source: Source, address: Ipv4Addr) -> Result<()> {
        let (args, master) = (self.args, &mut self.master()?);
        let known = match source {
            Source::New => None,
            Source::Backup => self.backup.clone(),
            Source::Disk => Beginning::of_disk(master)?,
        };
        let key = self.given_key()?.or(private::read(&args.machine.etc("secrets.key"))?);
        master.create_directory(master.identity.path())?;
        master.provide("secrets_key", "secrets.key", &key.unwrap_or_else(issuer::new_key_file))?;
        self.fleet.iter().try_for_each(|it| it.configure(master))?;
        master.provide("acls", "master.acls.json", ACLS)?;
        let beginning = match known {
            Some(known) => known,
            None => Beginning {
                cluster: "mesoraft".to_owned(),
                authority: Arc::new(
                    args.authority
                        .create(&issuer::read_keys(master.key_file()?)?, None, None)?,
                ),
                node_id: 1,
                position: String::new(),
            },
        };
        let mut bundle = issue_first_identity(master, &beginning, address)?;
        if let Some(file) = &args.restore {
            copy_initial_state(master, file)?;
            private::replace(&master.identity.file(RESTORED_FROM), &beginning.position)?;
        }
        match args.fleet.import.as_ref().zip(self.fleet.as_ref()) {
            Some((file, fleet)) => {
                copy_initial_state(master, file)?;
                private::replace(&master.identity.file(IMPORTED_FROM), &fleet.description)?;
            }
            None => private::remove(&master.identity.file(IMPORTED_FROM))?,
        }
        let (raft_address, settings) = (format!("{address}:{}", master.raft_port()?), &mut master.settings);
        args.cluster.iter().for_each(|name| settings.set("cluster", name));
        settings.set_default("cluster", beginning.cluster);
        settings.set("node_id", beginning.node_id);
        settings.unset("join");
        let own = settings.get("raft_advertise").unwrap_or(&raft_address).to_owned();
        settings.set("initial_cluster", format!("{}={own}", beginning.node_id));
        for flag in import::AUTHENTICATION_FLAGS {
            settings.set(flag, true);
        }
        if let Some(owner) = master
            .data()
            .owner()?
            .filter(|it| source == Source::Disk && !it.bundle.voters.is_empty())
        {
            bundle.masters.extend(owner.bundle.masters);
            bundle.voters = owner.bundle.voters;
            master.join_through(&bundle);
        }
        master.configure(address, &bundle, &Admission::default())
    }
}

impl Init<'_> {
    fn master(&self) -> Result<Service<'_>> {
        self.args.machine.service(Role::Master)
    }

    async fn run(&self) -> Result<()> {
        let machine = &self.args.machine;
        let _lock = converge(self, machine).await?;
        let mut master = self.master()?;
        if master.settings.get("join").is_none() {
            master.join_through(&master.identity.require_bundle()?);
            master.save_for_next_start()?;
        }
        private::remove(&master.work_dir().join(INITIAL_STATE))?;
        self.change_names(&master).await?;
        let operator = machine.identity(&Role::Operator).operator(CALL_TIMEOUT)?;
        let has_manager = machine.identity(&Role::Manager).has_identity();
        tokens::print_join_commands(&operator, has_manager, self.fleet.is_none()).await?;
        if self.fleet.is_some() {
            say("Continue with docs/operating/migrating-from-mesos.md. `mesoraft status` shows what is still open.");
        }
        say(&master.backup_advice()?);
        Ok(())
    }

    fn given_key(&self) -> Result<Option<String>> {
        let read = |file| user_text::read(file, user_text::Kind::SecretsKey);
        Ok(self.args.secrets_key.as_ref().map(read).transpose()?)
    }

    /// Why a flag cannot apply to the cluster that the machine has.
    fn conflict(&self, master: &Service<'_>) -> Result<Option<String>> {
        let (args, on_disk) = (self.args, Beginning::of_disk(master)?);
        let name = master
            .settings
            .get("cluster")
            .or(on_disk.as_ref().map(|it| &*it.cluster));
        let installed = master.identity.bundle()?.and_then(|it| it.authority);
        let authority = installed.or(on_disk.as_ref().map(|it| it.authority.clone()));
        let Some(authority) = authority.filter(|_| self.backup.is_none()) else {
            return Ok(None);
        };
        let imported = private::read(&master.identity.file(IMPORTED_FROM))?;
        if let Some(conflict) = import_conflict(self.fleet.as_ref(), imported, master)? {
            return Ok(Some(conflict.to_owned()));
        }
        let keys = args.secrets_key.as_deref().map(issuer::read_keys).transpose()?;
        Ok(
            if let Some(name) = name.filter(|name| args.cluster.as_ref().is_some_and(|it| it != name)) {
                Some(format!(
                    "this machine belongs to the cluster {name}, which is never overwritten"
                ))
            } else if args.authority.change_lifetime_of(&authority) {
                Some("--certificate_lifetime cannot change once the cluster exists; omit it".to_owned())
            } else if keys.is_some_and(|keys| issuer::unseal(&keys, &authority).is_err()) {
                Some("--secrets_key is not the key of this machine's cluster; docs/security/secrets.md says how to change that".to_owned())
            } else {
                None
            },
        )
    }

    /// The other masters renew their certificates with their next refresh.
    async fn change_names(&self, master: &Service<'_>) -> Result<()> {
        let (names, mut authority) = (&self.args.authority.names, Authority::clone(&*authority_of(master)?));
        if names.is_empty() || *names == authority.names {
            return Ok(());
        }
        authority.names.clone_from(names);
        authority.version += 1;
        let (keys, masters) = (
            issuer::read_keys(master.key_file()?)?,
            master.identity.operator(CALL_TIMEOUT)?,
        );
        issuer::bootstrap(&masters, &keys, &[Change::SetAuthority(Arc::new(authority))]).await?;
        master.identity.refresh(None, CALL_TIMEOUT).await?;
        ensure!(
            authority_of(master)?.names == *names,
            "the authority has changed meanwhile; repeat this command"
        );
        Ok(())
    }
}

/// `imported` describes the state that the machine's cluster has begun with.
fn import_conflict(
    fleet: Option<&Fleet>,
    imported: Option<String>,
    master: &Service<'_>,
) -> Result<Option<&'static str>> {
    let is_enrolled = master.identity.bundle()?.is_some_and(|it| it.identity.enrolled_at != 0);
    Ok(match fleet {
        Some(fleet) if imported.as_ref() != Some(&fleet.description) => Some(
            "this machine's cluster did not begin with these files, and is never overwritten. To start again, run \
             `mesoraft leave --force` on every master",
        ),
        // The migration would never begin.
        None if imported.is_some() && !is_enrolled => {
            Some("an `init --import` was interrupted here; repeat it with that flag")
        }
        _ => None,
    })
}

fn authority_of(master: &Service<'_>) -> Result<Arc<Authority>> {
    let bundle = master.identity.require_bundle()?;
    bundle.authority.context("the master's identity has no authority")
}

/// It serves until the master has joined like any other.
fn issue_first_identity(master: &Service<'_>, beginning: &Beginning, address: Ipv4Addr) -> Result<Bundle> {
    // A surviving master may know of a rotation after the backup.
    let own = master.identity.bundle()?.and_then(|it| it.authority);
    let is_later = |it: &Arc<Authority>| {
        it.cluster_uid == beginning.authority.cluster_uid && it.version > beginning.authority.version
    };
    let authority = own.filter(is_later).unwrap_or_else(|| beginning.authority.clone());
    let (secrets, hosts) = (
        issuer::unseal(&issuer::read_keys(master.key_file()?)?, &authority)?,
        master.hosts(address)?,
    );
    master.identity.discard()?;
    let requests = master.identity.requests(&Role::Master)?;
    let mut identity = Identity::of_machine(tls::pki::online::key_id(&requests.api)?, Role::Master, address);
    identity.hosts.extend(hosts);
    identity.node_id = Some(beginning.node_id);
    let mut bundle = Bundle::new(&authority, &secrets, &identity);
    bundle.certificates = Some(issuer::issue(&authority, &secrets, &identity, &requests)?);
    bundle.masters = vec![format!("{address}:{}", master.advertised_port()?)];
    Ok(bundle)
}

fn copy_initial_state(master: &mut Service<'_>, file: &Path) -> Result<()> {
    master.create_directory(&master.work_dir())?;
    let copy = tempfile::NamedTempFile::new_in(master.work_dir())?;
    std::io::copy(&mut File::open(file)?, &mut copy.as_file()).context("cannot copy the initial state")?;
    master.own(copy.path())?;
    copy.persist(master.work_dir().join(INITIAL_STATE))?.sync_all()?;
    master
        .settings
        .set("initial_state", master.work_dir().join(INITIAL_STATE).display());
    Ok(())
}
