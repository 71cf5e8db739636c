//! Keeps the context in step with its files. Open connections are not touched, so that a new certificate costs no election.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use openssl::ssl::{Ssl, SslVerifyMode};
use tracing::{info, warn};

use crate::context::{self, Context};
use crate::{Error, Settings};

/// Between two looks at the files. Looking works for every way to replace them: in place, by renaming, by a symbolic link.
const INTERVAL: Duration = Duration::from_secs(1);

/// Settings, and the last usable state of their files.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) settings: Settings,
    context: ArcSwap<Context>,
    /// Why the files as they are now are not used.
    problem: ArcSwapOption<String>,
}

impl Current {
    /// Reads the files, and watches them for as long as the result lives.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Self>, Error> {
        let loaded = fingerprint(&settings);
        let current = Arc::new(Current {
            context: ArcSwap::from_pointee(Context::load(&settings)?),
            problem: ArcSwapOption::empty(),
            settings,
        });
        let watched = Arc::downgrade(&current);
        let thread = std::thread::Builder::new().name("certificates".to_owned());
        thread.spawn(move || watch(&watched, loaded)).map_err(Error::Thread)?;
        Ok(current)
    }

    /// The state of a new connection.
    pub(crate) fn session(&self, verifies_peer: bool) -> std::io::Result<Ssl> {
        let mut session = Ssl::new(&self.context.load().ssl)?;
        if verifies_peer {
            session.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
        }
        Ok(session)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let expiring = self.context.load().expiring();
        let mut warnings = expiring.unwrap_or_else(|error| vec![format!("a certificate has no valid dates: {error}")]);
        warnings.extend(self.problem.load().as_deref().cloned());
        warnings
    }

    /// Returns whether the files could be used.
    fn reload(&self) -> bool {
        match Context::load(&self.settings) {
            Ok(context) => {
                self.context.store(Arc::new(context));
                self.problem.store(None);
                let identity = self.settings.identity.as_ref();
                let cert_file = identity.map(|identity| identity.cert_file.display().to_string());
                info!(cert_file, "certificates reloaded");
                true
            }
            Err(error) => {
                let problem = format!("the former certificates stay in use: {error}");
                self.problem.store(Some(Arc::new(problem)));
                false
            }
        }
    }
}

fn watch(current: &Weak<Current>, loaded: u64) {
    let mut loaded = Some(loaded);
    let mut said = Vec::new();
    loop {
        std::thread::sleep(INTERVAL);
        let Some(current) = current.upgrade() else { return };
        let found = fingerprint(&current.settings);
        if loaded != Some(found) {
            // What was refused is tried again: it may only have been too early for it.
            loaded = current.reload().then_some(found);
        }
        let warnings = current.warnings();
        for warning in warnings.iter().filter(|warning| !said.contains(*warning)) {
            warn!("{warning}");
        }
        said = warnings;
    }
}

/// Changes when a file does. One that cannot be read counts as changed, and loading it says why.
fn fingerprint(settings: &Settings) -> u64 {
    let mut hasher = DefaultHasher::new();
    let own = settings.identity.iter().flat_map(|own| [&own.cert_file, &own.key_file]);
    for file in own.chain(&settings.ca_file) {
        context::read(file).ok().hash(&mut hasher);
    }
    if let Some(folder) = &settings.ca_dir {
        folder
            .metadata()
            .and_then(|found| found.modified())
            .ok()
            .hash(&mut hasher);
    }
    hasher.finish()
}
