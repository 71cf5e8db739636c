//! The decisions of a relay session: inputs and the time go in, actions and frames come out. It does no I/O.
//!
//! ```text
//!          a leader is known            SUBSCRIBED
//! Down ─────────────────────▶ Opening ─────────────▶ Up
//!   ▲                            │                   │
//!   └────────────────────────────┴───────────────────┘
//!          the tunnel breaks, or the leader changes
//! ```

#[cfg(test)]
pub(super) mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use libprocess::HttpResponse;
use master_core::ids::FrameworkId;
use proto::v1::scheduler::{Call, Event, call};
use tokio::time::Instant;

use super::calls::{BYTES_MAX, CALLS_MAX, Calls};
use super::frames::{Down, Grant, KnownTasks, Open, Rank, Response, Up, decode};
use super::ledger::{self, Ledger};
use super::offers::Offers;
use super::updates::{self, Subject, Update, Updates, Verdict};
use crate::leadership::frameworks::stream::error_event;
use crate::leadership::{unavailable, unknown_outcome};

/// Pause before the same leader is tried again. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// Tunnels that may break in a row over the same call.
const ATTEMPTS_MAX: u32 = 10;
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);
/// Tasks of one framework that are tracked.
const TASKS_MAX: usize = 1_000_000;
/// The leader's error for a framework that no longer exists.
const REMOVED: &str = "Framework has been removed";

/// What a scheduler asks of its session. `R` stands for a caller who waits for a response.
#[derive(Debug)]
pub(super) enum Request<R> {
    Call(Box<Call>, SocketAddr, R),
    /// A driver subscribes again, with or without `force`.
    Subscribe(Box<call::Subscribe>, bool),
    /// A driver has aborted.
    Deactivate(FrameworkId),
}

pub(super) enum Input<R> {
    Request(Request<R>),
    /// The scheduler has disconnected, or does not read.
    Left,
    /// There is a new leadership, of this member.
    Leader(Option<u64>),
    /// From the present tunnel, or why that has ended.
    Frame(Result<Down, String>),
    /// [`Machine::due`] has come. With the last time at which a quorum confirmed a leader.
    Timer(Option<Instant>),
    Stop,
}

pub(super) enum Action<R> {
    /// Opens a tunnel to this member.
    Connect(u64, Box<Open>),
    Disconnect,
    Tell(Box<Event>),
    Respond(R, HttpResponse),
    /// The leader has rejected the subscription.
    Reject(Response),
    CountResumption,
    CountTimeout,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The leader has ended the subscription.
    Finished,
    /// The scheduler has disconnected.
    Left,
    /// The relay has aborted the session, and the scheduler has to find out.
    Lost(String),
    /// The scheduler never learned of a subscription.
    Unsubscribed,
}

impl Ending {
    pub(super) fn reason(&self) -> &str {
        match self {
            Ending::Lost(reason) => reason,
            _ => "the subscription has ended",
        }
    }
}

/// The subscription at the leader.
#[derive(Debug)]
enum Link {
    Down {
        outage: Outage,
        retry_at: Instant,
    },
    /// The grant precedes SUBSCRIBED.
    Opening {
        outage: Outage,
        grant: Grant,
    },
    Up {
        grant: Grant,
        knows_of_abort: bool,
        verify_at: Option<Instant>,
    },
}

#[derive(Clone, Debug)]
struct Outage {
    since: Instant,
    backoff: Duration,
    last_failure: Option<String>,
}

impl Outage {
    fn new(since: Instant) -> Self {
        Outage {
            since,
            backoff: RETRY_MIN,
            last_failure: None,
        }
    }
}

/// What the scheduler was told last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It waits for SUBSCRIBED.
    Subscribing,
    Subscribed,
    /// It was sent an ERROR, so the session ends with the present tunnel.
    Failed,
}

/// What the scheduler did last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Active,
    Aborted,
    /// Its last calls are still delivered.
    Left,
}

pub(super) struct Machine<R> {
    link: Link,
    phase: Phase,
    presence: Presence,
    /// The first message of the next tunnel.
    open: Open,
    /// Known once the scheduler has been told that it is subscribed.
    framework_id: Option<proto::v1::FrameworkId>,
    leader: Option<u64>,
    timeout: Duration,
    confirmed_at: Instant,
    /// Tunnels that broke with calls in flight since the last response.
    attempts: u32,
    calls: Calls<R>,
    offers: Offers,
    ledger: Ledger,
    updates: Updates,
    actions: VecDeque<Action<R>>,
}

