//! Finds the leading master: asks every known master at once with `GET /redirect`, which each of them answers with
//! the address of the leader, the leader itself included. Which masters there are is said by the list the client was given, by
//! a directory in ZooKeeper (`directory.rs`), and by the masters themselves (`membership.rs`).
//!
//! A follower that has not yet noticed the death of its leader goes on naming it. Therefore a leader that a client has
//! just lost counts only when it names itself ([`LeaderFinder::find`], `lost`).
//! This module never follows more than one redirect and pauses before it asks the same master again ([`Backoff`]).

mod address_book;
mod calls;
mod question;
#[cfg(test)]
mod tests;
mod vigil;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use libprocess::{Links, Request, Spares};
use seams::{Peek, PeekAndUpdate, Seams};
use seams::{Recurring, WORTH_SAYING};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval_at, sleep};
use tracing::{info, warn};

use self::address_book::AddressBook;
pub(crate) use self::vigil::Vigil;
use crate::backoff::Backoff;
use crate::directory::Directory;
use crate::http::Http;
use crate::masters::MasterList;
use crate::membership::{Member, Origin};

/// Limit of one question to a master that should know.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit of one question while a leader is looked for: masters hold the answer for some seconds while they elect.
const HELD_ASK_TIMEOUT: Duration = Duration::from_secs(10);

/// A leader of an earlier term that is named for this long is not stale: the masters were restored, and count terms from 1.
const STALE_LEADER_MAX: Duration = Duration::from_secs(10);

/// The leader that the client has lost: a follower that still names it waits a moment for the next one before it answers.
const LOST: &str = "Mesoraft-Lost";
/// The term of the leader that the client follows: a follower holds its response for a second, or until there is another.
const WATCH: &str = "Mesoraft-Watch";

/// Knows the masters of one cluster and finds out which one leads. Cheap to clone; clones share what they learn.
#[derive(Clone, Debug)]
pub struct LeaderFinder {
    http: Http,
    seams: Seams,
    masters: MasterList,
    book: Arc<Mutex<AddressBook>>,
    /// Names masters besides those configured.
    directory: Option<Arc<Directory>>,
    /// The leader found last, so that a [`Vigil`] over it knows its term from the start.
    found: Arc<Mutex<Option<Named>>>,
    /// That nobody leads.
    leaderless: Arc<Mutex<Recurring>>,
    /// Links go to the address in a pid, requests to the one that redirects name.
    is_for_links: bool,
    /// See [`LeaderFinder::sharing_with`].
    shares_connections: bool,
    spares: Arc<Mutex<Spares<String>>>,
    long_poll: Arc<Mutex<Option<LongPoll>>>,
    /// See [`LeaderFinder::poll_every`].
    poll_pause: watch::Sender<Option<Duration>>,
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

impl LeaderFinder {
    /// A finder for the cluster that `masters` belong to.
    pub fn new(masters: &MasterList, seams: Seams) -> Self {
        Self::with_http(masters, Http::of(masters, &seams), seams)
    }

    pub(crate) fn with_http(masters: &MasterList, http: Http, seams: Seams) -> Self {
        let directory = masters.directory();
        LeaderFinder {
            masters: masters.clone(),
            book: Arc::new(Mutex::new(AddressBook::new(masters))),
            directory: directory.map(|url| Directory::new(url.clone(), seams.clone())),
            is_for_links: false,
            shares_connections: false,
            // The second connection to a new leader is the one on which it was asked who leads.
            spares: Arc::new(Mutex::new(Spares::new(&seams, 1))),
            http,
            seams,
            found: Arc::default(),
            leaderless: Arc::default(),
            long_poll: Arc::default(),
            poll_pause: watch::Sender::default(),
        }
    }

    /// The same for a process with so many libprocess links to the leader; an agent has one. While it follows the leader over
    /// TLS, as many spare connections to each other master are kept open.
    #[must_use]
    pub fn for_links(mut self, links: usize) -> Self {
        self.is_for_links = true;
        self.spares = Arc::new(Mutex::new(Spares::new(&self.seams, links)));
        self
    }

