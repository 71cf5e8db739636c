//! `mesoraft join`.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use credentials::{ExposeSecret, SecretString};
use enrollment::{Call, Join, JoinToken, Role, SECOND};
use tokio::time::Instant;

use super::checks;
use super::machine::Machine;
use super::service::Service;
use crate::flags::config_file;
use crate::identity::joining::Session;
use crate::identity::renewal::BRIEF_TIMEOUT;
use crate::identity::{IdentityDir, now};
use crate::output::say;
use crate::private;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Token from `mesoraft init` or `mesoraft tokens create`
    #[arg(required_unless_present = "token_file", value_parser = |text: &str| Ok::<_, Infallible>(SecretString::from(text)))]
    token: Option<SecretString>,
    /// File with the token, which keeps it out of the process list
    #[arg(long = "token_file", value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Only write the identity into this directory, and configure no service [default for clients: ~/.config/mesoraft]
    #[arg(long = "dir", value_name = "DIR", conflicts_with_all = ["root", "kubernetes", "agent"])]
    dir: Option<PathBuf>,
    #[command(flatten)]
    machine: Machine,
}

pub(crate) fn main(args: Args) -> Result<ExitCode> {
    let text = match (&args.token_file, &args.token) {
        (Some(file), _) => user_file::read(file, user_file::Kind::FlagValue)
            .with_context(|| format!("--token_file={}", file.display()))?,
        (None, token) => token
            .as_ref()
            .map(|it| it.expose_secret().to_owned())
            .unwrap_or_default(),
    };
    let token = JoinToken::parse(&text).map_err(anyhow::Error::msg)?;
    crate::commands::run_command(async {
        match token.role.is_service() && args.dir.is_none() {
            true => join_machine(&args.machine, token).await,
            false => join_directory(args, token).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn join_directory(Args { dir, machine, .. }: Args, token: JoinToken) -> Result<()> {
    let directory = dir
        .or_else(|| config_file::user_directory(|name| std::env::var(name).ok()))
        .context("HOME is not set; use --dir")?;
    tls::pki::check_hosts(&machine.hosts).context("--hosts")?;
    let (session, mut join) = (Session::open(token, machine.timeout.0).await?, Join::default());
    join.address = session
        .token
        .role
        .is_service()
        .then(|| machine.address(&[], &session.trust.masters))
        .transpose()?;
    join.hosts = machine.hosts;
    session.enroll_into(&IdentityDir::new(directory), join).await
}

async fn join_machine(machine: &Machine, token: JoinToken) -> Result<()> {
    checks::permission(machine)?;
    let session = Session::open(token, machine.timeout.0).await?;
    checks::ownership(machine, Some(&session))?;
    let services = machine.services(&session.token.role)?;
    let address = machine.address(&services, &session.trust.masters)?;
    checks::fitness(machine, &services, address)?;
    let _lock = machine.lock()?;
    install(machine, &session, address).await
}

/// The further names under which a master is reached.
pub(super) fn hosts(master: &Service<'_>) -> Result<Vec<String>> {
    let own_entry = format!("{}=", master.settings.get("node_id").unwrap_or("1"));
    let initial = master
        .settings
        .get("initial_cluster")
        .and_then(|it| it.split(',').find_map(|it| it.trim().strip_prefix(&own_entry)));
    let raft = master
        .settings
        .get("raft_advertise")
        .or(initial)
        .map(seams::address::host);
    let hosts = Vec::from_iter(
        master
            .settings
            .get("hostname")
            .into_iter()
            .chain(raft)
            .map(str::to_owned)
            .chain(master.machine.hosts.clone()),
    );
    tls::pki::check_hosts(&hosts)?;
    Ok(hosts)
}

/// Gets the identities of a checked and locked machine, and brings up its services.
pub(super) async fn install(machine: &Machine, session: &Session, address: Ipv4Addr) -> Result<()> {
    let (services, mut join) = (machine.services(&session.token.role)?, Join::default());
    services
        .iter()
        .try_for_each(|it| it.create_directory(it.identity.path()))?;
    let mut holders = Vec::from_iter(services.iter().map(|it| (it.role.clone(), it.identity.clone())));
    join.address = Some(address);
    if let Some(master) = services.iter().find(|it| it.role == Role::Master) {
        join.hosts = hosts(master)?;
        join.node_id = master
            .has_data()
            .then_some(master.settings.parsed("node_id")?.unwrap_or(1));
        let operator = machine.identity(&Role::Operator);
        private::create_directory(operator.path())?;
        holders.push((Role::Operator, operator));
    }
    let admission = session
        .enroll(join, &holders, async |role| retire(machine, role).await)
        .await?;
    for ((role, directory), bundle) in holders.iter().zip(&admission.bundles) {
        match role.is_service() {
            true => machine.service(role.clone())?.configure(address, bundle, &admission)?,
            false => directory.install(bundle)?,
        }
    }
    for service in machine.services(&session.token.role)? {
        service.start().await?;
        await_readiness(&service, address, session.deadline).await?;
    }
    let operator = machine.identity(&Role::Operator);
    if operator.has_identity() && !machine.is_system() {
        say(&format!(
            "commands need MESORAFT_CONFIG={}",
            operator.file("config.toml").display()
        ));
    }
    Ok(())
}

/// A removed member returns with a new node id, which needs an empty directory.
async fn retire(machine: &Machine, role: &Role) -> Result<()> {
    let master = machine.service(Role::Master)?;
    if *role == Role::Master && master.has_data() {
        master.stop().await?;
        let kept = master.data_dir().with_extension(format!("removed-{}", now() / SECOND));
        std::fs::rename(master.data_dir(), &kept)
            .with_context(|| format!("cannot move {}", master.data_dir().display()))?;
        say(&format!(
            "this master is no longer a member; its old data is now in {}",
            kept.display()
        ));
    }
    Ok(())
}

async fn await_readiness(service: &Service<'_>, address: Ipv4Addr, deadline: Instant) -> Result<()> {
    let (masters, port) = (service.identity.operator(BRIEF_TIMEOUT)?, service.advertised_port()?);
    let own = format!("{address}:{port}");
    let votes = ["learner", "spare"]
        .iter()
        .all(|flag| matches!(service.settings.get(flag), None | Some("false")));
    let probe = async || {
        masters.get_from(&own, "/health").await?;
        if service.role == Role::Agent {
            ensure!(
                masters.enrollment::<bool>(&Call::IsAdmitted(port)).await??,
                "it has not registered"
            );
        } else if service.role == Role::Master && votes {
            service.identity.refresh(None, BRIEF_TIMEOUT).await?;
            let is_voter = service
                .identity
                .bundle()?
                .is_some_and(|it| it.identity.node_id.is_some_and(|id| it.voters.contains_key(&id)));
            ensure!(is_voter, "it is not a voter yet");
        }
        Ok(())
    };
    service.wait(deadline, probe).await?;
    say(&format!("{} is ready at {own}", service.unit()));
    Ok(())
}
