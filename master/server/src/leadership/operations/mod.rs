//! Operations on the resources of agents, those of an ACCEPT other than launches, and what frameworks and
//! the master say about them. Those of operators are in `operations/operator.rs`, the agents' side in `operations/agents.rs`.
//!
//! What an operation makes is offered to nobody, and the rest of its offers to nobody else, before it is committed.

mod agents;
pub(crate) mod delivery;
mod operator;
pub(crate) mod providers;
pub(crate) mod remainders;

use libprocess::HttpResponse;
use master_core::command::{AcknowledgeOperationStatus, ApplyOperation, ResizeVolume};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::{CommandKind, Outcome};
use master_core::registry::{provider_of, uuid_bytes};
use master_core::resources::{Conversion, Descriptions, Resources, upgrade_resource};
use master_core::{Encoded, validate};
use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::offer::operation::Type;
use proto::v1::scheduler::{Event, call, event};
use proto::v1::{self, OperationState, OperationStatus, Uuid, offer};
use replicated_log::ProposeError;

use self::remainders::{Rest, Settled};
use super::frameworks::stream::event;
use super::offers::accept::{Pool, allocate_to};
use super::proposals::Pending;
use crate::actor::reply::{Reply, SharedReply};
use crate::leadership::handlers::{EventSender, OperationHandler};
pub(crate) use operator::{HeldOperation, OperatorOperation};

/// An operation of an ACCEPT on its way through the log.
#[derive(Debug)]
pub(crate) struct AcceptedOperation {
    accept: u64,
    id: Option<v1::OperationId>,
    framework_id: FrameworkId,
    pub(super) agent_id: AgentId,
    conversions: Vec<Conversion>,
    pub(crate) reply: SharedReply,
}

