//! `kubectl logs`: what a container wrote into its sandbox.
//!
//! Agents keep standard output and standard error apart and without times. Both are shown, output first; followed, each as it comes.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use client::{FilePart, OperatorError};
use futures_util::stream::unfold;
use k8s_openapi::jiff::{self, SignedDuration, Timestamp};
use seams::Peek;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{Found, Kubelet, Refusal};
use crate::names::ContainerTask;

/// Bytes read at once; agents give no more than 64 KiB.
const READ_BYTES: u64 = 64 * 1024;
/// Farthest from the end that the last lines are looked for.
const TAIL_BYTES_MAX: u64 = 4 << 20;
/// How often a followed file is looked at.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);
/// Pieces that wait for a slow reader.
const PIECES_MAX: usize = 16;

/// Options of the API, as its server passes them on.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Options {
    follow: Option<bool>,
    previous: Option<bool>,
    tail_lines: Option<u64>,
    limit_bytes: Option<u64>,
    timestamps: Option<bool>,
    since_seconds: Option<u64>,
    since_time: Option<String>,
    /// `All`, `Stdout` or `Stderr`.
    stream: Option<String>,
}

impl Options {
    /// From when on the log is asked for.
    fn since(&self) -> Result<Option<Timestamp>, Refusal> {
        if let Some(time) = &self.since_time {
            let refused = |error: jiff::Error| Refusal(StatusCode::BAD_REQUEST, format!("sinceTime '{time}': {error}"));
            return time.parse().map(Some).map_err(refused);
        }
        let seconds = self.since_seconds.and_then(|seconds| i64::try_from(seconds).ok());
        Ok(seconds.and_then(|seconds| Timestamp::now().checked_sub(SignedDuration::from_secs(seconds)).ok()))
    }
}

/// `GET /containerLogs/NAMESPACE/POD/CONTAINER`.
pub(super) async fn logs(
    State(kubelet): State<Kubelet>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    Query(options): Query<Options>,
) -> Result<Response, Refusal> {
    let back = u32::from(options.previous == Some(true));
    let found = kubelet.find(&namespace, &pod, &container, back).await?;
    // Everything was written since, if the pod is younger than that.
    let is_whole = options
        .since()?
        .is_none_or(|since| found.created.is_some_and(|created| created >= since));
    if options.timestamps == Some(true) || !is_whole {
        let text = "container logs have no timestamps: omit --timestamps and --since";
        return Err(Refusal(StatusCode::BAD_REQUEST, text.to_owned()));
    }
    let framework_id = kubelet.framework_id.peek().clone();
    let framework_id = framework_id.map(|id| id.value).unwrap_or_default();
    let names: &[&str] = match options.stream.as_deref() {
        Some("Stdout") => &["stdout"],
        Some("Stderr") => &["stderr"],
        _ => &["stdout", "stderr"],
    };
    let mut files = Vec::new();
    for name in names {
        let path = path(&framework_id, &found.task, name);
        let start = start(&found, &path, options.tail_lines).await.map_err(refused)?;
        files.push(File { path, at: start });
    }
    let (pieces, body) = mpsc::channel(PIECES_MAX);
    let follows = options.follow == Some(true);
    let reader = Reader {
        found,
        files,
        kubelet,
        left: options.limit_bytes.unwrap_or(u64::MAX),
    };
    seams::spawn(reader.read(follows, pieces));
    let pieces = unfold(body, async |mut body| body.recv().await.map(|piece| (piece, body)));
    Ok(Body::from_stream(pieces).into_response())
}

/// Follows standard output and standard error, each from now on, to the end of the container.
pub(super) async fn from_now(kubelet: &Kubelet, found: &Found) -> Result<[mpsc::Receiver<Piece>; 2], Refusal> {
    let framework_id = kubelet.framework_id.peek().clone();
    let framework_id = framework_id.map(|id| id.value).unwrap_or_default();
    let follow = async |name: &str| {
        let path = path(&framework_id, &found.task, name);
        let at = start(found, &path, Some(0)).await.map_err(refused)?;
        let (pieces, written) = mpsc::channel(PIECES_MAX);
        let reader = Reader {
            found: found.clone(),
            files: vec![File { path, at }],
            kubelet: kubelet.clone(),
            left: u64::MAX,
        };
        seams::spawn(reader.read(true, pieces));
        Ok::<_, Refusal>(written)
    };
    Ok([follow("stdout").await?, follow("stderr").await?])
}

