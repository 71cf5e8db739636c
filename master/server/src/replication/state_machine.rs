//! Joins the two crates that do not know each other: `replicated-log` calls it, it calls `master-core`.
//!
//! On every replica it applies commands, keeps the operator events they give rise to, and publishes a view of the registry. On the leading replica it also feeds the
//! leadership: one [`Batch`] per applied batch, in log order, beginning with the very entry that announced this
//! replica as leader. Followers drop effects; a leader that dies between commit and effect loses nothing, because the
//! next one derives unfinished work from the registry.

use std::io::{self, Read, Write};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use master_core::machine::{Applied, Command, CommandKind, Outcome};
use master_core::registry::{Contents, Position, SnapshotError};
use master_core::version::{ClusterVersion, TooOld};
use master_core::{Event, Registry, Rejection};
use planted::Bug;
use proto::ext::event_position::EventPosition;
use replicated_log::{LogPosition, StateMachine};
use tokio::sync::{mpsc, watch};
use zookeeper_server::{AppliedBatch, ENTRY_HEADER, Store};

use crate::metrics::Metrics;

use super::event_log::{EventLog, LoggedEvent};

/// Identifies a proposal of one leadership: which term made it, and its number within.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ProposalId {
    /// Raft term of the proposing leadership.
    pub(crate) term: u64,
    /// Counts from 1 within the term.
    pub(crate) number: u64,
}

impl ProposalId {
    /// For commands that no leadership waits for.
    pub(crate) const NOBODY: ProposalId = ProposalId { term: 0, number: 0 };

    fn header(self) -> [[u8; 8]; 2] {
        [self.term, self.number].map(u64::to_be_bytes)
    }
}

/// Bytes in front of each command: term and number, both big endian.
pub(crate) const HEADER_BYTES: usize = 16;

/// A command as the log carries it.
pub(crate) fn encode(id: ProposalId, command: &Command) -> Bytes {
    command.encode_behind(id.header().as_flattened())
}

/// One applied command, as the leadership that proposed it sees it.
#[derive(Debug)]
pub(crate) struct AppliedCommand {
    /// Which proposal it was; of an earlier term when a former leader's entry was committed by this one.
    pub(crate) id: ProposalId,
    /// What apply made of it, but for the events, which went to the event log.
    pub(crate) applied: Applied,
}

/// Everything applied in one go.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The state after the last command of the batch.
    pub(crate) registry: Registry,
    /// Position of the last applied entry.
    pub(crate) upto: LogPosition,
    /// In log order.
    pub(crate) commands: Vec<AppliedCommand>,
}

/// The registry as the log's state machine.
#[derive(Debug)]
pub(crate) struct ReplicatedRegistry {
    node_id: u64,
    /// Up to which version of the cluster this replica goes along.
    supported: u32,
    registry: Registry,
    /// Where readers find the latest applied state.
    published: Arc<ArcSwap<Published>>,
    /// Whether the newest announced leader is this replica: then batches are fed.
    feeding: bool,
    batch: Vec<AppliedCommand>,
    /// Where event streams find what happened.
    event_log: Arc<EventLog>,
    /// What happened in the batch being applied.
    events: Vec<LoggedEvent>,
    /// Behind the last event.
    last_event: EventPosition,
    /// Term of the newest announcement applied, so that the redirect follows it.
    announced: watch::Sender<u64>,
    /// An announcement of the batch being applied.
    announcement: Option<u64>,
    // Bounded by construction: only this replica's own leadership proposes while it feeds, and it limits how many of
    // its proposals are under way (`PROPOSALS_IN_FLIGHT`). A bounded channel would have to block apply instead.
    feed: mpsc::UnboundedSender<Batch>,
    metrics: Arc<Metrics>,
    /// Without `--zk_store`, the store's batches are applied all the same.
    store: Option<Store>,
    store_batches: Vec<AppliedBatch>,
    /// The term that the store was last told.
    store_term: u64,
}

