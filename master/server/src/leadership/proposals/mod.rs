//! Proposes commands and confirms reads, and keeps who waits for each.

pub(crate) mod retired;
pub(crate) mod state;

use std::time::Duration;

use libprocess::HttpResponse;
use master_core::Timestamp;
use master_core::command::LoseTasks;
use master_core::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use master_core::machine::{Command, CommandKind, Outcome};
use master_core::resources::Resources;
use master_core::version::Feature;
use proto::v1::TaskState;
use proto::v1::task_status::Reason;
use replicated_log::{ProposeError, ReadError};

use self::state::PROPOSALS_IN_FLIGHT;
use super::frameworks::subscribe::Subscription;
use super::handlers::Proposer;
use super::offers::settings::Answering;
use crate::actor::reply::{Reply, SharedReply};
use crate::replication::state_machine::{self, ProposalId};

/// How often waiting callers are looked at; their deadline is coarser than a failover takes.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Proposals in flight beyond which the log is congested, if a commit takes no time.
const WINDOW: usize = 1_024;
/// The part of a commit's round trip and sync that adds one proposal to that, so that slow links and disks lose no throughput.
const TIME_PER_PROPOSAL: Duration = Duration::from_micros(20);

/// What to do when the command has been applied, or will not be.
#[derive(Debug)]
pub(crate) enum Pending {
    /// SUBSCRIBE, by command or by confirmed read.
    Subscribe(Box<Subscription>),
    /// A call whose caller only wants to know that it is durable.
    Call(Reply),
    /// A call that is answered by what came of its command.
    Answered(Reply, Answering),
    /// RECONCILE: answered once this replica is known to lead still.
    Reconcile(FrameworkId, Vec<proto::v1::scheduler::call::reconcile::Task>, Reply),
    /// LAUNCH or LAUNCH_GROUP of one ACCEPT: the resources return to the allocator if it fails.
    Launch {
        framework_id: FrameworkId,
        agent_id: AgentId,
        tasks: Vec<(TaskId, Resources)>,
        /// Named by the tasks, whether they run already or not.
        executors: Vec<ExecutorId>,
        reply: SharedReply,
    },
    /// RECONCILE_OPERATIONS, likewise.
    ReconcileOperations(
        FrameworkId,
        Vec<proto::v1::scheduler::call::reconcile_operations::Operation>,
        Reply,
    ),
    /// RESERVE, UNRESERVE, CREATE or DESTROY of an ACCEPT.
    Operation(Box<super::operations::AcceptedOperation>),
    /// The same by an operator.
    OperatorOperation(Box<super::operations::HeldOperation>),
    /// RegisterSlaveMessage of this pid, by command.
    Register { pid: libprocess::Upid },
    /// RegisterSlaveMessage of an agent that was admitted before, by confirmed read.
    Admitted(AgentId, libprocess::Upid),
    /// An agent that must not come back, by confirmed read: ShutdownMessage with this text.
    Refused(libprocess::Upid, String),
    /// ReregisterSlaveMessage, kept to be answered, by command or by confirmed read.
    Reregister(Box<super::agents::registration::Reregistering>),
    /// MarkAgentUnreachable.
    Unreachable(AgentId),
    /// UpdateTaskStatus.
    StatusUpdate(state::UpdateKey),
    /// A call of a v0 driver that is retried if it fails.
    DriverCall(Box<super::frameworks::drivers::retries::DriverCall>),
    /// A message that this agent sends only once.
    AgentMessage(AgentId),
    /// UpdateProviders.
    Providers(Box<super::operations::providers::ReportedProviders>),
    /// Nobody waits.
    Nobody,
}

impl Pending {
    /// The agent of which it holds resources that the registry still has as free.
    pub(super) fn holds_resources_of(&self) -> Option<&AgentId> {
        match self {
            Pending::Launch { agent_id, .. } => Some(agent_id),
            Pending::Operation(operation) => Some(&operation.agent_id),
            Pending::OperatorOperation(operation) => Some(&operation.agent_id),
            _ => None,
        }
    }
}

/// What becomes of a proposal outside the applied feed, or of a confirmed read.
#[derive(Debug)]
pub(crate) enum Completion {
    /// It was refused, or nobody knows.
    Failed(ProposalId, ProposeError),
    /// A quorum confirmed that this replica led when asked, and everything committed then is applied.
    Confirmed(ProposalId),
}

impl Completion {
    /// The proposal or read it is about.
    pub(crate) fn id(&self) -> ProposalId {
        match self {
            Completion::Failed(id, _) | Completion::Confirmed(id) => *id,
        }
    }
}

/// After propose a timeout means unknown, and the caller is told so.
pub(crate) fn unknown_outcome() -> HttpResponse {
    HttpResponse::text(
        503,
        "No quorum of masters confirmed the call in time; it may or may not take effect",
    )
}

/// Certainly not done.
pub(crate) fn unavailable(reason: &str) -> HttpResponse {
    HttpResponse::text(503, format!("The call was not carried out: {reason}"))
}

