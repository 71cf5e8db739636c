//! SUBSCRIBE: the stream of operator events.
//!
//! A stream is a position in this replica's [`EventLog`]. It starts behind the last entry of the state it is given, taken in
//! one turn of the actor, or behind the position a reader names that was here, or at another master, before; from then on it
//! sends what follows. It is interrupted ([`ending`]) when the leadership is over, the ACLs change, or its reader has fallen so far
//! behind that the events it would need are gone. It ends with its final chunk when too many newer streams were opened.
//!
//! Two header fields of the request are ours; whoever does not send them gets what Mesos sends. See `docs/reference/events.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::{HttpRequest, HttpResponse, StreamItem};
use proto::ext::event_position::EventPosition;
use proto::recordio;
use proto::v1::master::Event;
use proto::v1::master::event::{Subscribed, Type};
use seams::Peek;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::event_filter::EventFilter;
use super::{event_message, reads, writer};
use crate::actor::reply::Answer;
use crate::actor::{self, Context};
use crate::http::shared::caller::Caller;
use crate::http::shared::state::confirm_lead;
use crate::http::shared::view::View;
use crate::leadership::StreamStart;
use crate::leadership::frameworks::stream::MediaType;
use crate::leadership::frameworks::stream::ending;
use crate::metrics::Metrics;
use crate::replication::event_log::{EventLog, LoggedEvent};

/// Request: the position behind which the stream is to go on.
const RESUME_FROM: &str = "Mesoraft-Resume-From";
/// Response and request: the cluster a position belongs to.
const CLUSTER: &str = "Mesoraft-Cluster";
/// Response: the position at which the stream starts.
const POSITION: &str = "Mesoraft-Position";
/// Response: `true` when the stream goes on where the request said, `false` when it starts with a state.
const RESUMED: &str = "Mesoraft-Resumed";

/// Records on their way to one connection; what waits longer stays in the event log, where all streams share it.
const RECORDS_QUEUED: usize = 16;

/// Events taken out of the log in one go.
const PORTION: usize = 256;

/// Where a reader wants to go on.
#[derive(Debug, PartialEq, Eq)]
struct ResumeFrom {
    position: EventPosition,
    /// Of which cluster, if it says so.
    cluster_id: Option<String>,
}

impl ResumeFrom {
    /// Whether the position comes from the cluster of these names, as far as the reader says.
    fn is_of(&self, names: &[&str]) -> bool {
        self.cluster_id.as_deref().is_none_or(|id| names.contains(&id))
    }
}

/// Answers with a stream.
pub(super) async fn subscribe(
    context: &Context,
    caller: &Caller,
    request: &HttpRequest,
    media_type: MediaType,
) -> Answer {
    let resume_from = match resume_from(request) {
        Ok(resume_from) => resume_from,
        Err(response) => return response.into(),
    };
    if let Err(answer) = confirm_lead(context).await {
        return answer;
    }
    let Some(start) = stream_start(context).await else {
        return Answer::AskLeader;
    };
    // Positions are those of a log: a new cluster that was given the state of another one has the ids of that, and other positions.
    // Readers who came with an earlier version know the cluster by the beginning of those ids.
    let former_name = start.state.registry.cluster().id.clone().unwrap_or_default();
    let cluster_id = context.log.status().peek().cluster_id.clone();
    let cluster_id = cluster_id.unwrap_or_else(|| former_name.to_string());
    let resumed = resume_from
        .filter(|from| from.is_of(&[&*cluster_id, &*former_name]))
        .map(|from| from.position)
        .filter(|position| context.event_log.can_resume(*position));
    let position = resumed.unwrap_or(EventPosition::behind(start.applied_index));
    let heartbeat_interval = context.config.heartbeat_interval;
    let (sender, body) = mpsc::channel(RECORDS_QUEUED);
    let stream = Stream {
        log: Arc::clone(&context.event_log),
        appended: context.event_log.appended(),
        media_type,
        position,
        sender: sender.clone(),
        filter: EventFilter::new(&caller.rights, &start.state.registry),
        heartbeat_interval,
    };
    let mut ticket = context
        .event_streams
        .admit(context.config.max_operator_event_stream_subscribers);
    let StreamStart { state, leadership, .. } = start;
    let (seams, metrics) = (context.seams.clone(), Arc::clone(&context.metrics));
    let rights = caller.rights.clone();
    seams::spawn(async move {
        let sending = async {
            let first = if resumed.is_some() {
                Ok(record(
                    media_type,
                    &event_message::resumed(position, heartbeat_interval.as_secs_f64()),
                ))
            } else {
                let encode = move || {
                    let view = View::seen_by(&state, &rights);
                    recordio::encode(&subscribed(media_type, &view, position, heartbeat_interval))
                };
                seams.blocking.run(encode).await
            };
            match first {
                Ok(first) => stream.run(first, &metrics).await,
                Err(error) => tracing::error!(%error, "cannot encode the state for an event stream"),
            }
        };
        tokio::select! {
            biased;
            () = over(leadership) => {}
            is_superseded = ticket.superseded() => if is_superseded {
                return tracing::info!("closing an event stream to admit a newer one");
            },
            () = sender.closed() => return,
            () = sending => {}
        }
        drop(ticket);
        if ending::is_aborted(media_type.as_str()) {
            // The reader may have gone meanwhile.
            sender.send(StreamItem::Abort).await.ok();
        }
    });
    HttpResponse::abortable_stream(media_type.as_str(), body)
        .header(CLUSTER, cluster_id)
        .header(POSITION, position.to_string())
        .header(RESUMED, resumed.is_some().to_string())
        .into()
}

