//! Tells the leader when this agent cannot start tasks, so that it is not offered.

use bytes::Bytes;

use super::Actor;
use crate::messages;
use crate::persistent::REMEDY;

const DISK_FULL: &str = "the disk of its work directory is full";
const NO_DESCRIPTORS: &str = "it has no file descriptors left";

#[derive(prost::Message)]
struct Condition {
    /// Why this agent cannot start tasks.
    #[prost(string, tag = "1")]
    reason: String,
    /// Any other fault of its host.
    #[prost(string, tag = "2")]
    warning: String,
    /// The first warning about its settings.
    #[prost(string, tag = "3")]
    setting: String,
    /// Why it cannot limit the memory of tasks.
    #[prost(string, tag = "4")]
    unlimited_memory: String,
    /// Why it cannot keep the tasks of frameworks apart.
    #[prost(string, tag = "5")]
    unisolated: String,
}

impl Actor {
    /// Empty if all is well. Every pong has it too.
    pub(super) fn condition(&self) -> Bytes {
        let reason = self.disk.is_full.then_some(DISK_FULL).or(self.outage.as_deref());
        let mut settings = self.book.warnings.clone();
        settings.extend(self.book.principals.warnings());
        let condition = Condition {
            reason: reason.unwrap_or_default().to_owned(),
            warning: Vec::from_iter(
                self.missing_volumes
                    .clone()
                    .into_iter()
                    .chain(seams::stalls::warnings()),
            )
            .join(", and "),
            unisolated: self.book.lack_of_isolation().unwrap_or_default().to_owned(),
            unlimited_memory: self.book.groups.unlimited_memory.clone().unwrap_or_default(),
            setting: match &settings[..] {
                [] => String::new(),
                [only] => only.clone(),
                [first, others @ ..] => format!("{first} ({} more in its log)", others.len()),
            },
        };
        prost::Message::encode_to_vec(&condition).into()
    }

    pub(super) fn send_condition(&self) {
        if let Some(leader) = self.leader.as_ref().filter(|_| self.is_registered) {
            self.send(&leader.pid, messages::CONDITION, self.condition());
        }
    }

    pub(super) fn check_volumes(&mut self) {
        if !std::mem::take(&mut self.doubts_volumes) && self.missing_volumes.is_none() {
            return;
        }
        let mut missing = self.book.volume_directories();
        missing.retain(|path| !self.host.has_volume(path));
        let warning = missing.first().map(|first| {
            let count = missing.len();
            format!(
                "persistent volumes are missing ({count}), so their tasks fail; {REMEDY}: {}",
                first.display()
            )
        });
        if warning != self.missing_volumes {
            warning.iter().for_each(|it| tracing::error!("{it}"));
            self.missing_volumes = warning;
            self.send_condition();
        }
    }

    pub(super) fn check_outage(&mut self) {
        let outage = match self.seams.network.lacks_descriptors() {
            true => Some(NO_DESCRIPTORS.to_owned()),
            false => self.host.runtime_outage(),
        };
        if outage == self.outage {
            return;
        }
        match &outage {
            Some(reason) => tracing::error!(reason, "asking the leader not to offer this agent"),
            None => tracing::info!(outage = self.outage, "the outage is over"),
        }
        self.outage = outage;
        self.send_condition();
    }
}
