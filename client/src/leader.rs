//! Finds the leading master: asks every known master at once with `GET /redirect`, which each of them answers with
//! the address of the leader, the leader itself included. Which masters there are is said by the list the client was given, or
//! learnt from a directory in ZooKeeper (`directory.rs`).
//!
//! A follower that has not yet noticed the death of its leader goes on naming it. Therefore a leader that a client has
//! just lost counts only when it names itself ([`LeaderFinder::find`], `lost`).
//! This module never follows more than one redirect and pauses before it asks the same master again ([`Backoff`]).

mod candidates;
#[cfg(test)]
mod tests;
mod vigil;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use libprocess::{Request, Response};
use recurring::{Recurring, WORTH_SAYING};
use seams::{Peek, PeekAndUpdate, Seams};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, interval_at, sleep, timeout};
use tracing::{info, warn};

use self::candidates::Candidates;
pub(crate) use self::vigil::Vigil;
use crate::backoff::Backoff;
use crate::directory::Directory;
use crate::http::{Http, HttpError, redirect_target};
use crate::masters::MasterList;

/// Limit of one question to a master that should know.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit of one question while a leader is looked for: masters hold the answer for some seconds while they elect.
const HELD_ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// The Raft term in which the named master leads; Apache Mesos does not say it.
const TERM: &str = "mesoraft-term";
/// How the answering master describes itself; Apache Mesos does not.
const MASTER: &str = "mesoraft-master";
/// How long the answer to a cancelled question is still awaited, to keep its connection.
const CANCELLED_ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// A leader of an earlier term that is named for this long is not stale: the masters were restored, and count terms from 1.
const STALE_LEADER_MAX: Duration = Duration::from_secs(10);

/// The leader that the client has lost: a follower that still names it waits a moment for the next one before it answers.
const LOST: &str = "Mesoraft-Lost";
/// The term of the leader that the client follows: a follower holds its response for a second, or until there is another.
const WATCH: &str = "Mesoraft-Watch";
/// Addresses learnt from redirects and kept besides those configured: clusters have at most seven members, some under
/// two names.
const LEARNT_MAX: usize = 16;

/// Knows the masters of one cluster and finds out which one leads. Cheap to clone; clones share what they learn.
#[derive(Clone, Debug)]
pub struct LeaderFinder {
    http: Http,
    seams: Seams,
    configured: Arc<[String]>,
    /// Addresses leaders announced, oldest first, none of them in `configured`.
    learnt: Arc<Mutex<Vec<String>>>,
    /// Names masters besides those configured.
    directory: Option<Arc<Directory>>,
    /// The leader found last, so that a [`Vigil`] over it knows its term from the start.
    found: Arc<Mutex<Option<Named>>>,
    /// That nobody leads.
    leaderless: Arc<Mutex<Recurring>>,
    candidates: Arc<Mutex<Candidates>>,
    long_poll: Arc<Mutex<Option<LongPoll>>>,
}

/// The latest long poll. A search takes it over, because a second request to that master would need a new connection.
#[derive(Debug)]
struct LongPoll {
    witness: String,
    leader: String,
    response: watch::Receiver<Option<Result<Named, String>>>,
}

async fn outcome(mut response: watch::Receiver<Option<Result<Named, String>>>) -> Result<Named, String> {
    let outcome = response.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
    outcome.unwrap_or_else(|| Err("cancelled".to_owned()))
}

/// What a master says about the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Named {
    /// `host:port`
    pub(crate) address: String,
    term: Option<u64>,
}

/// Remembers an address that is not configured; the oldest gives way.
fn remember(learnt: &Mutex<Vec<String>>, address: &str) {
    let mut learnt = learnt.lock().unwrap_or_else(PoisonError::into_inner);
    if learnt.iter().any(|known| known == address) {
        return;
    }
    if learnt.len() == LEARNT_MAX {
        learnt.remove(0);
    }
    learnt.push(address.to_owned());
}

impl LeaderFinder {
    /// A finder for the cluster that `masters` belong to.
    pub fn new(masters: &MasterList, seams: Seams) -> Self {
        Self::with_http(masters, Http::of(masters, &seams), seams)
    }

