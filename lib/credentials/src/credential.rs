//! A principal with its secret, and the list of those that a master knows.

use std::collections::BTreeMap;
use std::path::Path;

use secrecy::{ExposeSecret, SecretString};

use crate::file::{self, CredentialsError};

/// What a peer proves its identity with. Its debug text has no secret.
#[derive(Clone, Debug)]
pub struct Credential {
    /// The name others know it by, such as the `principal` in `FrameworkInfo`.
    pub principal: String,
    pub(crate) secret: SecretString,
}

impl Credential {
    /// A credential made of its parts; files are read by [`Credential::read`].
    pub fn new(principal: impl Into<String>, secret: SecretString) -> Self {
        Credential {
            principal: principal.into(),
            secret,
        }
    }

    /// Reads a file with one credential: `{"principal":"agent1","secret":"…"}`, or the two words on one line. `file://`
    /// may stand before the path.
    ///
    /// Errors: the file cannot be read, or holds something else; with file and line, never with a secret.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        file::read_one(path)
    }

    /// Tells the kind of a secret without exposing it.
    pub fn has_secret_prefix(&self, prefix: &str) -> bool {
        self.secret.expose_secret().starts_with(prefix)
    }

    /// `principal:secret`, as ZooKeeper's digest authentication takes it.
    pub fn user_and_password(&self) -> SecretString {
        format!("{}:{}", self.principal, self.secret.expose_secret()).into()
    }
}

/// The credentials a master knows.
///
/// A principal may have several secrets at once: each of them counts, so that a secret can be replaced while nobody is
/// locked out.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    secrets: BTreeMap<String, Vec<SecretString>>,
}

impl Credentials {
    /// Reads a file with any number of credentials: `{"credentials":[{"principal":"agent1","secret":"…"}]}`, or a line
    /// `principal secret` for each. `file://` may stand before the path.
    ///
    /// Errors: the file cannot be read, is empty, or holds something else; with file and line, never with a secret.
    pub fn read(path: &Path) -> Result<Self, CredentialsError> {
        Ok(file::read_all(path)?.into_iter().collect())
    }

    /// Every principal with its secrets, in order of principals.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &[SecretString])> {
        self.secrets
            .iter()
            .map(|(principal, secrets)| (principal.as_str(), secrets.as_slice()))
    }

    /// The secrets that count for a principal; none if it is unknown.
    pub(crate) fn secrets(&self, principal: &str) -> &[SecretString] {
        self.secrets.get(principal).map_or(&[], Vec::as_slice)
    }

    /// One credential for each secret of this principal.
    pub fn of(&self, principal: &str) -> Vec<Credential> {
        self.secrets(principal)
            .iter()
            .map(|secret| Credential::new(principal, secret.clone()))
            .collect()
    }

    /// Whether this principal has a secret.
    pub fn contains(&self, principal: &str) -> bool {
        self.secrets.contains_key(principal)
    }

    /// The principals, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.secrets.keys().map(String::as_str)
    }

    /// Whether every secret that `principal` has in `former` is still listed.
    pub fn keeps_secrets(&self, principal: &str, former: &Credentials) -> bool {
        let is_kept = |old: &SecretString| {
            self.secrets(principal)
                .iter()
                .any(|it| it.expose_secret() == old.expose_secret())
        };
        former.secrets(principal).iter().all(is_kept)
    }

    /// How many principals there are.
    pub fn principals(&self) -> usize {
        self.secrets.len()
    }
}

impl FromIterator<Credential> for Credentials {
    fn from_iter<I: IntoIterator<Item = Credential>>(credentials: I) -> Self {
        let mut secrets: BTreeMap<String, Vec<SecretString>> = BTreeMap::new();
        for credential in credentials {
            secrets.entry(credential.principal).or_default().push(credential.secret);
        }
        Credentials { secrets }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_debug_text_holds_a_secret() {
        let credential = Credential::new("ops", "hunter2".into());
        let credentials: Credentials = [credential.clone()].into_iter().collect();
        for text in [format!("{credential:?}"), format!("{credentials:#?}")] {
            assert!(text.contains("ops") && !text.contains("hunter2"), "{text}");
        }
    }
}
