//! A failover with hundreds of the product's agents. Simulated time makes the counts independent of the machine's load.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use agent::AgentConfig;
use agent::simulated::Machine;
use client::{MasterList, Notice, Scheduler, SchedulerConfig};
use master_common::resources::Resources;
use proto::v1::{CommandInfo, FrameworkInfo, TaskInfo, TaskState};
use sim_host::seams;

use crate::three_masters_on_a_simulated_network::{addresses, host_at, run_until, simulation};

const AGENTS: u16 = 400;
/// No agent searches for the leader by itself before this.
const UNCALLED_AFTER: Duration = Duration::from_secs(1);
const WORK_DIR: &str = "/agent";

#[derive(Default)]
struct Seen {
    machines: RefCell<Vec<Machine>>,
    leader: RefCell<String>,
    /// One for each subscription.
    running_tasks: Cell<u32>,
}

impl Seen {
    fn registrations(&self) -> Vec<u64> {
        self.machines.borrow().iter().map(Machine::registrations).collect()
    }
}

async fn agents(seen: Rc<Seen>) -> turmoil::Result {
    let IpAddr::V4(ip) = turmoil::lookup("agents") else {
        return Err("the simulation has IPv4 addresses only".into());
    };
    for number in 0..AGENTS {
        let (machine, mut processes) = Machine::new(Path::new(WORK_DIR));
        let mut config = AgentConfig::new(addresses(), WORK_DIR.into());
        (config.ip, config.advertise_ip, config.port) = (Ipv4Addr::UNSPECIFIED, Some(ip), 6000 + number);
        (config.resources, config.switch_user) = ("cpus:4;mem:1024;disk:1000".to_owned(), false);
        let agent = machine.start_agent(config, seams(100 + u64::from(number))).await?;
        tokio::spawn(async move { agent.run_until(std::future::pending()).await.unwrap() });
        tokio::spawn(async move {
            while let Some(process) = processes.recv().await {
                tokio::spawn(process.supervise(Default::default(), Default::default(), std::future::pending()));
            }
        });
        seen.machines.borrow_mut().push(machine);
    }
    std::future::pending().await
}

/// Launches one task after each subscription, and keeps the other offers.
async fn framework(seen: Rc<Seen>) -> turmoil::Result {
    let info = FrameworkInfo {
        user: "root".to_owned(),
        name: "first".to_owned(),
        failover_timeout: Some(3600.0),
        checkpoint: Some(true),
        ..FrameworkInfo::default()
    };
    let config = SchedulerConfig::new(addresses().join(",").parse::<MasterList>()?, info);
    let ((scheduler, mut notices), mut next_task) = (Scheduler::start(config, seams(99))?, None);
    while let Some(notice) = notices.next().await {
        match notice {
            Notice::Subscribed { master, .. } => {
                seen.leader.replace(master);
                next_task = Some(format!("task-{}", seen.running_tasks.get()));
            }
            Notice::Event(event) => {
                if let Some(offer) = event.offers.and_then(|it| it.offers.into_iter().next())
                    && let Some(id) = next_task.take()
                {
                    let task = TaskInfo {
                        task_id: id.into(),
                        agent_id: offer.agent_id,
                        resources: Resources::parse_flag("cpus:1;mem:32", "*")?.to_proto(),
                        command: Some(CommandInfo {
                            value: Some("sleep 1000".to_owned()),
                            ..CommandInfo::default()
                        }),
                        ..TaskInfo::default()
                    };
                    assert!(scheduler.launch(vec![offer.id], vec![task], None).await.is_accepted());
                }
                if let Some(status) = event.update.map(|it| it.status) {
                    let is_new = status.task_id.value == format!("task-{}", seen.running_tasks.get());
                    let runs = is_new && status.state() == TaskState::TaskRunning;
                    seen.running_tasks.update(|count| count + u32::from(runs));
                    scheduler.acknowledge_all(&[status]).await;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn the_first_task_after_a_failover_runs_before_most_agents_are_back() {
    let (mut sim, seen) = (simulation(), Rc::new(Seen::default()));
    sim.client("agents", agents(seen.clone()));
    run_until(&mut sim, "the agents register", || {
        seen.registrations().iter().filter(|it| **it > 0).count() == usize::from(AGENTS)
    });
    sim.client("framework", framework(seen.clone()));
    run_until(&mut sim, "a task runs", || seen.running_tasks.get() == 1);

    let before = seen.registrations();
    let back = || {
        (seen.registrations().iter().zip(&before))
            .filter(|(now, then)| now > then)
            .count()
    };
    sim.crash(host_at(&sim, &seen.leader.borrow()));
    let crashed_at = sim.elapsed();
    run_until(&mut sim, "another task runs", || seen.running_tasks.get() == 2);
    assert!(back() < 100, "{} agents came first", back());
    run_until(&mut sim, "all are back", || back() == usize::from(AGENTS));
    let waited = sim.elapsed() - crashed_at;
    assert!(
        waited < UNCALLED_AFTER,
        "after {waited:?}, they have come without a call"
    );
}
