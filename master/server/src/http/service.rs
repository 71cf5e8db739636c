//! The port's service: which actor exists, which route a request takes, and who may answer it here.

use std::sync::Arc;
use std::time::Duration;

use credentials::sessions;
use futures_util::future::BoxFuture;
use libprocess::{HttpRequest, HttpResponse, Message, Routes, Service, Token};
use seams::Peek;
use serde_json::Value;
use tokio::time::Instant;

use super::routes::{Route, routes};
use super::web::Web;
use super::{legacy, operator, scheduler};
use crate::actor::leader::LeaderView;
use crate::actor::reply::Answer;
use crate::actor::{Context, Input, leader};
use crate::config::FollowerMode;
use crate::health::rejected_subscriptions::Applicant;
use crate::http::legacy::help;
use crate::http::monitoring::{metrics, raft_status, system};
use crate::http::operator::snapshot::Snapshots;
use crate::http::operator::{
    files, identities, kubernetes, logging, maintenance, operations, quota, weights, zookeeper,
};
use crate::http::shared::caller::{Caller, forbidden};
use crate::http::shared::proxy::{self, Forwarder};
use crate::http::shared::{gateway, guard, redirect};
use crate::leadership::peers::names;
use crate::leadership::unavailable;
use crate::relay;
use crate::security::authentication::{Proved, Realm};
use crate::security::migration::usage::Lack;

/// Pause before this replica is asked again after it has answered that another leads and does not yet know who.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// The HTTP edge of one master.
#[derive(Debug)]
pub(crate) struct Edge {
    pub(super) context: Arc<Context>,
    routes: Routes<Route>,
    /// Hands requests to the leader, where they are not redirected.
    forwarder: Forwarder,
    snapshots: Snapshots,
    enrollment: identities::Limits,
    web: Arc<Web>,
}

impl Edge {
    pub(crate) fn new(context: Arc<Context>) -> Edge {
        let forwarder = Forwarder::new(context.config.node_id, context.seams.clone());
        Edge {
            web: Web::start(context.clone()),
            context,
            routes: routes(),
            forwarder,
            snapshots: Snapshots::default(),
            enrollment: identities::Limits::default(),
        }
    }

    fn authenticate(&self, route: Route, request: &HttpRequest) -> Result<Option<Proved>, HttpResponse> {
        let authentication = &self.context.authentication;
        let proved = match authentication.principal_of(route.realm(), request)? {
            // A Kubernetes cluster runs its administrator's tasks, as a framework would.
            None if route == Route::KubernetesAuthorize => {
                authentication.principal_of(Some(Realm::Scheduler), request)?
            }
            None if route == Route::Enrollment => authentication.verify(request.headers.get("Authorization")),
            proved => proved,
        };
        // The former masters would not have let this client in, so only what the new ones have issued counts.
        if proved.as_ref().is_some_and(|it| it.is_issued)
            || !self.context.migration_usage.lacks_certificate(request.peer)
        {
            return Ok(proved);
        }
        route.realm().map_or(Ok(None), |realm| Err(realm.unauthorized()))
    }

    /// A master that lags or replays its log may not know an identity yet, and clients do not retry after a `401`.
    async fn authenticate_when_current(
        &self,
        route: Route,
        request: &HttpRequest,
    ) -> Result<Option<Proved>, HttpResponse> {
        match self.context.log.read_barrier().await {
            Ok(_) => self.authenticate(route, request),
            Err(_) => Err(unavailable(
                "this master does not know the credential, and no quorum responds",
            )),
        }
    }

    /// Notes a client that the end of a migration will lock out; the leadership knows the schedulers. Returns whether only the
    /// migration allows its plain text.
    fn note_lacks(&self, route: Route, request: &HttpRequest, caller: &Caller) -> bool {
        if !self.context.authentication.migration.is_in_progress() {
            return false;
        }
        let (usage, address) = (&self.context.migration_usage, request.peer.ip());
        let is_plain = usage.is_plain(request.peer);
        let is_anonymous = caller.principal.is_none() && route.realm().is_some();
        for (lack, applies) in [(Lack::Tls, is_plain), (Lack::Password, is_anonymous)] {
            if applies && route != Route::Scheduler && !proxy::is_forwarded(request) {
                usage.note_client(address, lack);
            }
        }
        is_plain
    }