impl<R> Machine<R> {
    pub(super) fn new(open: Open, timeout: Duration, now: Instant) -> Self {
        Machine {
            link: Link::Down {
                outage: Outage::new(now),
                retry_at: now,
            },
            phase: Phase::Subscribing,
            presence: Presence::Active,
            open,
            framework_id: None,
            leader: None,
            timeout,
            confirmed_at: now,
            attempts: 0,
            calls: Calls::new(),
            offers: Offers::default(),
            ledger: Ledger::default(),
            updates: Updates::default(),
            actions: VecDeque::new(),
        }
    }

    /// Errors: the session has ended. The remaining actions answer every call.
    pub(super) fn handle(&mut self, input: Input<R>, now: Instant) -> Result<(), Ending> {
        let ending = match self.dispatch(input, now) {
            Err(ending) => ending,
            // A subscription of its own would take the framework from its successor.
            Ok(()) if self.has_left() && (self.calls.len() == 0 || self.phase == Phase::Subscribing) => Ending::Left,
            Ok(()) => return Ok(()),
        };
        for held in self.calls.take(|_| true) {
            match held.sends {
                0 => self.respond(held.caller, unavailable(ending.reason())),
                _ => self.respond(held.caller, unknown_outcome()),
            }
        }
        Err(ending)
    }

    pub(super) fn next_action(&mut self) -> Option<Action<R>> {
        self.actions.pop_front()
    }

    /// When it wants [`Input::Timer`].
    pub(super) fn due(&self) -> Instant {
        match self.link {
            Link::Down { retry_at, .. } if self.leader.is_some() => retry_at.min(self.deadline()),
            Link::Up {
                verify_at: Some(at), ..
            } => at.min(self.deadline()),
            _ => self.deadline(),
        }
    }

    /// Whether it wants [`Machine::next_frame`] to be called when the tunnel has room.
    pub(super) fn has_frame(&self) -> bool {
        let Link::Up { knows_of_abort, .. } = self.link else {
            return false;
        };
        self.calls.has_unsent()
            || (self.presence == Presence::Aborted && !knows_of_abort)
            || self.ledger.has_unverified()
    }

    pub(super) fn next_frame(&mut self) -> Option<Up> {
        let Link::Up {
            grant, knows_of_abort, ..
        } = &mut self.link
        else {
            return None;
        };
        if let Some((held, relayed)) = self.calls.send_next(grant.deduplicates) {
            if held.kind == call::Type::Accept && held.sends == 1 {
                self.ledger.launching(&held.call());
            }
            return Some(Up::Call(relayed));
        }
        if self.presence == Presence::Aborted && !std::mem::replace(knows_of_abort, true) {
            return Some(Up::Deactivate(()));
        }
        let mut tasks = self.ledger.take_unverified();
        // These are verified after the response: a rate limit could let the question overtake their ACCEPT.
        tasks.retain(|task| !self.calls.is_open(&Subject::Task(task.task_id.value.clone())));
        (!tasks.is_empty()).then_some(Up::Verify(KnownTasks { tasks }))
    }

    pub(super) fn name(&self) -> &str {
        &self.open.subscribe.framework_info.name
    }

