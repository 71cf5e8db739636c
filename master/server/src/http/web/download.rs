//! The bytes of a file, whole or as it grows. The next piece is asked of the agent only when the reader has taken the last.
//!
//! A body that ends cleanly is complete. Anything else breaks it off, and the reader asks again from the byte it has reached.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Body, HttpResponse, StreamItem};
use pages::path;
use pages::view::FilePart;
use tokio::sync::mpsc;

use super::query::Query;
use super::sandbox::{Sandbox, inner_path};
use super::{Web, refusal, tasks};
use crate::actor::reply::Answer;

/// Between two looks at a file that has not grown.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

struct Download {
    web: Arc<Web>,
    sandbox: Sandbox,
    path: String,
    offset: u64,
    /// `None`: until the task has ended.
    end: Option<u64>,
}

pub(super) async fn start(web: &Arc<Web>, query: &Query) -> Result<HttpResponse, Answer> {
    let (path, follows) = (inner_path(query.required("path")?)?, query.flag("follow")?);
    let permit = web.admit_stream()?;
    let mut sandbox = Sandbox::open(web, query).await?;
    let size = sandbox.read(&path, 0, 0).await?.size;
    let offset = match (query.number::<u64>("offset")?, query.number("tail")?) {
        (Some(_), Some(_)) => return Err(refusal(400, "Specify either 'offset' or 'tail', not both.")),
        (None, Some(tail)) => size.saturating_sub(tail),
        // A file that is shorter than what was read of it has been truncated, or rotated by an Apache Mesos agent.
        (offset, None) => offset.filter(|offset| *offset <= size).unwrap_or(0),
    };
    sandbox.read(&path, offset, 0).await?;
    let offset = sandbox.next_offset().unwrap_or(offset);
    let name = path.rsplit('/').next().unwrap_or_default();
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
    // Never a type that a browser would show: a task could write a page that acts in the reader's name.
    let mut response = HttpResponse::new(200)
        .header("Content-Type", "application/octet-stream")
        .header("Content-Disposition", format!("attachment; filename=\"{name}\""))
        .header("X-Accel-Buffering", "no")
        .header(path::OFFSET_HEADER, offset.to_string());
    let (pieces, body) = mpsc::channel(1);
    response.body = Body::AbortableStream(body);
    let download = Download {
        web: web.clone(),
        sandbox,
        path,
        offset,
        end: (!follows).then_some(size),
    };
    seams::spawn(async move {
        let sent = tokio::select! {
            () = pieces.closed() => Ok(()),
            sent = download.send(&pieces) => sent,
        };
        if let Err(cause) = sent {
            tracing::debug!(?cause, "a download was interrupted");
            // The reader may have gone as well.
            pieces.send(StreamItem::Abort).await.ok();
        }
        drop(permit);
    });
    Ok(response)
}

impl Download {
    /// Whether the task has ended; `None` if its id, and so its path, is another's by now, which the reader may not be allowed to see.
    fn has_ended(&self) -> Option<bool> {
        let (registry, row) = (&self.web.context.published.load().registry, &self.sandbox.task);
        match tasks::latest(registry, &row.framework.id.as_str().into(), &row.id.as_str().into()) {
            Some(task) => (task.launched_at.0 == row.launched_at).then(|| task.is_terminal()),
            None => Some(true),
        }
    }

    async fn send(mut self, pieces: &mpsc::Sender<StreamItem>) -> Result<(), Answer> {
        while let Ok(room) = pieces.reserve().await {
            // Asked before the read, so that the last words of a task are not missed.
            let has_ended = self
                .has_ended()
                .ok_or_else(|| refusal(409, "The task's id was reused."))?;
            let left = self.end.unwrap_or(u64::MAX).saturating_sub(self.offset);
            if left == 0 {
                break;
            }
            let read = self
                .sandbox
                .read(&self.path, self.offset, left.min(FilePart::BYTES_MAX))
                .await?;
            if !read.data.is_empty() {
                self.offset = self.offset.saturating_add(read.data.len() as u64);
                room.send(StreamItem::Chunk(read.data));
            } else if read.size < self.offset || self.end.is_some() || self.sandbox.next_offset().is_some() {
                return Err(refusal(409, "The file no longer has this part."));
            } else if has_ended {
                break;
            }
            if self.end.is_none() && self.offset >= read.size && !has_ended {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
