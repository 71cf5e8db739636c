//! ACCEPT: offers become tasks.
//!
//! The offers are consumed at once; what the operations do not use returns to the allocator with the framework's
//! filter. `202` means that the commands of all its operations are durable.

mod rejections;
pub(crate) mod replay;
mod sizes;

use std::net::SocketAddr;

use libprocess::HttpResponse;
use master_core::allocator::refuse_duration;
use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::registry::AcceptStep;
use master_core::resources::Resources;
use master_core::validate;
use planted::Bug;
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::call;
use proto::v1::task_status::Reason;
use proto::v1::{self, TaskInfo};

use self::replay::Replay;
use super::history::Fate;
use super::state::Offer;
use crate::actor::reply::{Reply, SharedReply};
use crate::leadership::handlers::AcceptHandler;
use crate::leadership::planted_bugs;

/// What an ACCEPT works on: one agent's offered resources, shrinking.
pub(crate) struct Pool {
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: String,
    /// Where the call comes from.
    pub(crate) peer: SocketAddr,
    pub(crate) available: Resources,
    pub(crate) starting: validate::StartingExecutors,
    /// Names this ACCEPT.
    pub(crate) number: u64,
    /// The part of `available` that returns without a filter: the results of operations, and shared volumes in use.
    pub(crate) produced: Resources,
    /// What operations have made that nothing else of this ACCEPT can use.
    pub(crate) withheld: Resources,
    /// The present operation, if a relay may repeat the call.
    pub(crate) step: Option<AcceptStep>,
    /// `available` is what is free now, in place of offers that a failover has voided.
    pub(crate) is_substitute: bool,
    pub(crate) reply: SharedReply,
}

impl Pool {
    /// Takes a launch's resources and returns the exclusive part. Shared volumes stay available for further tasks.
    pub(crate) fn take(&mut self, mut used: Resources) -> Resources {
        self.produced.add(&used.take_shared());
        self.available.take_available(&used);
        used
    }
}

impl AcceptHandler<'_> {
    pub(crate) fn accept(
        &mut self,
        framework_id: &FrameworkId,
        peer: SocketAddr,
        mut accept: call::Accept,
        replay: Replay,
        reply: Reply,
    ) {
        accept.operations.iter_mut().for_each(validate::normalize);
        if let Err(oversized) = self.check_sizes(framework_id, &mut accept) {
            return self.reject_oversized(framework_id, &accept, oversized, reply);
        }
        self.skip_proposed(framework_id, replay.step, &mut accept.operations);
        let offer_ids: Vec<OfferId> = accept.offer_ids.iter().map(OfferId::from).collect();
        let lookup = |id: &OfferId| {
            self.offers.get(id).map(|offer| validate::OfferView {
                framework_id: &offer.framework_id,
                agent_id: &offer.agent_id,
                role: &offer.role,
            })
        };
        let checked = validate::offers(framework_id, &offer_ids, lookup);
        if Bug::OldOfferHonoured.is_injected() && checked.is_err() {
            return planted_bugs::accept_unchecked(self, framework_id, peer, accept.operations, reply);
        }
        if let Err(problem) = checked {
            if let Some(offer) = self.substitute_offer(framework_id, &accept, replay.source) {
                let mut pool = self.pool(&offer, peer, offer.resources.clone(), reply);
                pool.is_substitute = true;
                // The filter is for resources that the framework has seen.
                return self.carry_out(pool, accept.operations, replay.step, None);
            }
            self.refuse_accept(framework_id, &offer_ids, &accept.operations, &problem);
            reply.send(HttpResponse::new(202));
            return;
        }
        // Some libraries decline by accepting nothing.
        let fate = if accept.operations.is_empty() {
            Fate::Declined
        } else {
            Fate::Accepted
        };
        let offers: Vec<_> = offer_ids.iter().filter_map(|id| self.offers.remove(id, fate)).collect();
        let Some(first) = offers.first() else {
            reply.send(HttpResponse::new(202));
            return;
        };
        let mut available = Resources::default();
        for offer in &offers {
            available.add(&offer.resources);
        }
        let pool = self.pool(first, peer, available, reply);
        if !self.agents.is_connected(&pool.agent_id) {
            // Its offers are rescinded when it leaves, so that this is a race of a moment.
            self.events().drop_tasks(
                &pool,
                &accept.operations,
                Reason::AgentDisconnected,
                "Agent disconnected",
            );
            self.offering()
                .recover_offered(framework_id, &pool.agent_id, &pool.available, None);
            return;
        }
        if accept.operations.iter().all(replay::is_empty) {
            self.offering().pass_on(first);
        }
        self.carry_out(
            pool,
            accept.operations,
            replay.step,
            refuse_duration(accept.filters.as_ref()),
        );
    }

    fn carry_out(
        &mut self,
        mut pool: Pool,
        operations: Vec<Operation>,
        first: Option<AcceptStep>,
        refuse: Option<u64>,
    ) {
        for (index, operation) in operations.into_iter().enumerate() {
            pool.step = first.map(|step| step.at(index));
            self.operation(&mut pool, operation);
        }
        self.operation_handler().return_rest(pool, refuse);
    }

    /// Begins an ACCEPT of offers like `first`, which hold `available` together.
    pub(crate) fn pool(&mut self, first: &Offer, peer: SocketAddr, available: Resources, reply: Reply) -> Pool {
        Pool {
            framework_id: first.framework_id.clone(),
            agent_id: first.agent_id.clone(),
            role: first.role.clone(),
            peer,
            available,
            starting: self.launches.executors_on(&first.agent_id, &first.framework_id),
            number: self.remainders.next_accept(),
            produced: Resources::default(),
            withheld: Resources::default(),
            step: None,
            is_substitute: false,
            reply: SharedReply::new(reply),
        }
    }

    pub(crate) fn operation(&mut self, pool: &mut Pool, operation: Operation) {
        match operation.r#type() {
            operation::Type::Launch => {
                let tasks = operation.launch.map(|launch| launch.task_infos).unwrap_or_default();
                if operation.id.is_some() {
                    for task in &tasks {
                        self.events().task_error(
                            pool,
                            task,
                            Reason::TaskInvalid,
                            "Operation 'id' is not supported for LAUNCH",
                        );
                    }
                    return;
                }
                self.launch_handler().launch(pool, tasks);
            }
            operation::Type::LaunchGroup => {
                let Some(group) = operation.launch_group else { return };
                self.launch_handler().launch_group(pool, group);
            }
            _ => self.operation_handler().offer_operation(pool, operation),
        }
    }
}

/// Tasks an operation would launch.
pub(crate) fn launched_by(operation: &Operation) -> impl Iterator<Item = &TaskInfo> {
    let single = operation.launch.iter().flat_map(|launch| launch.task_infos.iter());
    let grouped = operation
        .launch_group
        .iter()
        .flat_map(|launch| launch.task_group.tasks.iter());
    single.chain(grouped)
}

pub(crate) fn allocate_to(resources: &mut [v1::Resource], role: &str) {
    for resource in resources {
        resource
            .allocation_info
            .get_or_insert_with(|| v1::resource::AllocationInfo {
                role: Some(role.to_owned()),
            });
    }
}