/// What the request says about resuming. Errors: a position that is none.
fn resume_from(request: &HttpRequest) -> Result<Option<ResumeFrom>, HttpResponse> {
    let Some(text) = request.headers.get(RESUME_FROM) else {
        return Ok(None);
    };
    match text.parse() {
        Ok(position) => Ok(Some(ResumeFrom {
            position,
            cluster_id: request.headers.get(CLUSTER).map(str::to_owned),
        })),
        Err(error) => Err(HttpResponse::text(400, format!("{RESUME_FROM}: {error}"))),
    }
}

async fn stream_start(context: &Context) -> Option<StreamStart> {
    actor::ask(context, |leadership| leadership.view().stream_start()).await
}

/// Resolves when the leadership has ended.
async fn over(mut leadership: watch::Receiver<()>) {
    while leadership.changed().await.is_ok() {}
}

/// SUBSCRIBED with the state behind `position`.
fn subscribed(
    media_type: MediaType,
    view: &View<'_>,
    position: EventPosition,
    heartbeat_interval: Duration,
) -> Vec<u8> {
    writer::whole(media_type, |to| {
        to.fields(&event_message::typed(Type::Subscribed, position));
        to.message(2, "subscribed", |to| {
            to.message(1, "get_state", |to| reads::stream_state(to, view));
            to.fields(&Subscribed {
                get_state: None,
                heartbeat_interval_seconds: Some(heartbeat_interval.as_secs_f64()),
            });
        });
    })
}

fn record(media_type: MediaType, event: &Event) -> Bytes {
    recordio::encode(&media_type.encode(event))
}

/// One stream.
struct Stream {
    log: Arc<EventLog>,
    appended: watch::Receiver<EventPosition>,
    media_type: MediaType,
    /// Behind the last event sent.
    position: EventPosition,
    sender: mpsc::Sender<StreamItem>,
    filter: Option<EventFilter>,
    heartbeat_interval: Duration,
}

/// Why a stream cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The reader is gone, or the master stops.
    Gone,
    /// The events the reader needs next are forgotten.
    TooSlow,
}

impl Stream {
    /// Sends `first` and what follows, until the reader is gone or too slow.
    async fn run(mut self, first: Bytes, metrics: &Metrics) {
        if let Err(End::TooSlow) = self.follow(first).await {
            tracing::info!(position = %self.position, "closed an event stream whose subscriber is too slow");
            metrics.slow_event_stream();
        }
    }

    async fn follow(&mut self, first: Bytes) -> Result<(), End> {
        self.send(first).await?;
        // The first one at once, as in Mesos.
        let mut heartbeats = tokio::time::interval(self.heartbeat_interval);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let had_events = self.send_events().await?;
            tokio::select! {
                biased;
                _ = heartbeats.tick() => {
                    let heartbeat = record(self.media_type, &event_message::heartbeat(self.position));
                    self.send(heartbeat).await?;
                }
                // There may be more. A reader from whom all of them are hidden has not waited for anything.
                () = tokio::task::coop::consume_budget(), if had_events => {}
                changed = self.appended.changed() => changed.map_err(|_| End::Gone)?,
            }
        }
    }

    /// Sends the next events; says whether there were any.
    async fn send_events(&mut self) -> Result<bool, End> {
        let read = self.log.read(self.position, PORTION).map_err(|_| End::TooSlow)?;
        for logged in &read.events {
            if let Some(record) = self.record_of(logged) {
                self.send(record).await?;
            }
            self.position = logged.position;
        }
        self.position = read.position;
        Ok(!read.events.is_empty())
    }

    /// What this reader gets of an event. Only what is the same for all readers is kept with the event.
    fn record_of(&mut self, logged: &LoggedEvent) -> Option<Bytes> {
        let message = || event_message::event(&logged.event, logged.position);
        if let Some(filter) = &mut self.filter {
            if !filter.passes(&logged.event) {
                return None;
            }
            if matches!(logged.event, master_core::Event::AgentAdded { .. }) {
                return Some(record(self.media_type, &filter.redact(message())));
            }
        }
        Some(logged.record(self.media_type, || record(self.media_type, &message())))
    }

    /// Waits for room, but not for a reader that has fallen too far behind.
    async fn send(&mut self, record: Bytes) -> Result<(), End> {
        loop {
            tokio::select! {
                biased;
                permit = self.sender.reserve() => {
                    permit.map_err(|_| End::Gone)?.send(StreamItem::Chunk(record));
                    return Ok(());
                }
                changed = self.appended.changed() => {
                    changed.map_err(|_| End::Gone)?;
                    if self.log.has_forgotten(self.position) {
                        return Err(End::TooSlow);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
