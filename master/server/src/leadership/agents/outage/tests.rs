//! Outages on default settings. Time passes only for the leadership's timers.

use master_core::command::{MarkAgentGone, MarkAgentUnreachable, SubscribeFramework};
use master_core::fixture::{Fixture, framework_info, raise_version, understanding};
use master_core::ids::{AgentId, FrameworkId};
use master_core::{Encoded, Timestamp};
use proto::v1::TaskState;

use super::*;
use crate::leadership::fixture::{Led, Listening, Reporting, admitted, master_over};
use crate::leadership::frameworks::stream::MediaType;
use crate::{Master, MasterConfig};

/// Agents, and a framework with a task on the first.
struct Fleet {
    led: Led,
    agents: Vec<(AgentId, Listening)>,
    framework_id: FrameworkId,
    events: Option<tokio::sync::mpsc::Receiver<libprocess::StreamItem>>,
    now: Instant,
    network: Arc<Reporting>,
    master: Master,
}

impl Fleet {
    async fn start(size: u16, failover_timeout: f64) -> Fleet {
        let (mut log, mut info, mut agents) = (Fixture::new(), framework_info(&[]), Vec::new());
        log.apply(raise_version(master_core::version::SUPPORTED));
        (info.failover_timeout, info.checkpoint) = (Some(failover_timeout), Some(true));
        log.apply(SubscribeFramework {
            info: Encoded::new(&info),
        });
        let framework_id = log.registry.frameworks().next().unwrap().id.clone();
        for number in 0..size {
            let agent = Listening::start().await;
            agents.push((admitted(&mut log, &agent, understanding(number)), agent));
        }
        log.launch(&framework_id, &agents[0].0, "t");
        log.status(&framework_id, &agents[0].0, "t", TaskState::TaskRunning, 1);
        let config = MasterConfig {
            registry_max_agent_age: Some(Duration::from_secs(60)),
            ..MasterConfig::default()
        };
        let network = Arc::new(Reporting::default());
        let master = master_over(seams::Seams::real().with_network(network.clone()), 2, config).await;
        let led = Led::new(master.context(), log);
        let mut fleet = Fleet {
            led,
            agents,
            framework_id,
            events: None,
            now: Instant::now(),
            network,
            master,
        };
        (0..size.into()).for_each(|index| fleet.connect(index));
        fleet.subscribe();
        fleet
    }

    fn connect(&mut self, index: usize) {
        let (id, agent) = &self.agents[index];
        self.led.leadership.agent_handler().agent_connected(id, &agent.pid);
    }

    fn subscribe(&mut self) {
        self.events = Some(self.led.events_of(&self.framework_id, MediaType::Json));
    }

    fn lose_framework(&mut self) {
        self.led
            .leadership
            .framework_handler()
            .disconnect_framework(&self.framework_id);
    }

    /// The connections time out as early as they can.
    fn cut_off(&mut self) {
        self.pass(15, 0);
        self.lose_framework();
        for (id, _) in &self.agents {
            self.led.leadership.agent_handler().disconnect_agent(id);
        }
    }

    /// Lets time pass while the first `responding` agents respond. Returns how many agents and frameworks are left.
    fn pass(&mut self, seconds: u32, responding: usize) -> (usize, usize) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (_, agent) in &self.agents[..responding] {
                self.led.leadership.agents.pong(&agent.pid);
            }
            self.led.leadership.run_timers(self.now);
            let proposed = std::mem::take(&mut self.led.leadership.proposals.proposed);
            self.led.commit(proposed);
        }
        let registry = &self.led.log.registry;
        (registry.agent_count(), registry.frameworks().count())
    }

    fn delay_handshakes(&self, seconds: u64) {
        *self.network.handshake_delay.lock().unwrap() = Duration::from_secs(seconds);
    }

    fn warning(&self) -> Option<String> {
        warning(self.master.context())
    }

    async fn end(self) {
        drop(self.led);
        assert_eq!(warning(self.master.context()), None);
        self.master.shutdown(false).await;
    }
}

#[tokio::test]
async fn nothing_is_removed_during_an_outage_or_before_all_had_time_to_return() {
    for size in 1..=3 {
        for (failover_timeout, fails_over) in [(0.0, false), (60.0, false), (0.0, true)] {
            let case = format!("{size} agents, timeout {failover_timeout}, failover {fails_over}");
            let mut fleet = Fleet::start(size, failover_timeout).await;
            fleet.cut_off();
            if fails_over {
                fleet.led = Led::new(fleet.master.context(), fleet.led.log.clone());
            }
            assert_eq!(fleet.pass(700, 0), (size.into(), 1), "{case}");
            assert_eq!(fleet.warning().as_deref(), Some(ONGOING), "{case}");
            fleet.connect(0);
            assert_eq!(fleet.pass(85, 1), (size.into(), 1), "{case}");
            assert_eq!(fleet.warning().as_deref(), Some(RECOVERING), "{case}");
            assert_eq!((fleet.pass(30, 1), fleet.warning()), ((1, 0), None), "{case}");
            fleet.end().await;
        }
    }
}

