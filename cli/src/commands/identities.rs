//! `mesoraft identities`: what the cluster has issued, and its authority.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use authorization::parse_grant;
use client::{Encoding, Operator};
use enrollment::{Call, Cause, Change, FrameworkUpdate, Identity, Overview, Role, Trust};
use replicated_log::Admin;
use seams::Seams;
use serde::{Deserialize, Serialize};

use super::tokens::sorted;
use crate::credential::MasterFlags;
use crate::flags::Declaration;
use crate::identity::IdentityDir;
use crate::identity::issuer::{self, AuthorityFlags};
use crate::output::{Form, columns, complain, from_now, say, say_json};
use crate::tls_flags::{self, RaftTlsFlags};
use crate::{private, question};

const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);
const PENDING_SHOWN_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the machines and clients that have joined
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Change what a framework may do. Its password and its tasks stay
    Update(Update),
    /// Revoke a machine or a principal, and end its connections. A master is removed from the members first
    Revoke(Revoke),
    /// Replace the certificate authorities, and show the progress; repeat it to watch a rotation that has begun
    Rotate {
        /// End a rotation in progress without waiting for agents and frameworks, which are locked out until they
        /// have renewed and, if they do not reload their certificates, restarted
        #[arg(long = "force")]
        force: bool,
    },
    /// Renew the identity in --tls_dir if that is due. Masters, agents and commands do this by themselves
    Renew {
        /// Keep running, and renew whenever it is due
        #[arg(long = "follow")]
        follow: bool,
    },
    /// Let a cluster with certificates from `mesoraft certs` issue identities, and print the commands to join
    Adopt(Adopt),
}

#[derive(Debug, clap::Args)]
struct Update {
    /// Principal of the framework's identity
    name: String,
    #[command(flatten)]
    changes: Changes,
}

#[derive(Debug, clap::Args)]
#[group(required = true)]
struct Changes {
    /// Replace its Mesos roles, which include their descendants
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',')]
    roles: Option<Vec<String>>,
    /// Replace the users as which it runs tasks
    #[arg(long = "users", value_name = "USERS", value_delimiter = ',')]
    users: Option<Vec<String>>,
    /// Whether the executors that it launches from now on have to send their tokens
    #[arg(long = "executor_tokens", value_name = "BOOL")]
    executor_tokens: Option<bool>,
    /// Let it subscribe as this framework, which has another principal, and take over its tasks
    #[arg(long = "adopt", value_name = "FRAMEWORK_ID")]
    adopt: Option<String>,
    /// Allow what would otherwise need the user root, such as path:/srv/data:ro or privileged. The status of a rejected task
    /// names what it lacks
    #[arg(long = "grant", value_name = "GRANTS", value_delimiter = ',', value_parser = parse_grant)]
    grant: Vec<String>,
    /// Take grants away. Running tasks keep what they have
    #[arg(long = "withdraw", value_name = "GRANTS", value_delimiter = ',', value_parser = parse_grant)]
    withdraw: Vec<String>,
}

