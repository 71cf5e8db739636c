//! The leader's end of a relay's tunnel: a client of the actor, like a connection to the scheduler API.
//!
//! Whenever the outcome of a call is not a definite one, it closes the tunnel. The relay then has one way to recover
//! from everything: resume, and repeat what has no response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use libprocess::{Body, HttpResponse, PeerClosed, StreamItem, Upid};
use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{AcceptStep, Claim};
use master_core::version::RELAY_SESSIONS;
use proto::v1::scheduler::{Call, Event, call};
use replicated_log::Tunnel;
use seams::Peek;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::frames::{Down, Grant, KnownTasks, Open, Rank, RelayedCall, Up, decode, parse_peer};
use crate::actor::leader::LeaderView;
use crate::actor::reply::{Answer, Reply};
use crate::actor::{self, Context, Input};
use crate::leadership::SchedulerCall;
use crate::leadership::frameworks::relayed::Relayed;
use crate::leadership::frameworks::stream::MediaType;
use crate::leadership::offers::accept::replay::Replay;

const NOT_LEADING: &str = "this master does not lead, or the subscription has ended";
/// For how long after a resumption an ACCEPT waits for its agent. One of Apache Mesos takes up to a second to reregister.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
const AGENT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Serves the relays of all members. Every master does, because any may lead.
pub(crate) async fn serve(context: Arc<Context>) {
    let mut tunnels = JoinSet::new();
    for number in 0..=u64::MAX {
        let tunnel = context.log.accept_tunnel().await;
        while tunnels.try_join_next().is_some() {}
        let LeaderView::Here { term } = *context.leader.peek() else {
            continue;
        };
        let context = context.clone();
        tunnels.spawn(async move {
            let relay = tunnel.peer;
            if let Err(reason) = subscribe(context, tunnel, Rank { term, number }).await {
                tracing::debug!(relay, reason, "closing a relay's tunnel");
            }
        });
    }
}

struct Upstream {
    context: Arc<Context>,
    tunnel: Tunnel,
    relayed: Arc<Relayed>,
    principal: Option<String>,
    is_issued: bool,
    /// Closed on drop, which disconnects the framework.
    closed: PeerClosed,
    stream_id: Option<String>,
    framework_id: Option<FrameworkId>,
    answers: FuturesOrdered<oneshot::Receiver<Answer>>,
    opened_at: Instant,
    /// An ACCEPT that waits for its agent, and when to look again. Later calls must not overtake it.
    postponed: Option<(RelayedCall, Instant)>,
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.closed.mark_closed();
    }
}

async fn subscribe(context: Arc<Context>, mut tunnel: Tunnel, next_rank: Rank) -> Result<(), String> {
    let open: Open = decode(receive(&mut tunnel).await?)?;
    let claim = match (open.rank, open.force) {
        (Some(_), _) => Claim::Resumption,
        (None, true) => Claim::Takeover,
        (None, false) => Claim::Return,
    };
    let relayed = Arc::new(Relayed {
        node_id: tunnel.peer,
        driver: open.driver.as_deref().and_then(Upid::parse),
        claim,
        rank: open.rank.unwrap_or(next_rank),
        attempt: open.attempt,
        has_left: PeerClosed::new(),
    });
    let mut upstream = Upstream {
        context,
        tunnel,
        relayed,
        principal: open.principal.clone(),
        is_issued: open.principal.is_some() && !open.is_listed,
        closed: PeerClosed::new(),
        stream_id: None,
        framework_id: None,
        answers: FuturesOrdered::new(),
        opened_at: Instant::now(),
        postponed: None,
    };
    // Asked first, so that the subscription certainly records the session.
    let deduplicates = actor::ask(&upstream.context, |it| it.view().has(RELAY_SESSIONS))
        .await
        .ok_or(NOT_LEADING)?;
    let response = match unauthenticated(&upstream.context, &open) {
        Some(text) => HttpResponse::text(401, text),
        None => {
            let call = Call {
                framework_id: open.subscribe.framework_info.id.clone(),
                r#type: Some(call::Type::Subscribe.into()),
                subscribe: Some(open.subscribe),
                ..Call::default()
            };
            definite(upstream.submit(call, &open.peer, Replay::default()).await?.await.ok())?
        }
    };
    let Body::AbortableStream(events) = response.body else {
        return upstream.send(Down::Refused(response.into())).await;
    };
    let mut headers = response.headers.into_iter();
    upstream.stream_id = headers.find_map(|(name, value)| (name == "Mesos-Stream-Id").then_some(value));
    let Rank { term, number } = upstream.relayed.rank;
    upstream
        .send(Down::Opened(Grant {
            term,
            number,
            deduplicates,
        }))
        .await?;
    upstream.run(events).await
}

/// The leader's flags and principals decide, whatever the relay was started with.
fn unauthenticated(context: &Context, open: &Open) -> Option<String> {
    let is_required = match open.driver {
        Some(_) => context.authenticates_drivers(),
        None => context.authenticates_http_frameworks(),
    };
    let is_known = |principal: &&str| context.authentication.knows(principal);
    let at = open.driver.as_ref().unwrap_or(&open.peer);
    (is_required && open.principal.as_deref().filter(is_known).is_none()).then(|| {
        format!("Framework at {at} is not authenticated: its relay needs the leader's --credentials and --authenticate flags")
    })
}