/// Certainly not done, and a retry cannot succeed.
pub(super) fn too_large(error: &ProposeError) -> HttpResponse {
    HttpResponse::text(413, format!("The call does not fit into the replicated log: {error}"))
}

impl Proposer<'_> {
    /// Offers a command to the log. `pending` returns with its outcome or its failure, never before this input is handled.
    pub(crate) fn propose(&mut self, kind: impl Into<CommandKind>, pending: Pending) {
        if let Some((pending, reason)) = self.submit(kind.into(), pending) {
            self.proposals.reject(pending, reason);
        }
    }

    /// Confirms with a quorum that this replica still leads, without writing. `pending` returns likewise.
    pub(super) fn confirm(&mut self, pending: Pending) {
        match self.proposals.insert(pending) {
            Ok(id) => self.proposals.ask_later(id),
            Err(pending) => self.proposals.reject(pending, too_many()),
        }
    }

    /// For a command that leaves nothing to undo if it fails.
    pub(super) fn propose_unattended(&mut self, kind: impl Into<CommandKind>) {
        if let Some((_, error)) = self.submit(kind.into(), Pending::Nobody) {
            tracing::info!(error, "a proposal failed");
        }
    }

    /// Returns `pending` and the reason if the log does not take the command.
    #[must_use]
    pub(crate) fn submit(&mut self, mut kind: CommandKind, pending: Pending) -> Option<(Pending, String)> {
        let inserted = match kind.feature().filter(|feature| !self.registry.has(*feature)) {
            Some(missing) => Err((pending, not_yet(missing))),
            None => self.proposals.insert(pending).map_err(|pending| (pending, too_many())),
        };
        let id = match inserted {
            Ok(id) => id,
            Err(rejected) => return Some(rejected),
        };
        let now = Timestamp(self.context.seams.clock.now_micros());
        let proposed_at = self.proposals.next_time(now, self.registry.cluster().clock);
        crate::security::secrets::encrypt(self.context, &mut kind);
        #[cfg(test)]
        self.proposals.proposed.push((id.number, kind.clone()));
        let entry = state_machine::encode(id, &Command::new(proposed_at, kind));
        let completions = self.context.completions.clone();
        let queued = self.context.log.propose_with(entry, move |result| {
            if let Err(error) = result {
                // Nobody listens any more only when the master is stopping.
                completions.send(Completion::Failed(id, error)).ok();
            }
        });
        queued.err().and_then(|_| Some((self.proposals.take(id)?, too_many())))
    }

    /// Whether more proposals are in flight than keep the log busy.
    pub(crate) fn is_congested(&self) -> bool {
        let excess = self.proposals.len().saturating_sub(WINDOW);
        excess > 0 && TIME_PER_PROPOSAL.mul_f64(excess as f64) > self.context.log.shortest_step_time()
    }

    /// Asks once for all that were to be confirmed in this turn of the actor: a failover brings them by the thousand.
    pub(super) fn ask_for_confirmation(&mut self) {
        let reads = self.proposals.take_unasked();
        if reads.is_empty() {
            return;
        }
        let log = self.context.log.clone();
        let completions = self.context.completions.clone();
        seams::spawn(async move {
            let barrier = log.read_barrier().await;
            if let Err(error) = &barrier {
                tracing::info!(%error, reads = reads.len(), "reads could not be confirmed");
            }
            for id in reads {
                let completion = match &barrier {
                    Ok(_) => Completion::Confirmed(id),
                    Err(error) => Completion::Failed(id, unconfirmed(error)),
                };
                // Nobody listens any more only when the master is stopping.
                completions.send(completion).ok();
            }
        });
    }

    /// Sends a command that changes nothing behind doubtful launches: once it is applied, their fate is known.
    pub(super) fn settle_doubtful(&mut self) {
        let Some(Pending::Launch { agent_id, .. }) = self.proposals.unsettled() else {
            return;
        };
        let marker = LoseTasks {
            agent_id: agent_id.clone(),
            tasks: Vec::new(),
            executors: Vec::new(),
            state: TaskState::TaskLost,
            reason: Reason::MasterDisconnected,
            message: String::new(),
        };
        self.propose_unattended(marker);
    }
}

/// A read that was not confirmed, in words of this master. It changed nothing in any case.
fn unconfirmed(error: &ReadError) -> ProposeError {
    match error {
        ReadError::NotLeader { leader } => ProposeError::NotLeader { leader: *leader },
        ReadError::Unavailable { .. } | ReadError::Fatal { .. } => ProposeError::Unavailable {
            reason: "no quorum of masters confirms that this master is the leader".to_owned(),
        },
    }
}

pub(super) fn not_yet(missing: Feature) -> String {
    format!(
        "{} requires cluster version {}: upgrade every master first",
        missing.name, missing.since
    )
}

fn too_many() -> String {
    format!("{PROPOSALS_IN_FLIGHT} commands are already in flight in the replicated log")
}

pub(super) fn rejection_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Rejected(rejection) => rejection.to_string(),
        other => format!("unexpected outcome {other:?}"),
    }
}