/// An entry of [`Call::Identities`].
#[derive(Deserialize, Serialize)]
struct Listed {
    #[serde(flatten)]
    identity: Identity,
    #[serde(skip_serializing_if = "Option::is_none")]
    executor_tokens: Option<bool>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    grants: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Revoke {
    /// Address of a machine, a principal, or the id of one identity
    name: String,
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes")]
    yes: bool,
    /// Raft addresses of the members, to remove a master
    #[arg(long, setting = "MEMBERS", default_value = "127.0.0.1:5150", value_delimiter = ',', value_parser = super::raft_address)]
    raft: Vec<String>,
    #[command(flatten)]
    tls: RaftTlsFlags,
}

#[derive(Debug, clap::Args)]
struct Adopt {
    /// Directory of `mesoraft certs init`. If the cluster has Kubernetes managers, it needs their key as manager.key
    #[arg(long = "dir", value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// The masters' --secrets_key [default: secrets.key in --dir]
    #[arg(long = "secrets_key", value_name = "FILE")]
    secrets_key: Option<PathBuf>,
    #[command(flatten)]
    authority: AuthorityFlags,
}

pub(crate) fn main(Args { masters, action }: Args) -> Result<ExitCode> {
    super::run_command(async {
        match action {
            Action::List { output } => list(masters.operator().await?.enrollment(&Call::Identities).await??, output),
            Action::Update(flags) => flags.run(&masters.operator().await?).await,
            Action::Revoke(flags) => flags.run(masters).await,
            Action::Rotate { force } => rotate(&masters.operator().await?, force).await,
            Action::Renew { follow } => {
                let directory = masters.tls_dir().identity().context("--tls_dir is needed")?;
                renew(&directory.with_masters(masters.chosen_addresses()), follow).await
            }
            Action::Adopt(flags) => flags.run(masters).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

fn list(mut identities: Vec<Listed>, output: Form) -> Result<()> {
    identities.sort_by_key(|Listed { identity: it, .. }| (!it.is_live(), it.address, it.principal.clone()));
    if output == Form::Json {
        return say_json(&identities);
    }
    let row = |listed: &Listed| {
        let it = &listed.identity;
        let mut permissions = match &it.role {
            Role::Framework { roles, users } => format!("roles={} users={}", roles.join(","), users.join(",")),
            _ => String::new(),
        };
        permissions.extend(listed.executor_tokens.map(|value| format!(" executor_tokens={value}")));
        permissions.extend((!listed.grants.is_empty()).then(|| format!(" grants={}", listed.grants.join(","))));
        let state = match it.ended {
            None => format!("joined {}", from_now(it.enrolled_at)),
            Some((at, Cause::Gone)) => format!("gone {}", from_now(at)),
            Some((at, Cause::Replaced)) => format!("replaced {}", from_now(at)),
            Some((at, _)) => format!("revoked {}", from_now(at)),
        };
        [
            format!("{:.12}", it.id),
            it.principal.clone(),
            it.role.name().to_owned(),
            it.address.map(|it| it.to_string()).unwrap_or_default(),
            state,
            permissions,
        ]
    };
    columns(
        ["id", "principal", "role", "machine", "state", "permissions"],
        identities.iter().map(row),
    )
    .iter()
    .for_each(|line| say(line));
    Ok(())
}

impl Update {
    async fn run(self, masters: &Operator) -> Result<()> {
        let (mut update, changes) = (FrameworkUpdate::default(), self.changes);
        update.principal.clone_from(&self.name);
        (update.roles, update.users) = (changes.roles.map(sorted), changes.users.map(sorted));
        (update.executor_tokens, update.adopt) = (changes.executor_tokens, changes.adopt);
        (update.grant, update.withdraw) = (changes.grant, changes.withdraw);
        update_framework(masters, update).await?;
        say(&format!("updated {}", self.name));
        Ok(())
    }
}

/// Errors: also a leader of release 0.7.0, which ignores grants without saying so.
pub(super) async fn update_framework(masters: &Operator, update: FrameworkUpdate) -> Result<()> {
    let has_grants = !(update.grant.is_empty() && update.withdraw.is_empty());
    let is_confirmed: Option<bool> = masters.enrollment(&Call::Update(update)).await??;
    ensure!(
        is_confirmed.is_some() || !has_grants,
        "the grants have not changed: upgrade all masters first"
    );
    Ok(())
}

impl Revoke {
    async fn run(self, flags: MasterFlags) -> Result<()> {
        let (name, masters) = (&self.name, flags.clone().operator().await?);
        let mut found: Vec<Identity> = masters.enrollment(&Call::Identities).await??;
        found.retain(|it| {
            it.principal == *name
                || it.address.is_some_and(|it| it.to_string() == *name)
                || (name.len() >= 12 && it.id.starts_with(name))
        });
        ensure!(
            !found.is_empty(),
            "no identity has the address, principal or id '{name}'; a principal of --credentials is removed from that file"
        );
        let names = Vec::from_iter(std::collections::BTreeSet::from_iter(
            found.iter().map(|it| &*it.principal),
        ))
        .join(", ");
        let agents = found.iter().filter(|it| it.role == Role::Agent);
        let addresses = std::collections::BTreeSet::from_iter(agents.filter_map(|it| Some(it.address?.to_string())));
        if !addresses.is_empty() {
            super::departure::warn(&masters, false, |_, ip| addresses.contains(ip)).await;
        }
        ensure!(
            self.yes || question::is_agreed(&format!("Revoke {name} ({names})?")),
            "nothing was revoked"
        );
        if let Some(node_id) = found.iter().filter(|it| it.is_live()).find_map(|it| it.node_id) {
            let admin = Admin::new(
                self.raft,
                tls_flags::secured(Seams::real(), self.tls.settings(flags.tls_dir())?)?,
            );
            if admin.members().await?.get(node_id).is_some() {
                admin.remove(node_id).await?;
                say(&format!("node {node_id} is no longer a member"));
            }
            complain("warning: a master's disk holds the cluster's keys, which no revocation takes back; erase it");
        }
        let in_file: Vec<String> = masters
            .enrollment(&Call::Revoke(found.iter().map(|it| it.id.clone()).collect()))
            .await??;
        say(&format!("revoked {name} ({names})"));
        for address in addresses {
            say(&format!(
                "its agent counts as unreachable until it joins again. If the machine is lost, run `mesoraft retire {address}`, \
                 which includes `agents gone`"
            ));
        }
        ensure!(
            in_file.is_empty(),
            "{} can still log in with a secret in the masters' --credentials; remove that too",
            in_file.join(", ")
        );
        Ok(())
    }
}

async fn rotate(masters: &Operator, force: bool) -> Result<()> {
    let mut state: Overview = masters.enrollment(&Call::Overview).await??;
    match (state.is_rotating, force) {
        (false, true) => bail!("no rotation is in progress"),
        (false, false) => state = masters.enrollment(&Call::Rotate(state.generation)).await??,
        (true, true) => state = masters.enrollment(&Call::FinishRotation(state.generation)).await??,
        (true, false) => {}
    }
    let mut shown = Vec::new();
    while state.is_rotating {
        if state.pending != shown && !state.pending.is_empty() {
            let (first, rest) = state.pending.split_at(state.pending.len().min(PENDING_SHOWN_MAX));
            let rest = if rest.is_empty() {
                String::new()
            } else {
                format!(", and {} more", rest.len())
            };
            say(&format!("waiting for {}{rest}", first.join(", ")));
            shown = state.pending;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        state = masters
            .enrollment(&Call::Overview)
            .await
            .context("the rotation continues, but cannot be watched")??;
    }
    say(&format!(
        "rotation {} is complete. Save a new backup: earlier ones have the old authority",
        state.generation
    ));
    Ok(())
}

async fn renew(directory: &IdentityDir, follow: bool) -> Result<()> {
    if follow && directory.has_identity() {
        directory.refresh_until_gone(None).await;
        bail!(enrollment::Denial::Gone);
    }
    // The second call confirms what the first has installed.
    for _ in 0..2 {
        directory.refresh(None, RENEWAL_TIMEOUT).await?;
    }
    say(&format!("{} is current", directory.path().display()));
    Ok(())
}

impl Adopt {
    async fn run(self, flags: MasterFlags) -> Result<()> {
        self.authority.check()?;
        let keys = issuer::read_keys(&self.secrets_key.unwrap_or_else(|| self.dir.join("secrets.key")))?;
        let manager_key = private::read(&self.dir.join("manager.key"))?;
        let authority = self.authority.create(&keys, Some(&self.dir), manager_key.clone())?;
        // Only the adopted CA is trusted here, which shows that it is this cluster's.
        let seams = tls_flags::secured(
            Seams::real(),
            Some(tls::Settings::api(None, Some(self.dir.join("ca.pem")))),
        )?;
        let masters = flags.masters()?.with_network(seams.network.clone());
        crate::ports::check_masters(&masters)
            .await
            .context("cannot verify the masters with the CA in --dir")?;
        let masters = Operator::new(&masters, Encoding::Json, seams);
        if masters.enrollment::<Trust>(&Call::Trust).await?.is_err() {
            let stored = issuer::bootstrap(&masters, &keys, &[Change::SetAuthority(Arc::new(authority))]).await;
            stored.context("cannot store the authority")?;
        }
        super::tokens::print_join_commands(&masters, manager_key.is_some(), true).await
    }
}
