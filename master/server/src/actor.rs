//! The master's actor: one loop that owns the leadership while there is one.
//!
//! Requests, messages, applied batches, timers and Raft state changes all pass through it, one at a time, so that soft
//! state needs no locks and effects leave in log order. It never blocks: disk and quorum work happens in the
//! replicated log, encoding of large answers in the readers' own futures.

mod context;
pub(crate) mod deadline;
mod in_doubt;
mod lane;
pub(crate) mod leader;
pub(crate) mod mailbox;
mod queue;
pub(crate) mod reply;
mod turn;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Exited, Message, Token};
use master_core::command::AnnounceLeader;
use master_core::ids::FrameworkId;
use master_core::machine::{Command, Outcome};
use master_core::{Encoded, Timestamp};
use proto::v1::MasterInfo;
use replicated_log::{ProposeError, Role, Status};
use seams::{Peek, PeekAndUpdate};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

pub(crate) use self::context::Context;
use self::deadline::reached;
pub(crate) use self::lane::Lane;
use self::mailbox::Ticket;
use crate::backup::initial_state::InitialState;
use crate::health::service::PROGRESS_INTERVAL;
use crate::leadership::proposals::retired::Retired;
use crate::leadership::{Completion, Leadership, SchedulerCall};
use crate::metrics::Event;
use crate::replication::state_machine::{Batch, ProposalId};
use crate::replication::{agreement, raising, state_machine};

/// Requests and messages waiting for the actor; senders wait when it is full.
pub(crate) const MAILBOX: usize = 4_096;

/// Inputs handled before applied batches and Raft state are looked at again.
const INPUTS_PER_TURN: usize = 64;

/// Pause before a refused announcement is proposed again: about as long as a hand-over takes.
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(10);

/// What the actor is asked.
#[derive(Debug)]
pub(crate) enum Input {
    /// A decoded and authenticated call of the scheduler API.
    Scheduler(Box<SchedulerCall>),
    /// A libprocess message to the actor `master`, or to one of its authentication sessions.
    Message(Message, Option<Token>),
    /// The connection of this event stream was closed by its framework.
    StreamClosed(FrameworkId, Uuid),
    /// A framework that read slowly has read on: this event stream has room again.
    StreamHasRoom(FrameworkId, Uuid),
    /// This framework waits for further answers to its reconciliation.
    Reconcile(FrameworkId),
    /// Somebody wants to know something of the soft state; see [`ask`].
    Read(Reader),
    /// The operator asks to remove a framework.
    Teardown(FrameworkId, reply::Reply),
    /// The operator changes quotas or weights.
    Change(Box<crate::leadership::offers::settings::Change>),
    /// The operator reserves, unreserves, creates or destroys volumes.
    Operation(Box<crate::leadership::operations::OperatorOperation>),
}

/// Looks at the leadership; dropped unused when this replica does not lead.
pub(crate) struct Reader {
    pub(crate) read: Box<dyn FnOnce(&mut Leadership) + Send>,
    /// The framework whose earlier calls it must not overtake.
    behind: Option<FrameworkId>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Reader")
    }
}

/// Runs `read` in one turn of the actor, which does nothing else meanwhile. `None` when this replica does not lead.
pub(crate) async fn ask<T: Send + 'static>(
    context: &Context,
    read: impl FnOnce(&mut Leadership) -> T + Send + 'static,
) -> Option<T> {
    ask_behind(context, None, read).await
}

/// Like [`ask`], after the calls that the framework has made so far.
pub(crate) async fn ask_behind<T: Send + 'static>(
    context: &Context,
    behind: Option<FrameworkId>,
    read: impl FnOnce(&mut Leadership) -> T + Send + 'static,
) -> Option<T> {
    let (sender, answer) = oneshot::channel();
    let read = Box::new(|leadership: &mut Leadership| {
        // Whoever asked may have gone away.
        sender.send(read(leadership)).ok();
    });
    context.mailbox.send(Input::Read(Reader { read, behind })).await.ok()?;
    answer.await.ok()
}

/// The receiving ends of the actor.
pub(crate) struct Inbox {
    pub(crate) mailbox: mpsc::Receiver<(Input, Ticket)>,
    pub(crate) batches: mpsc::UnboundedReceiver<Batch>,
    pub(crate) completions: mpsc::UnboundedReceiver<Completion>,
    pub(crate) exited: mpsc::Receiver<Exited>,
    /// Changes when an announcement has been applied on this replica.
    pub(crate) announced: watch::Receiver<u64>,
}

