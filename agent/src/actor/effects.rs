//! Carries out what the book decided, after it is on disk.

use client::Encoding;
use libprocess::Upid;
use proto::v1::executor::{Event, event};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Actor, Answer, ExecutorStream, OpenStream};
use crate::AgentError;
use crate::book::Effect;
use crate::spec::ProcessStatus;
use crate::store::Changes;

/// Events that may wait for a subscribed executor; one that is further behind is cut off and subscribes again.
const STREAM_EVENTS_MAX: usize = 1_024;

/// Rounds of effects that cause changes that cause effects; a start that fails takes two.
const ROUNDS_MAX: usize = 64;

impl Actor {
    /// Makes every change durable, then acts on it and answers. Can be repeated after an error.
    pub(super) fn settle(&mut self) -> Result<(), AgentError> {
        for _ in 0..ROUNDS_MAX {
            self.persist(Changes::make_way)?;
            let effects = self.book.take_effects();
            // They get ready during the syncs.
            for effect in &effects {
                if let Effect::Start(order) = effect {
                    self.host.prepare(order);
                }
            }
            self.unsettled.extend(effects);
            if !self.book.changes().is_empty() {
                self.persist(Changes::commit)?;
            }
            let effects = std::mem::take(&mut self.unsettled);
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                self.carry_out(effect);
            }
        }
        for answer in std::mem::take(&mut self.answers) {
            let Answer::Call(reply, result) = answer;
            if reply.send(result).is_err() {
                tracing::debug!("an executor disconnected before the response to its call");
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::ToMaster { name, body } => match &self.leader {
                Some(leader) => self.send(&leader.pid, name, body),
                None => tracing::debug!(name, "dropped a message: no leading master"),
            },
            Effect::ToActor { to, name, body } => match Upid::parse(&to) {
                Some(to) => self.links.send(crate::ACTOR_ID, &to, name, body),
                None => tracing::warn!(to, name, "invalid actor address"),
            },
            Effect::Start(order) => {
                let process = order.spec.container_id.clone();
                match self.host.start(*order) {
                    Ok(()) => {
                        self.started.insert(process, Instant::now());
                    }
                    Err(text) => {
                        tracing::error!(process, "{text}");
                        self.doubts_volumes = true;
                        self.book.process_changed(&process, &ProcessStatus::failed(text));
                    }
                }
            }
            Effect::Resize(limits) => self.host.resize(&limits),
            Effect::LinkVolumes(links) => {
                if let Err(text) = self.host.link_volumes(&links) {
                    tracing::error!("{text}");
                    self.doubts_volumes = true;
                    self.book.linking_failed(&links, &text);
                }
            }
            Effect::Kill { directory, grace_ms } => self.host.kill(&directory, grace_ms),
            Effect::ToExecutor { container_id, event } => self.send_event(&container_id, &event),
            Effect::CloseExecutor { container_id } => {
                self.streams.remove(&container_id);
                self.close_driver(&container_id);
            }
            Effect::CreateVolume { path } => match self.host.create_volume(&path) {
                Ok(()) => self.book.volume_created(&path),
                Err(error) => {
                    // Tried again at the next launch.
                    let error: &dyn std::error::Error = &error;
                    tracing::error!(error, path = %path.display(), "cannot create a volume");
                    self.doubts_volumes = true;
                }
            },
            Effect::RemoveVolume { path, aside } => match self.host.remove_volume(&path, aside) {
                Ok(()) => self.book.volume_removed(&path),
                Err(error) => tracing::error!(%error, path = %path.display(), "cannot remove a volume"),
            },
            Effect::RemoveSandbox { path } => {
                let removals = self.book.begin_sandbox_removal();
                let count = Box::new(move |is_removed| removals.end(is_removed));
                self.host.remove_sandboxes(vec![path], count);
            }
        }
    }

    /// Opens the stream of a run; a former stream of it ends.
    pub(super) fn open_stream(&mut self, container: String, encoding: Encoding) -> OpenStream {
        self.close_driver(&container);
        let (sender, records) = mpsc::channel(STREAM_EVENTS_MAX);
        self.stream_number += 1;
        let number = self.stream_number;
        let stream = ExecutorStream {
            number,
            encoding,
            records: sender,
        };
        self.streams.insert(container.clone(), stream);
        OpenStream {
            container,
            number,
            records,
        }
    }

    fn send_event(&mut self, container: &str, event: &Event) {
        if self.drivers.send(container, event) {
            return;
        }
        let Some(stream) = self.streams.get(container) else {
            tracing::debug!(
                container_id = container,
                "an executor is not subscribed; dropped an event"
            );
            return;
        };
        let record = match stream.encoding {
            Encoding::Json => proto::json::to_vec(event),
            Encoding::Protobuf => prost::Message::encode_to_vec(event),
        };
        if stream.records.try_send(proto::recordio::encode(&record)).is_err() {
            tracing::warn!(
                container_id = container,
                "closed the stream of an executor that stopped reading"
            );
            self.streams.remove(container);
            self.book.executor_disconnected(container);
        }
    }

    pub(super) fn heartbeat_executors(&mut self) {
        let event = Event {
            r#type: Some(event::Type::Heartbeat as i32),
            ..Default::default()
        };
        let containers: Vec<String> = self.streams.keys().cloned().collect();
        for container in containers {
            self.send_event(&container, &event);
        }
    }
}