fn refused(error: OperatorError) -> Refusal {
    let status = match &error {
        OperatorError::Refused { status: 404, .. } => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Refusal(status, format!("cannot read the log from the agent: {error}"))
}

/// The name by which every agent knows the file, whatever its directories.
fn path(framework_id: &str, task: &ContainerTask, name: &str) -> String {
    let executor = &task.attempt;
    format!("/frameworks/{framework_id}/executors/{executor}/runs/latest/tasks/{task}/{name}")
}

/// Where to begin: at the first byte, or before the last lines.
async fn start(found: &Found, path: &str, lines: Option<u64>) -> Result<u64, OperatorError> {
    let Some(lines) = lines else { return Ok(0) };
    let (size, _) = found.agent.read_file(path, 0, 0).await?;
    let mut tail: Vec<u8> = Vec::new();
    let mut at = size;
    let is_enough = |tail: &[u8]| line_start(tail, lines).is_some();
    while at > 0 && size - at < TAIL_BYTES_MAX && !is_enough(&tail) {
        let from = found
            .agent
            .read_retained(path, at.saturating_sub(READ_BYTES), 0)
            .await?
            .offset;
        let mut part = Vec::new();
        // A read ends where a rotated file does.
        while let Some(left @ 1..) = at.checked_sub(from + part.len() as u64) {
            match found.agent.read_file(path, at - left, left).await? {
                (_, data) if data.is_empty() => break,
                (_, data) => part.extend(data),
            }
        }
        // Older output is gone.
        if part.is_empty() || from + part.len() as u64 != at {
            break;
        }
        part.extend(tail);
        (tail, at) = (part, from);
    }
    let skipped = line_start(&tail, lines).unwrap_or(0);
    Ok(at + skipped as u64)
}

/// Where the last lines begin; `None` if the text has no more than those.
fn line_start(text: &[u8], lines: u64) -> Option<usize> {
    // The end of the last line does not begin another one.
    let end = text.len() - usize::from(text.ends_with(b"\n"));
    if lines == 0 {
        return Some(text.len());
    }
    let mut breaks = text[..end].iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    let before = usize::try_from(lines).ok()?.checked_sub(1)?;
    breaks.nth(before).map(|(position, _)| position + 1)
}

struct File {
    path: String,
    at: u64,
}

struct Reader {
    found: Found,
    files: Vec<File>,
    kubelet: Kubelet,
    /// Bytes that may still be given.
    left: u64,
}

/// What was written, or why it cannot be read.
pub(super) type Piece = Result<Bytes, std::io::Error>;

impl Reader {
    /// Reads to the end; if it follows, to the end of the container. Whoever reads too slowly is waited for.
    async fn read(mut self, follows: bool, pieces: mpsc::Sender<Piece>) {
        loop {
            // Asked before the last look: what was written until then is seen.
            let has_ended = !follows || self.has_ended();
            match self.read_on(&pieces).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    // The reader has gone, or is told.
                    pieces.send(Err(std::io::Error::other(error.to_string()))).await.ok();
                    return;
                }
            }
            if has_ended {
                return;
            }
            tokio::select! {
                () = pieces.closed() => return,
                () = sleep(FOLLOW_EVERY) => {}
            }
        }
    }

    fn has_ended(&self) -> bool {
        self.kubelet.running.get(&self.found.task.to_string()).is_none()
    }

    /// Everything there is now. False if nothing more is wanted.
    async fn read_on(&mut self, pieces: &mpsc::Sender<Piece>) -> Result<bool, OperatorError> {
        for file in &mut self.files {
            loop {
                let wanted = READ_BYTES.min(self.left);
                if wanted == 0 {
                    return Ok(false);
                }
                let FilePart { offset, data, .. } = self.found.agent.read_retained(&file.path, file.at, wanted).await?;
                if data.is_empty() {
                    break;
                }
                if let skipped @ 1.. = offset - file.at {
                    let note =
                        format!("mesoraft: skipped {skipped} bytes of output that were rotated away or discarded\n");
                    if pieces.send(Ok(note.into())).await.is_err() {
                        return Ok(false);
                    }
                }
                file.at = offset + data.len() as u64;
                self.left = self.left.saturating_sub(data.len() as u64);
                if pieces.send(Ok(data)).await.is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_found_with_and_without_an_end() {
        for (text, lines, rest) in [
            ("a\nb\nc\n", 1, Some("c\n")),
            ("a\nb\nc", 1, Some("c")),
            ("a\nb\nc\n", 2, Some("b\nc\n")),
            ("a\nb\nc\n", 3, None),
            ("a\n\n", 1, Some("\n")),
            ("a\nb\n", 0, Some("")),
            ("", 1, None),
        ] {
            let start = line_start(text.as_bytes(), lines);
            assert_eq!(start.map(|start| &text[start..]), rest, "{text:?} {lines}");
        }
    }

    #[test]
    fn files_are_asked_for_by_names_that_need_no_directory() {
        let task = ContainerTask::parse("u.2.web").unwrap();
        assert_eq!(
            path("F1", &task, "stdout"),
            "/frameworks/F1/executors/u.2/runs/latest/tasks/u.2.web/stdout"
        );
    }
}
