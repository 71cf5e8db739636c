//! The tie between an agent's id and its machine, kept in `meta/identity`.
//!
//! The agent can tell that its work directory is on another machine, but not whether the first one still exists. It gives
//! the leader its evidence, and the leader decides. `start.rs` has the decisions that need no leader.

mod start;

use std::net::SocketAddrV4;
use std::path::PathBuf;

use master_common::claim;
use proto::v1::AgentInfo;

use crate::config::AgentConfig;
use crate::host::{Host, write_with_reserve};
use crate::resources;
use crate::store::record::{self, Fingerprint, IdentityRecord, Origin};
use crate::store::{Layout, Recovered, StoreError};
pub(crate) use start::Start;

/// Most starts without a registration whose resource versions are kept.
const VERSIONS_MAX: usize = 64;

/// This machine, compared with the one on which the agent last registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Machine {
    Same,
    Unknown,
    Other,
}

#[derive(Debug)]
pub(crate) struct Identity {
    path: PathBuf,
    record: IdentityRecord,
    present: Origin,
    /// Whether the host has another name than the one that was set or looked up at the last registration.
    is_renamed: bool,
    /// Whether the file says that this process has registered.
    is_confirmed: bool,
}

/// `None` unless both are known.
fn differs(former: &str, present: &str) -> Option<bool> {
    (!former.is_empty() && !present.is_empty()).then(|| former != present)
}

impl Identity {
    pub(crate) fn new(
        config: &AgentConfig,
        recovered: &Recovered,
        fingerprint: Fingerprint,
        address: SocketAddrV4,
        rebooted: bool,
    ) -> Identity {
        let mut record = recovered.identity.clone();
        record.has_rebooted |= rebooted;
        let mut detected = resources::detected_names(&config.resources, &config.default_role);
        detected.extend(record.origin.iter().flat_map(|origin| origin.detected.clone()));
        Identity {
            path: Layout::new(config.work_dir.clone()).identity(),
            record,
            present: Origin {
                fingerprint,
                address: address.to_string(),
                detected: detected.into_iter().collect(),
            },
            is_renamed: false,
            is_confirmed: false,
        }
    }

    fn has_changed(&self, part: fn(&Origin) -> &str) -> Option<bool> {
        differs(part(self.record.origin.as_ref()?), part(&self.present))
    }

    fn has_new_address(&self) -> Option<bool> {
        self.has_changed(|it| &it.address)
    }

    /// Whether the work directory was copied file by file.
    pub(crate) fn is_copy(&self) -> bool {
        self.has_changed(|it| &it.fingerprint.directory) == Some(true)
    }

    fn machine(&self) -> Machine {
        // Nothing else of a container outlasts its restart.
        if !self.record.has_rebooted {
            return Machine::Same;
        }
        let hardware = self.has_changed(|it| &it.fingerprint.hardware);
        match (hardware, self.has_changed(|it| &it.fingerprint.installation)) {
            (Some(true), _) | (None, Some(true)) => Machine::Other,
            (Some(false), Some(false)) => Machine::Same,
            _ if self.has_new_address() == Some(false) => Machine::Same,
            // One equal id proves nothing: images often include /etc/machine-id, and some boards share a UUID.
            _ => Machine::Unknown,
        }
    }

    /// Whether the agent has last registered from this very machine and directory.
    pub(crate) fn is_original(&self) -> bool {
        self.machine() == Machine::Same && !self.is_copy()
    }

    /// Whether there are signs that this is a clone or a replacement.
    pub(crate) fn is_foreign(&self) -> bool {
        let is_other = self.machine() == Machine::Other || self.is_copy() || self.is_renamed;
        is_other && self.has_new_address() != Some(false)
    }

    pub(crate) fn claim(&self) -> claim::Fields {
        claim::Fields::new(self.is_original(), self.record.versions.clone())
    }

    /// Stores the resource version of this process. Must precede its first registration, and the new boot id.
    pub(crate) fn record_start(&mut self, host: &dyn Host, version: &[u8], info: &AgentInfo) -> Result<(), StoreError> {
        match self.record.versions.len() {
            1..VERSIONS_MAX => self.record.versions.push(version.to_vec()),
            _ => self.record.versions.clear(),
        }
        self.note_disks(info);
        let content = record::encode(&self.record);
        if !self.is_original() {
            return write_with_reserve(host, &self.path, &content);
        }
        match host.files().write(&self.path, &content) {
            // The agent must start in order to make room. No record is better than one that lacks this process.
            Err(error) if crate::disk::is_full(&error) => host.files().remove(&self.path),
            written => written,
        }
        .map_err(StoreError::io("write", &self.path))
    }

    fn note_disks(&mut self, info: &AgentInfo) {
        let disks = &mut self.record.disks;
        disks.extend(
            info.resources
                .iter()
                .filter_map(resources::disk_root)
                .map(str::to_owned),
        );
        disks.sort();
        disks.dedup();
    }

    /// A master has accepted this process, so the id now belongs to this machine. Repeat it until it succeeds.
    pub(crate) fn confirm(&mut self, host: &dyn Host, version: &[u8]) -> std::io::Result<()> {
        if !self.is_confirmed {
            self.record.origin = Some(self.present.clone());
            self.record.versions = vec![version.to_vec()];
            (self.record.has_rebooted, self.is_renamed) = (false, false);
            host.files().write(&self.path, &record::encode(&self.record))?;
            self.is_confirmed = true;
        }
        Ok(())
    }
}
