//! The loop behind a [`Scheduler`](super::Scheduler): find the leader, subscribe, read events, start over.
//!
//! The stream is left when it breaks or ends, when `HEARTBEATS_MISSED_MAX` heartbeats stayed away, and when another
//! master is found to lead: a paused leader keeps its connections open and says nothing. It is also left for a better [`Route`].

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Response;
use proto::v1::scheduler::call::{Subscribe, Type as CallType};
use proto::v1::scheduler::event::{Subscribed, Type as EventType};
use proto::v1::scheduler::{Call, Event};
use seams::Seams;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::announced::Announced;
use super::route::Route;
use super::{Notice, SCHEDULER_PATH, SchedulerConfig, Session};
use crate::backoff::Backoff;
use crate::http::{DIRECT, EventStream, FORWARD, Http, HttpError, error_text};
use crate::leader::{LeaderFinder, Vigil};
use crate::subscribing::{End, GOOD_STREAM, heartbeat_timeout, retry, subscribe_at_leader};

/// Timeout of SUBSCRIBE: at first, and at most. It doubles whenever it expires.
const SUBSCRIBE_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const SUBSCRIBE_TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// How long the response to a teardown may lag behind the end of the stream, which has another connection.
const TEARDOWN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Subscription {
    pub(super) finder: LeaderFinder,
    pub(super) http: Http,
    pub(super) seams: Seams,
    pub(super) config: SchedulerConfig,
    pub(super) announced: Announced,
    pub(super) session: watch::Sender<Option<Arc<Session>>>,
    pub(super) notices: mpsc::Sender<Notice>,
    pub(super) torn_down: Arc<Mutex<bool>>,
    pub(super) subscribed_before: bool,
}

/// A change of the route.
#[derive(Default)]
struct Switch {
    route: Option<Route>,
    /// Open until the next subscription replaces it. If it still works, closing it would start the failover timeout.
    former_stream: Option<EventStream>,
}

impl Subscription {
    /// Runs until the framework has ended or nobody reads the notices any more.
    pub(super) async fn run(mut self) {
        let mut backoff = Backoff::new(self.seams.clone());
        let mut route = Route::direct(self.finder.find(None).await);
        let mut switch = Switch::default();
        // A retry without a framework id may register a second framework, so that is not done early.
        let mut limit = match self.config.framework.id {
            Some(_) => SUBSCRIBE_TIMEOUT_MIN,
            None => SUBSCRIBE_TIMEOUT_MAX,
        };
        loop {
            let started = Instant::now();
            let (end, was_subscribed) = self.follow(&mut route, limit, &mut switch).await;
            if was_subscribed {
                limit = SUBSCRIBE_TIMEOUT_MIN;
            } else if started.elapsed() >= limit {
                limit = (limit * 2).min(SUBSCRIBE_TIMEOUT_MAX);
            }
            match end {
                End::Final(reason) => {
                    info!(%reason, "the framework's subscription has ended");
                    self.notify(Notice::Ended { reason }).await;
                    return;
                }
                End::Retry { reason, next } => {
                    info!(master = %route.via, %reason, "disconnected from the master");
                    if !self.config.resubscribes {
                        self.notify(Notice::Ended { reason }).await;
                        return;
                    }
                    if was_subscribed && started.elapsed() >= GOOD_STREAM {
                        backoff.reset();
                    } else {
                        sleep(backoff.next_pause()).await;
                    }
                    route = match switch.route.take().or(next.map(Route::direct)) {
                        Some(route) => route,
                        None => self.route_after(Route::direct(route.leader)).await,
                    };
                }
            }
        }
    }

    async fn route_after(&self, lost: Route) -> Route {
        tokio::select! {
            biased;
            leader = self.finder.find(Some(&lost.leader)) => Route::direct(leader),
            route = lost.better(&self.finder, &self.http) => route,
        }
    }