/// Progress towards leading.
#[derive(Debug)]
enum State {
    /// Another replica leads, or nobody.
    Following,
    /// The log refused the announcement of this replica, which still leads, and is asked again at that time. It may refuse
    /// for as long as a leadership is being handed over, and says so at once: without a pause both would do nothing else.
    Refused { again: Instant },
    /// This replica won `term` of a new cluster, which first gets its version and its initial state.
    Preparing { term: u64 },
    /// This replica won `term` and has proposed its announcement.
    Announcing {
        term: u64,
        master_id: String,
        since: Instant,
    },
    /// The announcement is applied.
    Leading(Box<Leadership>),
}

impl State {
    /// The term in which calls are carried out here, if they are.
    fn takes_calls(&self) -> Option<u64> {
        match self {
            State::Leading(leadership) if leadership.is_accepting() => Some(leadership.term()),
            _ => None,
        }
    }
}

/// Runs until the master stops; ends when every sender of the mailbox is gone.
pub(crate) async fn run(context: Arc<Context>, mut inbox: Inbox) {
    let mut status = context.log.status();
    let mut survey = context.log.survey();
    let mut state = State::Following;
    let mut retired = Retired::default();
    let first = status.peek_and_update().clone();
    raft_changed(&context, &mut state, &mut retired, &first);
    let mut inputs = Vec::with_capacity(INPUTS_PER_TURN);
    let mut completions = Vec::with_capacity(INPUTS_PER_TURN);
    let mut queue = queue::Queue::default();
    let mut idle = pin!(sleep(PROGRESS_INTERVAL));
    loop {
        context.service.note_progress();
        if let State::Leading(leadership) = &mut state {
            leadership.end_turn();
        }
        turn::prepare(&context, &mut state, &mut queue);
        let leading = match &state {
            State::Leading(leadership) => leadership.next_deadline(),
            State::Refused { again } => Some(*again),
            State::Following | State::Preparing { .. } | State::Announcing { .. } => None,
        };
        let deadline = leading.into_iter().chain(retired.deadline()).min();
        let backlog = inbox.batches.len() + inbox.completions.len() + inbox.exited.len();
        context.mailbox.set_backlog(backlog);
        // Biased: what is committed comes before what is asked, so that answers use the newest state.
        tokio::select! {
            biased;
            Some(batch) = inbox.batches.recv() => {
                if !dispel_doubt(&context, &mut state, &mut retired, &mut status, &batch).await {
                    return;
                }
                batch_applied(&context, &mut state, &mut retired, batch);
            }
            changed = status.changed() => {
                if changed.is_err() {
                    return;
                }
                let now = status.peek_and_update().clone();
                raft_changed(&context, &mut state, &mut retired, &now);
            }
            Ok(()) = inbox.announced.changed() => leader::publish(&context, state.takes_calls()),
            Ok(()) = survey.changed() => {
                let survey = survey.peek_and_update().clone();
                if matches!(state, State::Leading(_)) {
                    raising::consider(&context, &survey);
                }
            }
            1.. = inbox.completions.recv_many(&mut completions, INPUTS_PER_TURN) => {
                for completion in completions.drain(..) {
                    completed(&context, &mut state, &mut retired, completion);
                }
                // Before the next call is looked at: a refused leadership sends it on.
                leader::publish(&context, state.takes_calls());
            }
            () = reached(deadline) => {
                let now = Instant::now();
                if retired.deadline().is_some_and(|deadline| deadline <= now) {
                    retired.give_up();
                }
                if let State::Leading(leadership) = &mut state {
                    leadership.run_timers(now);
                    leader::publish(&context, state.takes_calls());
                }
                if matches!(state, State::Refused { again } if again <= now) {
                    state = State::Following;
                    let now = status.peek().clone();
                    raft_changed(&context, &mut state, &mut retired, &now);
                }
            }
            Some(exited) = inbox.exited.recv() => {
                if let State::Leading(leadership) = &mut state {
                    leadership.exited(&exited);
                }
            }
            count = inbox.mailbox.recv_many(&mut inputs, MAILBOX), if !queue.is_full() => {
                if count == 0 {
                    return;
                }
                inputs.drain(..).for_each(|(input, ticket)| queue.push(input, ticket));
                turn::run(&context, &mut state, &mut queue);
            }
            () = tokio::task::yield_now(), if queue.is_ready() => turn::run(&context, &mut state, &mut queue),
            () = &mut idle => idle.as_mut().reset(Instant::now() + PROGRESS_INTERVAL),
        }
    }
}