/// What readers see: the registry and how far the log has been applied.
#[derive(Debug, Clone, Default)]
pub(crate) struct Published {
    pub(crate) registry: Registry,
    pub(crate) applied: LogPosition,
}

impl ReplicatedRegistry {
    pub(crate) fn new(
        (node_id, supported): (u64, u32),
        published: Arc<ArcSwap<Published>>,
        event_log: Arc<EventLog>,
        announced: watch::Sender<u64>,
        feed: mpsc::UnboundedSender<Batch>,
        metrics: Arc<Metrics>,
        store: Option<Store>,
    ) -> ReplicatedRegistry {
        ReplicatedRegistry {
            node_id,
            supported,
            registry: Registry::default(),
            published,
            feeding: false,
            batch: Vec::new(),
            event_log,
            events: Vec::new(),
            last_event: EventPosition::default(),
            announced,
            announcement: None,
            feed,
            metrics,
            store,
            store_batches: Vec::new(),
            store_term: 0,
        }
    }

    /// Numbers the events of one command. The commands of one entry share its index.
    fn keep_events(&mut self, index: u64, events: Vec<Event>) {
        for event in events {
            let number = if self.last_event.index == index {
                self.last_event.number
            } else {
                0
            };
            self.last_event = EventPosition {
                index,
                number: number.saturating_add(1),
            };
            self.events
                .push(LoggedEvent::new(self.last_event, event).at(self.registry.cluster().clock));
        }
    }

    fn apply_store_batch(&mut self, position: Position, batch: &zookeeper_tree::Batch) {
        use zookeeper_tree::Command::{Close, Expire, Sweep};
        // A session may have 100,000 ephemeral nodes.
        let is_unbounded = batch
            .commands
            .iter()
            .any(|it| matches!(it, Close(_) | Expire(_) | Sweep(_)));
        if let Some(effects) = run(is_unbounded, || self.registry.apply_zookeeper(position, batch))
            && self.store.is_some()
        {
            self.store_batches.push(AppliedBatch {
                master: batch.master,
                id: batch.id,
                effects,
            });
        }
    }

    fn keep_up_with(&self, cluster: Option<&ClusterVersion>) {
        if let Some(cluster) = cluster.filter(|cluster| cluster.number > self.supported) {
            stop_as_too_old(&TooOld {
                cluster: cluster.clone(),
                supported: self.supported,
            });
        }
    }

    fn publish(&self, applied: LogPosition) {
        self.published.store(Arc::new(Published {
            registry: self.registry.clone(),
            applied,
        }));
    }
}

/// What the log carries.
pub(crate) enum Logged {
    Command(ProposalId, Command),
    /// Its header stands in place of a term, and no term is that high.
    Store(zookeeper_tree::Batch),
}

/// Reads what [`encode`] or the store wrote. Errors: what is wrong with it.
pub(crate) fn decode(entry: &[u8]) -> Result<Logged, String> {
    if let Some(batch) = entry.strip_prefix(&ENTRY_HEADER) {
        return zookeeper_tree::Batch::decode(batch)
            .map(Logged::Store)
            .map_err(|error| error.to_string());
    }
    let (header, body) = entry.split_at_checked(HEADER_BYTES).ok_or("shorter than its header")?;
    let word = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&header[at..at + 8]);
        u64::from_be_bytes(bytes)
    };
    let id = ProposalId {
        term: word(0),
        number: word(8),
    };
    let command = Command::decode(body).map_err(|error| error.to_string())?;
    Ok(Logged::Command(id, command))
}

/// Applies one command of the log: the same on every replica, and for whoever reads the log of one that does not run.
pub(crate) fn apply(registry: &mut Registry, position: Position, id: ProposalId, command: &Command) -> Applied {
    match outlived(registry, id, &command.kind) {
        Some(rejection) => rejection.into(),
        None => registry.apply_command(position, command),
    }
}

