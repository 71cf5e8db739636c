//! Requests that a page of another site made a browser send, with the credentials that the browser remembers.
//!
//! Browsers say where a request comes from in headers that no page can set. Other clients send none of them and are never rejected.

use crate::headers::Headers;
use crate::percent;
use crate::response::HttpResponse;
use crate::service::HttpRequest;

/// What caused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initiator {
    /// A page of the server that receives it.
    OwnPage,
    /// Any other page, also one of the same host with another port.
    ForeignPage,
    /// No page, as far as the headers tell.
    Unknown,
}

impl Initiator {
    /// According to the headers of a request.
    pub fn of(headers: &Headers) -> Initiator {
        match (headers.get("Sec-Fetch-Site"), headers.get("Origin")) {
            (Some("same-origin"), _) => Initiator::OwnPage,
            // "none": the user typed the address.
            (Some("none"), _) | (None, None) => Initiator::Unknown,
            // Browsers leave `Sec-Fetch-Site` out on plain HTTP.
            (None, Some(origin)) if is_own_origin(origin, headers) => Initiator::OwnPage,
            _ => Initiator::ForeignPage,
        }
    }
}

fn is_own_origin(origin: &str, headers: &Headers) -> bool {
    let mut hosts = ["Host", "X-Forwarded-Host"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    origin
        .split_once("://")
        .is_some_and(|(_, origin)| hosts.any(|host| host.eq_ignore_ascii_case(origin)))
}

/// The `403` for a request of a foreign page that would change something, or hand that page an authenticated response as a script.
/// `get_has_effects`: the endpoint changes something even for `GET`.
pub fn reject_cross_origin(request: &HttpRequest, get_has_effects: bool) -> Option<HttpResponse> {
    let is_sensitive = || get_has_effects || !matches!(request.method, "GET" | "HEAD") || is_private_script(request);
    (Initiator::of(&request.headers) == Initiator::ForeignPage && is_sensitive()).then(|| {
        HttpResponse::text(
            403,
            "Cross-origin request rejected: a browser may send it only from this server's own pages. A proxy must keep the Host header or set X-Forwarded-Host.",
        )
    })
}

fn is_private_script(request: &HttpRequest) -> bool {
    let query = percent::decoded(request.query.as_deref().unwrap_or_default());
    request.headers.contains("Authorization") && query.map_or(true, |query| query.contains("jsonp"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{Method, PeerClosed};

    fn is_rejected(method: Method, query: Option<&str>, headers: &[(&str, &str)]) -> bool {
        let request = HttpRequest {
            method,
            path: "/".to_owned(),
            query: query.map(str::to_owned),
            headers: Headers::from_pairs(headers.iter().copied().chain([("Host", "m1:5050")])),
            body: Default::default(),
            peer: "127.0.0.1:1".parse().unwrap(),
            closed: PeerClosed::new(),
            turn: Default::default(),
        };
        reject_cross_origin(&request, false).is_some()
    }

    #[test]
    fn only_changes_by_foreign_pages_are_rejected() {
        for (headers, is_foreign) in [
            (&[][..], false),
            (&[("Sec-Fetch-Site", "none")], false),
            (&[("Sec-Fetch-Site", "same-origin"), ("Origin", "https://proxy")], false),
            (&[("Origin", "http://M1:5050")], false),
            (&[("Origin", "http://proxy"), ("X-Forwarded-Host", "proxy")], false),
            (&[("Sec-Fetch-Site", "cross-site")], true),
            (&[("Sec-Fetch-Site", "same-site"), ("Origin", "http://m1:5050")], true),
            (&[("Origin", "http://m1:31000")], true),
            (&[("Origin", "null")], true),
        ] {
            for method in ["POST", "PUT", "DELETE"] {
                assert_eq!(is_rejected(method, None, headers), is_foreign, "{method} {headers:?}");
            }
            assert!(!is_rejected("GET", None, headers), "{headers:?}");
        }
    }

    #[test]
    fn a_foreign_page_gets_no_script_that_took_a_credential() {
        let (foreign, credential) = (("Sec-Fetch-Site", "cross-site"), ("Authorization", "Basic eDp5"));
        for query in ["jsonp=f", "a=b&%6asonp=f"] {
            assert!(is_rejected("GET", Some(query), &[foreign, credential]));
            assert!(!is_rejected("GET", Some(query), &[foreign]));
            assert!(!is_rejected("GET", Some(query), &[credential]));
        }
    }
}