    async fn route(&self, mut request: HttpRequest) -> HttpResponse {
        let of_leadership = names::without_term(&request.path);
        // A client that names a leadership has detected it, and will detect the next.
        let relay = self.context.relay.as_ref().filter(|_| of_leadership.is_none());
        if let Some(path) = of_leadership.or_else(|| relay.and_then(|_| relay::without_actor(&request.path))) {
            request.path = path;
        }
        if let Some(rejection) = self.context.config.firewall.reject(&self.routes, &request.path) {
            return rejection;
        }
        // As a route of the table the root would be a prefix of every unknown path.
        let root = (request.path == pages::path::OVERVIEW).then_some((&Route::Page, ""));
        let Some((&route, rest)) = root.or_else(|| self.routes.lookup(&request.path)) else {
            return HttpResponse::status(404);
        };
        let has_rest = !rest.is_empty();
        // Not for the calls of operators, the web UI, or enrollment, which would hand out the password.
        if let Some(local) = self.context.config.local_clients()
            && matches!(route.realm(), Some(Realm::Scheduler | Realm::Readonly))
            && route != Route::Page
        {
            local.lend_to_request(
                &self.context,
                &mut request,
                matches!(route.realm(), Some(Realm::Scheduler)),
            );
        }
        // Before anything else, on followers too: who does not prove his principal reaches nothing.
        let config = &self.context.config;
        let principal = match self.authenticate(route, &request) {
            Err(_) if config.has_identity && self.context.authentication.names_stranger(&request) => {
                Box::pin(self.authenticate_when_current(route, &request)).await
            }
            principal => principal,
        };
        if route == Route::Scheduler
            && let Some(applicant) = Applicant::of_request(&request)
        {
            match &principal {
                Ok(_) => self.context.rejected_subscriptions.forget_request(&applicant),
                Err(refusal) => self
                    .context
                    .rejected_subscriptions
                    .record_response(Some(applicant), refusal),
            }
        }
        let caller = match principal {
            Ok(principal) => Caller::new(&self.context, &request, principal),
            Err(refusal) => {
                config.audit_log.begin(&request, None).settle(Some(refusal.status));
                // Many clients send their credential only after a `401`.
                if refusal.status == 401 && request.headers.contains("Authorization") {
                    Box::pin(self.context.overload.delay_rejection(request.peer.ip())).await;
                }
                return refusal;
            }
        };
        let is_plain = self.note_lacks(route, &request, &caller);
        if route == Route::Prometheus && has_rest {
            return HttpResponse::status(404);
        }
        if let Some(rejection) = libprocess::reject_cross_origin(
            &request,
            matches!(route, Route::Logging | Route::Snapshot | Route::ZkNodes),
        ) && !proxy::is_from_program(&request)
        {
            caller.audit.settle(Some(rejection.status));
            return rejection;
        }
        let relay = relay.filter(|it| {
            route == Route::Scheduler && !is_plain && !proxy::is_forwarded(&request) && it.takes(&request)
        });
        // A forwarded subscription is left to the leader, which would take its end for the framework's exit.
        if route != Route::Scheduler {
            self.context.authentication.watch(route.realm(), &request);
        }
        // ACLs cannot hide everything, such as the list of agents.
        let is_barred = route != Route::Enrollment
            && caller
                .principal
                .as_ref()
                .is_some_and(|it| self.context.authentication.identities.is_agent(it));
        let response = if is_barred || !guard::allows_route(&caller.rights, route) {
            forbidden()
        } else if let Some(target) = gateway::target(&self.context, &request) {
            Box::pin(gateway::forward(&self.context, &self.web.client, target, &request)).await
        } else if relay.is_some() {
            match Box::pin(scheduler::call(&self.context, request, &caller, relay)).await {
                Answer::Response(response) => response,
                Answer::AskLeader => unavailable("the leader is changing"),
            }
        } else {
            self.answer(route, request, &caller).await
        };
        // The leadership records the calls of frameworks; their 403 mostly means "not subscribed".
        if route != Route::Scheduler {
            caller.audit.settle(Some(response.status));
        }
        response
    }

