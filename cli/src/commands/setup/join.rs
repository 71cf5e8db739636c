//! `mesoraft join`.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use credentials::{ExposeSecret, SecretString};
use enrollment::{JoinToken, Role, Trust};
use tokio::time::Instant;

use super::converge::{Command, converge};
use super::lending::Lending;
use super::machine::Machine;
use super::plan::{Flags, Source};
use crate::commands::tokens;
use crate::flags::config_file;
use crate::identity::IdentityDir;
use crate::identity::joining::{Contacts, Session, deadline_after};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Token from `mesoraft init` or `mesoraft tokens create`. A machine or client that has joined needs none
    #[arg(value_parser = |text: &str| Ok::<_, Infallible>(SecretString::from(text)))]
    token: Option<SecretString>,
    /// File with the token, which keeps it out of the process list
    #[arg(long = "token_file", value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Only write the identity into this directory, and configure no service [default for clients: ~/.config/mesoraft]
    #[arg(long = "dir", value_name = "DIR", conflicts_with_all = ["root", "kubernetes", "agent", "spare", "relay"])]
    dir: Option<PathBuf>,
    /// Reach the masters at these addresses, such as a tunnel's, instead of the token's. A client keeps using a tunnel
    #[arg(long = "master", value_name = "MASTERS", value_delimiter = ',')]
    master: Vec<String>,
    /// Make the master a spare, which votes only in place of a voter that has failed
    #[arg(long = "spare")]
    spare: bool,
    /// Serve this machine's schedulers: hide failovers from them, and give them plain text and the ZooKeeper store. It
    /// needs a master's token, and the machine gets a master's trust; a new one never votes, and runs no agent
    #[arg(long = "relay", conflicts_with = "spare")]
    relay: bool,
    #[command(flatten)]
    lending: Lending,
    #[command(flatten)]
    machine: Machine,
}

struct Join {
    token: Option<JoinToken>,
    contacts: Contacts,
    machine: Machine,
}

pub(crate) fn main(mut args: Args) -> Result<ExitCode> {
    let text = match (&args.token_file, &args.token) {
        (Some(file), _) => Some(
            user_text::read(file, user_text::Kind::FlagValue)
                .with_context(|| format!("--token_file={}", file.display()))?,
        ),
        (None, token) => token.as_ref().map(|it| it.expose_secret().to_owned()),
    };
    let token = text
        .map(|it| JoinToken::parse(&it))
        .transpose()
        .map_err(anyhow::Error::msg)?;
    (args.machine.spare, args.machine.relay) = (args.spare, args.relay);
    let mut join = Join {
        token,
        contacts: Contacts::default(),
        machine: args.machine,
    };
    join.contacts.given = args.master;
    let is_machine = match &join.token {
        Some(token) => token.role.is_service(),
        None => join.machine.any_identity().is_some(),
    };
    crate::commands::run_command(async {
        if !is_machine || args.dir.is_some() {
            return join.into_directory(args.dir).await;
        }
        join.contacts.known = join.machine.known_masters()?;
        if join.token.is_none() {
            join.token = join.own_token().await?;
        }
        let _lock = converge(&join, &join.machine).await?;
        args.lending.converge(&join.machine).await
    })?;
    Ok(ExitCode::SUCCESS)
}

impl Join {
    /// A further service needs an identity, for which root on a master's machine can create the token.
    async fn own_token(&self) -> Result<Option<JoinToken>> {
        let (machine, operator) = (&self.machine, self.machine.identity(&Role::Operator));
        let wishes = [
            (Role::Manager, machine.kubernetes),
            (Role::Agent, machine.agent == Some(true)),
        ];
        let adds_service = wishes
            .iter()
            .any(|(role, is_wanted)| *is_wanted && !machine.identity(role).has_identity());
        if !adds_service || !operator.has_identity() {
            return Ok(None);
        }
        let created = tokens::create_for(&operator.operator(machine.timeout.0)?, "", Role::Master).await;
        created
            .map(Some)
            .context("cannot create a token for the new service; pass a master's token")
    }

    async fn open(&self, own: &IdentityDir, contacts: &Contacts, deadline: Instant) -> Result<Session> {
        match &self.token {
            Some(token) => Session::open(token.clone(), contacts, deadline).await,
            None => Session::resume(own, contacts, deadline).await,
        }
    }

    async fn into_directory(mut self, dir: Option<PathBuf>) -> Result<()> {
        let directory = dir
            .or_else(|| config_file::user_directory(|name| std::env::var(name).ok()))
            .context("HOME is not set; use --dir")?;
        let (directory, machine) = (IdentityDir::new(directory), &self.machine);
        let own = directory.bundle()?;
        let role = self
            .token
            .as_ref()
            .map(|it| &it.role)
            .or(own.as_ref().map(|it| &it.identity.role));
        let role = role.context("a token is needed; get one with `mesoraft tokens create`")?;
        let needless = [
            ("--hosts", !machine.hosts.is_empty() && *role != Role::Master),
            ("--ip", machine.ip.is_some() && !role.is_service()),
            ("--root", !machine.is_system()),
            ("--agent", machine.agent.is_some()),
            ("--kubernetes", machine.kubernetes),
            ("--spare", machine.spare),
            ("--relay", machine.relay),
        ];
        if let Some((flag, _)) = needless.iter().find(|it| it.1) {
            bail!("{flag} does not apply to the role {}", role.name());
        }
        tls::pki::check_hosts(&machine.hosts).context("--hosts")?;
        if let Some(own) = &own {
            self.contacts.known.clone_from(&own.masters);
            if self.contacts.given.is_empty() {
                self.contacts.given.clone_from(&own.gateways);
                self.contacts.lineage.clone_from(&own.lineage);
            }
        }
        let session = self
            .open(&directory, &self.contacts, deadline_after(machine.timeout.0)?)
            .await?;
        let (mut join, former) = (session.request(), own.as_ref().map(|it| &it.identity));
        if role.is_service() {
            let address = machine.ip.or(former.and_then(|it| it.address));
            join.address = Some(address.map_or_else(|| super::machine::detect_address(&session.trust.masters), Ok)?);
        }
        join.hosts = match former.filter(|_| machine.hosts.is_empty()) {
            Some(former) => Vec::from_iter(
                former
                    .hosts
                    .iter()
                    .filter(|it| it.parse().ok() != former.address)
                    .cloned(),
            ),
            None => machine.hosts.clone(),
        };
        session.enroll_into(role, &directory, join).await
    }
}

impl Command for Join {
    fn flags(&self) -> Result<Flags> {
        Ok(self.machine.flags(self.token.as_ref().map(|it| it.role.clone())))
    }

    fn expected_cluster(&self) -> Result<Trust> {
        self.machine.own_cluster()
    }

    async fn connect(&self, deadline: Instant) -> Result<Session> {
        let own = self
            .machine
            .any_identity()
            .unwrap_or_else(|| self.machine.identity(&Role::Agent));
        let mut contacts = self.contacts.clone();
        contacts.known.extend(self.machine.own_master()?);
        // A master may have the only copy of a restored cluster's writes. Once that is set aside, its token chooses the cluster.
        let is_chosen = !contacts.given.is_empty() || self.token.as_ref().is_some_and(|it| it.role == Role::Master);
        if !is_chosen || self.machine.service(Role::Master)?.has_data() {
            contacts.lineage = own.bundle()?.map(|it| it.lineage).unwrap_or_default();
        }
        self.open(&own, &contacts, deadline).await
    }

    fn bootstrap(&self, _: Source, _: Ipv4Addr) -> Result<()> {
        bail!("only `mesoraft init` bootstraps a cluster")
    }
}
