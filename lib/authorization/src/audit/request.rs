//! The line of one HTTP request: handlers add what they learn, and it is recorded once, with the status of the answer.

use std::sync::{Arc, Mutex, PoisonError};

use libprocess::HttpRequest;
use serde_json::Value;

use crate::audit::{AuditLog, Entry};

/// The header in which proxies, followers among them, name their client.
pub const FORWARDED_FOR: &str = "X-Forwarded-For";

/// What is known of a request so far. Clones share it; the default records nothing.
#[derive(Clone, Debug, Default)]
pub struct RequestAudit(Option<Arc<Mutex<Draft>>>);

#[derive(Debug)]
struct Draft {
    log: AuditLog,
    /// `None` once it is settled.
    entry: Option<Entry>,
    is_change: bool,
}

impl AuditLog {
    /// Begins the line of a request. Its query is left out: that may hold anything.
    pub fn begin(&self, request: &HttpRequest, principal: Option<&str>) -> RequestAudit {
        RequestAudit(self.path().map(|_| {
            let entry = Entry {
                principal: principal.map(str::to_owned),
                peer: request.peer.to_string(),
                forwarded_for: request.headers.get(FORWARDED_FOR).map(str::to_owned),
                call: format!("{} {}", request.method, request.path),
                ..Entry::default()
            };
            Arc::new(Mutex::new(Draft {
                log: self.clone(),
                entry: Some(entry),
                is_change: false,
            }))
        }))
    }
}

impl RequestAudit {
    fn edit(&self, edit: impl FnOnce(&mut Draft)) {
        if let Some(draft) = &self.0 {
            edit(&mut draft.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Names the call and its object. That alone has it recorded only if it is refused.
    pub fn describe(&self, call: &str, object: impl FnOnce() -> Value) {
        self.edit(|draft| {
            if let Some(entry) = &mut draft.entry {
                (entry.call, entry.object) = (call.to_owned(), object());
            }
        });
    }

    /// The same for a call that is recorded whatever its answer.
    pub fn describe_change(&self, call: &str, object: impl FnOnce() -> Value) {
        self.describe(call, object);
        self.edit(|draft| draft.is_change = true);
    }

    /// The request is answered with `status`, or (`None`) allowed and goes on for long. Only the first call counts.
    pub fn settle(&self, status: Option<u16>) {
        let allowed = !matches!(status, Some(401 | 403));
        self.edit(|draft| {
            if let Some(entry) = draft.entry.take().filter(|_| draft.is_change || !allowed) {
                draft.log.record(|| Entry {
                    allowed,
                    status,
                    ..entry
                });
            }
        });
    }
}