    pub(crate) fn with_http(masters: &MasterList, http: Http, seams: Seams) -> Self {
        let directory = masters.directory();
        LeaderFinder {
            configured: masters.addresses().into(),
            learnt: Arc::default(),
            directory: directory.map(|url| Directory::new(url.clone(), seams.clone())),
            candidates: Arc::new(Mutex::new(Candidates::for_requests(&seams))),
            http,
            seams,
            found: Arc::default(),
            leaderless: Arc::default(),
            long_poll: Arc::default(),
        }
    }

    /// The same for a process with so many libprocess links to the leader; an agent has one. While it follows the leader over
    /// TLS, as many spare connections to each other master are kept open.
    #[must_use]
    pub fn for_links(mut self, links: usize) -> Self {
        self.candidates = Arc::new(Mutex::new(Candidates::for_links(&self.seams, links)));
        self
    }

    /// The address in the pid of the master that is named `host:port` as the leader, if that is known without asking it.
    pub fn pid_address(&self, master: &str) -> Option<SocketAddrV4> {
        master.parse().ok().or_else(|| self.candidates().pid_address(master))
    }

    /// Whether that master has said that it accepts a digest in place of an agent's running tasks.
    pub fn accepts_digests(&self, master: &str) -> bool {
        self.candidates().accepts_digests(master)
    }

    fn candidates(&self) -> MutexGuard<'_, Candidates> {
        self.candidates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the master at `asked` is the one that redirects call `name`.
    fn is_same(&self, asked: &str, name: &str) -> bool {
        asked == name || asked == self.candidates().alias(name)
    }

    /// Every address known: those configured, then those learnt from redirects.
    pub fn known(&self) -> Vec<String> {
        let learnt = self.learnt.lock().unwrap_or_else(PoisonError::into_inner);
        self.configured.iter().chain(learnt.iter()).cloned().collect()
    }

    /// Remembers the address of a master that somebody was redirected to.
    pub(crate) fn learn(&self, address: &str) {
        if self.configured.iter().any(|known| known == address) {
            return;
        }
        remember(&self.learnt, address);
    }

    /// Who the directory names, if there is one; follows it from now on.
    fn named(&self) -> Option<watch::Receiver<Option<String>>> {
        let learnt = self.learnt.clone();
        let directory = self.directory.as_ref()?;
        Some(directory.leader(move |address| remember(&learnt, address)))
    }

    /// Whom `master` names as the leader, as `host:port`; `None` when it knows none or does not answer.
    pub async fn ask(&self, master: &str) -> Option<String> {
        Some(self.question(master, None, ASK_TIMEOUT).await.ok()?.address)
    }

    /// Errors: why `master` names nobody.
    async fn question(&self, master: &str, lost: Option<&str>, limit: Duration) -> Result<Named, String> {
        let mut request = Request::get("/redirect");
        if let Some(lost) = lost {
            let is_pending =
                |poll: &mut LongPoll| poll.witness == master && poll.leader == lost && poll.response.peek().is_none();
            let pending = self.long_poll().take_if(is_pending);
            if let Some(poll) = pending
                && let Ok(named) = outcome(poll.response).await
                && named.address != lost
            {
                return Ok(named);
            }
            request = request.header(LOST, lost);
        }
        self.redirect(master, request, limit).await
    }

    /// Asks `witness` who leads after `leader`. Apache Mesos and releases up to 0.4.0 respond at once.
    async fn watch(&self, witness: &str, (leader, term): (&str, u64), limit: Duration) -> Result<Named, String> {
        let (sender, response) = watch::channel(None);
        *self.long_poll() = Some(LongPoll {
            witness: witness.to_owned(),
            leader: leader.to_owned(),
            response: response.clone(),
        });
        let (finder, witness) = (self.clone(), witness.to_owned());
        let request = Request::get("/redirect").header(WATCH, term.to_string());
        tokio::spawn(async move { sender.send_replace(Some(finder.redirect(&witness, request, limit).await)) });
        outcome(response).await
    }

