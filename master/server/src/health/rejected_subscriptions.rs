//! The subscriptions that this master has rejected lately, for `mesoraft status`. Many schedulers just keep waiting.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use authorization::{Action, Rights};
use libprocess::{Body, HttpRequest, HttpResponse, Upid};
use proto::v1::FrameworkInfo;
use proto::v1::scheduler::{Call, call};
use tokio::time::Instant;
use user_text::printable;

const KEPT: usize = 5;
/// Longer than the backoff of any driver.
const SHOWN_FOR: Duration = Duration::from_mins(10);
const NAME_CHARS_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 400;

/// Who has tried to subscribe.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Applicant {
    address: IpAddr,
    /// The framework's name and user, if the call was decoded.
    framework: Option<(String, String)>,
}

impl Applicant {
    pub(crate) fn new(address: impl Into<IpAddr>, info: Option<&FrameworkInfo>) -> Applicant {
        let framework = info.map(|it| (printable(&it.name, NAME_CHARS_MAX), printable(&it.user, NAME_CHARS_MAX)));
        Applicant {
            address: address.into(),
            framework,
        }
    }

    /// `None` unless the call is a SUBSCRIBE.
    pub(crate) fn of_call(address: impl Into<IpAddr>, call: &Call) -> Option<Applicant> {
        (call.r#type() == call::Type::Subscribe)
            .then(|| Applicant::new(address, call.subscribe.as_ref().map(|it| &it.framework_info)))
    }

    /// The same before a request to the scheduler API is decoded. All other calls name their stream.
    pub(crate) fn of_request(request: &HttpRequest) -> Option<Applicant> {
        (request.method == "POST" && !request.headers.contains("mesos-stream-id"))
            .then(|| Applicant::new(request.peer.ip(), None))
    }
}

#[derive(Debug)]
struct Rejection {
    applicant: Applicant,
    reason: String,
    at: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RejectedSubscriptions(Arc<Mutex<VecDeque<Rejection>>>);

impl RejectedSubscriptions {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Rejection>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, applicant: impl Into<Option<Applicant>>, reason: &str) {
        let Some(applicant) = applicant.into() else { return };
        let mut latest = self.lock();
        latest.retain(|it| it.applicant != applicant);
        latest.push_front(Rejection {
            applicant,
            reason: printable(reason, REASON_CHARS_MAX),
            at: Instant::now(),
        });
        latest.truncate(KEPT);
    }

    /// A driver has failed to authenticate.
    pub(crate) fn record_wrong_secret(&self, driver: &Upid) {
        let reason = "its principal is unknown or revoked, or its password is wrong; a password file must not end with a newline";
        self.record(Applicant::new(*driver.address.ip(), None), reason);
    }

    pub(crate) fn record_response(&self, applicant: Option<Applicant>, response: &HttpResponse) {
        match &response.body {
            _ if response.status == 401 => self.record(applicant, "its credential is missing or wrong"),
            Body::Full(text) if response.status < 500 => self.record(applicant, &String::from_utf8_lossy(text)),
            _ => {}
        }
    }

    /// It has subscribed after all, perhaps as another user.
    pub(crate) fn forget(&self, applicant: &Applicant) {
        let has_other_name = |it: &Applicant| {
            it.framework
                .as_ref()
                .zip(applicant.framework.as_ref())
                .is_some_and(|(a, b)| a.0 != b.0)
        };
        self.lock()
            .retain(|it| it.applicant.address != applicant.address || has_other_name(&it.applicant));
    }

    /// Its request was authenticated. Many clients send their credential only after a `401`.
    pub(crate) fn forget_request(&self, applicant: &Applicant) {
        self.lock().retain(|it| it.applicant != *applicant);
    }

    pub(crate) fn warnings(&self, rights: &Rights) -> Vec<String> {
        let describe = |Rejection {
                            applicant: Applicant { address, framework },
                            reason,
                            ..
                        }: &Rejection| {
            let who = match framework {
                Some((name, user)) if rights.allows(Action::ViewFrameworks, Some(user)) => format!("framework {name}"),
                None if rights.allows_all(Action::ViewFrameworks) => "a scheduler".to_owned(),
                _ => return None,
            };
            Some(format!("rejected the subscription of {who} from {address}: {reason}"))
        };
        self.lock()
            .iter()
            .filter(|it| it.at.elapsed() < SHOWN_FOR)
            .filter_map(describe)
            .collect()
    }
}
