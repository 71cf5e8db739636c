//! The web UI: fills the views of the crate `pages` from this master's state, and answers with HTML, JSON or live updates.
//!
//! Must never copy the whole state for a page or add work to `apply`: sums and the index of tasks catch up with the registry when
//! somebody looks (`derived.rs`). Followers forward pages instead of redirecting, so that a browser keeps its address and its
//! credentials through a failover.

mod action;
mod agent_client;
mod agents;
mod command;
mod condition;
mod derived;
mod download;
mod events;
mod failovers;
mod frameworks;
mod live;
mod masters;
mod overview;
mod preview;
mod problem_tasks;
mod query;
mod respond;
mod roles;
mod sandbox;
mod scene;
mod stuck;
mod task_index;
mod tasks;
mod totals;
mod usage;
mod why_not;
mod zookeeper;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use libprocess::{HttpClient, HttpRequest, HttpResponse};
use pages::page::ExplanationPage;
use pages::path;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::derived::Derived;
use self::query::{Format, Query};
use self::respond::View;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::operator::kubernetes;
use crate::http::shared::caller::Caller;
use crate::http::shared::proxy::Forwarder;
use crate::http::shared::state::confirm_lead;

/// Live pages, followed logs and downloads at one time. Each holds a few pieces of at most 64 KiB, or a few pages.
const STREAMS_MAX: usize = 512;

