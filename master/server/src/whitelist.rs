//! `--whitelist`: a file with one host name per line. Other agents register, but are not offered.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use seams::Blocking;

/// As in Apache Mesos.
const READ_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) type Hostnames = Arc<BTreeSet<String>>;

#[derive(Debug, Default)]
pub(crate) struct Whitelist {
    /// The last list that could be read; `None` allows every agent.
    hostnames: ArcSwapOption<BTreeSet<String>>,
    /// Why the file cannot be read now.
    problem: ArcSwapOption<String>,
}

impl Whitelist {
    pub(crate) fn open(file: Option<&Path>) -> Arc<Self> {
        let whitelist = Arc::new(Whitelist::default());
        if let Some(file) = file {
            whitelist.update(file, user_file::read(file, user_file::Kind::FlagValue));
        }
        whitelist
    }

    pub(crate) async fn follow(self: Arc<Self>, file: PathBuf, blocking: Blocking) {
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            let (path, _waiting) = (file.clone(), seams::stalls::wait("reading --whitelist"));
            let text = blocking.run(|| user_file::read(path, user_file::Kind::FlagValue)).await;
            self.update(&file, text.and_then(|text| text));
        }
    }

    fn update(&self, file: &Path, text: io::Result<String>) {
        let text = text.map_err(|error| {
            let consequence = match self.hostnames() {
                Some(_) => "the last list stays in force",
                None => "every agent is offered",
            };
            Arc::new(format!(
                "cannot read --whitelist={}, so {consequence}: {error}",
                file.display()
            ))
        });
        if let (None, Err(problem)) = (self.problem.swap(text.as_ref().err().cloned()), &text) {
            tracing::warn!("{problem}");
        }
        let Ok(text) = text else { return };
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let hostnames = BTreeSet::from_iter(lines.map(str::to_owned));
        if self.hostnames().as_deref() != Some(&hostnames) {
            tracing::info!(hostnames = hostnames.len(), "whitelist loaded");
            self.hostnames.store(Some(Arc::new(hostnames)));
        }
    }

    /// The same allocation for as long as the list does not change.
    pub(crate) fn hostnames(&self) -> Option<Hostnames> {
        self.hostnames.load_full()
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.problem.load().as_deref().cloned()
    }
}
