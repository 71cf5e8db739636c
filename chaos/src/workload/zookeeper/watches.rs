//! Three nodes, one for each kind of watch. Watchers also change them, so that events race with their own reads.

use zookeeper_protocol::client::{ANY_VERSION, Acl, Call, Mode};

use super::client::{Client, Interrupted, touch};
use crate::history::zookeeper::Observation;

pub(super) const NODES: [&str; 3] = ["data", "children", "persistent"];

pub(super) async fn change(client: &mut Client) -> Result<(), Interrupted> {
    let [data, children, persistent] = NODES.map(|node| client.path(node));
    let (path, acl) = (&format!("{children}/child"), &Acl::open());
    let request = match client.draw.below(3) {
        0 => touch(&data),
        1 => touch(&persistent),
        _ => Call::Multi(vec![
            Call::Create {
                path,
                data: None,
                acl,
                mode: Mode::Persistent,
                sequential: false,
            },
            Call::Delete {
                path,
                version: ANY_VERSION,
            },
        ]),
    };
    client.call(&request).await.map(drop)
}

pub(super) async fn watch(client: &mut Client) -> Result<(), Interrupted> {
    let [data, children, persistent] = NODES.map(|node| client.path(node));
    if !client.is_subscribed {
        client.call(&Call::AddPersistentWatch(&persistent)).await?;
        client.is_subscribed = true;
        client.record(Observation::Subscribed(persistent.clone()));
    }
    if client.draw.percent(20) {
        write_and_read(client, data.clone()).await?;
    }
    client.read(&persistent, false).await?;
    // Setting a watch again would hide that the server has lost it.
    client.read(&data, !client.data_watches.contains(&data)).await?;
    let (watch, path) = (!client.child_watches.contains(&children), children);
    let version = client
        .call(&Call::GetChildren { path: &path, watch })
        .await?
        .stat
        .cversion;
    client.child_watches.extend(watch.then(|| path.clone()));
    client.record(Observation::Read { path, version, watch });
    Ok(())
}

async fn write_and_read(client: &mut Client, path: String) -> Result<(), Interrupted> {
    let watch = false;
    client.send(&touch(&path))?;
    client.send(&Call::GetData { path: &path, watch })?;
    client.reply().await?;
    let version = client.reply().await?.stat.version;
    client.record(Observation::Read { path, version, watch });
    Ok(())
}
