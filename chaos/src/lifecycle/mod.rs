//! Routine operations on a whole cluster, and checks that it works again afterwards.
//!
//! An operator restarts, drains and reinstalls agents, fails over and tears down frameworks, and restarts, replaces and
//! restores masters, in random order and overlapping, while different frameworks run tasks. Once the faults have
//! stopped, each [`Check`] must hold within a bound.
//!
//! The same code runs against real processes and in the simulation; a [`Fleet`] hides the difference. It must stay
//! deterministic: only [`Seams`], tokio's clock, ordered maps and biased `select!`.

mod checks;
mod executor;
mod fleet;
mod framework;
mod ledger;
mod operator;
mod report;
mod script;

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::{Encoding, MasterList};
use seams::Seams;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

pub use self::executor::run_executor;
pub use self::fleet::{
    CPUS, Fleet, FleetError, FleetResult, Machine, MachineAction, MasterAction, OTHER_RESOURCES, Process,
    resources_flag,
};
use self::ledger::Ledger;
pub use self::operator::Operation;
pub use self::report::{Check, Report, Step, Violation};
pub use self::script::{STARTS_VARIABLE, Script, TASK_VARIABLE, TOKEN_FILE, VOLUME_PATH, WRONG_TOKEN};

/// The size, pace and bounds of a run. The defaults suit masters and agents with default timeouts.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of every choice.
    pub seed: u64,
    /// The number of frameworks. The first has only default settings.
    pub frameworks: usize,
    /// The number of live tasks from which on a framework kills one instead of launching.
    pub tasks: usize,
    /// The operations to draw from.
    pub operations: Vec<Operation>,
    /// Whether the operator continues after the faults until each of them has completed once.
    pub completes_all: bool,
    /// Time before the first operation.
    pub warm_up: Duration,
    /// Mean time between the starts of two operations.
    pub operation_pause: Duration,
    /// Mean time between two launches or kills of a framework.
    pub launch_pause: Duration,
    /// Longest time for which an ordinary operation leaves something down, and for which a finite task runs.
    pub hold: Duration,
    /// Shortest and longest duration of a long absence. It is never cut short.
    pub absence: (Duration, Duration),
    /// The failover timeout of the frameworks that have a short one.
    pub failover_timeout: Duration,
    /// First pause between two attempts or observations. It grows to ten times as long.
    pub poll: Duration,
    /// Time within which each stage of the checks must pass.
    pub bound: Duration,
    /// The address that v0 drivers advertise.
    pub ip: Ipv4Addr,
    /// The address at which they listen, if it differs.
    pub listen_ip: Option<Ipv4Addr>,
    /// Chooses the port of a v0 driver; 0 for any.
    pub ports: fn() -> u16,
    /// The user of the tasks.
    pub user: String,
    /// An image with a shell, in which about half of the commands and task groups run, on the bridge network.
    pub image: Option<String>,
    /// Whether the masters are relays. All v0 frameworks and most others then stay with one master, whoever leads.
    pub has_relays: bool,
}

impl Settings {
    /// The defaults, with all operations.
    pub fn new(seed: u64) -> Settings {
        Settings {
            seed,
            frameworks: 4,
            tasks: 4,
            operations: Operation::ALL.to_vec(),
            completes_all: false,
            warm_up: Duration::from_secs(10),
            operation_pause: Duration::from_secs(6),
            launch_pause: Duration::from_secs(4),
            hold: Duration::from_secs(10),
            absence: (Duration::from_secs(80), Duration::from_secs(120)),
            failover_timeout: Duration::from_secs(20),
            poll: Duration::from_millis(500),
            // An agent's longest pause between two attempts to deliver an update is ten minutes, as is the masters'
            // reregistration timeout.
            bound: Duration::from_secs(12 * 60),
            ip: Ipv4Addr::LOCALHOST,
            listen_ip: None,
            ports: crate::hollow::any_port,
            user: "root".to_owned(),
            image: None,
            has_relays: false,
        }
    }
}

/// Starts the agents and frameworks, operates on the cluster until `faults_end` is cancelled, completes the operations
/// in flight, and runs the checks. The caller cancels `faults_end` once it has ended its own faults.
///
/// The agents keep running afterwards. Dropping the future ends the operator and the frameworks at once.
pub async fn run(
    fleet: Arc<dyn Fleet>,
    masters: MasterList,
    seams: Seams,
    settings: Settings,
    faults_end: CancellationToken,
) -> Report {
    let machines = fleet.machines();
    let context = Arc::new(Context {
        ledger: Mutex::new(Ledger::new(machines.iter().map(|it| it.hostname.clone()))),
        api: client::Operator::new(&masters, Encoding::Protobuf, seams.clone()),
        fleet,
        machines,
        masters,
        seams,
        settings,
    });
    let mut background = JoinSet::new();
    let frameworks = framework::start_all(&context, &mut background);
    let operator = Arc::new(operator::Operator::new(Arc::clone(&context), frameworks));
    operator.install(&mut background).await;
    let work = async {
        if operator.operate(&faults_end).await {
            checks::run(&context, &operator).await;
        }
    };
    tokio::select! {
        biased;
        Some(ended) = background.join_next() => {
            context.ledger().report.failures.push(format!("a framework or a service ended: {ended:?}"));
        }
        () = work => {}
    }
    std::mem::take(&mut context.ledger().report)
}

/// Everything that the operator, the frameworks and the checks share.
struct Context {
    fleet: Arc<dyn Fleet>,
    machines: Vec<Machine>,
    masters: MasterList,
    api: client::Operator,
    seams: Seams,
    settings: Settings,
    ledger: Mutex<Ledger>,
}

impl Context {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn step(&self, target: &str, what: impl Into<String>) {
        self.ledger().step(target, what.into());
    }

    fn machine_named(&self, hostname: &str) -> Option<usize> {
        self.machines.iter().position(|it| it.hostname == hostname)
    }

    fn pauses(&self) -> Pauses {
        Pauses {
            next: self.settings.poll,
            longest: self.settings.poll * 10,
        }
    }
}

/// Growing pauses between attempts.
struct Pauses {
    next: Duration,
    longest: Duration,
}

impl Pauses {
    async fn wait(&mut self) {
        tokio::time::sleep(self.next).await;
        self.next = (self.next * 5 / 4).min(self.longest);
    }
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