    /// Like [`LeaderFinder::for_links`] for one link. Over TLS, the connection on which a master is asked who leads becomes
    /// the link to it, so only a master that is asked at another address than that of its pid needs a spare.
    #[must_use]
    pub fn sharing_with(mut self, links: &Links) -> Self {
        self.shares_connections = self.seams.network.tls_statistics().is_some();
        if self.shares_connections {
            self.http.share_connections(links);
        }
        self.for_links(1)
    }

    /// The address in the pid of the master that is named `host:port` as the leader, if that is known without asking it.
    pub fn pid_address(&self, master: &str) -> Option<SocketAddrV4> {
        let described = || Some(self.book().description(master)?.member.address);
        let listed = || {
            Some(
                self.masters
                    .cluster
                    .membership
                    .peek()
                    .voters()
                    .find(|it| it.name == master)?
                    .address,
            )
        };
        master.parse().ok().or_else(described).or_else(listed)
    }

    /// Whether that master has said that it accepts a digest in place of an agent's running tasks.
    pub fn accepts_digests(&self, master: &str) -> bool {
        self.book().description(master).is_some_and(|it| it.accepts_digests)
    }

    /// Whether that master has said that it knows the message with which an agent presents a ticket.
    pub fn accepts_tickets(&self, master: &str) -> bool {
        self.book().description(master).is_some_and(|it| it.accepts_tickets)
    }

    fn book(&self) -> MutexGuard<'_, AddressBook> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// To all masters but `leader`.
    fn keep_spares(&self, leader: &str) {
        let address = |member: &Member| match self.is_for_links {
            true => member.address.to_string(),
            false => member.name.clone(),
        };
        let mut successors = match self.masters.is_behind_gateway() {
            true => BTreeSet::new(),
            false => self.book().successors(leader, address),
        };
        if self.shares_connections && !successors.is_empty() {
            let asked = self.book().endpoints();
            successors.retain(|it| !asked.contains(it));
        }
        self.spares
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .keep(successors);
    }

    /// An address of every known master: those configured, then those learnt from the cluster.
    pub fn known(&self) -> Vec<String> {
        let book = self.book();
        book.endpoints()
            .into_iter()
            .filter(|it| book.is_of_cluster(it))
            .collect()
    }

    /// Why a search has not ended.
    pub(crate) fn explain(&self) -> String {
        match &*self.masters.cluster.ignored() {
            Some(reason) => format!("no master reports a leader of this cluster: {reason}"),
            None => "no master reports a leader".to_owned(),
        }
    }

    /// Remembers the address of a master that somebody was redirected to.
    pub(crate) fn learn(&self, address: &str) {
        self.book().learn(address, Origin::Redirect);
    }

    /// Looks up the configured names, of which each may stand for several masters.
    pub(crate) async fn resolve(&self) {
        let endpoints = seams::address::expand(&*self.seams.network, self.masters.addresses()).await;
        self.book().configured = endpoints;
    }

