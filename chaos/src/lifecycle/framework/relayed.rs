//! A v1 scheduler that knows one master, a relay, and ends with its stream. It never learns of a failover.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use client::{CallOutcome, Notice};
use credentials::{Credential, ExposeSecret, basic_authorization};
use libprocess::{HttpClient, Request};
use prost::Message;
use proto::recordio::Decoder;
use proto::v1::scheduler::{Call, Event, call};
use proto::v1::{FrameworkId, FrameworkInfo};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls;
use crate::lifecycle::Context;

const PROTOBUF: &str = "application/x-protobuf";
const QUEUE: usize = 1024;
const BYTES_MAX: usize = 16 << 20;
/// Longer than a relay holds a call, or a master pauses between heartbeats.
const SILENCE: Duration = Duration::from_secs(35);

/// The framework and stream ids.
type Session = Arc<OnceLock<(FrameworkId, String)>>;

/// Dropping it ends the scheduler as a crash would.
pub(super) struct RelayedScheduler {
    client: HttpClient,
    credential: Option<Credential>,
    relay: String,
    session: Session,
    pub(super) notices: mpsc::Receiver<Notice>,
    _task: JoinSet<()>,
}

fn request(call: &Call, credential: Option<&Credential>) -> Request {
    let request = Request::post("/api/v1/scheduler", PROTOBUF, call.encode_to_vec()).header("Accept", PROTOBUF);
    match credential.map(basic_authorization) {
        Some(value) => request.header("Authorization", value.expose_secret()),
        None => request,
    }
}

impl RelayedScheduler {
    pub(super) fn start(context: &Context, framework_info: FrameworkInfo, relay: String) -> RelayedScheduler {
        let subscribe = Call {
            framework_id: framework_info.id.clone(),
            subscribe: Some(call::Subscribe {
                framework_info,
                ..Default::default()
            }),
            ..calls::of(call::Type::Subscribe)
        };
        let credential = context.masters.credential().cloned();
        let subscribe = request(&subscribe, credential.as_ref());
        let (client, session) = (HttpClient::new(context.seams.clone()), Session::default());
        let (sender, notices) = mpsc::channel(QUEUE);
        let reader = (client.clone(), relay.clone(), session.clone());
        let read = async move {
            let (client, relay, session) = reader;
            if let Err(error) = read(&client, &relay, subscribe, &session, &sender).await {
                let reason = format!("{error:#}");
                drop(sender.send(Notice::Ended { reason }).await);
            }
        };
        RelayedScheduler {
            client,
            credential,
            relay,
            session,
            notices,
            _task: JoinSet::from_iter([read]),
        }
    }

    pub(super) async fn call(&self, mut call: Call) -> CallOutcome {
        let Some((framework_id, stream_id)) = self.session.get().filter(|_| !self.notices.is_closed()) else {
            return calls::not_subscribed();
        };
        call.framework_id = Some(framework_id.clone());
        let request = request(&call, self.credential.as_ref()).header("Mesos-Stream-Id", stream_id);
        let response = async {
            let response = self.client.request(&self.relay, request).await?;
            let text = response.body.collect(BYTES_MAX).await?;
            anyhow::Ok((response.status, String::from_utf8_lossy(&text).into_owned()))
        };
        match timeout(SILENCE, response).await {
            Ok(Ok((200 | 202, _))) => CallOutcome::Accepted,
            // The stream has ended, and its reader has yet to notice.
            Ok(Ok((400, reason))) if reason.contains("stream ID") => CallOutcome::NotSent { reason },
            Ok(Ok((status @ 400..500, text))) => CallOutcome::Refused { status, text },
            other => CallOutcome::Unknown {
                reason: format!("{other:?}"),
            },
        }
    }
}

async fn read(
    client: &HttpClient,
    relay: &str,
    subscribe: Request,
    session: &Session,
    notices: &mpsc::Sender<Notice>,
) -> Result<()> {
    let mut response = timeout(SILENCE, client.request(relay, subscribe)).await??;
    ensure!(response.status == 200, "SUBSCRIBE returned {}", response.status);
    let stream_id = response.headers.get("mesos-stream-id").unwrap_or_default();
    response.body.set_idle_timeout(SILENCE);
    let mut records = Decoder::new(BYTES_MAX);
    loop {
        records.push(&response.body.chunk().await?.context("the stream ended")?);
        while let Some(record) = records.next()? {
            let mut event = Event::decode(record)?;
            if let Some(error) = event.error {
                bail!(error.message);
            }
            let notice = match event.subscribed.take() {
                Some(subscribed) => {
                    let is_first = session
                        .set((subscribed.framework_id.clone(), stream_id.to_owned()))
                        .is_ok();
                    ensure!(is_first, "the relay sent SUBSCRIBED twice");
                    Notice::Subscribed {
                        framework_id: subscribed.framework_id,
                        master: relay.to_owned(),
                        master_info: None,
                        again: false,
                    }
                }
                None => Notice::Event(Box::new(event)),
            };
            notices.send(notice).await?;
        }
    }
}