    fn long_poll(&self) -> MutexGuard<'_, Option<LongPoll>> {
        self.long_poll.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn redirect(&self, master: &str, request: Request, limit: Duration) -> Result<Named, String> {
        let response = match timeout(limit, self.exchange(master, request)).await {
            // Its last part: the address is said by the caller.
            Ok(response) => {
                if matches!(response, Err(HttpError::NotSent(_))) {
                    self.candidates().note_unreachable(master);
                }
                response.map_err(|error| error.to_string().rsplit(": ").next().unwrap_or_default().to_owned())?
            }
            Err(_) => return Err("no response".to_owned()),
        };
        if response.status == 426 {
            return Err("speaks TLS only".to_owned());
        }
        if let Some(description) = response.headers.get(MASTER) {
            self.candidates().note(master, description);
        }
        let target = redirect_target(&response);
        let address = target
            .ok_or_else(|| format!("reports no leader ({})", response.status))?
            .address;
        self.learn(&address);
        let term = response.headers.get(TERM).and_then(|term| term.parse().ok());
        Ok(Named { address, term })
    }

    /// Sends a question. A search ends with its first answer, and cancelling the other requests would close their connections
    /// just when the one to the new leader is needed; so they go on for a moment.
    async fn exchange(&self, master: &str, request: Request) -> Result<Response, HttpError> {
        let (mut sender, answer) = oneshot::channel();
        let (http, master) = (self.http.clone(), master.to_owned());
        tokio::spawn(async move {
            let answered = async {
                let mut response = http.send(&master, request).await?;
                // Only a connection whose body was read is used again, and a long election is answered with a text.
                while response.body.chunk().await?.is_some() {}
                Ok(response)
            };
            let cancelled = async {
                sender.closed().await;
                sleep(CANCELLED_ASK_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                response = answered => drop(sender.send(response)),
                () = cancelled => {}
            }
        });
        answer.await.map_err(|error| HttpError::Lost(error.to_string()))?
    }

    /// Waits until a master is known to lead and returns its `host:port`. `lost` names a leader whose connection has
    /// just failed: it is returned again only when it answers itself that it leads.
    ///
    /// Every known master is asked at once. One that knows no leader may hold its answer until it does; one whose
    /// answer does not help is asked again after a pause.
    ///
    /// Never ends while there is no leader; callers bound it. Cancel safety: may be dropped at any time.
    pub async fn find(&self, lost: Option<&str>) -> String {
        self.search(lost).await.address
    }

    async fn search(&self, lost: Option<&str>) -> Named {
        let began = Instant::now();
        let mut reasons = BTreeMap::new();
        let mut patience = interval_at(began + WORTH_SAYING, WORTH_SAYING);
        let mut named = self.named();
        let mut asked = BTreeSet::new();
        let mut answers = FuturesUnordered::new();
        loop {
            for master in self.known() {
                let master = self.candidates().working_alias(&master);
                if asked.insert(master.clone()) {
                    answers.push(self.ask_after(Duration::ZERO, master, lost, Backoff::new(self.seams.clone())));
                }
            }
            // Each answer is followed by another question. Without a directory at least one master is configured.
            let (master, leader, mut backoff) = tokio::select! {
                biased;
                Some(answer) = answers.next(), if !answers.is_empty() => answer,
                master = next_named(&mut named) => {
                    // Asked at once, also if it was asked in vain before.
                    asked.remove(&self.candidates().working_alias(&master));
                    continue;
                }
                _ = patience.tick() => {
                    self.complain(began, &reasons);
                    continue;
                }
            };
            let reason = match leader {
                Ok(leader) if lost != Some(leader.address.as_str()) || self.is_same(&master, &leader.address) => {
                    if self.leaderless().is_over() {
                        info!(leader = leader.address, "found the leading master");
                    }
                    *self.found() = Some(leader.clone());
                    return leader;
                }
                Ok(leader) => format!("still reports the lost leader {}", leader.address),
                Err(reason) => reason,
            };
            reasons.insert(master.clone(), reason);
            answers.push(self.ask_after(backoff.next_pause(), master, lost, backoff));
        }
    }

    fn found(&self) -> MutexGuard<'_, Option<Named>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leaderless(&self) -> MutexGuard<'_, Recurring> {
        self.leaderless.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says whom is being waited for, if that goes on for long.
    fn complain(&self, began: Instant, reasons: &BTreeMap<String, String>) {
        if !self.leaderless().is_due(began) {
            return;
        }
        let known = self.known();
        let masters: Vec<String> = known
            .iter()
            .map(|master| {
                format!(
                    "{master}: {}",
                    reasons
                        .get(&self.candidates().working_alias(master))
                        .map_or("no response", String::as_str)
                )
            })
            .collect();
        match &self.directory {
            Some(directory) if masters.is_empty() => {
                warn!(url = %directory.url(), "no leading master found: none is published at this URL")
            }
            _ => warn!(masters = masters.join("; "), "no leading master found; retrying"),
        }
    }

    async fn ask_after(
        &self,
        pause: Duration,
        master: String,
        lost: Option<&str>,
        backoff: Backoff,
    ) -> (String, Result<Named, String>, Backoff) {
        // Even a pause of zero lasts until the next tick of the timers.
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let named = self.question(&master, lost, HELD_ASK_TIMEOUT).await;
        (master, named, backoff)
    }

    /// Follows who leads, from now on.
    pub fn changes(&self) -> LeaderChanges {
        LeaderChanges {
            finder: self.clone(),
            current: None,
            counts_terms: false,
        }
    }

    /// Follows every leadership, as whoever reads the detection port does: a master that was deposed and leads again is another
    /// leader, and once a leader is known, none of an earlier term is returned unless the masters keep naming it, as after a restore.
    /// Of masters that say no term it sees changes of the address only.
    pub fn leaderships(&self) -> LeaderChanges {
        LeaderChanges {
            counts_terms: true,
            ..self.changes()
        }
    }
}

/// Waits until the directory names a master; for ever without one.
async fn next_named(named: &mut Option<watch::Receiver<Option<String>>>) -> String {
    if let Some(named) = named {
        while named.changed().await.is_ok() {
            if let Some(master) = named.peek_and_update().clone() {
                return master;
            }
        }
    }
    std::future::pending().await
}

/// Follows who leads; made by [`LeaderFinder::changes`] and [`LeaderFinder::leaderships`].
#[derive(Debug)]
pub struct LeaderChanges {
    finder: LeaderFinder,
    /// The present leader, and who watches over it.
    current: Option<(Named, Vigil)>,
    counts_terms: bool,
}

impl LeaderChanges {
    /// Waits for the next leader and returns its `host:port`; the first call returns the present one.
    ///
    /// Whoever sees a sign that the leader is gone, such as a broken connection, sends its address to `suspicions`: if
    /// it is the present one, this is looked into at once, and the answer is returned even when it is the same leader
    /// again (it may have been restarted). Suspicions of others are ignored.
    ///
    /// Cancel safety: a dropped future loses nothing but a suspicion in hand, which time makes up for.
    pub async fn next(&mut self, suspicions: &mut mpsc::Receiver<String>) -> String {
        let mut leader = match &mut self.current {
            None => self.finder.search(None).await,
            Some((leader, vigil)) => loop {
                tokio::select! {
                    Some(suspected) = suspicions.recv() => if suspected == leader.address {
                        break self.finder.search(Some(&leader.address)).await;
                    },
                    other = vigil.next_leader() => break other,
                }
            },
        };
        let mut backoff = Backoff::new(self.finder.seams.clone());
        let mut since = Instant::now();
        while self.counts_terms && self.term() > leader.term && since.elapsed() < STALE_LEADER_MAX {
            // Somebody has not heard of the last change, or his answer was long on its way.
            sleep(backoff.next_pause()).await;
            let named = self.finder.search(None).await;
            if std::mem::replace(&mut leader, named) != leader {
                since = Instant::now();
            }
        }
        self.settle(leader)
    }

    /// The term of the leader returned last, if it was said.
    pub fn term(&self) -> Option<u64> {
        self.current.as_ref()?.0.term
    }

    fn settle(&mut self, leader: Named) -> String {
        let address = leader.address.clone();
        let mut vigil = Vigil::over(&address, &self.finder);
        if self.counts_terms {
            vigil = vigil.in_term(leader.term);
        }
        self.current = Some((leader, vigil));
        address
    }
}
