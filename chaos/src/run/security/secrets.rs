//! The credentials of a secured run, and its keys for task secrets.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use credentials::Credential;
use seams::Seams;

use super::replace;

/// The credentials that masters and agents accept.
pub(super) const OF_MASTERS: &str = "credentials";
pub(super) const OF_AGENTS: &str = "agent.http_credentials";
/// The credentials that agents and commands present.
pub(super) const AGENT: &str = "agent.credential";
pub(super) const CLIENT: &str = "ops.credential";
pub(super) const KEYS: &str = "secrets.key";

#[derive(Clone)]
pub(super) struct Secret {
    principal: &'static str,
    text: String,
}

impl Secret {
    fn new(principal: &'static str) -> Secret {
        Secret {
            principal,
            text: random(),
        }
    }

    pub(super) fn credential(&self) -> Credential {
        Credential::new(self.principal, self.text.as_str().into())
    }
}

/// The secrets that one rotation replaces. They share their files, so a server that accepts one has loaded both.
#[derive(Clone)]
pub(super) struct Generation {
    pub(super) agent: Secret,
    pub(super) operator: Secret,
}

impl Generation {
    /// For the principals of the packaged ACLs.
    pub(super) fn new() -> Generation {
        Generation {
            agent: Secret::new("agents"),
            operator: Secret::new("ops"),
        }
    }
}

pub(super) struct Secrets {
    directory: PathBuf,
    /// It is never rotated, because that would need a restart of the workloads.
    pub(super) client: Secret,
    pub(super) first: Generation,
}

impl Secrets {
    pub(super) fn create(directory: &Path) -> Result<Secrets> {
        let secrets = Secrets {
            directory: directory.to_owned(),
            client: Secret::new("ops"),
            first: Generation::new(),
        };
        secrets.write(CLIENT, [&secrets.client])?;
        secrets.give_to_masters(&[&secrets.first])?;
        secrets.give_to_agents(&secrets.first)?;
        replace(&directory.join(KEYS), &random())?;
        Ok(secrets)
    }

    pub(super) fn give_to_masters(&self, generations: &[&Generation]) -> Result<()> {
        let rotated = generations.iter().flat_map(|it| [&it.agent, &it.operator]);
        self.write(OF_MASTERS, rotated.chain([&self.client]))
    }

    pub(super) fn give_to_agents(&self, generation: &Generation) -> Result<()> {
        self.write(AGENT, [&generation.agent])?;
        self.write(OF_AGENTS, [&generation.operator, &self.client])
    }

    /// The old keys stay, for the executors and backups that need them.
    pub(super) fn add_key(&self) -> Result<()> {
        let file = self.directory.join(KEYS);
        let old = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        replace(&file, &format!("{}\n{old}", random()))
    }

    fn write<'a>(&self, file: &str, secrets: impl IntoIterator<Item = &'a Secret>) -> Result<()> {
        let lines = secrets.into_iter().map(|it| format!("{} {}\n", it.principal, it.text));
        replace(&self.directory.join(file), &Vec::from_iter(lines).concat())
    }
}

/// 32 bytes, which do not follow from the seed.
fn random() -> String {
    let seams = Seams::real();
    BASE64_STANDARD.encode([seams.random_uuid(), seams.random_uuid()].concat())
}