fn completed(context: &Arc<Context>, state: &mut State, retired: &mut Retired, completion: Completion) {
    let is_first_of = |term: &u64| completion.id() == ProposalId { term: *term, number: 0 };
    match (&mut *state, &completion) {
        (State::Leading(leadership), _) if completion.id().term == leadership.term() => {
            leadership.completion(completion)
        }
        (State::Preparing { term }, Completion::Confirmed(_)) if is_first_of(term) => *state = announce(context, *term),
        (State::Announcing { term, .. } | State::Preparing { term }, Completion::Failed(_, error))
            if is_first_of(term) =>
        {
            tracing::info!(node_id = context.config.node_id, %error, "the leader announcement failed");
            let again = Instant::now() + ANNOUNCE_AGAIN;
            *state = State::Refused { again };
        }
        _ => retired.completion(completion),
    }
}

/// Waits, if this leadership may have ended since `batch` was proposed, until a quorum confirms it or it has ended: then the
/// callers of the batch are still answered, and its effects are the next leader's matter. `false` when the master stops.
///
/// Everything else stays in its queue meanwhile: whoever asked would be answered from a state that is older than what the log
/// has applied.
async fn dispel_doubt(
    context: &Arc<Context>,
    state: &mut State,
    retired: &mut Retired,
    status: &mut watch::Receiver<Status>,
    batch: &Batch,
) -> bool {
    match state {
        State::Leading(leadership) if leadership.may_have_ended(batch, Instant::now()) => {}
        _ => return true,
    }
    context.metrics.event(Event::LeadDoubted);
    tracing::info!(
        upto = batch.upto.index,
        "committed effects wait until a quorum confirms that this master still leads"
    );
    let mut confirmation = pin!(in_doubt::confirmation(&context.log));
    while let State::Leading(leadership) = state {
        context.service.note_progress();
        tokio::select! {
            biased;
            led_at = &mut confirmation => {
                leadership.led_at(led_at);
                break;
            }
            changed = status.changed() => {
                if changed.is_err() {
                    return false;
                }
                let now = status.peek_and_update().clone();
                raft_changed(context, state, retired, &now);
            }
            () = reached(retired.deadline()) => retired.give_up(),
            () = sleep(PROGRESS_INTERVAL) => {}
        }
    }
    true
}

fn batch_applied(context: &Arc<Context>, state: &mut State, retired: &mut Retired, mut batch: Batch) {
    for command in &batch.commands {
        retired.applied(command.id, &command.applied.outcome);
    }
    if let State::Announcing { term, master_id, since } = state {
        let announcement = ProposalId { term: *term, number: 0 };
        let Some(at) = batch.commands.iter().position(|command| command.id == announcement) else {
            // Entries of a former leadership of this replica, applied again after a restart.
            return;
        };
        if !matches!(batch.commands[at].applied.outcome, Outcome::LeaderAnnounced { .. }) {
            tracing::info!(term, "the leader announcement was rejected: a newer leader is known");
            *state = State::Following;
            return;
        }
        tracing::info!(
            node_id = context.config.node_id,
            term,
            log_index = batch.upto.index,
            "leading"
        );
        context.metrics.elected(true);
        context.metrics.registrar.fetched(*since);
        context.metrics.event(Event::LeadershipBegun);
        let mut leadership = Leadership::new(
            context.clone(),
            *term,
            std::mem::take(master_id),
            batch.registry.clone(),
        );
        // What follows the announcement in the same batch has effects for this leadership already.
        batch.commands.drain(..=at);
        leadership.batch(batch);
        *state = State::Leading(Box::new(leadership));
        let survey = context.log.survey().peek().clone();
        raising::consider(context, &survey);
    } else if let State::Leading(leadership) = state {
        leadership.batch(batch);
    }
    leader::publish(context, state.takes_calls());
}

fn raft_changed(context: &Arc<Context>, state: &mut State, retired: &mut Retired, status: &Status) {
    let leads = status.role == Role::Leader;
    let current_term = match state {
        State::Following | State::Refused { .. } => None,
        State::Announcing { term, .. } | State::Preparing { term } => Some(*term),
        State::Leading(leadership) => Some(leadership.term()),
    };
    if current_term.is_some() && (!leads || current_term != Some(status.term)) {
        tracing::info!(node_id = context.config.node_id, term = status.term, leader = ?status.leader, "no longer leading");
        if let State::Leading(leadership) = state {
            context.metrics.event(Event::LeadershipEnded);
            retired.take_in(leadership.retire(), context.log.step_time());
        }
        // Ends every stream cleanly.
        *state = State::Following;
        context.metrics.elected(false);
    }
    if !leads && matches!(state, State::Refused { .. }) {
        *state = State::Following;
    }
    if leads && matches!(state, State::Following) {
        *state = begin(context, status.term);
    }
    leader::publish(context, state.takes_calls());
}

