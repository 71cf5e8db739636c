//! Remembers the cluster and its masters across restarts, so that `--master` may be outdated.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use client::{LeaderFinder, MasterList};
use tokio::sync::mpsc;

const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Reads the file, and keeps it current for as long as the runtime lives.
pub(super) fn keep(masters: &MasterList, path: PathBuf) {
    if let Err(error) = std::fs::read_to_string(&path).and_then(|text| masters.recall(&text))
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "ignoring the remembered masters");
    }
    seams::spawn(keep_saved(masters.clone(), masters.memory(), path));
}

/// A standby has no subscription from which it would learn of new members.
pub(super) async fn follow(masters: MasterList) {
    let finder = LeaderFinder::new(&masters, masters.seams());
    let (mut changes, (_never, mut suspicions)) = (finder.changes(), mpsc::channel(1));
    loop {
        changes.next(&mut suspicions).await;
    }
}

async fn keep_saved(masters: MasterList, mut saved: String, path: PathBuf) {
    loop {
        let (text, target) = (masters.next_memory(&saved).await, path.clone());
        let outcome = tokio::task::spawn_blocking(move || crate::private::replace(&target, &text).map(|()| text)).await;
        match outcome.map_err(anyhow::Error::from).flatten() {
            Ok(text) => saved = text,
            Err(error) => {
                tracing::warn!("cannot save the addresses of the masters; retrying: {error:#}");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}
