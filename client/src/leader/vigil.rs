//! Notices that another master leads while the connection to the present one stays open and silent, because it was paused, or
//! its machine lost power or its link.
//!
//! The other masters are asked in turn who leads. Ours say in which Raft term, too: a master that leads in a later term has
//! replaced the present one for certain, which then need not be waited for. Apache Mesos says no term; there the present leader
//! is asked as well, and left when it is silent.

use std::time::Duration;

use seams::Peek;
use tokio::time::{Instant, sleep_until};

use super::{ASK_TIMEOUT, HELD_ASK_TIMEOUT, LeaderFinder, Named};

/// Least time between two requests. Our masters hold theirs for longer, and respond as soon as the leader changes.
const INTERVAL: Duration = Duration::from_millis(250);
/// Limit of asking a leader in doubt whether it still leads; a paused one does not answer. Neither does a distant one in this
/// time, so terms decide wherever they are known.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(300);

/// Watches over one leader for somebody who depends on it.
#[derive(Debug)]
pub(crate) struct Vigil {
    finder: LeaderFinder,
    leader: String,
    /// The leader's.
    cluster_id: Option<String>,
    /// Term in which it is known to lead.
    term: Option<u64>,
    /// Whether the same master in a later term is another leader.
    counts_terms: bool,
    /// Who is asked next, among the others.
    turn: usize,
    /// Timeout of one question. It doubles after a turn that has taken as long.
    timeout: Duration,
}

impl Vigil {
    pub(crate) fn over(leader: &str, finder: &LeaderFinder) -> Self {
        finder.keep_spares(leader);
        let found = finder.found().clone().filter(|found| found.address == leader);
        Vigil {
            finder: finder.clone(),
            leader: leader.to_owned(),
            cluster_id: finder.masters.cluster.id(),
            term: found.and_then(|found| found.term),
            counts_terms: false,
            turn: 0,
            timeout: ASK_TIMEOUT,
        }
    }

    /// Watches over one leadership: that in this term, or in the first one that is heard of.
    pub(super) fn in_term(self, term: Option<u64>) -> Self {
        Vigil {
            term,
            counts_terms: true,
            ..self
        }
    }

    /// Whether the client has meanwhile turned to a restore, whose terms begin again.
    pub(super) fn is_obsolete(&self) -> bool {
        self.cluster_id.is_some() && self.cluster_id != self.finder.masters.cluster.id()
    }

    /// Waits until another master leads; returns its `host:port`.
    ///
    /// Cancel safety: as [`Vigil::next_leader`].
    pub(crate) async fn other_leads(&mut self) -> String {
        self.next_leader().await.address
    }

    /// Waits until somebody else leads.
    ///
    /// Cancel safety: may be dropped and called again; what is known of terms is kept.
    pub(super) async fn next_leader(&mut self) -> Named {
        let mut asked_at = Instant::now();
        loop {
            sleep_until(asked_at + INTERVAL).await;
            let pause = *self.finder.poll_pause.peek();
            if let Some(pause) = pause {
                // The agents of a fleet have all begun at the same failover.
                let percent = 50 + (self.finder.seams.random_u64() % 51) as u32;
                sleep_until(asked_at + pause * percent / 100).await;
            }
            self.finder.keep_spares(&self.leader);
            asked_at = Instant::now();
            if let Some(other) = self.ask_next().await {
                *self.finder.found() = Some(other.clone());
                return other;
            }
            self.timeout = match asked_at.elapsed() >= self.timeout {
                true => (self.timeout * 2).min(HELD_ASK_TIMEOUT),
                false => ASK_TIMEOUT,
            };
        }
    }

    /// The next of the other masters. While some respond, the rest are probed in the background, so that waiting for a dead one
    /// does not hide a failover.
    fn choose_witness(&mut self) -> Option<String> {
        let mut book = self.finder.book();
        let others = book
            .endpoints()
            .into_iter()
            .filter(|it| !book.leads_to(it, &self.leader));
        let (mut witnesses, mut probed): (Vec<_>, Vec<_>) = others.partition(|it| book.responds(it));
        if witnesses.is_empty() {
            witnesses.extend(probed.extract_if(.., |it| book.is_of_cluster(it)));
            // Only the leader can tell of new members now.
            if self.finder.masters.cluster.membership.peek().is_known() {
                probed.push(book.endpoint_of(&self.leader));
            }
        }
        for endpoint in probed.into_iter().filter(|it| book.begin_probe(it)) {
            let finder = self.finder.clone();
            seams::spawn(async move { finder.question(&endpoint, None, HELD_ASK_TIMEOUT).await });
        }
        self.turn = self.turn.wrapping_add(1);
        Some(witnesses.swap_remove(self.turn.checked_rem(witnesses.len())?))
    }

    /// Asks one of the other masters who leads. Returns the new leader when another one is named and says so itself, and the present
    /// one does not lead in the same or a later term: neither a follower that lags behind nor a deposed leader that has just
    /// woken up may break a good connection.
    pub(crate) async fn ask_next(&mut self) -> Option<Named> {
        let witness = &self.choose_witness()?;
        let polls_long = self.finder.poll_pause.peek().is_none();
        let named = match self.term.filter(|_| polls_long) {
            Some(term) => self
                .finder
                .watch(witness, (&self.leader, term), self.timeout)
                .await
                .ok()?,
            None => self.finder.question(witness, None, self.timeout).await.ok()?,
        };
        if named.address == self.leader {
            let is_next = self.counts_terms && self.term.is_some() && named.term > self.term;
            self.term = self.term.max(named.term);
            return is_next.then_some(named);
        }
        let is_witness = self.finder.book().leads_to(witness, &named.address);
        let by_itself = match is_witness {
            true => Ok(named.clone()),
            false => {
                let address = self.finder.book().endpoint_of(&named.address);
                self.finder.question(&address, None, self.timeout).await
            }
        };
        let other = by_itself.ok().filter(|by_itself| by_itself.address == named.address)?;
        let is_later = match self.term {
            _ if self.is_obsolete() => true,
            Some(term) if other.term > Some(term) => true,
            // Terms restart with a restore, so the present leader's own word counts too. Its silence does not.
            Some(_) if other.term.is_some() => {
                let present = self.finder.question(&self.leader, None, self.timeout).await;
                present.is_ok_and(|present| present.address == other.address)
            }
            _ => match self.finder.question(&self.leader, None, CONFIRM_TIMEOUT).await {
                Ok(Named { address, term }) if address == self.leader => term.is_some() && other.term > term,
                _ => true,
            },
        };
        is_later.then_some(other)
    }
}
