//! `mesoraft join --relay --lend`: the framework's identity that a relay holds for its machine's schedulers.

use std::time::Duration;

use anyhow::Result;
use client::Operator;
use enrollment::{Call, FrameworkUpdate, Identity, Role};

use super::machine::Machine;
use super::removal::remove_directory;
use super::service::Service;
use crate::commands::tokens;
use crate::identity::IdentityDir;
use crate::identity::joining::{Contacts, Session, deadline_after};
use crate::output::say;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(super) struct Lending {
    /// With --relay: create an identity for this framework, and lend it to the processes on this machine that present
    /// no credential, except tasks. An empty name ends that
    #[arg(long = "lend", value_name = "NAME", requires = "relay")]
    lend: Option<String>,
    /// Mesos roles of that framework [default: those that it has, or *]
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',', requires = "lend")]
    roles: Option<Vec<String>>,
    /// Users as which it runs tasks [default: those that it has, or nobody]
    #[arg(long = "users", value_name = "USERS", value_delimiter = ',', requires = "lend")]
    users: Option<Vec<String>>,
    /// Whether its executors have to send their tokens, which v0 executors cannot [default: as before, or true]
    #[arg(long = "executor_tokens", value_name = "BOOL", requires = "lend")]
    executor_tokens: Option<bool>,
}

impl Lending {
    /// For a machine whose relay serves. Restarts that only if the identity changes.
    pub(super) async fn converge(&self, machine: &Machine) -> Result<()> {
        let Some(name) = &self.lend else { return Ok(()) };
        let (mut master, deadline) = (machine.service(Role::Master)?, deadline_after(machine.timeout.0)?);
        let masters = machine.identity(&Role::Operator).operator(CALL_TIMEOUT)?;
        let mut live: Vec<Identity> = masters.enrollment(&Call::Identities).await??;
        live.retain(|it| it.is_live() && it.principal == *name);
        let held = master.lent().bundle()?.map(|it| it.identity.id);
        let is_held = live.iter().any(|it| Some(&it.id) == held.as_ref());

        if name.is_empty() {
            master.revoke_lent(&masters).await?;
            master.forget_lent()?;
        } else {
            let role = self.settle_role(&masters, name, live.first()).await?;
            // Before the former identity ends, because the masters may reject the name or the roles.
            let token = match is_held {
                true => None,
                false => Some(tokens::create_for(&masters, name, role.clone()).await?),
            };
            self.settle_exemption(&masters, name).await?;
            if let Some(token) = token {
                if held.is_some() {
                    master.revoke_lent(&masters).await?;
                    master.forget_lent()?;
                }
                let contacts = Contacts {
                    known: masters.finder().known(),
                    ..Contacts::default()
                };
                let session = Session::open(token, &contacts, deadline).await?;
                master.create_directory(master.lent().path())?;
                session.enroll_into(&role, &master.lent(), session.request()).await?;
            }
            let file = master.lent().file("credential");
            master.settings.set("relay_credential", file.display());
            master.save()?;
        }
        master.start().await?;
        master.await_readiness(machine.address(&[])?, deadline).await?;
        say(&match name.as_str() {
            "" => "the relay lends no identity".to_owned(),
            name => format!("every process on this machine can act as the framework {name}, except tasks"),
        });
        Ok(())
    }

    /// `present` is an identity of the same principal, here or on another relay.
    async fn settle_role(&self, masters: &Operator, name: &str, present: Option<&Identity>) -> Result<Role> {
        let (roles, users) = (
            self.roles.clone().map(tokens::sorted),
            self.users.clone().map(tokens::sorted),
        );
        let Some(Role::Framework {
            roles: had_roles,
            users: had_users,
        }) = present.map(|it| &it.role)
        else {
            return Ok(tokens::framework(roles, users));
        };
        let mut update = FrameworkUpdate::default();
        name.clone_into(&mut update.principal);
        update.roles = roles.clone().filter(|it| it != had_roles);
        update.users = users.clone().filter(|it| it != had_users);
        if update.roles.is_some() || update.users.is_some() {
            masters.enrollment::<()>(&Call::Update(update)).await??;
        }
        Ok(Role::Framework {
            roles: roles.unwrap_or_else(|| had_roles.clone()),
            users: users.unwrap_or_else(|| had_users.clone()),
        })
    }

    async fn settle_exemption(&self, masters: &Operator, name: &str) -> Result<()> {
        if self.executor_tokens.is_some() {
            let mut update = FrameworkUpdate::default();
            (update.principal, update.executor_tokens) = (name.to_owned(), self.executor_tokens);
            masters.enrollment::<()>(&Call::Update(update)).await??;
        }
        Ok(())
    }
}

impl Service<'_> {
    /// It is inside the master's identity, where the service may write to renew it.
    pub(super) fn lent(&self) -> IdentityDir {
        IdentityDir::new(self.identity.file("lent"))
    }

    /// Nothing would renew it any more, and every rotation would wait for it. The principal's other identities stay.
    pub(super) async fn revoke_lent(&self, masters: &Operator) -> Result<()> {
        let Some(own) = self.lent().bundle()?.map(|it| it.identity) else {
            return Ok(());
        };
        let identities: Vec<Identity> = masters.enrollment(&Call::Identities).await??;
        if identities.iter().any(|it| it.id == own.id && it.is_live()) {
            masters.enrollment::<Vec<String>>(&Call::Revoke(vec![own.id])).await??;
            say(&format!("revoked this relay's identity of {}", own.principal));
        }
        Ok(())
    }

    /// The setting goes first, because the master does not start without the file that it names.
    pub(super) fn forget_lent(&mut self) -> Result<()> {
        self.settings.unset("relay_credential");
        self.save()?;
        let lent = self.lent();
        // The running master may be renewing it.
        let _lock = lent.path().exists().then(|| lent.lock()).transpose()?;
        remove_directory(lent.path())
    }
}