/// Begins to lead. The first leader of a cluster, or of one from an earlier release, prepares it before it says
/// that it leads. Until then nobody is served, and a successor begins anew.
fn begin(context: &Arc<Context>, term: u64) -> State {
    if raising::is_prepared(context) {
        return announce(context, term);
    }
    let (context, id) = (context.clone(), ProposalId { term, number: 0 });
    seams::spawn(async move {
        let completion = match prepare(&context, term).await {
            Ok(()) => Completion::Confirmed(id),
            Err(error) => Completion::Failed(id, error),
        };
        // Nobody listens any more when the master stops.
        context.completions.send(completion).ok();
    });
    State::Preparing { term }
}

/// Raises the cluster version, then imports the initial state and commits the settings, which may need that version.
async fn prepare(context: &Context, term: u64) -> Result<(), ProposeError> {
    let initial = context.config.initial_state.as_ref();
    raising::raise_before_serving(context, term, initial.map_or(0, |it| it.needed_version())).await?;
    if let Some(initial) = initial.filter(|_| !context.had_a_leader()) {
        tracing::info!(node_id = context.config.node_id, %initial, "importing");
        take_over(context, initial).await?;
    }
    agreement::settle_new_cluster(context, initial.and_then(|it| it.local_domain())).await
}

/// Proposes the parts one after the other.
async fn take_over(context: &Context, initial: &InitialState) -> Result<(), ProposeError> {
    let failed = |reason: String| {
        tracing::error!(
            node_id = context.config.node_id,
            reason,
            "cannot import the initial state"
        );
        ProposeError::Unavailable { reason }
    };
    let mut parts = initial.parts(context.seams.blocking);
    while let Some(part) = parts.next().await.map_err(|error| failed(error.to_string()))? {
        context.log.propose(context.log_entry(part)).await?;
    }
    let published = context.published.load();
    if !initial.is_in(&published.registry) {
        return Err(failed("a part of it was rejected".to_owned()));
    }
    if let Some(restoration) = published.registry.restoration() {
        tracing::warn!(
            term = restoration.term,
            log_index = restoration.index,
            %initial,
            "restored the cluster from a snapshot: later changes are lost unless agents and frameworks report them \
             when they reregister"
        );
    }
    Ok(())
}

/// Proposes that this replica leads `term`: the first command of a leadership.
fn announce(context: &Arc<Context>, term: u64) -> State {
    let master_id = Uuid::from_bytes(context.seams.random_uuid()).to_string();
    let info = master_info(context, &master_id);
    let announcement = AnnounceLeader {
        node_id: context.config.node_id,
        term,
        master: Encoded::new(&info),
        cluster_id: Uuid::from_bytes(context.seams.random_uuid()).to_string(),
    };
    let command = Command::new(Timestamp(context.seams.clock.now_micros()), announcement);
    let id = ProposalId { term, number: 0 };
    let completions = context.completions.clone();
    let queued = context
        .log
        .propose_with(state_machine::encode(id, &command), move |result| {
            if let Err(error) = result {
                completions.send(Completion::Failed(id, error)).ok();
            }
        });
    match queued {
        Ok(()) => State::Announcing {
            term,
            master_id,
            since: Instant::now(),
        },
        // The queue is full of what an earlier leadership proposed; the next status change tries again.
        Err(_) => State::Following,
    }
}

/// What this replica says of itself when it leads.
pub(crate) fn master_info(context: &Context, master_id: &str) -> MasterInfo {
    use proto::v1::{Address, master_info};
    let ip = *context.pid.address.ip();
    let capability = |capability| master_info::Capability {
        r#type: Some(capability as i32),
    };
    MasterInfo {
        id: master_id.to_owned(),
        // Network byte order read as little endian: the libprocess encoding.
        ip: u32::from_le_bytes(ip.octets()),
        port: u32::from(context.pid.address.port()),
        pid: Some(context.pid.to_string()),
        hostname: Some(context.hostname.clone()),
        version: Some(crate::version::MESOS_VERSION.to_owned()),
        address: Some(Address {
            hostname: Some(context.hostname.clone()),
            ip: Some(ip.to_string()),
            port: i32::from(context.pid.address.port()),
        }),
        capabilities: vec![
            capability(master_info::capability::Type::AgentUpdate),
            capability(master_info::capability::Type::AgentDraining),
            capability(master_info::capability::Type::QuotaV2),
        ],
        domain: agreement::reported_domain(&context.config, &context.published.load().registry),
    }
}

#[cfg(test)]
mod tests;