    pub(super) fn held_calls(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn has_left(&self) -> bool {
        self.presence == Presence::Left
    }

    pub(super) fn was_subscribed(&self) -> bool {
        self.framework_id.is_some()
    }

    fn dispatch(&mut self, input: Input<R>, now: Instant) -> Result<(), Ending> {
        match input {
            Input::Request(Request::Call(call, peer, caller)) => self.call(&call, peer, caller, now),
            Input::Request(Request::Subscribe(subscribe, force)) => self.subscribe_again(*subscribe, force, now)?,
            Input::Request(Request::Deactivate(id)) => {
                if Some(id.to_proto()) == self.framework_id {
                    self.presence = Presence::Aborted;
                }
            }
            Input::Left => self.presence = Presence::Left,
            Input::Leader(leader) => {
                self.interrupt("the leader has changed", now)?;
                self.leader = leader;
                self.connect(Some(RETRY_MIN));
            }
            Input::Frame(Ok(frame)) => self.receive(frame, now)?,
            Input::Frame(Err(reason)) => self.interrupt(&reason, now)?,
            Input::Timer(confirmed_at) => self.run_timers(confirmed_at, now)?,
            Input::Stop => return Err(Ending::Lost("the relay is stopping or starting over".to_owned())),
        }
        Ok(())
    }

    fn outage(&self) -> Option<&Outage> {
        match &self.link {
            Link::Down { outage, .. } | Link::Opening { outage, .. } => Some(outage),
            Link::Up { .. } => None,
        }
    }

    /// When the relay stops pretending.
    fn deadline(&self) -> Instant {
        self.outage()
            .map_or(self.confirmed_at, |it| it.since.min(self.confirmed_at))
            + self.timeout
    }

    fn run_timers(&mut self, confirmed_at: Option<Instant>, now: Instant) -> Result<(), Ending> {
        self.confirmed_at = confirmed_at.into_iter().fold(self.confirmed_at, Instant::max);
        if now >= self.deadline() {
            self.actions.push_back(Action::CountTimeout);
            let timeout = proto::duration::format(self.timeout);
            let mut reason = format!("no leader with a quorum within --relay_timeout={timeout}");
            let failure = self.outage().and_then(|it| it.last_failure.as_ref());
            reason.extend(failure.map(|failure| format!(" ({failure})")));
            return Err(Ending::Lost(reason));
        }
        match &mut self.link {
            Link::Down { retry_at, .. } if *retry_at <= now => self.connect(None),
            Link::Up { verify_at, .. } if verify_at.is_some_and(|at| at <= now) => {
                *verify_at = None;
                self.ledger.retry_postponed();
            }
            _ => {}
        }
        Ok(())
    }

    fn connect(&mut self, new_backoff: Option<Duration>) {
        if let (Link::Down { outage, .. }, Some(leader)) = (&self.link, self.leader) {
            let outage = Outage {
                backoff: new_backoff.unwrap_or(outage.backoff),
                ..outage.clone()
            };
            self.link = Link::Opening {
                outage,
                grant: Grant::default(),
            };
            self.open.attempt.number += 1;
            self.actions
                .push_back(Action::Connect(leader, Box::new(self.open.clone())));
        }
    }

    /// Abandons the present tunnel.
    fn interrupt(&mut self, reason: &str, now: Instant) -> Result<(), Ending> {
        let mut outage = match &self.link {
            Link::Down { .. } => return Ok(()),
            _ if self.phase == Phase::Failed => return Err(Ending::Finished),
            Link::Opening { outage, .. } => outage.clone(),
            Link::Up { .. } => {
                tracing::info!(
                    framework = self.name(),
                    leader = self.leader,
                    reason,
                    "the relay holds a framework's calls"
                );
                self.suspend(now);
                Outage::new(now)
            }
        };
        let retry_at = now + outage.backoff;
        outage.backoff = (outage.backoff * 2).min(RETRY_MAX);
        outage.last_failure = self.leader.map(|leader| format!("member {leader}: {reason}"));
        self.link = Link::Down { outage, retry_at };
        self.actions.push_back(Action::Disconnect);
        match self.attempts {
            ..ATTEMPTS_MAX => Ok(()),
            _ => Err(Ending::Lost(format!("a call got no result in {ATTEMPTS_MAX} attempts"))),
        }
    }

    fn suspend(&mut self, now: Instant) {
        self.ledger.interrupt();
        for rescind in self.offers.interrupt(now) {
            self.tell(rescind);
        }
        self.attempts += u32::from(self.calls.has_in_flight());
        for held in self.calls.interrupt() {
            self.respond(held.caller, unknown_outcome());
        }
    }

    fn call(&mut self, call: &Call, peer: SocketAddr, caller: R, now: Instant) {
        if !self.was_subscribed() || call.framework_id != self.framework_id {
            let text = "The call names another framework than its subscription";
            return self.respond(Some(caller), HttpResponse::text(400, text));
        }
        if !self.calls.has_room_for(call) {
            let mebibytes = BYTES_MAX >> 20;
            let error = format!("the relay holds at most {CALLS_MAX} calls or {mebibytes} MiB for a framework");
            self.fail_driver(&format!("Call dropped: {error}"));
            return self.respond(Some(caller), unavailable(&error));
        }
        self.updates.called(call);
        let offers = self.offers.called(call, now);
        self.calls.push(call, peer.to_string(), offers, Some(caller));
    }

    fn subscribe_again(&mut self, mut subscribe: call::Subscribe, force: bool, now: Instant) -> Result<(), Ending> {
        if self.phase == Phase::Subscribing || !self.was_subscribed() {
            return Ok(());
        }
        let id = &mut subscribe.framework_info.id;
        if id.as_ref().is_some_and(|id| !id.value.is_empty()) && *id != self.framework_id {
            tracing::warn!(
                framework = self.name(),
                "dropping a subscription: the driver has another framework"
            );
            return Ok(());
        }
        id.clone_from(&self.framework_id);
        (self.open.subscribe, self.open.force, self.open.rank) = (subscribe, force, None);
        (self.phase, self.presence) = (Phase::Subscribing, Presence::Active);
        self.interrupt("the driver subscribed again", now)?;
        self.connect(Some(RETRY_MIN));
        Ok(())
    }

    fn receive(&mut self, frame: Down, now: Instant) -> Result<(), Ending> {
        match (frame, &mut self.link) {
            (Down::Opened(granted), Link::Opening { grant, .. }) => *grant = granted,
            (Down::Refused(response), _) => {
                self.actions.push_back(Action::Reject(response));
                return Err(Ending::Finished);
            }
            (Down::Event(event), _) => match decode(event) {
                Ok(event) => self.event(event, now)?,
                Err(reason) => self.interrupt(&reason, now)?,
            },
            (Down::Response(response), Link::Up { .. }) => self.answered(response),
            (Down::Undecided(known), Link::Up { verify_at, .. }) => {
                self.ledger.postpone(known.tasks);
                verify_at.get_or_insert(now + VERIFY_INTERVAL);
            }
            (Down::Finished(()), _) => return Err(Ending::Finished),
            _ => self.interrupt("it sent a message out of order", now)?,
        }
        Ok(())
    }

    fn answered(&mut self, response: Response) {
        let Some(held) = self.calls.answered() else { return };
        self.attempts = 0;
        match (held.kind, response.status) {
            (call::Type::Suppress | call::Type::Revive | call::Type::UpdateFramework, ..300) => {
                ledger::remember(&mut self.open.subscribe, held.call());
            }
            (call::Type::UpdateFramework, 400 | 403) => self.fail_driver(&response.text),
            (call::Type::Accept, status) if status >= 300 || held.sends > 1 => self.ledger.verify(&held.call()),
            _ => {}
        }
        self.respond(held.caller, response.into());
    }

    fn event(&mut self, event: Event, now: Instant) -> Result<(), Ending> {
        if let Some(error) = &event.error {
            if error.message == REMOVED && self.complete_teardown() {
                return Err(Ending::Finished);
            }
            self.phase = Phase::Failed;
        }
        if let Some(subscribed) = &event.subscribed
            && !self.subscribed(&subscribed.framework_id, now)
        {
            return Ok(());
        }
        if let Some(update) = Update::of(&event) {
            match self.updates.received(&update, now) {
                Verdict::Deliver if update.is_final => self.calls.close(&update.subject),
                Verdict::Deliver => {}
                Verdict::Skip => return Ok(()),
                Verdict::Acknowledge => {
                    self.acknowledge(event);
                    return Ok(());
                }
            }
        }
        self.offers.event(&event);
        self.ledger.event(&event);
        self.tell(event);
        match self.ledger.task_count() {
            ..=TASKS_MAX => Ok(()),
            _ => Err(Ending::Lost(format!("the framework has more than {TASKS_MAX} tasks"))),
        }
    }

    /// Without room, the agent's next retry is acknowledged.
    fn acknowledge(&mut self, update: Event) {
        let call = self
            .framework_id
            .clone()
            .and_then(|id| updates::acknowledgement(id, update));
        if let Some(call) = call.filter(|call| self.calls.has_room_for(call)) {
            self.calls.push(&call, self.open.peer.clone(), None, None);
        }
    }

    /// The framework has been removed. Returns whether that may have been by its own TEARDOWN, which then succeeds.
    fn complete_teardown(&mut self) -> bool {
        let teardowns = self
            .calls
            .take(|held| held.kind == call::Type::Teardown && held.sends > 0);
        let was_requested = !teardowns.is_empty();
        for held in teardowns {
            self.respond(held.caller, HttpResponse::new(202));
        }
        was_requested
    }

    /// The leader has accepted the subscription. Returns whether the scheduler is to hear of that.
    fn subscribed(&mut self, framework_id: &proto::v1::FrameworkId, now: Instant) -> bool {
        let Link::Opening { ref outage, grant } = self.link else {
            return false;
        };
        let held_for = now - outage.since;
        self.link = Link::Up {
            grant,
            knows_of_abort: false,
            verify_at: None,
        };
        self.open.rank = Some(Rank {
            term: grant.term,
            number: grant.number,
        });
        self.open.subscribe.framework_info.id = Some(framework_id.clone());
        self.framework_id = Some(framework_id.clone());
        if self.phase == Phase::Subscribing {
            self.phase = Phase::Subscribed;
            return true;
        }
        self.actions.push_back(Action::CountResumption);
        tracing::info!(
            framework = self.name(),
            ?held_for,
            "the relay has resumed a subscription"
        );
        false
    }

    /// A driver gets no responses, so nothing else would tell it that a call is lost.
    fn fail_driver(&mut self, error: &str) {
        if self.open.driver.is_some() {
            self.phase = Phase::Failed;
            self.tell(error_event(error));
        }
    }

    fn tell(&mut self, event: Event) {
        self.actions.push_back(Action::Tell(Box::new(event)));
    }

    fn respond(&mut self, caller: Option<R>, response: HttpResponse) {
        self.actions
            .extend(caller.map(|caller| Action::Respond(caller, response)));
    }
}
