//! What an operator has to know about this replica: in its status for as long as it holds, and in its log once and then
//! rarely.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::NodeId;

/// Time between two lines in the log about the same matter.
const REPEAT_EVERY: Duration = Duration::from_secs(600);
/// The same when there is something else to say about it.
const CHANGE_EVERY: Duration = Duration::from_secs(60);

/// What a notice is about; each matter has one notice at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Matter {
    /// The cluster is not founded yet.
    Founding,
    /// The leader has not added or promoted this replica yet.
    Joining,
    /// No leader is known.
    Leaderless,
    /// The others do not find this replica where it says that it is.
    Address,
    /// The others have a leader, which this replica does not follow.
    NotFollowing,
    /// This replica was removed.
    Removed,
    /// The members differ in settings that all should share.
    Settings,
    /// The data directory is not repaired yet.
    Damage,
}

#[derive(Debug)]
struct Notice {
    text: String,
    logged: Instant,
}

/// The notices of one replica. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notices(Arc<Mutex<BTreeMap<Matter, Notice>>>);

impl Notices {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Matter, Notice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces what was said of the matter.
    pub(crate) fn say(&self, node_id: NodeId, matter: Matter, text: String) {
        let now = Instant::now();
        let mut notices = self.lock();
        let former = notices.get(&matter);
        let last = former.map(|notice| notice.logged);
        let is_due = former.is_none_or(|former| {
            let pause = if former.text == text {
                REPEAT_EVERY
            } else {
                CHANGE_EVERY
            };
            now.duration_since(former.logged) >= pause
        });
        if is_due {
            tracing::warn!(node_id, "{text}");
        }
        let logged = last.filter(|_| !is_due).unwrap_or(now);
        notices.insert(matter, Notice { text, logged });
    }

    /// The matter is settled.
    pub(crate) fn settle(&self, matter: Matter) {
        self.lock().remove(&matter);
    }

    pub(crate) fn has(&self, matter: Matter) -> bool {
        self.lock().contains_key(&matter)
    }

    /// All that hold now.
    pub(crate) fn all(&self) -> Vec<(Matter, String)> {
        Vec::from_iter(
            self.lock()
                .iter()
                .map(|(matter, notice)| (*matter, notice.text.clone())),
        )
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.all().into_iter().map(|(_, text)| text).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_notice_is_logged_once_and_then_rarely_but_always_up_to_date() {
        let notices = Notices::default();
        notices.say(1, Matter::Leaderless, "2 does not answer".into());
        let first = notices.lock()[&Matter::Leaderless].logged;
        tokio::time::advance(Duration::from_secs(5)).await;
        notices.say(1, Matter::Leaderless, "2 and 3 do not answer".into());
        assert_eq!(notices.texts(), ["2 and 3 do not answer"]);
        assert_eq!(notices.lock()[&Matter::Leaderless].logged, first);
        tokio::time::advance(REPEAT_EVERY).await;
        notices.say(1, Matter::Leaderless, "2 and 3 do not answer".into());
        assert_eq!(notices.lock()[&Matter::Leaderless].logged, Instant::now());
        notices.settle(Matter::Leaderless);
        assert!(notices.texts().is_empty());
    }
}
