//! Routes the timers that are due.

use tokio::time::Instant;

use crate::leadership::frameworks::drivers::throttling::Throttled;
use crate::leadership::frameworks::drivers::throttling::state::QueueId;
use crate::leadership::timers::Timer;
use crate::leadership::{Leadership, PEER_CHECK_INTERVAL, proposals};

impl Leadership {
    /// When [`Leadership::run_timers`] wants to be called next.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers
            .next_deadline()
            .into_iter()
            .chain(self.roll_call.calls.due())
            .min()
    }

    /// Does everything that is due.
    pub(crate) fn run_timers(&mut self, now: Instant) {
        let _span = self.enter();
        self.agent_handler().call_agents(now);
        while let Some(due) = self.timers.next_deadline()
            && let Some(timer) = self.timers.pop_due(now)
        {
            match timer {
                Timer::Allocate => {
                    self.settings().follow_whitelist();
                    self.offering().allocate_periodically(due, now);
                    self.explainer().check_starvation();
                }
                Timer::Disconnected(id) if self.frameworks.subscriber(&id).is_none() => {
                    self.framework_handler().disconnect_framework(&id)
                }
                Timer::Disconnected(_) => {}
                Timer::CheckOutage => self.outage_handler().check_outage(now),
                Timer::PruneAgents => self.settings().prune_agents(now),
                Timer::Heartbeat(framework_id, stream) => {
                    self.framework_handler().heartbeat(&framework_id, stream, now)
                }
                Timer::FailoverTimeout(framework_id, due) => {
                    // Its disconnection may complete the evidence, and a timeout of 0 does not wait for the next check.
                    self.outage_handler().detect_outage(now);
                    self.framework_handler().failover_timeout(&framework_id, due, now)
                }
                Timer::Ping(agent_id, generation) => self.agent_handler().ping_due(&agent_id, generation, now),
                Timer::ReregisterTimeout(agent_id, generation) => {
                    self.agent_handler().reregister_timeout(&agent_id, generation, now)
                }
                Timer::RecoveredAgents => self.removals().recovered_agents_due(now),
                Timer::CheckAgent(agent_id) => self.confirmations().check_agent(&agent_id, now),
                Timer::Retry(call) => self.framework_handler().retry(call),
                Timer::OfferTimeout(offer_id) => self.offering().rescind(&offer_id),
                Timer::Authentication(number) => {
                    let released = self.gate().authentication_timeout(number);
                    self.release(released);
                }
                Timer::CheckPeers => {
                    self.revocation().check_sessions(now);
                    self.revocation().check_migration();
                    self.unregistered().check_unregistered(now);
                    self.gate().publish_weak_peers();
                    self.timers.at(now + PEER_CHECK_INTERVAL, Timer::CheckPeers);
                }
                Timer::Throttle(queue) => self.release_throttled(queue, now),
                Timer::SweepProposals => self.sweep(now),
            }
            self.fail_rejected();
        }
    }

    pub(crate) fn release_throttled(&mut self, queue: QueueId, now: Instant) {
        match self.throttling().throttle_due(queue, now) {
            Some(Throttled::Message(message, _)) => self.handle_message(&message),
            Some(Throttled::Call(call, _)) => self.admitted_call(*call),
            Some(Throttled::Exit(id, exited)) => self.framework_handler().driver_exited(&id, &exited),
            None => {}
        }
    }

    fn sweep(&mut self, now: Instant) {
        self.proposals.sweep(now, self.context.config.propose_timeout);
        self.proposer().settle_doubtful();
        self.confirmations().sweep_unconfirmed(now);
        self.operation_handler().sweep_deliveries();
        self.launch_handler().sweep_executor_messages();
        self.displaced_offers.expire(now);
        if let Some(report) = self.roll_call.report(&self.registry, now) {
            self.proposer().propose_unattended(report);
        }
        self.timers.at(now + proposals::SWEEP_INTERVAL, Timer::SweepProposals);
        self.tenure.expire_refusal(now);
    }
}