/// What the pages of one master share.
#[derive(Debug)]
pub(super) struct Web {
    context: Arc<Context>,
    pub(super) forwarder: Forwarder,
    /// Reaches agents and the other masters.
    pub(super) client: HttpClient,
    agent_totals: Derived<totals::AgentTotals>,
    task_totals: Derived<totals::TaskTotals>,
    task_index: Derived<task_index::TaskIndex>,
    census: Mutex<Option<scene::RecentCensus>>,
    roll: masters::Roll,
    history: overview::History,
    usage: usage::Sampler,
    pace: live::Pace,
    streams: Arc<Semaphore>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn refusal(status: u16, sentence: impl Into<String>) -> Answer {
    HttpResponse::text(status, sentence).into()
}

impl Web {
    /// Also starts to sample the cluster's resources, for as long as it lives.
    pub(super) fn start(context: Arc<Context>) -> Arc<Web> {
        let web = Arc::new(Web {
            forwarder: Forwarder::new(context.config.node_id, context.seams.clone()),
            client: HttpClient::new(context.seams.clone()),
            agent_totals: Derived::new(&context.published),
            task_totals: Derived::new(&context.published),
            task_index: Derived::new(&context.published),
            census: Mutex::default(),
            roll: masters::Roll::default(),
            history: overview::History::default(),
            usage: usage::Sampler::default(),
            pace: live::Pace::default(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            context,
        });
        seams::spawn(overview::keep_sampling(Arc::downgrade(&web)));
        web
    }

    /// The answer, if it needs no leader.
    pub(super) async fn answer_here(self: &Arc<Self>, request: &HttpRequest, caller: &Caller) -> Option<HttpResponse> {
        match (request.method, request.path.as_str()) {
            ("POST", path::ACTION) => action::check_origin(request).err(),
            ("GET" | "HEAD", path::PREFIX | "/ui/") => {
                Some(HttpResponse::redirect(path::relative(&request.path, path::OVERVIEW)))
            }
            ("GET" | "HEAD", page) if query::is_local(page) => match self.answer(request, caller).await {
                Answer::Response(response) => Some(response),
                Answer::AskLeader => None,
            },
            ("GET" | "HEAD", _) => respond::asset(request),
            (method, _) => Some(HttpResponse::method_not_allowed(&["GET"], method)),
        }
    }

    /// The answer of the leader. Refusals are plain sentences until [`Web::finish`].
    pub(super) async fn answer(self: &Arc<Self>, request: &HttpRequest, caller: &Caller) -> Answer {
        let answered = async {
            let mut query = Query::read(request, caller)?;
            self.prepare(&mut query).await?;
            if request.method == "POST" {
                return action::carry_out(self, &query, request, caller).await;
            }
            match (query.path.as_str(), query.format) {
                (path::DOWNLOAD, _) => return download::start(self, &query).await,
                (_, Format::Live) => return live::start(self, query),
                (path::ACTION, _) => preview::fill_in(&self.context.published.load().registry, &mut query),
                _ => {}
            }
            let view = self.view(&query).await?;
            Ok(self.respond(&*view, &query).await)
        };
        answered.await.map_or_else(|refused| refused, Answer::Response)
    }

    /// The part of a page that waits for other masters.
    async fn prepare(&self, query: &mut Query) -> Result<(), Answer> {
        if matches!(query.path.as_str(), path::OVERVIEW | path::MASTERS) {
            query.masters = Arc::new(self.roll.for_reader(self, query).await);
        }
        if query::is_local(&query.path) {
            Ok(())
        } else {
            confirm_lead(&self.context).await
        }
    }

    async fn view(self: &Arc<Self>, query: &Query) -> Result<Box<dyn View>, Answer> {
        Ok(match query.path.as_str() {
            path::OVERVIEW => {
                let mut page = self.scene(query).await?.read(overview::overview).await?;
                let stuck = stuck::requests(self, &query.reader()).await?;
                page.problems.extend(stuck::problem(&stuck));
                Box::new(page)
            }
            path::MASTERS => Box::new(masters::page(self, &query.masters)),
            path::FAILOVERS => Box::new(failovers::history(self)),
            path::WHY_NOT => {
                let page = ExplanationPage {
                    explanation: why_not::explanation(self, query).await?,
                    requests: stuck::requests(self, query).await?,
                };
                Box::new(page)
            }
            path::AGENTS => Box::new(agents::list(self.scene(query).await?).await?),
            path::AGENT => Box::new(agents::one(self.scene(query).await?).await?),
            path::FRAMEWORKS => Box::new(self.scene(query).await?.read(frameworks::list).await?),
            path::FRAMEWORK => Box::new(frameworks::one(self.scene(query).await?).await?),
            path::TASKS => Box::new(tasks::list(self, query).await?),
            path::TASKS_BY_NAME => Box::new(self.scene(query).await?.read(tasks::by_name).await?),
            path::TASK => Box::new(tasks::one(self, query).await?),
            path::FILES => Box::new(sandbox::directory(self, query).await?),
            path::FILE => Box::new(sandbox::file(self, query).await?),
            path::ROLES => Box::new(self.scene(query).await?.read(roles::roles).await?),
            path::EVENTS => Box::new(self.read(query, events::events).await?),
            path::KUBERNETES => Box::new(
                self.read(query, |web, query| kubernetes::overview(&web.context, &query.rights))
                    .await?,
            ),
            path::ZOOKEEPER => Box::new(self.read(query, zookeeper::tree).await?),
            path::ZOOKEEPER_SESSIONS => Box::new(self.read(query, zookeeper::sessions).await?),
            path::ACTION => Box::new(self.scene(query).await?.read(preview::preview).await?),
            other => return Err(refusal(404, format!("There is no page at {other}."))),
        })
    }

    /// Builds a view away from the threads that serve connections.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        query: &Query,
        build: fn(&Web, &Query) -> Result<T, Answer>,
    ) -> Result<T, Answer> {
        let (web, query) = (self.clone(), query.clone());
        self.blocking(move || build(&web, &query)).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Answer> + Send + 'static,
    ) -> Result<T, Answer> {
        self.context.seams.blocking.run(work).await.unwrap_or_else(|error| {
            tracing::error!(%error, "a page could not be built");
            Err(refusal(500, "The page could not be built; see the master's log."))
        })
    }

    fn admit_stream(&self) -> Result<OwnedSemaphorePermit, Answer> {
        let full = |_| {
            refusal(
                429,
                format!("This master already serves {STREAMS_MAX} live pages, logs and downloads."),
            )
        };
        self.streams.clone().try_acquire_owned().map_err(full)
    }

    fn now(&self) -> u64 {
        self.context.seams.clock.now_micros()
    }
}
