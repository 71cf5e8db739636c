//! Image names, completed as Docker completes them.

use std::fmt;

use serde::{Deserialize, Serialize};

const DOCKER_HUB: &str = "docker.io";
const NAME_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) registry: String,
    /// The repository, with either a tag or a digest.
    path: String,
}

impl Reference {
    /// containerd checks the finer points of the grammar.
    pub(crate) fn parse(name: &str, default_registry: Option<&str>) -> Result<Reference, String> {
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("the image name is longer than {NAME_BYTES_MAX} bytes"));
        }
        let (registry, rest) = match name.split_once('/') {
            Some((first, rest)) if Reference::is_registry(first) => (first, rest),
            _ => (default_registry.unwrap_or(DOCKER_HUB), name),
        };
        let registry = canonical_registry(registry).to_owned();
        let (tagged, digest) = rest
            .split_once('@')
            .map_or((rest, None), |(tagged, digest)| (tagged, Some(digest)));
        let (repository, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
        let is_word =
            |word: &str| !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        if !repository
            .split('/')
            .chain([tag])
            .chain(digest.into_iter().flat_map(|it| it.split(':')))
            .all(is_word)
        {
            return Err(format!("invalid image name '{name}'"));
        }
        let library = if registry == DOCKER_HUB && !repository.contains('/') {
            "library/"
        } else {
            ""
        };
        let path = match digest {
            Some(digest) => format!("{library}{repository}@{digest}"),
            None => format!("{library}{repository}:{tag}"),
        };
        Ok(Reference { registry, path })
    }

    pub(crate) fn is_registry(host: &str) -> bool {
        (host.contains(['.', ':']) || host == "localhost")
            && host
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || ".:-[]".contains(it))
    }

    /// The host that serves the registry's API.
    pub(crate) fn api_host(&self) -> &str {
        if self.registry == DOCKER_HUB {
            "registry-1.docker.io"
        } else {
            &self.registry
        }
    }
}

pub(crate) fn canonical_registry(host: &str) -> &str {
    match host {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        host => host,
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_or_rejected() {
        for (name, default, complete) in [
            ("nginx", None, "docker.io/library/nginx:latest"),
            ("team/app:1.2", None, "docker.io/team/app:1.2"),
            ("index.docker.io/redis:7", None, "docker.io/library/redis:7"),
            ("app", Some("r.example"), "r.example/app:latest"),
            (
                "localhost:5000/app:1@sha256:ab",
                Some("r.example"),
                "localhost:5000/app@sha256:ab",
            ),
        ] {
            assert_eq!(Reference::parse(name, default).unwrap().to_string(), complete);
        }
        for name in ["", "a b", "app:", "https://r.example/app", "/app", "app@"] {
            assert!(Reference::parse(name, None).is_err(), "{name}");
        }
    }
}