    /// What schedulers do not need is boxed, here and below: each of their calls copies the whole future, and a connection holds
    /// up to a thousand.
    async fn answer(&self, route: Route, request: HttpRequest, caller: &Caller) -> HttpResponse {
        match route {
            Route::Health => return raft_status::health(&self.context),
            Route::Help => return self.routes.help(&request, |route| help::describe(*route)),
            Route::Version => return legacy::version(&request),
            Route::Flags => return legacy::flags(&self.context, &request),
            Route::MetricsSnapshot => return Box::pin(metrics::snapshot(&self.context, &request)).await,
            Route::Prometheus => return Box::pin(metrics::exposition(&self.context)).await,
            Route::RaftStatus => {
                return Box::pin(raft_status::status(
                    &self.context,
                    &self.web.client,
                    &request,
                    &caller.rights,
                ))
                .await;
            }
            Route::Snapshot => {
                caller.record("snapshot");
                caller.audit.describe_change("GET /raft/snapshot", || Value::Null);
                return Box::pin(self.snapshots.answer(&self.context, &request)).await;
            }
            Route::Logging => return logging::toggle(&self.context, caller, &request),
            Route::Files(endpoint) => {
                return Box::pin(files::endpoint(&self.context, caller, endpoint, &request)).await;
            }
            Route::Registry => return Box::pin(legacy::registry(&self.context, &request)).await,
            Route::RecentLog => return logging::recent(&self.context),
            Route::Enrollment if request.method == "GET" => return identities::presence(&self.context),
            Route::System => return system::stats(&request),
            Route::OfferConstraintsDebug => {
                return Box::pin(legacy::offer_constraints_debug(&self.context, caller, &request)).await;
            }
            Route::Redirect => {
                return redirect::redirect(&self.context, &self.routes.rewrite(&request.path), &request).await;
            }
            Route::Page | Route::PageAction => return Box::pin(self.page(route, request, caller)).await,
            // The leader may have no store, and then forwards these.
            Route::ZkNodes | Route::ZkImport if self.context.config.has_relay_store() => {
                return match Box::pin(self.answer_operator(route, request, caller)).await {
                    Answer::Response(response) => response,
                    Answer::AskLeader => unavailable("no quorum confirms the relay's state"),
                };
            }
            _ => {}
        }
        self.ask_leader(route, request, caller).await
    }

    async fn page(&self, route: Route, request: HttpRequest, caller: &Caller) -> HttpResponse {
        let response = match self.web.answer_here(&request, caller).await {
            Some(response) => response,
            None => self.ask_leader(route, request.clone(), caller).await,
        };
        self.web.finish(response, &request).await
    }