#[tokio::test]
async fn an_outage_does_not_count_towards_a_failover_timeout() {
    let mut fleet = Fleet::start(3, 1000.0).await;
    fleet.lose_framework();
    fleet.pass(500, 3);
    fleet.pass(1000, 0);
    assert_eq!(fleet.pass(400, 3), (3, 1));
    assert_eq!(fleet.pass(200, 3), (3, 0));
    fleet.end().await;
}

#[tokio::test]
async fn one_responding_agent_shows_that_the_fault_is_elsewhere() {
    let mut fleet = Fleet::start(3, 0.0).await;
    fleet.lose_framework();
    assert_eq!((fleet.pass(85, 1), fleet.warning()), ((1, 0), None));
    fleet.end().await;
}

#[tokio::test]
async fn a_small_fleet_is_marked_unreachable_if_only_its_framework_returns() {
    let mut fleet = Fleet::start(2, 0.0).await;
    fleet.cut_off();
    fleet.pass(120, 0);
    fleet.subscribe();
    assert_eq!(fleet.pass(85, 0), (2, 1));
    assert_eq!(fleet.pass(30, 0), (0, 1));
    fleet.end().await;
}

#[tokio::test]
async fn an_unreachable_agent_and_its_framework_are_kept_until_an_operator_ends_the_wait() {
    let mut fleet = Fleet::start(1, 0.0).await;
    let agent_id = fleet.agents[0].0.clone();
    let unreachable = MarkAgentUnreachable {
        agent_id: agent_id.clone(),
        since: Timestamp(1),
    };
    fleet.led.commit([(0, unreachable.into())]);
    fleet.cut_off();
    assert_eq!(fleet.pass(1000, 0), (0, 1));
    assert!(fleet.led.log.registry.unreachable_agent(&agent_id).is_some());
    fleet.led.commit([(0, MarkAgentGone { agent_id }.into())]);
    assert_eq!((fleet.pass(100, 0), fleet.warning()), ((0, 0), None));
    fleet.end().await;
}

#[tokio::test]
async fn a_quiet_fleet_is_pinged_before_it_counts_as_silent() {
    let mut fleet = Fleet::start(3, 0.0).await;
    fleet.pass(8, 0);
    assert_eq!(fleet.warning(), None);
    for (_, agent) in &mut fleet.agents {
        assert!(agent.ping().await && agent.ping().await);
    }
    fleet.end().await;
}

#[test]
fn a_peer_that_has_returned_is_no_longer_protected() {
    let (mut outage, start) = (crate::leadership::Outage::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    outage.begin(at(1));
    outage.end(at(2));
    assert!(outage.protects(Some(at(0))) && !outage.protects(Some(at(3))));
}

#[tokio::test]
async fn no_agent_is_removed_while_it_may_wait_for_the_leader_or_for_its_next_attempt() {
    for fails_over in [false, true] {
        let mut fleet = Fleet::start(3, 1e6).await;
        if fails_over {
            fleet.led = Led::new(fleet.master.context(), fleet.led.log.clone());
            fleet.connect(0);
        }
        for (id, _) in &fleet.agents[1..] {
            fleet.led.leadership.agent_handler().disconnect_agent(id);
        }
        fleet.delay_handshakes(5);
        assert_eq!(fleet.pass(700, 1).0, 3);
        assert_eq!(fleet.warning().as_deref(), Some(BACKLOG));
        fleet.delay_handshakes(0);
        assert_eq!(fleet.pass(70, 1).0, 3);
        fleet.connect(1);
        assert_eq!((fleet.pass(25, 2).0, fleet.warning()), (2, None));
        fleet.end().await;
    }
}

#[tokio::test]
async fn short_delays_now_and_then_keep_no_dead_agent() {
    let mut fleet = Fleet::start(3, 1e6).await;
    for _ in 0..5 {
        fleet.delay_handshakes(1);
        fleet.pass(2, 2);
        fleet.delay_handshakes(0);
        fleet.pass(20, 2);
    }
    assert_eq!(fleet.pass(0, 2).0, 2);
    fleet.end().await;
}

#[tokio::test]
async fn no_agent_is_removed_while_its_pongs_may_wait_for_the_actor() {
    let mut fleet = Fleet::start(3, 1e6).await;
    assert_eq!(fleet.pass(60, 2).0, 3);
    fleet
        .led
        .leadership
        .outage
        .backlog
        .note(Duration::from_secs(30), fleet.now);
    assert_eq!(fleet.pass(55, 2).0, 3);
    assert_eq!(fleet.pass(25, 2).0, 2);
    fleet.end().await;
}
