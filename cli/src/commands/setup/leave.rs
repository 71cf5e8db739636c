//! `mesoraft leave`: takes a machine out of its cluster.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use enrollment::{Call, Inspection, Role, State};
use replicated_log::{Admin, Members};
use tokio::time::{Instant, sleep};

use super::checks;
use super::machine::Machine;
use super::removal::remove_directory;
use super::service::Service;
use crate::duration::MesosDuration;
use crate::identity::joining::{Contacts, Session, deadline_after};
use crate::identity::renewal::BRIEF_TIMEOUT;
use crate::output::{complain, say};
use crate::question;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A cluster that does not respond for so long needs the operator.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Take only the agent off a master's machine
    #[arg(long = "agent_only")]
    agent_only: bool,
    /// Also delete the work directories, and the volumes on every disk. Backups and their keys stay
    #[arg(long = "delete_data")]
    delete_data: bool,
    /// Do not contact the cluster, which counts on this machine until `mesoraft retire`. For its last master, if it no longer
    /// exists, or to leave although that costs a quorum
    #[arg(long = "force")]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes")]
    yes: bool,
    /// The --root of `init` or `join`
    #[arg(long = "root", value_name = "DIR", default_value = "/", value_parser = |text: &str| std::path::absolute(text))]
    root: PathBuf,
    /// How long to wait for the drain
    #[arg(long = "timeout", value_name = "DURATION", default_value = "15mins")]
    timeout: MesosDuration,
}

pub(crate) fn main(args: Args) -> Result<ExitCode> {
    crate::commands::run_command(args.run()).map(|()| ExitCode::SUCCESS)
}

impl Args {
    async fn run(&self) -> Result<()> {
        let mut machine = Machine::at(self.root.clone());
        machine.timeout = self.timeout;
        let machine = &machine;
        checks::permission(machine)?;
        // The master's identity goes last, because a repetition needs it.
        let roles = [Role::Agent, Role::Manager, Role::Master];
        let roles = if self.agent_only { &roles[..1] } else { &roles };
        let services = roles
            .iter()
            .map(|it| machine.service(it.clone()))
            .collect::<Result<Vec<_>>>()?;
        let mut installed = Vec::new();
        for service in &services {
            if !service.is_installed()? {
                continue;
            }
            ensure!(
                self.force || service.identity.has_identity(),
                "the {} has no identity, so its cluster cannot be told; remove it there, and add --force",
                service.role.name()
            );
            installed.push(service.role.clone());
        }
        crate::commands::departure::warn_locally(&machine.service(Role::Agent)?.work_dir());
        let data = if self.delete_data { "deleted" } else { "kept" };
        ensure!(
            self.yes
                || question::is_agreed(&format!(
                    "Leave the cluster? This machine's tasks end, and its data is {data}."
                )),
            "nothing was changed"
        );
        let _lock = machine.lock()?;
        if !self.force && !installed.is_empty() {
            depart(machine, &installed).await?;
        }
        if !self.agent_only {
            remove_directory(machine.identity(&Role::Operator).path())?;
        }
        for role in &installed {
            machine.service(role.clone())?.uninstall().await?;
        }
        if self.delete_data {
            self.delete(machine, &services)?;
        }
        say(if self.agent_only {
            "this machine has no agent"
        } else {
            "this machine belongs to no cluster"
        });
        if installed.contains(&Role::Master) {
            complain("warning: a master's disk holds the cluster's keys; erase it before you give it away");
        }
        Ok(())
    }

    fn delete(&self, machine: &Machine, services: &[Service<'_>]) -> Result<()> {
        let master = machine.service(Role::Master)?;
        for service in services {
            let directory = service.work_dir();
            ensure!(
                !(self.agent_only && master.work_dir().starts_with(&directory)),
                "{} is kept, because the master's data is in it",
                directory.display()
            );
            service.delete_data()?;
        }
        say("backups, logs, containerd's images and the host paths of tasks are kept");
        Ok(())
    }
}

impl Service<'_> {
    /// Whether anything ties it to a cluster.
    fn is_installed(&self) -> Result<bool> {
        let has_left = self.data().owner()?.is_some_and(|it| it.has_left);
        Ok(self.identity.path().exists() || self.has_cluster() || (self.has_data() && !has_left))
    }
}

