//! Reports of durability that come late and out of order, as a store may send them. For tests of what rests on them.

use std::sync::{Arc, Mutex, PoisonError};

type Report = Box<dyn FnOnce() + Send>;

/// Holds reports back until they are released. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Delay(Arc<Mutex<DelayState>>);

#[derive(Default)]
struct DelayState {
    holding: bool,
    held: Vec<Report>,
}

impl Delay {
    pub(super) fn later(&self, report: impl FnOnce() + Send + 'static) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.holding {
            state.held.push(Box::new(report));
        } else {
            drop(state);
            report();
        }
    }
}

impl Delay {
    /// From now on reports wait.
    pub(crate) fn hold(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).holding = true;
    }

    /// How many reports wait.
    pub(crate) fn held(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).held.len()
    }

    /// Fires the waiting reports, the youngest first, and holds no more.
    pub(crate) fn release_reversed(&self) {
        let held = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.holding = false;
            std::mem::take(&mut state.held)
        };
        for report in held.into_iter().rev() {
            report();
        }
    }
}

/// A replica that becomes the leader while entries are still on their way to its disk must not count them as stored.
/// openraft did so before 0.10.0-alpha.37 (its issue 2118); keep this when openraft is upgraded.
#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::EntryPayload;
    use openraft::async_runtime::watch::WatchReceiver;

    use super::Delay;
    use crate::fixture;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_leader_does_not_count_its_own_entries_before_they_are_durable() {
        let delay = Delay::default();
        let (raft, _) = fixture::replica(&delay).await;
        let first = fixture::members();
        let first_id = first.log_id;
        raft.append_entries(fixture::append(vec![first], None))
            .await
            .unwrap()
            .unwrap();

        delay.hold();
        let late = fixture::append(
            (1..4).map(|index| fixture::entry(index, EntryPayload::Blank)).collect(),
            Some(first_id),
        );
        let unanswered = tokio::spawn({
            let raft = raft.clone();
            async move { raft.append_entries(late).await }
        });
        let wait = raft.wait(Some(Duration::from_secs(30)));
        wait.metrics(|metrics| metrics.last_log_index == Some(3), "the late entries came")
            .await
            .unwrap();
        raft.trigger().elect(false).await.unwrap();
        // The blank entry of the new term is appended at once; member 3 confirms it at once, this replica's disk later.
        wait.metrics(|metrics| metrics.last_log_index == Some(4), "it leads")
            .await
            .unwrap();
        wait.metrics(
            |metrics| {
                let matched = metrics
                    .replication
                    .as_ref()
                    .and_then(|replication| replication.get(&3).cloned().flatten());
                matched.is_some_and(|log_id| log_id.index == 4)
            },
            "member 3 has all",
        )
        .await
        .unwrap();
        let both_held = async {
            while delay.held() < 2 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), both_held).await.unwrap();
        let early = raft.metrics().borrow_watched().local_committed;
        assert!(
            early.is_none_or(|committed| committed.index == 0),
            "committed {early:?} on one durable copy"
        );

        delay.release_reversed();
        wait.metrics(
            |metrics| metrics.local_committed.is_some_and(|log_id| log_id.index == 4),
            "committed",
        )
        .await
        .unwrap();
        // Its leader is deposed; whatever it is told, it must be told something.
        drop(unanswered.await.unwrap());
        raft.shutdown().await.unwrap();
    }
}