/// Whether a small command can take long, as the removal of a framework with all its tasks does. The log itself looks at sizes.
fn is_unbounded(kind: &CommandKind) -> bool {
    use CommandKind as Kind;
    !matches!(
        kind.nested().unwrap_or(kind),
        Kind::AnnounceLeader(_)
            | Kind::AdmitAgent(_)
            | Kind::ReregisterAgent(_)
            | Kind::UpdateAgent(_)
            | Kind::LaunchTasks(_)
            | Kind::UpdateTaskStatus(_)
            | Kind::AcknowledgeStatus(_)
            | Kind::KillTask(_)
            | Kind::RemoveExecutor(_)
            | Kind::UpdateWeights(_)
    )
}

/// Apply shares its thread with heartbeats and probes, which must not wait for long work.
fn run<T>(may_take_long: bool, work: impl FnOnce() -> T) -> T {
    match may_take_long {
        true => seams::block_in_place(work),
        false => work(),
    }
}

/// An entry that this version cannot read. Going on without it would let the replicas drift apart.
fn stop_on_unreadable(position: LogPosition, problem: &str) -> ! {
    tracing::error!(
        term = position.term,
        log_index = position.index,
        problem,
        "the log contains a command this version cannot read; upgrade this replica"
    );
    // Apply has no way to fail: the process stops here, before it can diverge.
    std::process::exit(70);
}

/// The cluster has left this program behind. Going on would let the replicas drift apart.
fn stop_as_too_old(too_old: &TooOld) -> ! {
    tracing::error!("{too_old}");
    std::process::exit(70);
}

fn snapshot_error(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::TooOld(too_old) => stop_as_too_old(&too_old),
        error => io::Error::new(io::ErrorKind::InvalidData, error.to_string()),
    }
}

/// Why a command is refused that an earlier leadership had proposed and that came into the log behind the announcement of
/// the next: a replica that leads again writes what was still queued. Who decided it did not know what happened since; the
/// framework it removes may have come back. Commands of nobody (term 0) and announcements are looked at by the registry alone.
fn outlived(registry: &Registry, id: ProposalId, kind: &CommandKind) -> Option<Rejection> {
    let announced = registry.cluster().leader.as_ref()?.term;
    let is_stale = id.term != 0 && id.term < announced && !matches!(kind, CommandKind::AnnounceLeader(_));
    is_stale.then_some(Rejection::StaleTerm {
        term: id.term,
        announced,
    })
}

impl StateMachine for ReplicatedRegistry {
    type Outcome = ();
    type View = Registry;

    fn apply(&mut self, position: LogPosition, command: &[u8]) {
        let position_of_entry = Position {
            term: position.term,
            index: position.index,
        };
        let (id, command) = match decode(command) {
            Ok(Logged::Command(id, command)) => (id, command),
            Ok(Logged::Store(batch)) => return self.apply_store_batch(position_of_entry, &batch),
            Err(problem) => stop_on_unreadable(position, &problem),
        };
        if let CommandKind::RaiseVersion(raise) = &command.kind {
            self.keep_up_with(Some(&raise.to));
        }
        self.metrics.command(&command.kind);
        command.kind.nested().inspect(|nested| self.metrics.command(nested));
        self.store.iter().for_each(Store::count_other_command);
        let announced = match &command.kind {
            CommandKind::AnnounceLeader(announce) => Some(announce.node_id),
            _ => None,
        };
        if Bug::NondeterministicApply.is_injected()
            && self.node_id == 2
            && matches!(command.kind, CommandKind::KillTask(_))
        {
            return;
        }
        let mut applied = run(is_unbounded(&command.kind), || {
            apply(&mut self.registry, position_of_entry, id, &command)
        });
        if let (Some(store), Outcome::StateImported) = (&self.store, &applied.outcome) {
            store.install(position.term, self.registry.zookeeper().clone());
        }
        self.keep_events(position.index, std::mem::take(&mut applied.events));
        if let (Some(node_id), Outcome::LeaderAnnounced { .. }) = (announced, &applied.outcome) {
            self.feeding = node_id == self.node_id;
            self.announcement = Some(position.term);
        }
        if applied.outcome == Outcome::VersionRaised {
            let version = self.registry.version();
            tracing::info!(node_id = self.node_id, version, "the cluster has a new version");
        }
        if self.feeding {
            self.batch.push(AppliedCommand { id, applied });
        }
    }

