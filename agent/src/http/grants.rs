//! Asks the masters what a grant stands for. The agent therefore holds no passwords or rules of its callers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use authorization::{Acls, Rights};
use client::{Encoding, MasterList, Operator};
use enrollment::{Call, Review};
use libprocess::{HttpRequest, HttpResponse};
use seams::Seams;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// How long a review is reused, and how often that of a stream is repeated. A revocation takes twice this.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// So that a flood of invented grants does not reach the leader.
const CONCURRENT_REVIEWS_MAX: usize = 2;
const GRANT_BYTES_MAX: usize = 1024;

type Reviews = BTreeMap<String, (Instant, Review)>;

pub(super) struct Grants {
    masters: Operator,
    recent: Mutex<Reviews>,
    reviewing: Semaphore,
}

impl std::fmt::Debug for Grants {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Grants").finish_non_exhaustive()
    }
}

impl Grants {
    /// `None` unless the agent has joined with a token.
    pub(super) fn new(masters: &MasterList, seams: &Seams) -> Option<Arc<Grants>> {
        masters.has_issued_credential().then(|| {
            Arc::new(Grants {
                masters: Operator::new(masters, Encoding::Json, seams.clone()),
                recent: Mutex::default(),
                reviewing: Semaphore::new(CONCURRENT_REVIEWS_MAX),
            })
        })
    }

    /// The caller, if `grant` is valid. A monitor's `Authorization` header counts as one. Errors: the `503` if the masters
    /// cannot tell.
    pub(super) async fn caller(
        self: &Arc<Self>,
        request: &HttpRequest,
        grant: &str,
    ) -> Result<Option<(Arc<str>, Rights)>, HttpResponse> {
        if grant.len() > GRANT_BYTES_MAX {
            return Ok(None);
        }
        let unavailable = |reason| HttpResponse::text(503, format!("The masters cannot verify the caller: {reason}"));
        let Some(review) = self
            .review(grant)
            .await
            .map_err(unavailable)?
            .filter(|it| !it.has_expired)
        else {
            return Ok(None);
        };
        let acls = review.acls.map(|text| Acls::parse(text.as_bytes()).map(Arc::new));
        let acls = acls.transpose().map_err(|error| unavailable(error.to_string()))?;
        self.watch(request, grant.to_owned());
        Ok(Some((
            review.principal.as_str().into(),
            Rights::new(acls.as_ref(), Some(&review.principal)),
        )))
    }

    /// Ends a stream when its caller is revoked, but not when the masters are unavailable.
    fn watch(self: &Arc<Self>, request: &HttpRequest, grant: String) {
        let (this, is_valid, is_watched) = (self.clone(), Arc::new(AtomicBool::new(true)), AtomicBool::new(false));
        // The server evaluates this only for a response that lasts.
        request.closed.valid_while(move || {
            if !is_watched.swap(true, Ordering::Relaxed) {
                seams::spawn(this.clone().keep_reviewing(grant.clone(), is_valid.clone()));
            }
            is_valid.load(Ordering::Relaxed)
        });
    }

    async fn keep_reviewing(self: Arc<Self>, grant: String, is_valid: Arc<AtomicBool>) {
        while Arc::strong_count(&is_valid) > 1 && !matches!(self.review(&grant).await, Ok(None)) {
            sleep(INTERVAL).await;
        }
        is_valid.store(false, Ordering::Relaxed);
    }

    fn recent(&self) -> MutexGuard<'_, Reviews> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, (at, _)| at.elapsed() < INTERVAL);
        recent
    }

    async fn review(&self, grant: &str) -> Result<Option<Review>, String> {
        if let Some((_, review)) = self.recent().get(grant) {
            return Ok(Some(review.clone()));
        }
        let call = async {
            let _turn = self.reviewing.acquire().await;
            self.masters
                .enrollment::<Option<Review>>(&Call::Review(grant.to_owned()))
                .await
        };
        let response = timeout(TIMEOUT, Box::pin(call))
            .await
            .map_err(|_| "no leader responds".to_owned())?;
        // A denial means that this agent is revoked.
        let review = response.map_err(|error| error.to_string())?.unwrap_or_default();
        self.recent()
            .extend(review.clone().map(|it| (grant.to_owned(), (Instant::now(), it))));
        Ok(review)
    }
}
