//! Remembers the cluster and its masters across restarts, so that `--master` may be outdated.

use std::time::Duration;

use client::MasterList;
use futures_util::future::BoxFuture;
use seams::RecurringBy;
use tokio::sync::{mpsc, oneshot};

use crate::actor::Input;
use crate::store::Files;
use crate::store::layout::Layout;

const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Reads the file at once. The result keeps it current.
pub(crate) fn keep(
    masters: &MasterList,
    files: &dyn Files,
    layout: &Layout,
    inputs: mpsc::Sender<Input>,
) -> BoxFuture<'static, Option<()>> {
    Box::pin(keep_saved(masters.clone(), recall(masters, files, layout), inputs))
}

/// Returns the saved text. Without a valid file the agent still has `--master`.
fn recall(masters: &MasterList, files: &dyn Files, layout: &Layout) -> String {
    let path = layout.members();
    let recalled = files.read(&path).and_then(|bytes| {
        let text = String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned();
        masters.recall(&text).map(|()| text)
    });
    recalled.unwrap_or_else(|error| {
        tracing::warn!(path = %path.display(), %error, "ignoring the remembered masters");
        String::new()
    })
}

/// Runs until the event loop ends, which owns the files.
async fn keep_saved(masters: MasterList, mut saved: String, inputs: mpsc::Sender<Input>) -> Option<()> {
    let mut failures = RecurringBy::default();
    loop {
        let (text, (reply, outcome)) = (masters.next_memory(&saved).await, oneshot::channel());
        inputs.send(Input::SaveMembers(text.clone(), reply)).await.ok()?;
        match outcome.await.ok()? {
            Ok(()) => saved = text,
            Err(error) => {
                if failures.is_due_at_once(&error.kind()) {
                    tracing::warn!(%error, "cannot save the addresses of the masters; retrying");
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}
