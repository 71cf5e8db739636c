//! Live updates as server-sent events: `page` carries the new content, `leader` who leads and that the stream is alive.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::HttpResponse;
use pages::{html, path};
use seams::PeekAndUpdate;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use super::query::Query;
use super::{Web, refusal, respond};
use crate::actor::reply::Answer;

/// Between two updates of one page, at least.
const INTERVAL: Duration = Duration::from_secs(1);
/// The script gives a stream up that is silent for more than twice as long.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// After an update all pages rest so many times as long as it took: together they get a twentieth of one processor.
const REST_FACTOR: u32 = 19;
/// An update that has built an index, or was not given the processor, must not freeze all pages.
const REST_MAX: Duration = Duration::from_secs(1);

/// When the next update of any page may begin. More open pages mean rarer updates, not more work.
#[derive(Debug, Default)]
pub(super) struct Pace(Mutex<Option<Instant>>);

impl Pace {
    async fn in_turn<T>(&self, update: impl Future<Output = T>) -> T {
        let mut next = self.0.lock().await;
        if let Some(next) = *next {
            sleep_until(next).await;
        }
        let began = Instant::now();
        let outcome = update.await;
        *next = Some(Instant::now() + (began.elapsed() * REST_FACTOR).min(REST_MAX));
        outcome
    }
}

/// All but the pages that wait for an agent or look at every agent, and the preview, which must not change under its reader.
pub(super) fn is_live(page: &str) -> bool {
    !matches!(
        page,
        path::FILES | path::FILE | path::DOWNLOAD | path::ACTION | path::WHY_NOT
    )
}

pub(super) fn start(web: &Arc<Web>, query: Query) -> Result<HttpResponse, Answer> {
    if !is_live(&query.path) {
        return Err(refusal(406, "This page has no live updates."));
    }
    let (permit, web) = (web.admit_stream()?, web.clone());
    let (events, stream) = mpsc::channel(1);
    seams::spawn(async move {
        tokio::select! {
            () = events.closed() => {}
            () = send_leader(&web, &events) => {}
            () = send_pages(&web, query, &events) => {}
        }
        drop(permit);
    });
    Ok(HttpResponse::stream("text/event-stream", stream).header("X-Accel-Buffering", "no"))
}

async fn send_leader(web: &Web, events: &mpsc::Sender<Bytes>) {
    let mut leader = web.context.last_leader.subscribe();
    loop {
        let node_id = leader
            .peek_and_update()
            .as_ref()
            .map(|leader| leader.node_id.to_string());
        let event = format!("event: leader\ndata: {}\n\n", node_id.unwrap_or_default());
        if events.send(event.into()).await.is_err() {
            return;
        }
        // Either is a reason to say it again.
        drop(tokio::time::timeout(HEARTBEAT, leader.changed()).await);
    }
}

/// Ends when this master cannot confirm its lead: the script then asks again, and reaches the next leader.
async fn send_pages(web: &Arc<Web>, mut query: Query, events: &mpsc::Sender<Bytes>) {
    let mut sent = Bytes::new();
    loop {
        sleep(INTERVAL).await;
        if web.prepare(&mut query).await.is_err() {
            return;
        }
        let Some(event) = web.pace.in_turn(page_event(web, &query)).await else {
            return;
        };
        if event != sent && events.send(event.clone()).await.is_err() {
            return;
        }
        sent = event;
    }
}

async fn page_event(web: &Arc<Web>, query: &Query) -> Option<Bytes> {
    let view = web.view(query).await;
    let visit = web.visit(&query.path, &query.parameters);
    let content = match view {
        Ok(view) => html::fragment(&*view, &visit),
        Err(Answer::Response(refused)) => html::fragment(&respond::failure(&refused), &visit),
        Err(Answer::AskLeader) => return None,
    };
    // As a JSON string it is one line, whatever it holds.
    Some(format!("event: page\ndata: {}\n\n", serde_json::Value::String(content)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hundred_pages_get_a_twentieth_of_the_time() {
        let (pace, began) = (Pace::default(), Instant::now());
        let update = || async { sleep(Duration::from_millis(5)).await };
        futures_util::future::join_all((0..100).map(|_| pace.in_turn(update()))).await;
        assert_eq!(began.elapsed(), Duration::from_millis(99 * 100 + 5));
    }
}