/// The cluster's side. Each step is skipped once it is done.
async fn depart(machine: &Machine, roles: &[Role]) -> Result<()> {
    let own = machine
        .any_identity()
        .context("this machine has no identity; add --force")?;
    let connected = Session::resume(
        &own,
        &Contacts::default(),
        deadline_after(CONNECT_TIMEOUT.min(machine.timeout.0))?,
    )
    .await;
    let mut session = connected.context("the cluster has no leader; if it no longer exists, add --force")?;
    session.deadline = deadline_after(machine.timeout.0)?;
    let (agent, master) = (machine.service(Role::Agent)?, machine.service(Role::Master)?);
    let [has_agent, has_master] = are_live(&session, [&agent, &master]).await?;
    let mut member = None;
    if has_master && roles.contains(&Role::Master) {
        // Not root's identity, which may have been revoked.
        master.identity.refresh(None, BRIEF_TIMEOUT).await?;
        let (admin, node_id) = (
            master.identity.admin()?,
            master.identity.require_bundle()?.identity.node_id,
        );
        let node_id = node_id.context("the master has no node id")?;
        check_quorum(&session, &master, &admin.members().await?, node_id).await?;
        member = Some((admin, node_id));
    }
    if has_agent {
        end_identity(&session, &agent).await?;
    }
    if let Some((admin, node_id)) = member {
        // Again, because the drain has taken time.
        check_quorum(&session, &master, &admin.members().await?, node_id).await?;
        let operator = machine.identity(&Role::Operator);
        // Root's identity may have been revoked, which must not keep the machine from leaving.
        if master.lent().has_identity()
            && let Err(error) = async { master.revoke_lent(&operator.operator(CONNECT_TIMEOUT)?).await }.await
        {
            complain(&format!(
                "warning: cannot revoke the identity that the relay lends ({error:#}); use `mesoraft identities revoke`"
            ));
        }
        remove_member(&admin, node_id).await?;
    }
    if roles.contains(&Role::Master) {
        end_identity(&session, &master).await?;
    }
    Ok(())
}

/// Errors: also, the identities are copies, whose end would take the original out.
async fn are_live<const N: usize>(session: &Session, services: [&Service<'_>; N]) -> Result<[bool; N]> {
    let mut live = [false; N];
    for (service, is_live) in services.into_iter().zip(&mut live) {
        if !service.identity.has_identity() {
            continue;
        }
        let (mut join, claim, can_listen) = (session.request(), service.claim()?, service.can_listen()?);
        // Without its address, it has to show that the original is absent.
        join.address = service.advertised_ip()?.filter(|_| can_listen);
        join.claims.push(claim);
        let inspection: Inspection = session.call(&Call::Inspect(join)).await??;
        match inspection.standings.first().map(|it| &it.state) {
            Some(State::Copy) => {
                bail!("this machine is a clone of one that is running; add --force, which leaves that one alone")
            }
            state => *is_live = state == Some(&State::Live),
        }
    }
    Ok(live)
}

/// Errors: the other voters would have no working quorum.
async fn check_quorum(session: &Session, master: &Service<'_>, members: &Members, node_id: u64) -> Result<()> {
    ensure!(
        members.members.iter().any(|it| it.votes && it.node_id != node_id),
        "nothing was changed, because this is the last master; join another first, or add --force to end the cluster"
    );
    // For a member, the leader only checks.
    if members.get(node_id).is_some() {
        session
            .call::<Option<String>>(&Call::Leave(master.claim()?, false))
            .await??;
    }
    Ok(())
}

async fn remove_member(admin: &Admin, node_id: u64) -> Result<()> {
    let members = admin.members().await?;
    if members.get(node_id).is_none() {
        return Ok(());
    }
    if members.leader == node_id {
        admin.transfer_leadership(None).await?;
    }
    admin.remove(node_id).await?;
    say(&format!("node {node_id} is no longer a member"));
    Ok(())
}

/// An agent that runs is drained first.
async fn end_identity(session: &Session, service: &Service<'_>) -> Result<()> {
    let (call, mut reported) = (
        Call::Leave(service.claim()?, service.is_running()? && service.can_listen()?),
        String::new(),
    );
    while let Some(progress) = session.call::<Option<String>>(&call).await?? {
        ensure!(
            Instant::now() < session.deadline,
            "{progress}; repeat this command to continue"
        );
        if progress != reported {
            complain(&format!("waiting: {progress}"));
            reported = progress;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
