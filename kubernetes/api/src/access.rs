//! How a manager has the masters authenticate, authorize and audit its callers.

use serde::{Deserialize, Serialize};

use crate::{User, Version};

/// The masters' endpoint that takes an [`Access`] with the caller's credential, and responds with a [`Grant`].
pub const AUTHORIZE_PATH: &str = "/kubernetes/authorize";

/// An operation on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names of the commands")]
pub enum Verb {
    Create,
    Kubeconfig,
    Upgrade,
    Backup,
    Restore,
    Delete,
    Update,
    Rotate,
    Rebuild,
}

impl Verb {
    /// The manager's endpoint, which is also the path in `get_endpoints` rules.
    pub fn path(self) -> String {
        format!("/kubernetes/{self:?}").to_lowercase()
    }

    /// The inverse of [`Verb::path`].
    pub fn of_path(path: &str) -> Option<Verb> {
        let all = [
            Verb::Create,
            Verb::Kubeconfig,
            Verb::Upgrade,
            Verb::Backup,
            Verb::Restore,
            Verb::Delete,
            Verb::Update,
            Verb::Rotate,
            Verb::Rebuild,
        ];
        all.into_iter().find(|verb| verb.path() == path)
    }
}

/// A caller's request, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The operation.
    pub verb: Verb,
    /// The cluster's name.
    pub cluster: String,
    /// The roles of a new cluster, or the new ones of an update. The masters know the current ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The version to create or upgrade to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// The validity of a kubeconfig.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The holder of a kubeconfig, if that is not the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<User>,
}

impl Access {
    /// A request without details.
    pub fn new(verb: Verb, cluster: impl Into<String>) -> Access {
        Access {
            verb,
            cluster: cluster.into(),
            roles: Vec::new(),
            version: None,
            seconds: None,
            user: None,
        }
    }
}

/// The masters' permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// `None` if the masters do not authenticate.
    pub principal: Option<String>,
    /// The permission holds only for a caller with a client certificate. The masters have seen only the manager's.
    pub needs_client_certificate: bool,
}
