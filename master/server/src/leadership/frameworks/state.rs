//! The frameworks of the registry as this leadership knows them: their schedulers, and what those have asked for.
//!
//! Invariant: questions are those of the current scheduler; they go with it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::Arc;

use libprocess::{PeerClosed, Upid};
use master_core::Registry;
use master_core::ids::FrameworkId;
use master_core::registry::AcceptStep;
use proto::v1::scheduler::OfferConstraints;
use tokio::time::Instant;

use super::reconcile::questions::{Question, Questions};
use super::relayed::Relayed;
use super::subscriber::Subscriber;
use crate::security::migration::usage::Lack;

/// Soft state of one framework.
#[derive(Debug, Default)]
pub(crate) struct FrameworkConnection {
    subscriber: Option<Subscriber>,
    driver: Option<Upid>,
    relayed: Option<Arc<Relayed>>,
    /// The driver has aborted: it is sent everything but offers until it subscribes again.
    is_deactivated: bool,
    removal_due: Option<Instant>,
    subscribed_at: Option<u64>,
    connected_at: Option<Instant>,
    suppressed_roles: BTreeSet<String>,
    offer_constraints: Option<OfferConstraints>,
    questions: Questions,
    removing: bool,
    /// The HTTP connection or the tunnel of its scheduler.
    peer: Option<PeerClosed>,
    is_locked_out: bool,
    lacks: Vec<Lack>,
    is_issued: bool,
}

impl FrameworkConnection {
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriber.is_some()
    }

    /// Whether it is disconnected because its secret was removed.
    pub(crate) fn is_locked_out(&self) -> bool {
        self.is_locked_out
    }

    /// What its scheduler has subscribed without.
    pub(crate) fn lacks(&self) -> &[Lack] {
        &self.lacks
    }

    /// Whether it is offered anything.
    pub(crate) fn is_active(&self) -> bool {
        self.is_subscribed() && !self.is_deactivated
    }

    /// The address of its last scheduler, if that was a driver: only from there it may call, and agents are told of it.
    pub(crate) fn driver(&self) -> Option<&Upid> {
        self.driver.as_ref()
    }

    /// Its last scheduler, if that was behind a relay.
    pub(crate) fn relayed(&self) -> Option<&Relayed> {
        self.relayed.as_deref()
    }

    /// Whether the last scheduler that subscribed with this leadership is not the driver at `pid`.
    pub(crate) fn is_other_than(&self, pid: &Upid) -> bool {
        let driver = self.driver().or_else(|| self.relayed()?.driver.as_ref());
        self.subscribed_at.is_some() && driver != Some(pid)
    }

    /// When it subscribed with this leadership, microseconds of the wall clock.
    pub(crate) fn subscribed_at(&self) -> Option<u64> {
        self.subscribed_at
    }

    /// The same on the monotonic clock.
    pub(crate) fn connected_at(&self) -> Option<Instant> {
        self.connected_at
    }

    /// When its failover timeout ends. `None` while it is subscribed, and for a timeout that never ends.
    pub(crate) fn removal_due(&self) -> Option<Instant> {
        self.removal_due
    }

    /// Roles it wants no offers for.
    pub(crate) fn suppressed_roles(&self) -> Vec<String> {
        self.suppressed_roles.iter().cloned().collect()
    }

    /// Which agents it wants, by role.
    pub(crate) fn offer_constraints(&self) -> Option<&OfferConstraints> {
        self.offer_constraints.as_ref()
    }
}

/// The connections of all frameworks. A change of a framework that is not here does nothing.
#[derive(Debug, Default)]
pub(crate) struct Frameworks {
    by_id: BTreeMap<FrameworkId, FrameworkConnection>,
    /// Index of `by_id`: asked for every message that comes.
    by_driver: BTreeMap<Upid, FrameworkId>,
    /// Drivers whose SUBSCRIBE is on its way through the log: they repeat it.
    subscribing: BTreeSet<Upid>,
    /// Frameworks for which this leadership has proposed a new `FrameworkInfo`, which may not be committed yet.
    rewritten: BTreeSet<FrameworkId>,
    /// The last step of a relayed ACCEPT that this leadership has proposed.
    accept_steps: BTreeMap<FrameworkId, AcceptStep>,
    /// Frameworks whose questions were deferred in this turn of the actor.
    deferred: Vec<FrameworkId>,
}

impl Frameworks {
    pub(crate) fn get(&self, framework_id: &FrameworkId) -> Option<&FrameworkConnection> {
        self.by_id.get(framework_id)
    }

