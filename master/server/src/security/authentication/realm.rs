//! The realms of HTTP authentication, those of Mesos.

use libprocess::HttpResponse;

/// What endpoints are grouped by: each group is opened or closed by a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Realm {
    /// `--authenticate_http_frameworks`: the scheduler API.
    Scheduler,
    /// `--authenticate_http_readonly`: endpoints that only show something.
    Readonly,
    /// `--authenticate_http_readwrite`: the operator API, and endpoints that change something.
    Readwrite,
}

impl Realm {
    /// The name clients see.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Realm::Scheduler => "mesos-master-scheduler",
            Realm::Readonly => "mesos-master-readonly",
            Realm::Readwrite => "mesos-master-readwrite",
        }
    }

    /// The flag that closes it.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Realm::Scheduler => "authenticate_http_frameworks",
            Realm::Readonly => "authenticate_http_readonly",
            Realm::Readwrite => "authenticate_http_readwrite",
        }
    }

    /// The answer to whoever does not prove a principal.
    pub(crate) fn unauthorized(self) -> HttpResponse {
        HttpResponse::status(401).header("WWW-Authenticate", format!("Basic realm=\"{}\"", self.name()))
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Body;

    use super::*;

    #[test]
    fn a_refusal_is_that_of_an_unmodified_master() {
        let response = Realm::Scheduler.unauthorized();
        assert_eq!(response.status, 401);
        assert!(response.headers.contains(&(
            "WWW-Authenticate".into(),
            "Basic realm=\"mesos-master-scheduler\"".to_owned()
        )));
        assert!(matches!(response.body, Body::Full(body) if body == "401 Unauthorized."));
    }
}