impl OperationHandler<'_> {
    /// One operation of an ACCEPT. Refused without an id it is silent, as in Mesos; the resources return with the rest.
    pub(super) fn offer_operation(&mut self, pool: &mut Pool, mut operation: offer::Operation) {
        match self.check_operation(pool, &mut operation) {
            Ok(conversions) => self.propose_operation(pool, operation, conversions),
            Err(problem) => {
                tracing::info!(
                    framework_id = %pool.framework_id,
                    agent_id = %pool.agent_id,
                    problem,
                    "rejected an operation"
                );
                if let Some(id) = &operation.id {
                    self.events().operation_error(&pool.framework_id, id, &problem);
                }
            }
        }
    }

    /// Converts the pool. Errors: why the operation is not carried out; the pool is as it was.
    fn check_operation(&self, pool: &mut Pool, operation: &mut offer::Operation) -> Result<Vec<Conversion>, String> {
        for resource in validate::operation_resources(operation) {
            allocate_to(std::slice::from_mut(resource), &pool.role);
        }
        validate::operation_format(operation)
            .map_err(|why| format!("Operation attempted with invalid resources: {why}"))?;
        if operation
            .reserve
            .as_ref()
            .is_some_and(|reserve| !reserve.source.is_empty())
        {
            return Err(
                "Operation attempted with unsupported 'source': only operators can change reservations".to_owned(),
            );
        }
        // Before authorization, which has to see the principal that really created a volume.
        translate(operation, &pool.available);
        self.authorizer().authorize_operation(pool, operation)?;
        let (Some(agent), Some(framework)) = (
            self.registry.agent(&pool.agent_id),
            self.registry.framework(&pool.framework_id),
        ) else {
            return Err(format!("Agent {} is not registered", pool.agent_id));
        };
        let understands = agent.has_capability(Capability::ResourceProvider);
        let reports = provider_of(operation).is_some() || agent.has_capability(Capability::AgentOperationFeedback);
        if operation.id.is_some() && !(understands && reports) {
            return Err(format!(
                "Operation on agent default resources requested feedback, but agent {} does not have the required \
                 AGENT_OPERATION_FEEDBACK and RESOURCE_PROVIDER capabilities",
                agent.id
            ));
        }
        validate::operation(agent, Some(framework), operation).map_err(|why| format!("{why}; on {}", agent.named()))?;
        self.check_provider(&agent.id, operation)?;
        let conversions = Conversion::immediate(operation).map_err(|error| error.0)?;
        let mut converted = pool.available.clone();
        converted.convert(&conversions).map_err(|error| error.0)?;
        let mut consumed = conversions.iter().map(|conversion| &conversion.consumed);
        if operation.r#type() == Type::Destroy
            && let Some(volume) = consumed.find(|volume| converted.contains(volume))
        {
            return Err(format!(
                "Persistent volume {volume} cannot be removed due to additional shared copies"
            ));
        }
        pool.available = converted;
        for conversion in &conversions {
            pool.produced.take_available(&conversion.consumed);
            pool.produced.add(&conversion.converted);
            if matches!(operation.r#type(), Type::GrowVolume | Type::ShrinkVolume) {
                // As in Mesos, a volume of another size is for the next offer.
                pool.available.take_available(&conversion.converted);
                pool.withheld.add(&conversion.converted);
            }
        }
        Ok(conversions)
    }

    fn propose_operation(&mut self, pool: &Pool, operation: offer::Operation, conversions: Vec<Conversion>) {
        self.remainders.begin_operation(pool.number);
        self.events()
            .count(&pool.framework_id, |it| it.operations.count(operation.r#type()));
        let id = operation.id.clone();
        let command = self.operation_command(&pool.agent_id, Some(&pool.framework_id), operation);
        let pending = AcceptedOperation {
            accept: pool.number,
            id,
            framework_id: pool.framework_id.clone(),
            agent_id: pool.agent_id.clone(),
            conversions,
            reply: pool.reply.for_command(),
        };
        self.framework_handler()
            .propose_accepted(pool, command, Pending::Operation(Box::new(pending)));
    }

    fn operation_command(
        &self,
        agent_id: &AgentId,
        framework_id: Option<&FrameworkId>,
        mut operation: offer::Operation,
    ) -> CommandKind {
        if framework_id.is_none() {
            for resource in validate::operation_resources(&mut operation) {
                resource.allocation_info = None;
            }
        }
        let command = ApplyOperation {
            agent_id: agent_id.clone(),
            framework_id: framework_id.cloned(),
            operation: Encoded::new(&operation),
            uuid: self.context.seams.random_uuid(),
        };
        match operation.r#type() {
            Type::GrowVolume | Type::ShrinkVolume => ResizeVolume(command).into(),
            _ => command.into(),
        }
    }

    /// All operations of an ACCEPT were looked at: what they left returns, at once or when they are committed.
    pub(super) fn return_rest(&mut self, pool: Pool, refuse: Option<u64>) {
        let Pool {
            framework_id,
            agent_id,
            mut available,
            produced,
            withheld,
            number,
            ..
        } = pool;
        available.add(&withheld);
        let mut unused = available;
        let missing = unused.take_available(&produced);
        let mut left = produced;
        left.take_available(&missing);
        let rest = Rest {
            unused,
            refuse,
            produced: left,
        };
        if !self.remainders.has_operations(number) {
            self.accept_settled(&framework_id, &agent_id, Settled::Done(rest));
        } else if let Some(settled) = self.remainders.leave(number, rest) {
            self.accept_settled(&framework_id, &agent_id, settled);
        }
    }

    /// An operation of an ACCEPT came out of the log.
    pub(super) fn account_operation(&mut self, operation: &AcceptedOperation, outcome: &Outcome) {
        if !matches!(outcome, Outcome::OperationApplied { .. }) {
            self.operation_failed(operation);
            return;
        }
        self.rescind_destroyed(&operation.agent_id, &operation.conversions);
        let converted = operation.conversions.iter().all(|conversion| {
            self.allocator.convert(
                &operation.framework_id,
                &operation.agent_id,
                &conversion.consumed,
                &conversion.converted,
            )
        });
        self.operation_settled(operation, converted);
    }

    /// Rescinds the offers that still hold a copy of a destroyed shared volume.
    fn rescind_destroyed(&mut self, agent_id: &AgentId, conversions: &[Conversion]) {
        let consumed: Resources = conversions.iter().map(|conversion| &conversion.consumed).sum();
        let destroyed = consumed.unallocated().take_shared();
        if destroyed.is_empty() {
            return;
        }
        let has_copy = |offered: Resources| {
            offered
                .iter()
                .any(|entry| destroyed.scalar_entry(entry.kind()).is_some())
        };
        let outdated: Vec<_> = self
            .offers
            .iter()
            .filter(|(_, offer)| offer.agent_id == *agent_id && has_copy(offer.resources.unallocated()))
            .map(|(id, _)| id.clone())
            .collect();
        for offer_id in outdated {
            self.offering().rescind_refused(&offer_id, None);
        }
    }

    /// An operation of an ACCEPT was not carried out, or nobody knows.
    pub(super) fn operation_failed(&mut self, operation: &AcceptedOperation) {
        self.operation_settled(operation, false);
    }

    pub(super) fn operation_too_large(&mut self, operation: &AcceptedOperation, error: &ProposeError) {
        if let Some(id) = &operation.id {
            self.events()
                .operation_error(&operation.framework_id, id, &error.to_string());
        }
    }

    fn operation_settled(&mut self, operation: &AcceptedOperation, is_done: bool) {
        if let Some(settled) = self.remainders.end_operation(operation.accept, is_done) {
            self.accept_settled(&operation.framework_id, &operation.agent_id, settled);
        }
    }

    fn accept_settled(&mut self, framework_id: &FrameworkId, agent_id: &AgentId, settled: Settled) {
        let Settled::Done(rest) = settled else {
            // What is held is not what was expected: the registry's books are the ones that hold.
            self.agent_handler().agent_total_changed(agent_id);
            return;
        };
        if !rest.produced.is_empty() {
            self.offering()
                .recover_offered(framework_id, agent_id, &rest.produced, None);
        }
        if !rest.unused.is_empty() {
            self.offering()
                .recover_offered(framework_id, agent_id, &rest.unused, rest.refuse);
        }
    }

    /// ACKNOWLEDGE_OPERATION_STATUS; what is not known is passed over.
    pub(crate) fn acknowledge_operation_status(
        &mut self,
        framework_id: &FrameworkId,
        acknowledge: &call::AcknowledgeOperationStatus,
        reply: Reply,
    ) {
        let agent_id = acknowledge.agent_id.as_ref().map(AgentId::from);
        let (Some(agent_id), Some(status_uuid)) = (agent_id, uuid_bytes(Some(&acknowledge.uuid))) else {
            reply.send(HttpResponse::new(202));
            return;
        };
        let command = AcknowledgeOperationStatus {
            framework_id: framework_id.clone(),
            agent_id,
            status_uuid,
        };
        self.proposer()
            .propose(CommandKind::AcknowledgeOperationStatus(command), Pending::Call(reply));
    }

    /// RECONCILE_OPERATIONS, once the lead is confirmed: one UPDATE_OPERATION_STATUS per operation, without uuid.
    pub(super) fn reconcile_operations(
        &mut self,
        framework_id: &FrameworkId,
        asked: &[call::reconcile_operations::Operation],
        reply: Reply,
    ) {
        // A clone, so that each status is sent before the next one is built.
        let registry = self.registry.clone();
        let own = || {
            let all = registry.operations();
            all.filter(|operation| operation.framework_id.as_ref() == Some(framework_id))
        };
        let mut by_id = std::collections::BTreeMap::new();
        for (id, operation) in own().filter_map(|operation| Some((operation.id()?, operation))) {
            by_id.entry(id.value).or_insert(operation);
        }
        let mut all = own().filter(|_| asked.is_empty());
        let mut asked = asked.iter();
        loop {
            let mut status = match (asked.next(), all.next()) {
                (Some(one), _) => match by_id.get(&one.operation_id.value) {
                    Some(known) => known.latest_status(),
                    None if self.forward_reconciliation(framework_id, one) => continue,
                    None => self.unknown_operation(one),
                },
                (None, Some(operation)) => operation.latest_status(),
                (None, None) => break,
            };
            status.uuid = None;
            if !self.events().forward_operation_status(framework_id, status) {
                break;
            }
        }
        reply.send(HttpResponse::new(202));
    }

    fn unknown_operation(&self, asked: &call::reconcile_operations::Operation) -> OperationStatus {
        let agent_id = asked.agent_id.as_ref().map(AgentId::from);
        let (state, text) = match &agent_id {
            None => (
                OperationState::OperationUnknown,
                "Operation is unknown and no 'agent_id' was provided",
            ),
            Some(id) if self.registry.agent(id).is_some() => (OperationState::OperationUnknown, "Operation is unknown"),
            Some(id) if self.registry.unreachable_agent(id).is_some() => (
                OperationState::OperationUnreachable,
                "Operation is unknown and its agent is unreachable",
            ),
            Some(id) if self.registry.gone_agent(id).is_some() => (
                OperationState::OperationGoneByOperator,
                "Operation is unknown and its agent is gone",
            ),
            Some(_) => (OperationState::OperationUnknown, "Both operation and agent are unknown"),
        };
        OperationStatus {
            operation_id: Some(asked.operation_id.clone()),
            state: state.into(),
            message: Some(format!("Reconciliation: {text}")),
            agent_id: asked.agent_id.clone(),
            resource_provider_id: asked.resource_provider_id.clone(),
            ..OperationStatus::default()
        }
    }
}

