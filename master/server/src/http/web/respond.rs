//! Views and refusals as HTTP answers, with the headers that keep a browser safe.

use libprocess::{Body, HttpRequest, HttpResponse, reason};
use pages::html::{self, Failure, Frame, Page, Visit};
use serde::Serialize;

use super::query::{Format, Query};
use super::{Web, live, masters};
use crate::http::shared::answer::{Parameters, json, parameters};

const POLICY_HEADER: &str = "Content-Security-Policy";

/// Nothing inline, nothing from elsewhere, no frame around us. Ends with the list to which the other masters are added.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'; connect-src 'self'";

/// What can be both a page and JSON.
pub(super) trait View: Page + Send + Sync {
    fn to_json(&self) -> HttpResponse;
}

impl<T: Page + Serialize + Send + Sync> View for T {
    fn to_json(&self) -> HttpResponse {
        // Without the parameters: `jsonp` would hand the answer to any site.
        json(&Parameters::new(), self)
    }
}

/// The style sheet, the script or the icon. Browsers ask whether theirs is current, so an upgrade shows at once.
pub(super) fn asset(request: &HttpRequest) -> Option<HttpResponse> {
    let (_, media_type, content) = html::ASSETS.into_iter().find(|(path, ..)| *path == request.path)?;
    let tag = format!("W/\"{:08x}\"", crc32fast::hash(content.as_bytes()));
    let response = if request.headers.get("If-None-Match") == Some(&tag) {
        HttpResponse::new(304)
    } else {
        HttpResponse::ok(media_type, content)
    };
    Some(response.header("ETag", tag).header("Cache-Control", "no-cache"))
}

/// What a refusal says.
pub(super) fn sentence(refused: &HttpResponse) -> String {
    match &refused.body {
        Body::Full(text) => String::from_utf8_lossy(text).into_owned(),
        _ => reason(refused.status).to_owned(),
    }
}

pub(super) fn failure(refused: &HttpResponse) -> Failure {
    Failure {
        title: reason(refused.status).to_owned(),
        text: sentence(refused),
        masters: None,
    }
}

fn has_header(response: &HttpResponse, name: &str) -> bool {
    response
        .headers
        .iter()
        .any(|(present, _)| present.eq_ignore_ascii_case(name))
}

impl Web {
    pub(super) fn visit<'a>(&self, path: &'a str, parameters: &'a Parameters) -> Visit<'a> {
        Visit {
            path,
            parameters,
            now: self.now(),
        }
    }

    pub(super) async fn respond(&self, view: &dyn View, query: &Query) -> HttpResponse {
        if query.format == Format::Json {
            return view.to_json();
        }
        let masters = self.roll.addresses(&self.context).await;
        self.document(200, view, &self.visit(&query.path, &query.parameters), &masters)
    }

    fn document(&self, status: u16, page: &dyn Page, visit: &Visit<'_>, masters: &[String]) -> HttpResponse {
        let frame = Frame {
            cluster: &self.context.config.cluster,
            masters,
            is_live: matches!(status, 200 | 503) && live::is_live(visit.path),
        };
        let probes: String = masters.iter().map(|address| format!(" {address}/health")).collect();
        HttpResponse::with_body(status, "text/html; charset=utf-8", html::document(page, visit, &frame))
            .header(POLICY_HEADER, format!("{POLICY}{probes}"))
    }

    /// The last step of every answer: for a browser a refusal becomes a page. What the leader has finished stays as it is.
    pub(in crate::http) async fn finish(&self, mut response: HttpResponse, request: &HttpRequest) -> HttpResponse {
        let is_browser = request
            .headers
            .get("Accept")
            .is_some_and(|accept| accept.contains("text/html"));
        // A 401 makes the browser ask for credentials, and a 421 is for the follower that has forwarded the request.
        let is_shown = response.status >= 400 && !matches!(response.status, 401 | 405 | 421);
        if is_browser && is_shown && !has_header(&response, POLICY_HEADER) {
            let mut page = failure(&response);
            if response.status == 503 {
                let responses = self.roll.for_anyone(&self.context).await;
                page.masters = Some(masters::masters(self, &responses));
            }
            let masters = self.roll.addresses(&self.context).await;
            response = self.document(
                response.status,
                &page,
                &self.visit(&request.path, &parameters(request)),
                &masters,
            );
        }
        for (name, value) in [
            (POLICY_HEADER, POLICY),
            ("X-Content-Type-Options", "nosniff"),
            // With `no-referrer` our own forms would send `Origin: null`.
            ("Referrer-Policy", "same-origin"),
            ("Cache-Control", "no-store"),
        ] {
            if !has_header(&response, name) {
                response = response.header(name, value);
            }
        }
        response
    }
}
