//! Looks up names in the background, and uses the last good result while the resolver is slow or fails.
//!
//! With a silent first name server every lookup takes 5 s, which is longer than most callers wait.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::{Peek, stalls};

/// How long a lookup may delay the caller if an earlier one has succeeded.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(20);
const NAMES_MAX: usize = 65_536;

/// The last good result for each name.
#[derive(Debug, Default)]
pub struct NameCache<T>(Mutex<BTreeMap<String, Attempt<T>>>);

/// The latest lookup of a name. It outlives the caller that started it.
#[derive(Clone, Debug)]
struct Attempt<T> {
    started: Instant,
    /// The last good result, or else the error. The channel closes when the lookup ends.
    result: watch::Receiver<Result<T, Arc<io::Error>>>,
}

impl<T: Clone + Send + Sync + 'static> NameCache<T> {
    /// An empty one.
    pub const fn new() -> Self {
        NameCache(Mutex::new(BTreeMap::new()))
    }

    /// [`NameCache::get`] for a call of the system's resolver.
    pub async fn get_blocking(
        &self,
        name: &str,
        lookup: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let lookup = async {
            let _waiting = stalls::wait("a DNS lookup");
            tokio::task::spawn_blocking(lookup).await?
        };
        self.get(name, lookup).await
    }

    /// Runs `lookup`, unless one is in flight for this name. Errors: no lookup has ever succeeded.
    pub async fn get(&self, name: &str, lookup: impl Future<Output = io::Result<T>> + Send + 'static) -> io::Result<T> {
        let Attempt { started, mut result } = self.attempt(name, lookup);
        let is_known = result.peek().is_ok();
        let finished = async { while result.changed().await.is_ok() {} };
        match is_known {
            true => timeout_at(started + REFRESH_TIMEOUT, finished).await.unwrap_or(()),
            false => finished.await,
        }
        let outcome = result.peek().clone();
        outcome.map_err(|error| io::Error::new(error.kind(), error))
    }

    fn attempt(&self, name: &str, lookup: impl Future<Output = io::Result<T>> + Send + 'static) -> Attempt<T> {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = match names.get(name) {
            Some(latest) if latest.result.has_changed().is_ok() => return latest.clone(),
            Some(latest) => latest.result.peek().clone(),
            None => Err(Arc::new(io::Error::other("the name lookup was cancelled"))),
        };
        let (sender, result) = watch::channel(known);
        tokio::spawn(async move {
            let found = lookup.await.map_err(Arc::new);
            sender.send_modify(|known| {
                if found.is_ok() || known.is_err() {
                    *known = found;
                }
            });
        });
        let attempt = Attempt {
            started: Instant::now(),
            result,
        };
        names.insert(name.to_owned(), attempt.clone());
        if names.len() > NAMES_MAX {
            let oldest = names.values().map(|it| it.started).min();
            names.retain(|_, it| Some(it.started) != oldest);
        }
        attempt
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_known_name_outlasts_a_hung_and_a_failed_lookup_and_can_still_change() -> io::Result<()> {
        let cache = NameCache::new();
        let unknown = cache.get("m", ready(Err(io::Error::other("no such host")))).await;
        assert_eq!(unknown.unwrap_err().to_string(), "no such host");
        assert_eq!(cache.get("m", ready(Ok(1))).await?, 1);

        let (fail, hung) = oneshot::channel();
        assert_eq!(cache.get("m", async { hung.await.map_err(io::Error::other) }).await?, 1);
        assert_eq!(cache.get("m", ready(Ok(2))).await?, 1, "it joins the hung lookup");
        let mut result = cache.attempt("m", pending()).result;
        drop(fail);
        while result.changed().await.is_ok() {}
        assert_eq!(result.peek().as_ref().ok(), Some(&1));

        assert_eq!(cache.get("m", ready(Ok(3))).await?, 3);
        Ok(())
    }
}