impl EventSender<'_> {
    /// OPERATION_ERROR of an operation that never came to be: no uuid, nothing recorded.
    pub(super) fn operation_error(&mut self, framework_id: &FrameworkId, id: &v1::OperationId, message: &str) {
        let status = OperationStatus {
            operation_id: Some(id.clone()),
            state: OperationState::OperationError as i32,
            message: Some(message.to_owned()),
            ..OperationStatus::default()
        };
        self.forward_operation_status(framework_id, status);
    }

    /// UPDATE_OPERATION_STATUS, if the framework is connected.
    pub(super) fn forward_operation_status(&mut self, framework_id: &FrameworkId, status: OperationStatus) -> bool {
        let update = Event {
            update_operation_status: Some(event::UpdateOperationStatus { status }),
            ..event(event::Type::UpdateOperationStatus)
        };
        self.send_event(framework_id, &update)
    }
}

/// Upgrades an operation's resources and describes them as `known` does, so that replicas and agents of every release
/// find them.
fn translate(operation: &mut offer::Operation, known: &Resources) {
    let descriptions = Descriptions::of(known);
    let names_existing_volumes = matches!(
        operation.r#type(),
        Type::Destroy | Type::GrowVolume | Type::ShrinkVolume
    );
    for resource in validate::operation_resources(operation) {
        upgrade_resource(resource);
        descriptions.translate_labels(resource);
        if names_existing_volumes {
            descriptions.translate_volume(resource);
        }
    }
}

pub(super) fn uuid(bytes: &[u8; 16]) -> Uuid {
    Uuid {
        value: bytes.to_vec().into(),
    }
}
