//! Why each of the latest leaderships ended.
//!
//! This is not in the log, where a leader whose disk hangs could not write it. The members tell each other with the replies to their
//! probes, and each keeps a copy in a file. Nothing but the failover history depends on it, so the file is not synced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use seams::PeekAndUpdate;
use tokio::sync::watch;

/// As many as a master remembers leaderships.
const ENDINGS_MAX: usize = 100;
/// Below the data directory: a line for each term, with the term, a space and the reason.
const FILE: &str = "leadership-endings";

/// The followers have missed the leader.
pub(super) const SILENT: &str = "a majority lost contact with it";
/// Its host has refused a connection.
pub(super) const DEAD: &str = "its process ended";
/// By an operator, or because it was stopped.
pub(crate) const TRANSFERRED: &str = "it was asked to hand over";

/// Of two reasons for one term all members keep the same, the more specific one.
fn rank(reason: &str) -> (usize, &str) {
    let general = [SILENT, DEAD, TRANSFERRED];
    (
        general.iter().position(|it| *it == reason).unwrap_or(general.len()),
        reason,
    )
}

/// The reasons by term.
#[derive(Debug, Default)]
pub(crate) struct Endings(watch::Sender<BTreeMap<u64, String>>);

impl Endings {
    pub(crate) fn record(&self, term: u64, reason: &str) {
        self.0.send_if_modified(|endings| {
            if endings.get(&term).is_some_and(|known| rank(known) >= rank(reason)) {
                return false;
            }
            endings.insert(term, reason.to_owned());
            let dropped = (endings.len() > ENDINGS_MAX).then(|| endings.pop_first()).flatten();
            dropped.is_none_or(|(oldest, _)| oldest != term)
        });
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeMap<u64, String>> {
        self.0.subscribe()
    }

    /// Reads the file, and writes it after each change.
    pub(crate) async fn persist(&self, data_dir: PathBuf) {
        let path = data_dir.join(FILE);
        match tokio::fs::read_to_string(&path).await {
            Ok(text) => {
                let lines = text.lines().filter_map(|line| line.split_once(' '));
                let endings = lines.filter_map(|(term, reason)| Some((term.parse().ok()?, reason)));
                endings.for_each(|(term, reason)| self.record(term, reason));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the reasons of earlier failovers")
            }
        }
        let mut endings = self.watch();
        while endings.changed().await.is_ok() {
            let lines = endings.peek_and_update().clone().into_iter();
            let text: String = lines.map(|(term, reason)| format!("{term} {reason}\n")).collect();
            let target = path.clone();
            let written = tokio::task::spawn_blocking(move || replace(&target, &text)).await;
            if let Err(error) = written.unwrap_or_else(|error| Err(error.into())) {
                tracing::warn!(path = %path.display(), %error, "cannot write the reasons of failovers");
            }
        }
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let partial = path.with_extension("new");
    fs::write(&partial, text)?;
    fs::rename(partial, path)
}

#[cfg(test)]
mod tests {
    use seams::Peek;

    use super::*;

    #[test]
    fn the_most_specific_reason_stays_and_only_the_latest_terms_are_kept() {
        let endings = Endings::default();
        for term in 1..=ENDINGS_MAX as u64 + 1 {
            endings.record(term, SILENT);
        }
        endings.record(2, "its disk was slow");
        let known = endings.watch();
        endings.record(2, DEAD);
        endings.record(1, "too old");
        assert!(!known.has_changed().unwrap(), "members would tell each other for ever");
        assert_eq!(
            known.peek().first_key_value(),
            Some((&2, &"its disk was slow".to_owned()))
        );
    }
}
