//! Nodes as registers. A read after a sync is linearizable, so these are ordinary calls in the history. Other reads may be
//! stale and are only observations.

use zookeeper_protocol::client::{ANY_VERSION, Call, Code, Response};

use super::client::{Client, Interrupted, touch};
use crate::history::zookeeper::Observation;
use crate::history::{Operation, Outcome};
use crate::workload::scribe::{done, unknown};

pub(super) const NODES: [&str; 2] = ["a", "b"];
/// Pairs of a write and a read in one pipeline.
const PIPELINE_PAIRS: i32 = 3;

pub(super) async fn step(client: &mut Client) -> Result<(), Interrupted> {
    let node = NODES[client.draw.below(NODES.len())];
    let found = client.read(&client.path(node), false).await?;
    match client.draw.weighted(&[2, 1, 2, 4, 4]) {
        0 => write(client, node, None).await,
        1 => write(client, node, Some(&found)).await,
        2 => {
            // Long enough for another client to write.
            client.pause().await?;
            write(client, node, Some(&found)).await
        }
        3 => read(client, node).await,
        _ => pipeline(client).await,
    }
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(response.data.as_deref().unwrap_or_default()).into_owned()
}

/// Each version has a value of its own, so a condition on the version of `found` is one on its value.
async fn write(client: &mut Client, node: &str, found: Option<&Response>) -> Result<(), Interrupted> {
    let expected = found.map(|it| it.stat.version);
    let (path, value) = (client.path(node), format!("{:x}", client.draw.next_u64()));
    client.send(&Call::SetData {
        path: &path,
        data: Some(value.as_bytes()),
        version: expected.unwrap_or(ANY_VERSION),
    })?;
    let object = format!("znode/{node}");
    let call = client.scribe.begin(&client.name, Operation::Write { object, value });
    if let Some(found) = found {
        client.scribe.expects(call, text(found));
    }
    let reply = client.reply_or(expected.map(|_| Code::BAD_VERSION)).await;
    let outcome = match &reply {
        Ok(Some(response)) => {
            let version = response.stat.version;
            client.record(Observation::Wrote {
                path,
                version,
                expected,
            });
            done()
        }
        Ok(None) => Outcome::Refused {
            text: Code::BAD_VERSION.to_string(),
        },
        Err(Interrupted) => unknown("connection lost"),
    };
    client.scribe.end(call, outcome);
    reply.map(drop)
}

async fn read(client: &mut Client, node: &str) -> Result<(), Interrupted> {
    let (path, object, at) = (client.path(node), format!("znode/{node}"), client.server.clone());
    let call = client.scribe.begin(&client.name, Operation::Read { object, at });
    let reading = async {
        client.call(&Call::Sync(&path)).await?;
        client.read(&path, false).await
    };
    let reply = reading.await;
    let outcome = match &reply {
        Ok(response) => Outcome::Ok { value: text(response) },
        Err(Interrupted) => unknown("connection lost"),
    };
    client.scribe.end(call, outcome);
    reply.map(drop)
}

async fn pipeline(client: &mut Client) -> Result<(), Interrupted> {
    let path = &client.path(&client.name);
    client.own_version_max += PIPELINE_PAIRS;
    for _ in 0..PIPELINE_PAIRS {
        client.send(&touch(path))?;
        client.send(&Call::GetData { path, watch: false })?;
    }
    for unanswered in (0..PIPELINE_PAIRS).rev() {
        let (written, read) = (client.reply().await?.stat.version, client.reply().await?.stat.version);
        client.record(Observation::ReadBack { written, read });
        if written + unanswered > client.own_version_max {
            let problem = format!("version {written} of {path}, so a write was applied twice");
            client.record(Observation::Unexpected(problem));
        }
        client.own_version_max = written + unanswered;
    }
    Ok(())
}
