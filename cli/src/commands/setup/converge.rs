//! Takes the steps that `plan` has decided on.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::{Encoding, MasterList, Operator, OperatorError};
use enrollment::{Call, Denial, Role, Trust};
use tokio::time::Instant;

use super::machine::Machine;
use super::plan::{self, Cluster, Flags, Plan, Source, Step};
use super::service::Service;
use super::{checks, survey};
use crate::identity::joining::{Session, deadline_after};
use crate::identity::renewal::BRIEF_TIMEOUT;
use crate::output::{complain, say};
use crate::{private, tls_flags};

/// After which a cluster is taken to need this machine's master.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);

/// What differs between `init` and `join`.
pub(super) trait Command {
    fn flags(&self) -> Result<Flags>;

    /// The cluster that the machine is to belong to, as far as that is known without asking it.
    fn expected_cluster(&self) -> Result<Trust>;

    async fn connect(&self, deadline: Instant) -> Result<Session>;

    fn bootstrap(&self, source: Source, address: Ipv4Addr) -> Result<()>;
}

struct Run<'a, C> {
    command: &'a C,
    machine: &'a Machine,
    address: Ipv4Addr,
    lock: Option<File>,
}

/// Returns once all services of the machine serve. The result keeps other commands out.
pub(super) async fn converge(command: &impl Command, machine: &Machine) -> Result<Option<File>> {
    checks::permission(machine)?;
    let (flags, deadline) = (command.flags()?, deadline_after(machine.timeout.0)?);
    let mut session = match flags.init.is_none() && !machine.identity(&Role::Master).has_identity() {
        true => Some(command.connect(deadline).await?),
        false => None,
    };
    let address = machine.address(session.as_ref().map_or(&[], |it| &it.trust.masters))?;
    let mut run = Run {
        command,
        machine,
        address,
        lock: None,
    };
    if session.is_none() {
        let locals = survey::read(machine, address, &command.expected_cluster()?)?;
        let plan = plan::decide(&flags, &locals, &Cluster::Unreached).map_err(anyhow::Error::msg)?;
        if !plan.bootstraps() && locals[0].is_enrolled {
            session = match command.connect(Instant::now() + FIRST_ATTEMPT).await {
                Err(error) if error.chain().any(|it| it.is::<OperatorError>()) => None,
                connected => Some(connected?),
            };
        }
        if session.is_none() {
            run.execute(&plan, None).await?;
        }
    }
    let mut session = match session {
        Some(session) => session,
        None => command.connect(deadline).await?,
    };
    session.deadline = deadline;
    let mut locals = survey::read(machine, address, &session.trust)?;
    let cluster = survey::consult(machine, address, &session, &mut locals).await?;
    let plan = plan::decide(&command.flags()?, &locals, &cluster).map_err(anyhow::Error::msg)?;
    run.execute(&plan, Some(&session)).await?;
    let master = machine.service(Role::Master)?;
    if master.is_relay() && master.identity.has_identity() {
        master.describe_relay(address)?;
    }
    let operator = machine.identity(&Role::Operator);
    if operator.has_identity() && !machine.is_system() {
        say(&format!(
            "commands need MESORAFT_CONFIG={}",
            operator.file("config.toml").display()
        ));
    }
    Ok(run.lock)
}

