//! Requests to the leading master on behalf of a caller. They never carry the manager's own credential.

use std::time::Duration;

use client::{LeaderFinder, MasterList};
use kubernetes_api::{AUTHORIZE_PATH, Access, Grant, OVERVIEW_PATH, Overview};
use libprocess::{HttpClient, HttpRequest, HttpResponse, Request};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use tokio::time::timeout;

use super::{BODY_BYTES_MAX, JSON};

const TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Masters {
    finder: LeaderFinder,
    http: HttpClient,
    /// Whether the manager's port admits only clients with a trusted certificate.
    verifies_clients: bool,
    /// Masters on loopback serve the manager's user without a password, and must not be opened to its callers that way.
    serves_anonymous: bool,
}

impl Masters {
    pub(super) fn new(masters: &MasterList, verifies_clients: bool, serves_anonymous: bool) -> Masters {
        Masters {
            finder: LeaderFinder::new(masters, masters.seams()),
            http: HttpClient::new(masters.seams()),
            verifies_clients,
            serves_anonymous,
        }
    }

    /// Returns the caller's principal, or the rejection.
    pub(super) async fn authorize(
        &self,
        caller: &HttpRequest,
        access: &Access,
    ) -> Result<Option<String>, HttpResponse> {
        let grant: Grant = self
            .ask(caller, Request::post(AUTHORIZE_PATH, JSON, json!(access).to_string()))
            .await?;
        if grant.needs_client_certificate && !self.verifies_clients {
            return Err(HttpResponse::text(
                403,
                "the masters require client certificates, so the manager needs --ssl_require_client_cert too",
            ));
        }
        if grant.principal.is_none() && !self.serves_anonymous {
            return Err(HttpResponse::text(
                403,
                "the masters have not authenticated this caller, so the manager needs --insecure to serve it",
            ));
        }
        Ok(grant.principal)
    }

    pub(super) async fn overview(&self, caller: &HttpRequest) -> Result<Overview, HttpResponse> {
        self.ask(caller, Request::get(OVERVIEW_PATH)).await
    }

    /// Whether the caller may read the masters' own.
    pub(super) async fn allow_metrics(&self, caller: &HttpRequest) -> bool {
        let metrics = self.ask::<IgnoredAny>(caller, Request::get("/metrics/snapshot"));
        metrics.await.is_ok()
    }

    async fn ask<T: DeserializeOwned>(&self, caller: &HttpRequest, request: Request) -> Result<T, HttpResponse> {
        let mut request = request
            .header("Accept", JSON)
            .header("X-Forwarded-For", caller.peer.ip().to_string());
        if let Some(credential) = caller.headers.get("Authorization") {
            request = request.header("Authorization", credential);
        }
        let exchange = async {
            let response = self.http.request(&self.finder.find(None).await, request).await?;
            let body = response.body.collect(BODY_BYTES_MAX).await?;
            let rejection = |status| HttpResponse::text(status, String::from_utf8_lossy(&body));
            Ok(match (response.status, response.headers.get("WWW-Authenticate")) {
                (200, _) => Ok(serde_json::from_slice(&body)?),
                (307, _) => anyhow::bail!("the leader is changing"),
                (status, Some(challenge)) => Err(rejection(status).header("WWW-Authenticate", challenge)),
                (status, None) => Err(rejection(status)),
            })
        };
        match timeout(TIMEOUT, exchange).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) => Err(HttpResponse::text(
                503,
                format!("the manager cannot query the masters: {error:#}"),
            )),
            Err(_) => Err(HttpResponse::text(503, "no leading master responds to the manager")),
        }
    }
}
