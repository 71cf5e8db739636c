//! What a leadership defers while it is busy, and catches up on.

use libprocess::Upid;
use master_core::fixture::Fixture;
use proto::v1::scheduler::event::Type;
use tokio::time::Instant;

use crate::leadership::fixture::{Led, Listening, master};
use crate::leadership::frameworks::stream::{MediaType, event};
use crate::leadership::scenario::Scenario;

#[tokio::test]
async fn offers_that_a_burst_defers_are_made_when_the_last_agent_is_back() {
    const AGENTS: usize = 260;
    let (mut log, port, master) = (Fixture::new(), Listening::start().await, master().await);
    let framework_id = log.framework(&[]);
    let agents = Vec::from_iter((0..AGENTS as u16).map(|number| log.agent(number)));
    let mut led = Led::new(master.context(), log);
    let _events = led.events_of(&framework_id, MediaType::Protobuf);
    let leadership = &mut led.leadership;
    leadership.allocator.activate_framework(&framework_id);
    leadership.end_turn();
    for agent_id in &agents {
        let pid = Upid::new(agent_id.as_str(), port.pid.address);
        leadership.agent_handler().agent_connected(agent_id, &pid);
    }
    tokio::time::pause();
    (1..AGENTS).for_each(|_| leadership.roll_call.agent_back());
    leadership.end_turn();
    assert_eq!(leadership.offers.iter().count(), AGENTS.div_ceil(32));

    leadership.roll_call.agent_back();
    assert!(leadership.roll_call.offers_due() <= Some(Instant::now()));
    leadership.end_turn();
    assert_eq!(leadership.offers.iter().count(), AGENTS);
    tokio::time::resume();
    master.shutdown(false).await;
}

#[tokio::test]
async fn a_framework_that_loses_an_event_gets_no_further_one_and_its_offers_return() {
    let mut scenario = Scenario::start(true).await;
    let id = scenario.framework_id.clone();
    scenario.led.leadership.allocator.activate_framework(&id);
    scenario.led.leadership.end_turn();
    assert_eq!(scenario.led.leadership.offers.iter().count(), 1);
    drop(scenario.led.events_of(&id, MediaType::Json));

    let leadership = &mut scenario.led.leadership;
    assert!(!leadership.events().send_event(&id, &event(Type::Heartbeat)));
    assert!(leadership.frameworks.subscriber(&id).is_none());
    leadership.run_timers(Instant::now());
    assert_eq!(leadership.offers.iter().count(), 0);
    assert!(leadership.frameworks.get(&id).unwrap().removal_due().is_some());
    scenario.end().await;
}
