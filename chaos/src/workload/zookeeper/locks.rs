//! ZooKeeper's lock recipe. The holder writes a node without a version, fenced only by a check that its own node in the queue
//! still exists. Each step starts from the queue, so it also recovers from a lost reply.

use zookeeper_protocol::client::{ANY_VERSION, Call, Code, Mode};

use super::client::{Client, Interrupted, touch};
use crate::history::zookeeper::Observation;

const QUEUE: &str = "queue";
const PROTECTED: &str = "protected";
pub(super) const NODES: [&str; 2] = [QUEUE, PROTECTED];
const STALL_PERCENT: usize = 3;

fn ticket(name: &str) -> u64 {
    // A missing suffix shows up as a duplicate ticket.
    name.rsplit_once('-')
        .and_then(|(_, suffix)| suffix.parse().ok())
        .unwrap_or(0)
}

pub(super) async fn step(client: &mut Client) -> Result<(), Interrupted> {
    if !client.data_watches.is_empty() {
        return Ok(());
    }
    let (path, session) = (&client.path(QUEUE), client.session_name());
    let mut queue = client.call(&Call::GetChildren { path, watch: false }).await?.children;
    queue.sort_by_key(|name| ticket(name));
    match queue.iter().position(|name| name.starts_with(&session)) {
        None => {
            client.send_create(&format!("{path}/{session}-"), Mode::Ephemeral, true)?;
            let created = client.reply().await?;
            client.record(Observation::Queued(ticket(&created.path)));
        }
        Some(0) => hold(client, &format!("{path}/{}", queue[0])).await?,
        Some(position) => {
            let predecessor = format!("{path}/{}", queue[position - 1]);
            client.send(&Call::GetData {
                path: &predecessor,
                watch: true,
            })?;
            if client.reply_or(Code::NO_NODE).await?.is_some() {
                client.data_watches.insert(predecessor);
            }
        }
    }
    Ok(())
}

async fn hold(client: &mut Client, path: &str) -> Result<(), Interrupted> {
    let (protected, version) = (client.path(PROTECTED), ANY_VERSION);
    let read = client.read(&protected, false).await?.stat.version;
    match client.draw.percent(STALL_PERCENT) {
        true => client.stall().await,
        false => client.pause().await?,
    }
    client.send(&Call::Multi(vec![Call::Check { path, version }, touch(&protected)]))?;
    if let Some(response) = client.reply_or(Code::NO_NODE).await? {
        let (ticket, written) = (ticket(path), response.stat.version);
        client.scribe.count("held");
        client.record(Observation::Held { ticket, read, written });
    }
    client.send(&Call::Delete { path, version })?;
    client.reply_or(Code::NO_NODE).await.map(drop)
}