impl<C: Command> Run<'_, C> {
    async fn execute(&mut self, plan: &Plan, session: Option<&Session>) -> Result<()> {
        let (machine, session) = (self.machine, || session.context("the cluster has not been reached"));
        if self.lock.is_none() {
            checks::fitness(machine, &plan.roles, self.address)?;
            self.lock = Some(machine.lock()?);
        }
        let mut interrupted = Vec::new();
        for step in &plan.steps {
            match step {
                Step::Bootstrap(source) => self.command.bootstrap(*source, self.address)?,
                Step::Stop(role) => {
                    let service = machine.service(role.clone())?;
                    if service.is_running()? && service.can_listen()? {
                        interrupted.push(role.clone());
                    }
                    service.stop().await?;
                }
                Step::Start(role) => machine.service(role.clone())?.start().await?,
                Step::Readdress(role) => {
                    let mut service = machine.service(role.clone())?;
                    service.readdress(self.address)?;
                    service.save()?;
                }
                Step::DiscardIdentity(role) => machine.service(role.clone())?.discard_identity()?,
                Step::SetDataAside(role) => machine.service(role.clone())?.set_data_aside()?,
                Step::Enroll => {
                    if let Err(error) = self.enroll(&plan.roles, session()?).await {
                        self.resume(&interrupted).await;
                        return Err(error);
                    }
                }
                Step::ForgetAgentId => machine.service(Role::Agent)?.clean_up().await?,
                Step::UninstallAgent => machine.service(Role::Agent)?.uninstall().await?,
                Step::Serve(role) => {
                    let service = machine.service(role.clone())?;
                    service.start().await?;
                    service.await_readiness(self.address, session()?.deadline).await?;
                }
            }
        }
        Ok(())
    }

    /// A move that the masters have rejected must not leave a service stopped.
    async fn resume(&self, roles: &[Role]) {
        for role in roles.iter().filter(|it| self.machine.identity(it).has_identity()) {
            if let Err(error) = async { self.machine.service(role.clone())?.start().await }.await {
                complain(&format!("warning: {error:#}"));
            }
        }
    }

    async fn enroll(&self, roles: &[Role], session: &Session) -> Result<()> {
        let machine = self.machine;
        let holders = Vec::from_iter(roles.iter().map(|it| (it.clone(), machine.identity(it))));
        for (role, directory) in &holders {
            match role.is_service() {
                true => machine.service(role.clone())?.create_directory(directory.path())?,
                false => private::create_directory(directory.path())?,
            }
        }
        let (join, claim) = (survey::request(machine, self.address, session)?, |role: &Role| {
            machine.service(role.clone())?.claim()
        });
        let admission = session.enroll(join, &holders, claim).await?;
        for ((role, directory), bundle) in holders.iter().zip(&admission.bundles) {
            match role.is_service() {
                true => machine
                    .service(role.clone())?
                    .configure(self.address, bundle, &admission)?,
                false => directory.install(bundle)?,
            }
        }
        Ok(())
    }
}

impl Service<'_> {
    fn discard_identity(&mut self) -> Result<()> {
        // On a clone, that is the original's.
        if let Some(lent) = self.lent().bundle()? {
            self.forget_lent()?;
            say(&format!(
                "this machine no longer holds the identity {} of {}; `mesoraft join --relay --lend` gives it another",
                lent.identity.id, lent.identity.principal
            ));
        }
        self.identity.discard()
    }

    pub(super) async fn await_readiness(&self, address: Ipv4Addr, deadline: Instant) -> Result<()> {
        let (masters, port) = (self.identity.operator(BRIEF_TIMEOUT)?, self.advertised_port()?);
        // Behind NAT, a machine may not reach the address in its certificate. Nothing secret is sent.
        let local = SocketAddrV4::new(self.listen_ip()?, self.port()?).to_string();
        let seams = tls_flags::unverified()?;
        let own = Operator::new(&local.parse::<MasterList>()?, Encoding::Json, seams).with_limit(BRIEF_TIMEOUT);
        let probe = async || {
            own.get_from(&local, "/health").await?;
            match self.role {
                Role::Agent => {
                    let is_admitted = masters.enrollment::<bool>(&Call::IsAdmitted(port)).await??;
                    ensure!(is_admitted, "it has not registered");
                    Ok(())
                }
                Role::Master => self.check_membership().await,
                _ => Ok(()),
            }
        };
        self.wait(deadline, probe).await?;
        say(&format!("{} is ready at {address}:{port}", self.unit()));
        Ok(())
    }

    /// A voter that a spare has replaced serves as a spare.
    async fn check_membership(&self) -> Result<()> {
        let operator = self.machine.identity(&Role::Operator);
        for directory in [&self.identity, &operator] {
            directory.refresh(None, BRIEF_TIMEOUT).await?;
        }
        let bundle = self.identity.require_bundle()?;
        let node_id = bundle.identity.node_id.ok_or(Denial::UnknownIdentity)?;
        if bundle.voters.contains_key(&node_id) {
            return Ok(());
        }
        let admin = operator.admin()?;
        let (members, spares) = admin.members_and_spares().await?;
        let member = members
            .get(node_id)
            .filter(|it| it.answers != Some(false) && it.lag.is_some())
            .context("it is not a member yet")?;
        if spares.contains(&node_id) || (self.is_set("learner") && !self.is_set("spare")) {
            return Ok(());
        }
        match admin.notices(&member.address).await {
            Ok(notices) if !notices.is_empty() => bail!("it is still a learner: {}", notices.join("; ")),
            // Behind NAT, a machine may not reach its own address.
            _ => bail!("it is still a learner; if that lasts, `mesoraft members promote {node_id}` says why"),
        }
    }
}
