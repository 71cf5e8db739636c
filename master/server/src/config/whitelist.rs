//! `--whitelist`: a file with one host name per line, and comments after `#`. Other agents register, but are not offered.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use xxhash_rust::xxh3::xxh3_64;

use super::ConfigError;
use crate::actor::Context;
use crate::replication::agreement::Description;

/// As in Apache Mesos.
const READ_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) type Hostnames = Arc<BTreeSet<String>>;

#[derive(Debug, Default)]
pub(crate) struct Whitelist {
    /// The last list that could be read; `None` allows every agent.
    hostnames: ArcSwapOption<BTreeSet<String>>,
    /// Why the file cannot be read now, or what in it is no host name.
    problem: ArcSwapOption<String>,
}

impl Whitelist {
    /// Errors: the file cannot be read. Without it, every agent would be offered.
    pub(crate) fn open(file: Option<&Path>) -> Result<Arc<Self>, ConfigError> {
        let whitelist = Arc::new(Whitelist::default());
        if let Some(file) = file {
            let text = user_text::read(file, user_text::Kind::FlagValue);
            let text = text
                .map_err(|error| ConfigError::new("whitelist", format!("cannot read {}: {error}", file.display())))?;
            whitelist.update(file, Ok(text));
        }
        Ok(whitelist)
    }

    pub(crate) async fn follow(context: Arc<Context>, file: PathBuf) {
        let (whitelist, blocking) = (&context.whitelist, context.seams.blocking);
        loop {
            let description = Description::of(&context.config).with_whitelist(whitelist.summary());
            context.log.describe(description.to_json());
            tokio::time::sleep(READ_INTERVAL).await;
            let (path, _waiting) = (file.clone(), seams::stalls::wait("reading --whitelist"));
            let text = blocking.run(|| user_text::read(path, user_text::Kind::FlagValue)).await;
            whitelist.update(&file, text.and_then(|text| text));
        }
    }

    fn update(&self, file: &Path, text: io::Result<String>) {
        let hostnames = text.as_deref().map(parse).map_err(|error| {
            Arc::new(format!(
                "cannot read --whitelist={}, so the last list stays in force: {error}",
                file.display()
            ))
        });
        let problem = hostnames
            .as_ref()
            .map_or_else(|it| Some(it.clone()), |it| oddity(it).map(Arc::new));
        if self.problem.swap(problem.clone()) != problem
            && let Some(problem) = problem
        {
            tracing::warn!("{problem}");
        }
        let Ok(hostnames) = hostnames else { return };
        if self.hostnames().as_deref() != Some(&hostnames) {
            tracing::info!(hostnames = hostnames.len(), "whitelist loaded");
            self.hostnames.store(Some(Arc::new(hostnames)));
        }
    }

    /// Tells lists apart.
    fn summary(&self) -> String {
        self.hostnames().map_or("unreadable".to_owned(), |names| {
            let checksum = xxh3_64(Vec::from_iter(names.iter().map(String::as_str)).join("\n").as_bytes());
            format!("{} names, checksum {:08x}", names.len(), checksum >> 32)
        })
    }

    /// The same allocation for as long as the list does not change.
    pub(crate) fn hostnames(&self) -> Option<Hostnames> {
        self.hostnames.load_full()
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.problem.load().as_deref().cloned()
    }
}

fn parse(text: &str) -> BTreeSet<String> {
    let lines = text.split(['\n', '\r']).filter_map(|line| line.split('#').next());
    let names = lines.flat_map(|line| line.split(|it: char| it.is_whitespace() || it == ',' || it == ';'));
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn oddity(hostnames: &BTreeSet<String>) -> Option<String> {
    let odd = hostnames
        .iter()
        .find(|name| !name.chars().all(|it| it.is_alphanumeric() || "-._".contains(it)))?;
    let odd = String::from_iter(odd.chars().take(100));
    Some(format!(
        "--whitelist: {odd:?} is not a host name; patterns, networks, ports and quotes match no agent"
    ))
}
