//! The credential of hollow agents, and how far they get with it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use credentials::Credential;

use super::authenticatee::Exchange;

/// Shared by the fleets and the runner.
#[derive(Clone, Debug)]
pub(crate) struct Admission(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(crate) struct State {
    /// Can be replaced while the agents run.
    pub(crate) credential: Option<Arc<Credential>>,
    /// How the latest authentication ended.
    pub(crate) authentication: Option<Exchange>,
    /// Registrations and reregistrations that a master has confirmed.
    pub(crate) registrations: u64,
}

impl Admission {
    pub(crate) fn new(credential: Option<&Credential>) -> Admission {
        Admission(Arc::new(Mutex::new(State {
            credential: credential.cloned().map(Arc::new),
            ..State::default()
        })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