    /// In order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&FrameworkId, &FrameworkConnection)> {
        self.by_id.iter()
    }

    pub(crate) fn contains(&self, framework_id: &FrameworkId) -> bool {
        self.by_id.contains_key(framework_id)
    }

    /// The scheduler of a framework, while it is subscribed.
    pub(crate) fn subscriber(&self, framework_id: &FrameworkId) -> Option<&Subscriber> {
        self.get(framework_id)?.subscriber.as_ref()
    }

    /// The same, to send to it.
    pub(crate) fn subscriber_mut(&mut self, framework_id: &FrameworkId) -> Option<&mut Subscriber> {
        self.by_id.get_mut(framework_id)?.subscriber.as_mut()
    }

    /// In order of their frameworks' ids.
    pub(crate) fn subscribers(&self) -> impl Iterator<Item = (&FrameworkId, &Subscriber)> {
        self.iter().filter_map(|(id, it)| Some((id, it.subscriber.as_ref()?)))
    }

    /// The framework that subscribed from there last, connected or not.
    pub(crate) fn of_driver(&self, pid: &Upid) -> Option<&FrameworkId> {
        self.by_driver.get(pid)
    }

    /// The connected framework whose driver is there.
    pub(crate) fn at(&self, pid: &Upid) -> Option<&FrameworkId> {
        self.of_driver(pid).filter(|id| self.subscriber(id).is_some())
    }

    /// Where the connected drivers are.
    pub(crate) fn linked_addresses(&self) -> impl Iterator<Item = SocketAddrV4> {
        self.subscribers()
            .filter_map(|(_, subscriber)| subscriber.linked_address())
    }

    pub(crate) fn is_subscribing(&self, driver: &Upid) -> bool {
        self.subscribing.contains(driver)
    }

    pub(crate) fn begin_subscription(&mut self, driver: &Upid) {
        self.subscribing.insert(driver.clone());
    }

    pub(crate) fn end_subscription(&mut self, driver: &Upid) {
        self.subscribing.remove(driver);
    }

    /// Makes `subscriber` the framework's scheduler, at that microsecond of the wall clock. Returns the one it replaces.
    pub(crate) fn connect(
        &mut self,
        framework_id: &FrameworkId,
        subscriber: Subscriber,
        at: u64,
    ) -> Option<Subscriber> {
        let former = self.remove(framework_id);
        if let Some(pid) = subscriber.pid() {
            self.by_driver.insert(pid.clone(), framework_id.clone());
        }
        let connection = FrameworkConnection {
            driver: subscriber.pid().cloned(),
            subscriber: Some(subscriber),
            subscribed_at: Some(at),
            connected_at: Some(Instant::now()),
            ..FrameworkConnection::default()
        };
        self.by_id.insert(framework_id.clone(), connection);
        former
    }

    /// Takes the framework's scheduler away.
    pub(crate) fn disconnect(&mut self, framework_id: &FrameworkId) -> Option<Subscriber> {
        let connection = self.by_id.get_mut(framework_id)?;
        connection.questions = Questions::default();
        connection.is_locked_out |= connection.peer.take().is_some_and(|peer| peer.is_revoked());
        connection.removal_due = None;
        connection.subscriber.take()
    }

    /// Waits for a scheduler of the framework, which is added if it is not here, until then or for ever.
    pub(crate) fn await_scheduler(&mut self, framework_id: &FrameworkId, until: Option<Instant>) {
        self.by_id.entry(framework_id.clone()).or_default().removal_due = until;
    }

    /// Lasts until its next subscription. The framework is added if it is not here.
    pub(crate) fn lock_out(&mut self, framework_id: &FrameworkId) {
        self.by_id.entry(framework_id.clone()).or_default().is_locked_out = true;
    }

    pub(crate) fn set_peer(&mut self, framework_id: &FrameworkId, peer: Option<PeerClosed>) {
        self.change(framework_id, |it| it.peer = peer);
    }

    pub(crate) fn set_protections(&mut self, framework_id: &FrameworkId, lacks: Vec<Lack>, is_issued: bool) {
        self.change(framework_id, |it| (it.lacks, it.is_issued) = (lacks, is_issued));
    }

    /// Whether its scheduler has subscribed with the password of an identity.
    pub(crate) fn is_issued(&self, framework_id: &FrameworkId) -> bool {
        self.get(framework_id).is_some_and(|it| it.is_issued)
    }

    /// Its driver has aborted.
    pub(crate) fn deactivate(&mut self, framework_id: &FrameworkId) {
        self.change(framework_id, |it| it.is_deactivated = true);
    }

    pub(crate) fn note_accept_step(&mut self, framework_id: &FrameworkId, step: AcceptStep) {
        self.accept_steps.insert(framework_id.clone(), step);
    }

    pub(crate) fn last_accept_step(&self, framework_id: &FrameworkId) -> Option<AcceptStep> {
        self.accept_steps.get(framework_id).copied()
    }

    pub(crate) fn note_rewrite(&mut self, framework_id: &FrameworkId) {
        self.rewritten.insert(framework_id.clone());
    }

    /// Whether the registry's `FrameworkInfo` may be about to change.
    pub(crate) fn is_rewritten(&self, framework_id: &FrameworkId) -> bool {
        self.rewritten.contains(framework_id)
    }

    /// The framework has left the registry. Returns its scheduler, if it had one.
    pub(crate) fn forget(&mut self, framework_id: &FrameworkId) -> Option<Subscriber> {
        self.rewritten.remove(framework_id);
        self.accept_steps.remove(framework_id);
        self.remove(framework_id)
    }

    /// Its removal is proposed.
    pub(crate) fn begin_removal(&mut self, framework_id: &FrameworkId) {
        self.change(framework_id, |it| it.removing = true);
    }

    /// Whether its removal may be on its way through the log: whoever subscribes now has to come behind it there.
    pub(crate) fn is_removing(&self, framework_id: &FrameworkId) -> bool {
        self.get(framework_id).is_some_and(|it| it.removing)
    }

    /// Returns its scheduler, if it had one.
    fn remove(&mut self, framework_id: &FrameworkId) -> Option<Subscriber> {
        let connection = self.by_id.remove(framework_id)?;
        if let Some(pid) = connection
            .driver
            .filter(|pid| self.of_driver(pid) == Some(framework_id))
        {
            self.by_driver.remove(&pid);
        }
        connection.subscriber
    }

    pub(crate) fn set_relayed(&mut self, framework_id: &FrameworkId, relayed: Option<Arc<Relayed>>) {
        self.change(framework_id, |it| it.relayed = relayed);
    }

    /// Replaces what the scheduler has said about the offers it wants.
    pub(crate) fn set_preferences(
        &mut self,
        framework_id: &FrameworkId,
        suppressed_roles: BTreeSet<String>,
        offer_constraints: Option<OfferConstraints>,
    ) {
        self.change(framework_id, |it| {
            it.suppressed_roles = suppressed_roles;
            it.offer_constraints = offer_constraints;
        });
    }

    pub(crate) fn suppress(&mut self, framework_id: &FrameworkId, roles: Vec<String>) {
        self.change(framework_id, |it| it.suppressed_roles.extend(roles));
    }

    /// Without roles, all are revived.
    pub(crate) fn revive(&mut self, framework_id: &FrameworkId, roles: &[String]) {
        let roles = BTreeSet::from_iter(roles);
        let stays = |role: &String| !roles.is_empty() && !roles.contains(role);
        self.change(framework_id, |it| it.suppressed_roles.retain(stays));
    }

    /// What its scheduler has asked.
    pub(crate) fn questions(&mut self, framework_id: &FrameworkId) -> Option<&mut Questions> {
        Some(&mut self.by_id.get_mut(framework_id)?.questions)
    }

    /// The next question, if it is the framework's turn and its scheduler has room for the answer.
    pub(crate) fn next_question(&mut self, registry: &Registry, framework_id: &FrameworkId) -> Option<Question> {
        let connection = self
            .by_id
            .get_mut(framework_id)
            .filter(|it| !it.questions.is_deferred)?;
        connection.subscriber.as_ref().filter(|it| it.has_room())?;
        connection.questions.next(registry, framework_id)
    }

    pub(crate) fn defer_questions(&mut self, framework_id: &FrameworkId) {
        self.change(framework_id, |it| it.questions.is_deferred = true);
        self.deferred.push(framework_id.clone());
    }

    pub(crate) fn take_deferred(&mut self) -> Vec<FrameworkId> {
        std::mem::take(&mut self.deferred)
    }

    fn change(&mut self, framework_id: &FrameworkId, change: impl FnOnce(&mut FrameworkConnection)) {
        if let Some(connection) = self.by_id.get_mut(framework_id) {
            change(connection);
        }
    }
}
