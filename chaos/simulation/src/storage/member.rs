//! One machine of a storage seed: a replica, and a client that writes while it leads.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use replicated_log::{LogPosition, MemoryStore, Repair, ReplicaConfig, ReplicatedLog, StateMachine, Status};
use seams::{Peek, Seams};
use tokio::sync::watch;

use crate::cluster::millis;
use crate::random::Random;

/// Sizes of commands: for sled, for packed records, and too large for the journal.
const SIZES: [(u64, usize); 3] = [(1, 140_000), (25, 4_000), (100, 400)];

/// Clones share the value.
#[derive(Clone, Default)]
pub(super) struct Locked<T>(Arc<Mutex<T>>);

impl<T> Locked<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The random ids with which the applied commands begin.
pub(super) type Ids = Locked<Vec<u64>>;

impl StateMachine for Ids {
    type Outcome = ();
    type View = Vec<u64>;

    fn apply(&mut self, _: LogPosition, command: &[u8]) {
        self.lock()
            .extend(command.first_chunk().copied().map(u64::from_le_bytes));
    }

    fn applied(&mut self, _: LogPosition) {}

    fn view(&self) -> Vec<u64> {
        self.lock().clone()
    }

    fn write_snapshot(view: &Vec<u64>, out: &mut dyn io::Write) -> io::Result<()> {
        view.iter().try_for_each(|id| out.write_all(&id.to_le_bytes()))
    }

    fn read_snapshot(input: &mut dyn io::Read) -> io::Result<Vec<u64>> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
    }

    fn install(&mut self, _: LogPosition, view: Vec<u64>) {
        *self.lock() = view;
    }

    fn state_hash(&self) -> Option<u128> {
        Some(self.lock().iter().map(|id| u128::from(*id)).sum())
    }
}

/// What the clients of all members share.
#[derive(Clone, Default)]
pub(super) struct Clients {
    pub(super) are_paused: bool,
    pub(super) acknowledged: BTreeSet<u64>,
}

/// One run of a member's process.
#[derive(Default)]
pub(super) struct Process {
    pub(super) ids: Ids,
    pub(super) repair: Repair,
    /// Once it has started.
    pub(super) status: Option<watch::Receiver<Status>>,
    pub(super) failure: Option<String>,
}

pub(super) struct Member {
    pub(super) config: ReplicaConfig,
    pub(super) seams: Seams,
    pub(super) disk: MemoryStore,
    pub(super) clients: Locked<Clients>,
    /// `None` while it is down.
    pub(super) process: RefCell<Option<Process>>,
}

impl Member {
    /// `None` unless its replica runs.
    pub(super) fn status<T>(&self, read: impl FnOnce(&Status) -> T) -> Option<T> {
        let process = self.process.borrow();
        let status = process.as_ref()?.status.as_ref()?.peek();
        status.running.then(|| read(&status))
    }

    pub(super) fn ids(&self) -> Ids {
        self.process
            .borrow()
            .as_ref()
            .map(|it| it.ids.clone())
            .unwrap_or_default()
    }

    pub(super) fn repair(&self) -> Repair {
        self.process
            .borrow()
            .as_ref()
            .map(|it| it.repair.clone())
            .unwrap_or_default()
    }

    /// Never ends by itself.
    pub(super) async fn software(self: Rc<Self>) -> turmoil::Result {
        let failure = self.serve().await;
        self.update(|process| process.failure = Some(failure));
        std::future::pending().await
    }

    fn update(&self, change: impl FnOnce(&mut Process)) {
        self.process.borrow_mut().as_mut().map(change);
    }

    async fn serve(&self) -> String {
        let mut config = self.config.clone();
        config.repair = Some(self.repair());
        let log = match ReplicatedLog::open(config, self.seams.clone(), self.ids()).await {
            Ok(log) => log,
            Err(error) => return format!("{:#}", anyhow::Error::new(error)),
        };
        log.pack_records_since(0);
        self.update(|process| process.status = Some(log.status()));
        let (status, mut random) = (log.status(), Random::of(self.seams.random_u64(), "writes"));
        loop {
            tokio::time::sleep(millis(random.between(0, 120))).await;
            if let Some(reason) = status.peek().fatal.clone() {
                return reason;
            }
            if !status.peek().is_leader() || self.clients.lock().are_paused {
                continue;
            }
            let (id, clients) = (random.next(), self.clients.clone());
            let size = SIZES
                .iter()
                .find(|(percent, _)| random.percent(*percent))
                .map_or(0, |(_, size)| *size);
            let command = [&id.to_le_bytes()[..], &vec![1; size]].concat();
            let reply = move |fate: Result<_, _>| clients.lock().acknowledged.extend(fate.is_ok().then_some(id));
            if let Err(full) = log.propose_with(command.into(), reply) {
                return full.to_string();
            }
        }
    }
}