async fn receive(tunnel: &mut Tunnel) -> Result<Bytes, String> {
    let next = tunnel.incoming.next().await;
    next.unwrap_or_else(|| Err("the relay closed it".to_owned()))
}

fn definite(answer: Option<Answer>) -> Result<HttpResponse, String> {
    match answer {
        Some(Answer::Response(response)) if response.status != 503 => Ok(response),
        _ => Err("a call was not carried out, or its outcome is unknown".to_owned()),
    }
}

impl Upstream {
    async fn run(&mut self, mut events: mpsc::Receiver<StreamItem>) -> Result<(), String> {
        // The first event names the framework, which the relay's messages need.
        let mut next = events.recv().await;
        while let Some(item) = next {
            self.forward(item).await?;
            next = loop {
                let retry_at = self.postponed.as_ref().map(|(_, at)| *at);
                tokio::select! {
                    biased;
                    Some(answer) = self.answers.next() => self.respond(answer.ok()).await?,
                    () = sleep_until(retry_at.unwrap_or(self.opened_at)), if retry_at.is_some() => {
                        if let Some((call, _)) = self.postponed.take() {
                            self.call(call).await?;
                        }
                    }
                    frame = receive(&mut self.tunnel), if retry_at.is_none() => {
                        self.handle(Up::from_bytes(frame?)?).await?;
                    }
                    item = events.recv() => break item,
                }
            };
        }
        while let Some(Ok(Answer::Response(response))) = self.answers.next().await {
            self.send(Down::Response(response.into())).await?;
        }
        self.send(Down::Finished(())).await
    }

    async fn send(&mut self, frame: Down) -> Result<(), String> {
        let sent = self.tunnel.outgoing.send(frame.into_bytes()).await;
        sent.map_err(|_| "the relay closed it".to_owned())
    }

    async fn respond(&mut self, answer: Option<Answer>) -> Result<(), String> {
        self.send(Down::Response(definite(answer)?.into())).await
    }

    async fn forward(&mut self, item: StreamItem) -> Result<(), String> {
        let StreamItem::Chunk(record) = item else {
            return Err(NOT_LEADING.to_owned());
        };
        let event = record.slice(memchr::memchr(b'\n', &record).map_or(0, |length| length + 1)..);
        if self.framework_id.is_none() {
            let subscribed = decode::<Event>(event.clone())?.subscribed;
            self.framework_id = subscribed.map(|it| FrameworkId::from(&it.framework_id));
        }
        self.send(Down::Event(event)).await
    }

    async fn submit(&mut self, call: Call, peer: &str, replay: Replay) -> Result<oneshot::Receiver<Answer>, String> {
        let (reply, answer) = Reply::channel();
        let call = Box::new(SchedulerCall {
            kind: call.r#type(),
            call,
            stream_id: self.stream_id.clone(),
            principal: self.principal.clone(),
            is_issued: self.is_issued,
            peer: parse_peer(peer)?,
            media_type: MediaType::Protobuf,
            closed: self.closed.clone(),
            relayed: Some(self.relayed.clone()),
            replay,
            reply,
        });
        let sent = self.context.mailbox.send(Input::Scheduler(call)).await;
        sent.map(|()| answer).map_err(|_| NOT_LEADING.to_owned())
    }

    async fn call(&mut self, relayed: RelayedCall) -> Result<(), String> {
        if let Some(source) = &relayed.source
            && self.opened_at.elapsed() < AGENT_TIMEOUT
        {
            let agent_id = AgentId::from(&source.agent_id);
            let is_settling = actor::ask(&self.context, move |it| {
                it.agent_handler().need_agent(&agent_id);
                it.view().is_agent_settling(&agent_id)
            });
            if is_settling.await.ok_or(NOT_LEADING)? {
                self.postponed = Some((relayed, Instant::now() + AGENT_POLL_INTERVAL));
                return Ok(());
            }
        }
        let replay = Replay {
            step: relayed
                .number
                .map(|number| AcceptStep::first(self.relayed.attempt.session, number)),
            source: relayed.source,
        };
        let answer = self.submit(decode(relayed.call)?, &relayed.peer, replay).await?;
        self.answers.push_back(answer);
        Ok(())
    }

    async fn handle(&mut self, frame: Up) -> Result<(), String> {
        let subscription = self.framework_id.clone().zip(self.stream_id.clone());
        match (frame, subscription) {
            (Up::Leave(()), _) => {
                self.relayed.has_left.mark_closed();
                return Err("the framework disconnected".to_owned());
            }
            (Up::Revoked(()), _) => {
                self.closed.revoke();
                return Err("the framework's secret was removed".to_owned());
            }
            (_, None) => return Err(NOT_LEADING.to_owned()),
            (Up::Call(relayed), _) => self.call(relayed).await?,
            (Up::Verify(known), Some((id, stream))) => {
                let verified = actor::ask_behind(&self.context, Some(id.clone()), move |it| {
                    it.framework_handler().verify_tasks(&id, &stream, known.tasks)
                });
                let tasks = verified.await.flatten().ok_or(NOT_LEADING)?;
                if !tasks.is_empty() {
                    self.send(Down::Undecided(KnownTasks { tasks })).await?;
                }
            }
            (Up::Deactivate(()), Some((id, stream))) => {
                let deactivated = actor::ask_behind(&self.context, Some(id.clone()), move |it| {
                    it.framework_handler().deactivate_relayed(&id, &stream)
                });
                deactivated.await.flatten().ok_or(NOT_LEADING)?;
            }
        }
        Ok(())
    }
}
