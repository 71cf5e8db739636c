//! Registry credentials from Docker's `config.json` and the older `.dockercfg`. No error quotes them.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::beneath::{self, Found, Links};
use crate::containers::read_text;
use crate::disk::if_present;
use crate::spec::container::Auth;
use crate::spec::reference::{Reference, canonical_registry};

/// Credentials by registry host or URL.
#[derive(Clone, Debug, Default)]
pub(crate) struct DockerConfig(BTreeMap<String, Auth>);

impl DockerConfig {
    pub(crate) fn parse(json: &[u8]) -> Result<DockerConfig, String> {
        let file: Value =
            serde_json::from_slice(json).map_err(|error| format!("invalid JSON at line {}", error.line()))?;
        let entries = file
            .get("auths")
            .unwrap_or(&file)
            .as_object()
            .ok_or("expected a JSON object with 'auths'")?;
        let mut config = DockerConfig::default();
        for (registry, entry) in entries.iter().filter(|(_, entry)| entry.is_object()) {
            let auth = Auth::deserialize(entry).map_err(|_| format!("invalid entry for '{registry}'"))?;
            if auth != Auth::default() {
                config.0.insert(registry.clone(), auth);
            }
        }
        Ok(config)
    }

    /// The file that a task has fetched into its sandbox.
    pub(super) fn of_sandbox(sandbox: &Path) -> Result<DockerConfig, String> {
        for name in [".docker/config.json", ".dockercfg"] {
            let failed = |error: String| format!("{name} in the sandbox: {error}");
            let file = beneath::resolve(sandbox, Path::new(name), Links::All).and_then(Found::read);
            if let Some(text) = if_present(file.and_then(read_text)).map_err(|error| failed(error.to_string()))? {
                return DockerConfig::parse(text.as_bytes()).map_err(failed);
            }
        }
        Ok(DockerConfig::default())
    }

    pub(crate) fn find(&self, image: &Reference) -> Option<Auth> {
        let matches = |url: &str| {
            let address = url.split_once("://").map_or(url, |(_, address)| address);
            address.split('/').next().map(canonical_registry) == Some(&image.registry)
        };
        self.0
            .iter()
            .find(|(url, _)| matches(url))
            .map(|(_, auth)| auth.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_only_to_their_registry_and_are_never_shown() {
        let old = r#"{"https://index.docker.io/v1/": {"auth": "hush1"}, "r.example:5000": {"auth": "hush2"}}"#;
        for text in [old.to_owned(), format!(r#"{{"auths": {old}}}"#)] {
            let config = DockerConfig::parse(text.as_bytes()).unwrap();
            let find = |name| {
                config
                    .find(&Reference::parse(name, None).unwrap())
                    .map(|found| found.auth)
            };
            assert_eq!(find("team/app").as_deref(), Some("hush1"));
            assert_eq!(find("r.example:5000/app").as_deref(), Some("hush2"));
            assert_eq!(find("r.example/app"), None);
            assert!(!format!("{config:?}").contains("hush"));
        }
        let error = DockerConfig::parse(br#"{"r.example": {"password": 4711}}"#).unwrap_err();
        assert_eq!(error, "invalid entry for 'r.example'");
    }
}
