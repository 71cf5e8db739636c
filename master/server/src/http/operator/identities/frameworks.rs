//! What is special about a framework's identity: its permissions can change, and its certificate is for its driver.

use std::net::{IpAddr, Ipv4Addr};

use authorization::parse_grant;
use enrollment::{Arrival, Change, Denial, FrameworkUpdate, Identity, Record, Role, Token, ZNODE};
use master_core::allocator::framework_roles;
use master_core::version::TENANTS;
use seams::address::{driver_address, driver_name};
use serde_json::json;
use user_text::printable;

use super::Handler;
use crate::http::shared::proxy;
use crate::security::identities::mistakes::covers;
use crate::security::identities::{Failure, address_of, commit, known_agents};

const NAME_CHARS_MAX: usize = 100;
/// Of one principal. Each launch is compared with all of them.
const PRIVILEGES_MAX: usize = 1000;

fn invalid(text: String) -> Failure {
    Denial::Invalid(text).into()
}

impl Handler<'_> {
    pub(super) async fn update_framework(&self, update: FrameworkUpdate) -> Result<(), Failure> {
        self.caller.audit.describe_change("UPDATE_IDENTITY", || json!(update));
        let (directory, principal) = (self.directory(), update.principal);
        let (roles, users) = directory.framework_or_token(&principal, self.now()).ok_or_else(|| {
            invalid(format!(
                "no framework's identity or token has the principal {principal}"
            ))
        })?;
        let mut changes = Vec::new();
        if let Some(new) = &update.roles {
            self.check_roles_in_use(&principal, roles, new)?;
        }
        if update.roles.is_some() || update.users.is_some() {
            let role = Role::Framework {
                roles: update.roles.unwrap_or_else(|| roles.to_vec()),
                users: update.users.unwrap_or_else(|| users.to_vec()),
            };
            changes.push(Change::SetRole(principal.clone(), role));
        }
        changes.extend(update.executor_tokens.map(|are_required| {
            let exemption = Record::Exemption(principal.clone());
            match are_required {
                true => Change::Withdraw(vec![exemption]),
                false => Change::Concede(exemption),
            }
        }));
        changes.extend(self.change_privileges(&principal, &update.grant, &update.withdraw)?);
        if let Some(id) = update.adopt {
            if self
                .context
                .published
                .load()
                .registry
                .framework(&id.as_str().into())
                .is_none()
            {
                return Err(invalid(format!(
                    "no framework has the id {id}; see `mesoraft frameworks list`"
                )));
            }
            changes.push(Change::Concede(Record::Handover(id, principal)));
        }
        for change in changes {
            commit(self.context, change).await?;
        }
        Ok(())
    }

    fn change_privileges(&self, principal: &str, added: &[String], removed: &[String]) -> Result<Vec<Change>, Failure> {
        let published = self.context.published.load();
        let (directory, tree) = (published.registry.enrollment(), published.registry.zookeeper());
        let parsed = |text: &String| {
            self.require(TENANTS, "a grant")?;
            let privilege = parse_grant(text).map_err(|error| invalid(format!("'{text}': {error}")))?;
            match privilege.strip_prefix(ZNODE) {
                Some(path) if tree.top_of(path) != Some(path) => {
                    Err(invalid(format!("{path} is not a top-level znode")))
                }
                _ => Ok(privilege),
            }
        };
        let record = |privilege| Record::Privilege(principal.to_owned(), privilege);
        let mut changes = Vec::new();
        for privilege in removed.iter().map(parsed) {
            let privilege = privilege?;
            let owner = privilege.strip_prefix(ZNODE).and_then(|path| tree.owner(path));
            if owner == Some(principal) {
                // Its withdrawal ends the ownership too.
                changes.push(Change::Concede(record(privilege.clone())));
            } else if !directory.privileges_of(principal).any(|it| it == privilege) {
                return Err(invalid(format!(
                    "{principal} has no grant {privilege}; see `mesoraft identities list`"
                )));
            }
            changes.push(Change::Withdraw(vec![record(privilege)]));
        }
        let added = added.iter().map(parsed).collect::<Result<Vec<_>, _>>()?;
        if directory.privileges_of(principal).count() + added.len() > PRIVILEGES_MAX + removed.len() {
            return Err(invalid(format!("an identity can have at most {PRIVILEGES_MAX} grants")));
        }
        changes.extend(added.into_iter().map(record).map(Change::Concede));
        Ok(changes)
    }

    /// Errors: a framework would be rejected after the next failover, and then lose its tasks.
    fn check_roles_in_use(&self, principal: &str, present: &[String], new: &[String]) -> Result<(), Failure> {
        let published = self.context.published.load();
        for framework in published.registry.frameworks() {
            let mut roles = framework_roles(&framework.info).into_iter();
            if framework.info.principal() == principal
                && let Some(role) = roles.find(|role| covers(present, role) && !covers(new, role))
            {
                return Err(invalid(format!(
                    "framework {} uses the role {role}; restart it without that role first",
                    printable(&framework.info.name, NAME_CHARS_MAX)
                )));
            }
        }
        Ok(())
    }

    /// The hosts in the certificate of a new client.
    pub(super) fn hosts_of_client(&self, token: &Token) -> Vec<String> {
        match token.role {
            Role::Framework { .. } if token.addresses.is_empty() => self.hosts_of_driver(),
            _ => token.addresses.iter().map(Ipv4Addr::to_string).collect(),
        }
    }

    /// For the host that the request comes from. Other programs do not know the name of a driver, and would accept the address
    /// on any port. So that is left out where they could expect a master or an agent.
    fn hosts_of_driver(&self) -> Vec<String> {
        let published = self.context.published.load();
        let registry = &published.registry;
        let IpAddr::V4(source) = self.request.peer.ip() else {
            return Vec::new();
        };
        if proxy::is_forwarded(self.request) {
            return Vec::new();
        }
        let (address, mut identities) = (source.to_string(), registry.enrollment().identities());
        let is_shared = source.is_loopback()
            || self.context.service.members.has_ip(source)
            || identities.any(|it| it.role.is_service() && (it.address == Some(source) || it.hosts.contains(&address)))
            || known_agents(registry).any(|it| address_of(it) == Some(source));
        let own = (!is_shared).then_some(address);
        own.into_iter().chain([driver_name(source)]).collect()
    }

    /// A repeated join gives a framework the hosts of a new identity. Without a token, addresses from an earlier one stay.
    pub(super) async fn move_framework(&self, held: &Identity, token: Option<&Token>) -> Result<(), Failure> {
        let token = token.filter(|it| matches!(it.role, Role::Framework { .. }));
        let follows_host = held.hosts.is_empty() || held.hosts.iter().any(|it| driver_address(it).is_some());
        let mut moved = held.clone();
        moved.hosts = match token {
            Some(token) => self.hosts_of_client(token),
            None if follows_host => self.hosts_of_driver(),
            None => return Ok(()),
        };
        if moved.hosts.is_empty() || moved.hosts == held.hosts {
            return Ok(());
        }
        self.caller.audit.describe_change(
            "MOVE_IDENTITY",
            || json!({"principals": [moved.principal], "hosts": moved.hosts}),
        );
        let mut arrival = Arrival::default();
        (arrival.identities, arrival.machine) = (vec![moved], held.id.clone());
        commit(self.context, Change::Move(arrival)).await.map(drop)
    }
}
