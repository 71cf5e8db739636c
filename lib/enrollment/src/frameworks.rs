//! Changes of what a framework's principal may do. Since cluster version 18.

use serde::{Deserialize, Serialize};

use crate::change::{with_identity, with_token};
use crate::{Denial, Directory, Record, Role};

/// With the value `false` in a `FrameworkInfo`, it tells agents that the executors may not send their tokens.
pub const EXECUTOR_TOKENS_LABEL: &str = "mesoraft.executor_tokens";

/// The masters append it to the `FrameworkInfo` that agents get, with the value [`RESTRICTED`] or `trusted`. Agents then keep
/// the framework's tasks apart from those of others.
pub const ISOLATION_LABEL: &str = "mesoraft.isolation";
/// The framework may not run tasks as root.
pub const RESTRICTED: &str = "restricted";

/// In a privilege, it precedes the path of a tree in the ZooKeeper store.
pub const ZNODE: &str = "znode:";

/// The request of `mesoraft identities update`. What is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FrameworkUpdate {
    /// Of the identities to change.
    pub principal: String,
    /// Mesos roles.
    pub roles: Option<Vec<String>>,
    /// Unix users.
    pub users: Option<Vec<String>>,
    /// Whether its executors have to send their tokens.
    pub executor_tokens: Option<bool>,
    /// The id of a framework of another principal, as which it may subscribe.
    pub adopt: Option<String>,
    /// Privileges to add.
    pub grant: Vec<String>,
    /// Privileges to take away.
    pub withdraw: Vec<String>,
}

impl Directory {
    /// The roles and the users of a principal that has a live identity of a framework.
    pub fn framework(&self, principal: &str) -> Option<(&[String], &[String])> {
        let id = &self.of_principal(principal).find(|it| it.is_live())?.id;
        permissions_of(&self.identity(id)?.role)
    }

    /// Like [`Self::framework`], but also for a principal that has only a token so far.
    pub fn framework_or_token(&self, principal: &str, now: u64) -> Option<(&[String], &[String])> {
        let usable = self
            .tokens()
            .filter(|it| it.principal == principal && self.usable_token(&it.digest, now).is_ok());
        self.framework(principal)
            .or_else(|| permissions_of(&usable.max_by_key(|it| it.created_at)?.role))
    }

    /// Whether the executors of this principal's frameworks need no tokens.
    pub fn is_exempt(&self, principal: &str) -> bool {
        self.exemptions.contains(principal)
    }

    /// What this principal has been granted.
    pub fn privileges_of<'a>(&'a self, principal: &'a str) -> impl Iterator<Item = &'a str> {
        let entries = self.privileges.range((principal.to_owned(), String::new())..);
        entries
            .take_while(move |(name, _)| name == principal)
            .map(|(_, privilege)| privilege.as_str())
    }

    /// The same for all principals.
    pub fn privileges(&self) -> impl Iterator<Item = &(String, String)> {
        self.privileges.iter()
    }

    /// The principal to which an operator has handed over this framework.
    pub fn adopter_of(&self, framework_id: &str) -> Option<&str> {
        self.handovers.get(framework_id).map(String::as_str)
    }

    /// The exemptions, privileges and handovers whose principal is no longer a framework's, and the handovers that are not `is_pending`.
    pub fn stale_concessions(&self, now: u64, is_pending: impl Fn(&str, &str) -> bool) -> Vec<Record> {
        let has_ended = |principal: &str| self.framework_or_token(principal, now).is_none();
        let is_stale = |record: &Record| match record {
            Record::Exemption(principal) | Record::Privilege(principal, _) => has_ended(principal),
            Record::Handover(framework_id, principal) => has_ended(principal) || !is_pending(framework_id, principal),
            _ => false,
        };
        self.concessions().filter(is_stale).collect()
    }

    pub(crate) fn concessions(&self) -> impl Iterator<Item = Record> {
        let handovers = self.handovers.iter();
        let handovers = handovers.map(|(id, principal)| Record::Handover(id.clone(), principal.clone()));
        let privileges = self.privileges().cloned();
        let privileges = privileges.map(|(principal, privilege)| Record::Privilege(principal, privilege));
        let exemptions = self.exemptions.iter().cloned().map(Record::Exemption);
        exemptions.chain(handovers).chain(privileges)
    }

    pub(crate) fn has_concession(&self, record: &Record) -> bool {
        match record {
            Record::Exemption(principal) => self.is_exempt(principal),
            Record::Handover(framework_id, principal) => self.adopter_of(framework_id) == Some(principal),
            Record::Privilege(principal, privilege) => self.privileges_of(principal).any(|it| it == privilege),
            _ => false,
        }
    }

    /// Tokens change too, because all identities of a principal have the same role.
    pub(crate) fn set_role(&self, principal: &str, role: &Role) -> Result<Vec<Record>, Denial> {
        if permissions_of(role).is_none() {
            return Err(Denial::Invalid("only a framework's permissions can change".to_owned()));
        }
        let differs = |own: &Role| permissions_of(own).is_some() && own != role;
        let identities = self
            .of_principal(principal)
            .filter(|it| it.is_live() && differs(&it.role))
            .map(|identity| with_identity(identity, |it| it.role = role.clone()));
        let tokens = self
            .tokens()
            .filter(|it| it.principal == principal && differs(&it.role))
            .map(|token| with_token(token, |it| it.role = role.clone()));
        Ok(identities.chain(tokens).collect())
    }
}

fn permissions_of(role: &Role) -> Option<(&[String], &[String])> {
    match role {
        Role::Framework { roles, users } => Some((roles, users)),
        _ => None,
    }
}