    fn applied(&mut self, upto: LogPosition) {
        // First, so that whoever sees the state finds the events that follow it.
        self.event_log.append(self.events.drain(..), upto.index);
        self.publish(upto);
        if let Some(store) = &self.store
            && (!self.store_batches.is_empty() || self.store_term != upto.term)
        {
            self.store_term = upto.term;
            store.deliver(
                upto.term,
                self.registry.zookeeper().clone(),
                std::mem::take(&mut self.store_batches),
            );
        }
        if let Some(term) = self.announcement.take() {
            self.announced.send_replace(term);
        }
        if self.batch.is_empty() {
            return;
        }
        let batch = Batch {
            registry: self.registry.clone(),
            upto,
            commands: std::mem::take(&mut self.batch),
        };
        if self.feed.send(batch).is_err() {
            // The master is stopping; what was applied stays applied.
            self.feeding = false;
        }
    }

    fn view(&self) -> Registry {
        self.registry.clone()
    }

    fn write_snapshot(view: &Registry, out: &mut dyn Write) -> io::Result<()> {
        view.write_to(out)
    }

    fn read_snapshot(input: &mut dyn Read) -> io::Result<Registry> {
        Registry::read_from(input).map_err(snapshot_error)
    }

    fn verify_snapshot(input: &mut dyn Read) -> io::Result<()> {
        Contents::read_from(input).map(drop).map_err(snapshot_error)
    }

    fn state_hash(&self) -> Option<u128> {
        Some(self.registry.state_hash())
    }

    fn version(&self) -> u32 {
        self.registry.version()
    }

    fn restore(&self) -> Option<replicated_log::Restore> {
        let mut lineage = self.registry.lineage();
        Some(replicated_log::Restore::new(lineage.next()?, lineage.next()?))
    }

    fn is_restore(&self) -> bool {
        (self.registry.restoration()).is_some_and(|it| it.cluster_id.is_some() && self.registry.is_restored())
    }

    fn install(&mut self, upto: LogPosition, view: Registry) {
        self.keep_up_with(view.cluster_version());
        self.registry = view;
        // A replica that receives a snapshot is behind: whoever sent it leads.
        self.feeding = false;
        self.batch.clear();
        self.events.clear();
        if let Some(store) = &self.store {
            store.install(upto.term, self.registry.zookeeper().clone());
        }
        self.event_log.start_over(upto.index);
        self.publish(upto);
        self.announced.send_replace(upto.term);
    }
}

#[cfg(test)]
mod releases;

#[cfg(test)]
mod tests {
    use master_core::command::{FrameworkRemoval, RemoveFramework};
    use master_core::fixture::Fixture;

    use super::*;

    #[test]
    fn what_a_deposed_leadership_decided_is_refused_behind_the_next_announcement() {
        let mut log = Fixture::new();
        let framework_id = log.framework(&[]);
        let mut leader = log.registry.cluster().leader.clone().unwrap();
        assert_eq!(leader.term, 1);
        leader.term = 5;
        log.apply(master_core::command::AnnounceLeader {
            node_id: leader.node_id,
            term: leader.term,
            master: leader.master,
            cluster_id: String::new(),
        });
        let removal = CommandKind::from(RemoveFramework {
            framework_id,
            reason: FrameworkRemoval::FailoverTimeout,
        });
        for (term, is_refused) in [(0, false), (4, true), (5, false)] {
            let refused = outlived(&log.registry, ProposalId { term, number: 1 }, &removal);
            assert_eq!(refused.is_some(), is_refused, "term {term}");
        }
    }
}