    /// Who the directory names, if there is one; follows it from now on.
    fn named(&self) -> Option<watch::Receiver<Option<String>>> {
        let (directory, book) = (self.directory.as_ref()?, self.book.clone());
        let learn = move |leader: &str| {
            book.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .learn(leader, Origin::Configured)
        };
        Some(directory.leader(learn))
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

    /// Asks `witness` who leads after `leader`. Apache Mesos responds at once.
    async fn watch(&self, witness: &str, (leader, term): (&str, u64), limit: Duration) -> Result<Named, String> {
        let (sender, response) = watch::channel(None);
        *self.long_poll() = Some(LongPoll {
            witness: witness.to_owned(),
            leader: leader.to_owned(),
            response: response.clone(),
        });
        let (finder, witness) = (self.clone(), witness.to_owned());
        let request = Request::get("/redirect").header(WATCH, term.to_string());
        seams::spawn(async move { sender.send_replace(Some(finder.redirect(&witness, request, limit).await)) });
        outcome(response).await
    }

    fn long_poll(&self) -> MutexGuard<'_, Option<LongPoll>> {
        self.long_poll.lock().unwrap_or_else(PoisonError::into_inner)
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
        let mut resolving = pin!(self.resolve().fuse());
        self.declare_names(None);
        loop {
            let endpoints = self.book().endpoints();
            for master in endpoints.iter().cloned() {
                if asked.insert(master.clone()) {
                    answers.push(self.ask_after(Duration::ZERO, master, lost, Backoff::new(self.seams.clone())));
                }
            }
            // Each answer is followed by another question. Without a directory at least one master is configured.
            let (master, leader, mut backoff) = tokio::select! {
                biased;
                () = &mut resolving => continue,
                Some(answer) = answers.next(), if !answers.is_empty() => answer,
                master = next_named(&mut named) => {
                    // Asked at once, also if it was asked in vain before.
                    asked.remove(&self.book().endpoint_of(&master));
                    continue;
                }
                _ = patience.tick() => {
                    self.complain(began, &reasons);
                    resolving.set(self.resolve().fuse());
                    continue;
                }
            };
            let reason = match leader {
                Ok(leader)
                    if lost != Some(leader.address.as_str()) || self.book().leads_to(&master, &leader.address) =>
                {
                    if self.leaderless().is_over() {
                        info!(leader = leader.address, "found the leading master");
                    }
                    *self.found() = Some(leader.clone());
                    return leader;
                }
                Ok(leader) => format!("still reports the lost leader {}", leader.address),
                Err(reason) => reason,
            };
            if endpoints.contains(&master) {
                reasons.insert(master.clone(), reason);
                answers.push(self.ask_after(backoff.next_pause(), master, lost, backoff));
            } else {
                reasons.remove(&master);
                asked.remove(&master);
            }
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
        let known = self.book().endpoints();
        let masters: Vec<String> = known
            .iter()
            .map(|master| {
                format!(
                    "{master}: {}",
                    reasons.get(master).map_or("no response", String::as_str)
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
            is_suspected: false,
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
    is_suspected: bool,
    counts_terms: bool,
}

impl LeaderChanges {
    /// Waits for the next leader and returns its `host:port`; the first call returns the present one.
    ///
    /// Whoever sees a sign that the leader is gone, such as a broken connection, sends its address to `suspicions`: if
    /// it is the present one, this is looked into at once, and the answer is returned even when it is the same leader
    /// again (it may have been restarted). Suspicions of others are ignored.
    ///
    /// Cancel safety: a dropped future loses nothing.
    pub async fn next(&mut self, suspicions: &mut mpsc::Receiver<String>) -> String {
        let mut leader = match &mut self.current {
            None => self.finder.search(None).await,
            Some((leader, vigil)) => loop {
                if self.is_suspected {
                    break self.finder.search(Some(&leader.address)).await;
                }
                tokio::select! {
                    Some(suspected) = suspicions.recv() => self.is_suspected = suspected == leader.address,
                    other = vigil.next_leader() => break other,
                }
            },
        };
        let mut backoff = Backoff::new(self.finder.seams.clone());
        let mut since = Instant::now();
        while self.counts_terms && self.is_stale(&leader) && since.elapsed() < STALE_LEADER_MAX {
            // Somebody has not heard of the last change, or his answer was long on its way.
            sleep(backoff.next_pause()).await;
            let named = self.finder.search(None).await;
            if std::mem::replace(&mut leader, named) != leader {
                since = Instant::now();
            }
        }
        self.settle(leader)
    }

    /// The same as a suspicion of the present leader.
    pub fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// The term of the leader returned last, if it was said.
    pub fn term(&self) -> Option<u64> {
        self.current.as_ref()?.0.term
    }

    fn is_stale(&self, leader: &Named) -> bool {
        (self.current.as_ref()).is_some_and(|(current, vigil)| current.term > leader.term && !vigil.is_obsolete())
    }

    fn settle(&mut self, leader: Named) -> String {
        let address = leader.address.clone();
        let mut vigil = Vigil::over(&address, &self.finder);
        if self.counts_terms {
            vigil = vigil.in_term(leader.term);
        }
        (self.current, self.is_suspected) = (Some((leader, vigil)), false);
        address
    }
}
