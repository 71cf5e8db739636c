//! Replaces the credentials and ACLs of a running master.

use std::sync::Arc;

use authorization::Acls;

use crate::actor::Context;
use crate::config::MasterConfig;

/// Unlike the [`Master`](crate::Master), it can be held by a thread that is blocked on a file while the master stops.
#[derive(Clone, Debug)]
pub struct Access {
    pub(crate) context: Arc<Context>,
}

impl Access {
    /// Reads the credentials file again, if there is one.
    ///
    /// Errors: the file is unusable; the previous credentials stay in use.
    pub fn reload_credentials(&self) -> Result<(), credentials::CredentialsError> {
        let file = self.context.config.credentials.as_ref();
        file.map_or(Ok(()), |file| self.context.authentication.load(file))
    }

    /// Replaces the ACLs. Open streams of operator events end, because they were filtered by the previous ones.
    pub fn set_acls(&self, acls: Arc<Acls>) {
        let context = &self.context;
        context.authentication.principals.set_acls(&acls);
        let previous = context.acls.swap(Some(acls.clone()));
        if previous.is_some_and(|previous| previous.checksum() == acls.checksum()) {
            return;
        }
        let config = MasterConfig {
            acls: Some(acls),
            ..context.config.clone()
        };
        context.log.set_settings(config.shared_settings());
        context.event_streams.interrupt_all();
    }
}