    /// Waits until there is a `better` route.
    async fn reroute(&self, route: &Route, better: &mut Option<Route>) -> End {
        if !self.config.resubscribes {
            return std::future::pending().await;
        }
        let Route { via, .. } = better.insert(route.better(&self.finder, &self.http).await);
        retry(format!("the leader is better reached at {via}"))
    }

    /// Subscribes and reads the stream to its end; also says whether it was subscribed.
    async fn follow(&mut self, route: &mut Route, limit: Duration, switch: &mut Switch) -> (End, bool) {
        let version = self.announced.version();
        let subscribed = tokio::select! {
            biased;
            subscribed = self.subscribe(route, limit) => subscribed,
            end = self.reroute(route, &mut switch.route) => Err(end),
        };
        let (master, response) = match subscribed {
            Ok(subscribed) => subscribed,
            Err(end) => return (end, false),
        };
        let stream_id = response.headers.get("mesos-stream-id").map(str::to_owned);
        let mut events = EventStream::new(response, self.config.encoding);
        events.set_idle_timeout(limit);
        let subscribed = match self.first_event(&mut events).await {
            Ok(subscribed) => subscribed,
            Err(end) => return (end, false),
        };
        if self.announced.version() != version {
            return (retry("the framework was updated while it subscribed"), false);
        }
        events.set_idle_timeout(heartbeat_timeout(subscribed.heartbeat_interval_seconds));
        match &subscribed.master_info {
            _ if route.is_direct() => *route = Route::direct(master),
            // The follower may have forwarded it to the next leader.
            Some(info) => route.leader = format!("{}:{}", info.hostname(), info.port),
            None => {}
        }
        switch.former_stream = None;
        let doubt = self.enter(&route.via, stream_id, subscribed).await;
        let end = tokio::select! {
            biased;
            end = self.read_events(&route.leader, &mut events, &doubt) => end,
            end = self.reroute(route, &mut switch.route) => end,
        };
        switch.former_stream = switch.route.is_some().then_some(events);
        self.session.send_replace(None);
        if let End::Retry { reason, .. } = &end {
            self.notify(Notice::Disconnected {
                master: route.via.clone(),
                reason: reason.clone(),
            })
            .await;
        }
        (end, true)
    }

    /// Posts SUBSCRIBE on this route, and follows redirects.
    async fn subscribe(&self, route: &Route, limit: Duration) -> Result<(String, Response), End> {
        let post = |master: String| async move {
            match route.is_direct() {
                true => self.post_subscribe(&master, &[(DIRECT, "true")]).await,
                false => {
                    self.post_subscribe(&route.via, &[(DIRECT, "true"), (FORWARD, "true")])
                        .await
                }
            }
        };
        let (master, response) = subscribe_at_leader(&self.finder, &route.leader, limit, post).await?;
        match response.status {
            200 => Ok((master, response)),
            status @ (400 | 401 | 403 | 406 | 415) => Err(End::Final(format!(
                "SUBSCRIBE refused with {status}: {}",
                error_text(response).await
            ))),
            status => Err(retry(format!(
                "SUBSCRIBE returned {status}: {}",
                error_text(response).await
            ))),
        }
    }

