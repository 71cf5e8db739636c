//! Group membership: each member has an ephemeral node that is named after its session, and one client lists them.

use std::time::Duration;

use tokio::time::Instant;
use zookeeper_protocol::client::{Call, Code, Mode};

use super::client::{Client, Interrupted, touch};
use crate::check::zookeeper::expiry_bound;
use crate::history::Micros;
use crate::history::zookeeper::Observation;

const GROUP: &str = "group";
pub(super) const NODES: [&str; 1] = [GROUP];

/// The life of one member.
pub(super) async fn live(client: &mut Client) -> Result<(), Interrupted> {
    let session = client.session_name();
    client.send_create(&client.path(&format!("{GROUP}/{session}")), Mode::Ephemeral, false)?;
    client.reply_or(Code::NODE_EXISTS).await?;
    client.record(Observation::Joined);
    // Without writes, which would keep the session alive by themselves.
    let until = Instant::now() + client.draw.duration(Duration::ZERO, 2 * client.session.timeout);
    while Instant::now() < until && !client.is_stopped() {
        if sync(client).await.is_err() && client.session_name() != session {
            return Err(Interrupted);
        }
    }
    if client.draw.percent(15) {
        client.stall().await;
    }
    let sent = client.now();
    client.call(&touch(&client.path(&client.name))).await?;
    client.record(Observation::Alive { sent });
    client.record(Observation::Abandoned);
    if (client.is_stopped() || client.draw.percent(60)) && client.call(&Call::Close).await.is_ok() {
        client.record(Observation::Closed);
    }
    client.forget_session();
    Ok(())
}

async fn sync(client: &mut Client) -> Result<Micros, Interrupted> {
    client.pause().await?;
    let sent = client.now();
    client.call(&Call::Sync("/")).await?;
    client.record(Observation::Synced { sent });
    Ok(sent)
}

/// Lists the group. After the stop it continues until the group is empty, or until the checker can tell that it should be.
pub(super) async fn observe(client: &mut Client) {
    let mut stopped = None;
    loop {
        let is_empty = list(client).await.is_ok_and(|members| members == 0);
        let bound = expiry_bound(client.session.timeout.as_micros() as Micros, client.world.pace);
        if client.is_stopped() && (is_empty || client.now() > *stopped.get_or_insert(client.now()) + bound) {
            return;
        }
    }
}

async fn list(client: &mut Client) -> Result<usize, Interrupted> {
    let (sent, path) = (sync(client).await?, &client.path(GROUP));
    let sessions = client.call(&Call::GetChildren { path, watch: false }).await?.children;
    let members = sessions.len();
    client.record(Observation::Listed { sent, sessions });
    Ok(members)
}