    /// Redirects to the leader, or hands the request to it, or carries it out when that is this replica. While nobody leads, or
    /// leadership moves under the request, it is held for `follower_wait`: only then it is refused, and nothing has happened. A request
    /// that another replica has handed on is held there, not here.
    async fn ask_leader(&self, route: Route, request: HttpRequest, caller: &Caller) -> HttpResponse {
        let is_forwarded = proxy::is_forwarded(&request);
        let patience = if is_forwarded {
            Duration::ZERO
        } else {
            self.context.config.follower_wait
        };
        let deadline = Instant::now() + patience;
        // The leader has to see that a scheduler uses plain text, or it would finish a migration that the scheduler needs.
        let must_redirect = route == Route::Scheduler && self.context.migration_usage.is_plain(request.peer);
        let forwarder = match route {
            _ if must_redirect => None,
            Route::Page | Route::PageAction => Some(&self.web.forwarder),
            _ => self.proxies(route, &request).then_some(&self.forwarder),
        };
        let mut leader = self.context.leader.subscribe();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let asked = leader::known(&mut leader, left).await;
            match (&asked, forwarder) {
                (LeaderView::Here { .. }, _) => {
                    if let Answer::Response(response) = self.lead(route, request.clone(), caller).await {
                        return response;
                    }
                    if !request.turn.take_back() {
                        // Calls behind it may have been carried out: it must not come after them.
                        return unavailable("the leader is changing");
                    }
                }
                _ if is_forwarded => {}
                (LeaderView::Unknown, _) => return HttpResponse::text(503, "No leader elected"),
                (LeaderView::Elsewhere { address, term }, None) => {
                    if route == Route::Scheduler
                        && !must_redirect
                        && let Some(response) = Box::pin(self.detour(&request, address, *term)).await
                    {
                        return response;
                    }
                    return redirect::to(address, &self.routes.rewrite(&request.path), request.query.as_deref());
                }
                (LeaderView::Elsewhere { address, .. }, Some(forwarder)) => {
                    if let Some(response) = Box::pin(forwarder.forward(address, &request, leader.clone())).await {
                        return response;
                    }
                }
            }
            if is_forwarded {
                return proxy::misdirected();
            }
            if Instant::now() >= deadline {
                return unavailable("the leader is changing");
            }
            // Mostly the view has changed by now, and this returns at once; it never ends in error while the edge lives.
            let changed = leader.wait_for(|view| *view != asked);
            drop(tokio::time::timeout(ASK_AGAIN, changed).await);
        }
    }

    /// Whether the client must not be redirected.
    fn proxies(&self, route: Route, request: &HttpRequest) -> bool {
        let config = &self.context.config;
        config.follower_mode == FollowerMode::Proxy
            // It may speak plain text, which the leader rejects.
            || config.local_clients().is_some_and(|it| it.includes(request.peer.ip()))
            // Singularity reads this from the master that it has subscribed at.
            || (route == Route::State && config.relay.is_some() && relay::user_agent(request).is_some())
    }

    /// `None` if nothing was carried out, and the client is to be redirected.
    async fn detour(&self, request: &HttpRequest, leader: &str, term: u64) -> Option<HttpResponse> {
        let (detours, view) = (&self.context.service.detours, self.context.leader.subscribe());
        let response = self
            .forwarder
            .forward(leader, &detours.outbound(request, term)?, view)
            .await?;
        detours.forwarded(request, term, &response).then_some(response)
    }

    async fn lead(&self, route: Route, request: HttpRequest, caller: &Caller) -> Answer {
        match route {
            Route::Scheduler if let Some(response) = self.context.service.detours.reject_needless(&request) => {
                response.into()
            }
            Route::Scheduler => scheduler::call(&self.context, request, caller, None).await,
            _ => Box::pin(self.answer_operator(route, request, caller)).await,
        }
    }

    async fn answer_operator(&self, route: Route, request: HttpRequest, caller: &Caller) -> Answer {
        if !matches!(route, Route::Operator | Route::PageAction)
            && route.realm() == Some(Realm::Readwrite)
            && request.method != "GET"
        {
            caller.record(&request.path);
        }
        match route {
            Route::Operator => operator::call(&self.context, request, caller).await,
            Route::Enrollment => identities::call(&self.context, &self.enrollment, caller, &request).await,
            Route::Maintenance(endpoint) => maintenance::endpoint(&self.context, caller, endpoint, request).await,
            Route::Teardown => legacy::teardown(&self.context, caller, request).await,
            Route::Quota => {
                let path = self.routes.rewrite(&request.path).into_owned();
                quota::endpoint(&self.context, caller, &path, request).await
            }
            Route::Operation(endpoint) => operations::endpoint(&self.context, endpoint, request, caller).await,
            Route::ZkNodes | Route::ZkImport
                if self.context.store.is_none()
                    && let Some(relay) = zookeeper::await_store_relay(&self.context).await =>
            {
                // The relay audits it.
                gateway::send(&self.web.client, &relay, &request).await.into()
            }
            Route::ZkNodes => zookeeper::nodes(&self.context, caller, &request).await,
            Route::ZkImport => zookeeper::import(&self.context, caller, &request).await.into(),
            Route::KubernetesAuthorize => kubernetes::authorize(&self.context, caller, &request).await,
            Route::Weights => weights::endpoint(&self.context, caller, request).await,
            Route::Page | Route::PageAction => self.web.answer(&request, caller).await,
            _ => legacy::read(&self.context, caller, route, request).await,
        }
    }
}

impl Service for Edge {
    fn knows_actor(&self, id: &str) -> bool {
        // A session that is over answers nobody, which its peer cannot tell from a 404.
        names::is_master(id)
            || self.context.service.agents.is_actor(id)
            || id == crate::leadership::agents::unregistered::PROBER
            || sessions::session_of(id).is_some()
            || (self.context.relay.is_some() && relay::is_actor(id))
    }

    fn deliver(&self, message: Message) -> BoxFuture<'_, ()> {
        self.deliver_with_token(message, None)
    }

    fn deliver_with_token(&self, message: Message, token: Option<Token>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.context.migration_usage.drops(&message) {
                return self.context.metrics.dropped_message();
            }
            if self.context.authentication.migration.is_in_progress() {
                self.context.migration_usage.note_message(&message);
            }
            if self.context.service.agents.is_actor(&message.to) {
                return self.context.service.agents.receive(&message);
            }
            let message = match &self.context.relay {
                Some(relay) => Box::pin(relay.deliver(message)).await,
                None => Some(message),
            };
            let Some(message) = message else { return };
            let is_here = self.context.leader.peek().is_here();
            if !is_here && !Box::pin(leader::is_about_to_lead(&self.context)).await {
                self.context.metrics.dropped_message();
                return;
            }
            if self.context.mailbox.send(Input::Message(message, token)).await.is_err() {
                tracing::debug!("a message arrived while the master was stopping");
            }
        })
    }

    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
        Box::pin(self.route(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_request_fits_into_a_page_of_memory() {
        fn bytes<F>(_: impl FnOnce(&'static Edge, HttpRequest) -> F) -> usize {
            size_of::<F>()
        }
        assert!(bytes(Edge::route) <= 4096, "{} bytes", bytes(Edge::route));
    }
}
