//! Writes a plan to an ensemble. Its protocol cannot set versions or sequence counters, so writes are repeated until they match.

use std::collections::VecDeque;

use anyhow::Result;
use zookeeper_protocol::client::{ANY_VERSION, Acl, Call, Connection, Mode, Node, Stat};

use super::ensemble::{Ensemble, WINDOW, close, rejected, reply};
use super::plan::Plan;

/// A multi and its reply stay well below ZooKeeper's limit of 1 MiB.
const MULTI_BYTES: usize = 128 << 10;
/// An operation and its result, without the path.
const OPERATION_BYTES: usize = 128;
/// Created and deleted within one multi, so that no client sees it.
const TEMPORARY_CHILD: &str = "mesoraft-export";

/// Pipelines requests that all have to succeed.
struct Writer<'a> {
    connection: Connection,
    /// The node of each request in flight.
    pending: VecDeque<&'a str>,
}

pub(super) async fn write(ensemble: &Ensemble, plan: &Plan) -> Result<()> {
    let mut writer = Writer {
        connection: ensemble.connect().await?,
        pending: VecDeque::new(),
    };
    for path in &plan.remove {
        writer
            .send(
                path,
                &Call::Delete {
                    path,
                    version: ANY_VERSION,
                },
            )
            .await?;
    }
    // An ACL that was changed later may forbid the writes that came before.
    let interim = if ensemble.digests.is_empty() {
        Acl::open()
    } else {
        Acl::creator()
    };
    for node in &plan.create {
        let (path, data, mode) = (&node.path, node.data.as_deref(), node.mode);
        let acl = if node.stat.aversion > 0 { &interim } else { &node.acl };
        writer
            .send(
                path,
                &Call::Create {
                    path,
                    data,
                    acl,
                    mode,
                    sequential: false,
                },
            )
            .await?;
    }
    for nodes in plan.create.chunks(WINDOW).chain([plan.root.as_slice()]) {
        writer.drain(0).await?;
        for node in nodes {
            writer.send(&node.path, &Call::GetAcl(&node.path)).await?;
        }
        for (node, current) in nodes.iter().zip(writer.drain(0).await?) {
            writer.raise_counters(node, current, &interim).await?;
        }
    }
    writer.drain(0).await?;
    close(writer.connection).await;
    Ok(())
}

impl<'a> Writer<'a> {
    async fn send(&mut self, path: &'a str, request: &Call<'_>) -> Result<()> {
        self.drain(WINDOW - 1).await?;
        self.connection.send(request);
        self.pending.push_back(path);
        Ok(())
    }

    /// Receives replies until at most `left` requests are in flight.
    async fn drain(&mut self, left: usize) -> Result<Vec<Stat>> {
        let mut stats = Vec::new();
        for path in self.pending.drain(..self.pending.len().saturating_sub(left)) {
            stats.push(
                reply(&mut self.connection)
                    .await?
                    .map_err(|code| rejected(path, code))?
                    .stat,
            );
        }
        Ok(stats)
    }

    async fn repeat(&mut self, path: &'a str, operations: &[Call<'_>], times: i32) -> Result<()> {
        let per_multi = (MULTI_BYTES / (operations.len() * (OPERATION_BYTES + path.len()))).max(1);
        let times = usize::try_from(times).unwrap_or(0);
        for done in (0..times).step_by(per_multi) {
            let repeated = std::iter::repeat_n(operations, per_multi.min(times - done));
            self.send(path, &Call::Multi(repeated.flatten().cloned().collect()))
                .await?;
        }
        Ok(())
    }

    async fn raise_counters(&mut self, node: &'a Node, current: Stat, interim: &[Acl]) -> Result<()> {
        let (path, version) = (&node.path, ANY_VERSION);
        let writes = node.stat.version.saturating_sub(current.version);
        if writes > 0 {
            let set = |data| Call::SetData { path, data, version };
            self.repeat(path, &[set(None)], writes - 1).await?;
            self.send(path, &set(node.data.as_deref())).await?;
        }
        let child = format!("{}/{TEMPORARY_CHILD}", path.trim_end_matches('/'));
        let create_and_delete = [
            Call::Create {
                path: &child,
                data: None,
                acl: &Acl::open(),
                mode: Mode::Persistent,
                sequential: false,
            },
            Call::Delete { path: &child, version },
        ];
        self.repeat(path, &create_and_delete, node.stat.sequence() - current.sequence())
            .await?;
        for aversion in current.aversion..node.stat.aversion {
            let acl = if aversion + 1 == node.stat.aversion {
                &node.acl
            } else {
                interim
            };
            self.send(path, &Call::SetAcl { path, acl }).await?;
        }
        Ok(())
    }
}