    async fn post_subscribe(&self, master: &str, headers: &[(&'static str, &str)]) -> Result<Response, HttpError> {
        let encoding = self.config.encoding;
        let announced = self.announced.get();
        let call_id = announced.framework.id.clone();
        let subscribe = Subscribe {
            framework_info: announced.framework,
            suppressed_roles: announced.suppressed_roles,
            offer_constraints: announced.offer_constraints,
        };
        let call = Call {
            framework_id: call_id,
            r#type: Some(CallType::Subscribe.into()),
            subscribe: Some(subscribe),
            ..Call::default()
        };
        let body = encoding.encode(&call);
        self.http.post(master, SCHEDULER_PATH, encoding, headers, body).await
    }

    /// The SUBSCRIBED event every good stream begins with.
    async fn first_event(&self, events: &mut EventStream) -> Result<Subscribed, End> {
        let event: Event = match events.next().await {
            Ok(Some(event)) => event,
            Ok(None) => return Err(retry("the stream ended before SUBSCRIBED")),
            Err(error) => return Err(retry(error.to_string())),
        };
        match (event.r#type(), event.subscribed, event.error) {
            (EventType::Subscribed, Some(subscribed), _) => Ok(subscribed),
            (EventType::Error, _, Some(error)) => Err(End::Final(error.message)),
            (other, ..) => Err(retry(format!("the stream began with {other:?} instead of SUBSCRIBED"))),
        }
    }

    /// Publishes the new session; returns its doubt.
    async fn enter(&mut self, master: &str, stream_id: Option<String>, subscribed: Subscribed) -> CancellationToken {
        let framework_id = subscribed.framework_id;
        info!(%master, framework_id = %framework_id.value, again = self.subscribed_before, "subscribed");
        self.announced.identify(framework_id.clone());
        let again = std::mem::replace(&mut self.subscribed_before, true);
        let session = Session {
            master: master.to_owned(),
            framework_id: framework_id.clone(),
            stream_id,
            doubt: CancellationToken::new(),
        };
        let doubt = session.doubt.clone();
        self.session.send_replace(Some(Arc::new(session)));
        let master_info = subscribed.master_info.map(Box::new);
        self.notify(Notice::Subscribed {
            framework_id,
            master: master.to_owned(),
            master_info,
            again,
        })
        .await;
        doubt
    }

    /// Hands events on until the stream is to be left. While the reader of the notices is slow nothing more is read, but
    /// a master that is gone is noticed all the same.
    async fn read_events(&self, master: &str, events: &mut EventStream, doubt: &CancellationToken) -> End {
        let mut vigil = Vigil::over(master, &self.finder);
        let mut other_leads = pin!(vigil.other_leads());
        let mut waiting: Option<Notice> = None;
        loop {
            tokio::select! {
                // What has arrived is handed on before anything else is decided.
                biased;
                permit = self.notices.reserve(), if waiting.is_some() => match (permit, waiting.take()) {
                    (Ok(permit), Some(notice)) => permit.send(notice),
                    _ => return retry("the notice receiver was dropped"),
                },
                next = events.next::<Event>(), if waiting.is_none() => match self.take(next).await {
                    Ok(notice) => waiting = notice,
                    Err(end) => return end,
                },
                () = doubt.cancelled() => return retry("a call suggests that it is no longer the leader"),
                other = &mut other_leads => {
                    return End::Retry { reason: format!("{other} leads now"), next: Some(other) };
                }
            }
        }
    }

    /// A master would reject another subscription after a teardown, and report that to its operators.
    async fn is_torn_down(&self) -> bool {
        let torn_down = timeout(TEARDOWN_RESPONSE_TIMEOUT, self.torn_down.lock()).await;
        torn_down.is_ok_and(|it| *it)
    }

    /// What to make of the next item of the stream: a notice, nothing, or its end.
    async fn take(&self, next: Result<Option<Event>, HttpError>) -> Result<Option<Notice>, End> {
        let event = match next {
            Err(error) => return Err(retry(error.to_string())),
            Ok(None) if self.is_torn_down().await => {
                return Err(End::Final("the framework was torn down".to_owned()));
            }
            Ok(None) => return Err(retry("the master ended the stream")),
            Ok(Some(event)) => event,
        };
        match event.r#type() {
            EventType::Heartbeat => Ok(None),
            EventType::Error => Err(End::Final(event.error.map(|error| error.message).unwrap_or_default())),
            EventType::Subscribed | EventType::Unknown => {
                warn!(?event, "ignored an unexpected event");
                Ok(None)
            }
            _ => Ok(Some(Notice::Event(Box::new(event)))),
        }
    }

    /// Waits for room; a reader that is gone is noticed by the task that runs this loop.
    async fn notify(&self, notice: Notice) {
        if self.notices.send(notice).await.is_err() {
            debug!("the notice receiver was dropped");
        }
    }
}
