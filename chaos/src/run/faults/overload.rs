//! Clients that send more than the leader can serve. Every check still applies, also that of liveness.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::{Encoding, MasterList, Operator, Scheduler, SchedulerConfig};
use credentials::Credential;
use proto::v1::{FrameworkInfo, TaskId};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Begun, FaultError, not_now};
use crate::random::Random;
use crate::run::arena::Arena;

const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(8);
/// Each sends its next request as soon as the last one has a response.
const CLIENTS: usize = 32;
const TASKS_PER_RECONCILIATION: usize = 500;
/// After a request that reached no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The clients end with this value.
#[derive(Default)]
struct Flood {
    clients: JoinSet<()>,
    responses: Arc<AtomicU64>,
}

impl Flood {
    /// `request` returns whether it got a response.
    fn repeat<F: Future<Output = bool> + Send>(&mut self, request: impl Fn() -> F + Send + 'static) {
        let responses = self.responses.clone();
        self.clients.spawn(async move {
            loop {
                match request().await {
                    true => drop(responses.fetch_add(1, Ordering::Relaxed)),
                    false => sleep(RETRY_PAUSE).await,
                }
            }
        });
    }

    fn read(&mut self, masters: &MasterList) {
        for _ in 0..CLIENTS {
            let operator = Operator::new(masters, Encoding::Json, masters.seams());
            self.repeat(move || {
                let operator = operator.clone();
                async move {
                    let outcome = operator.get("/state").await;
                    matches!(outcome, Ok(_) | Err(client::OperatorError::Refused { .. }))
                }
            });
        }
    }

    /// The framework takes no offers, and is removed when it disconnects.
    fn reconcile(&mut self, masters: &MasterList) -> anyhow::Result<()> {
        let info = FrameworkInfo {
            user: "root".to_owned(),
            name: "overload".to_owned(),
            ..FrameworkInfo::default()
        };
        let mut config = SchedulerConfig::new(masters.clone(), info);
        config.suppressed_roles = vec!["*".to_owned()];
        let (scheduler, mut notices) = Scheduler::start(config, masters.seams())?;
        self.clients
            .spawn(async move { while notices.next().await.is_some() {} });
        for _ in 0..CLIENTS {
            let scheduler = scheduler.clone();
            self.repeat(move || {
                let tasks = (0..TASKS_PER_RECONCILIATION).map(|number| (TaskId::from(number.to_string()), None));
                let scheduler = scheduler.clone();
                async move { scheduler.reconcile(tasks.collect()).await.is_accepted() }
            });
        }
        Ok(())
    }
}

pub(super) fn begin(arena: &Arena, mut dice: Random) -> Result<Begun, FaultError> {
    let (mut flood, masters) = (Flood::default(), &arena.masters);
    let detail = match dice.below(if masters.credential().is_some() { 3 } else { 2 }) {
        0 => {
            flood.reconcile(masters)?;
            "reconciliation"
        }
        1 => {
            flood.read(masters);
            "reads of /state"
        }
        _ => {
            let wrong = Credential::new("overload", "wrong".into());
            flood.read(&masters.clone().with_credential(Some(wrong)));
            "wrong passwords"
        }
    };
    let end = async move {
        flood.clients.shutdown().await;
        match flood.responses.load(Ordering::Relaxed) {
            0 => Err(not_now("no request of the overload got a response")),
            _ => Ok(()),
        }
    };
    let hold = dice.duration(HOLD_MIN, HOLD_MAX);
    Ok(Begun::new(vec!["the leader".to_owned()], detail, hold, end))
}
