//! Who leads, as the edges of this replica may say it.

use master_core::registry::LeaderRecord;
use seams::Peek;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::actor::Context;

/// The leader as known here.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) enum LeaderView {
    /// Nobody, or not announced yet.
    #[default]
    Unknown,
    /// This replica, announced and applied.
    Here {
        /// Of Raft.
        term: u64,
    },
    /// Another replica.
    Elsewhere {
        /// Where its HTTP port is, `host:port`.
        address: String,
        /// Of Raft.
        term: u64,
    },
}

impl LeaderView {
    pub(crate) fn is_here(&self) -> bool {
        matches!(self, LeaderView::Here { .. })
    }
}

/// Recomputes the view from Raft's leader and the announcement in the registry, and tells those who wait for it.
///
/// A replica that Raft names but that has not announced itself in this very term is not named: it may still lose.
/// `leading` is the term in which this replica takes calls, if it does.
pub(crate) fn publish(context: &Context, leading: Option<u64>) {
    let published = context.published.load();
    let announced = published.registry.cluster().leader.as_ref();
    let view = match (leading, announced) {
        (Some(term), _) => LeaderView::Here { term },
        (None, Some(record)) => elsewhere(context, record),
        (None, None) => LeaderView::Unknown,
    };
    let node_id = context.config.node_id;
    // This replica may have applied the next leader's announcement before it has noticed that it leads no more.
    let is_named =
        |record: &&LeaderRecord| view != LeaderView::Unknown && (record.node_id == node_id) == leading.is_some();
    if let Some(record) = announced.filter(is_named) {
        context.last_leader.send_if_modified(|last| {
            let changed = last.as_ref() != Some(record);
            if changed {
                *last = Some(record.clone());
            }
            changed
        });
    }
    context.leader.send_if_modified(|current| {
        let changed = *current != view;
        if changed {
            tracing::info!(node_id, leader = ?view, "leader");
            *current = view;
        }
        changed
    });
}

fn elsewhere(context: &Context, record: &LeaderRecord) -> LeaderView {
    let status = context.log.status().peek().clone();
    if status.leader != Some(record.node_id) || status.term != record.term || record.node_id == context.config.node_id {
        return LeaderView::Unknown;
    }
    match record.master.decode() {
        Ok(info) => {
            let host = info.hostname.clone().unwrap_or_default();
            LeaderView::Elsewhere {
                address: format!("{host}:{}", info.port),
                term: record.term,
            }
        }
        Err(error) => {
            tracing::warn!(%error, node_id = record.node_id, "the leader's announcement cannot be read");
            LeaderView::Unknown
        }
    }
}

/// Waits until a leader is known, at most `limit`.
pub(crate) async fn known(leader: &mut watch::Receiver<LeaderView>, limit: std::time::Duration) -> LeaderView {
    let wait = leader.wait_for(|view| *view != LeaderView::Unknown);
    match tokio::time::timeout(limit, wait).await {
        Ok(Ok(view)) => view.clone(),
        // Timed out, or the master is stopping.
        _ => LeaderView::Unknown,
    }
}

/// Like [`known`], but never the leader that a restarted master only remembers. Another cluster may have its address by now.
pub(crate) async fn heard(context: &Context) -> LeaderView {
    const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(10);
    let (mut leader, deadline) = (
        context.leader.subscribe(),
        Instant::now() + context.config.follower_wait,
    );
    loop {
        let view = known(&mut leader, deadline.saturating_duration_since(Instant::now())).await;
        if !matches!(view, LeaderView::Elsewhere { .. }) || context.log.leader_silence().is_some() {
            return view;
        } else if Instant::now() >= deadline {
            return LeaderView::Unknown;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits while this replica has won the election and does not take calls yet. A follower may name it first, and an agent whose
/// message is dropped retries only after a second or so.
pub(crate) async fn is_about_to_lead(context: &Context) -> bool {
    let has_won = context.log.status().peek().is_leader();
    has_won
        && known(&mut context.leader.subscribe(), context.config.follower_wait)
            .await
            .is_here()
}
