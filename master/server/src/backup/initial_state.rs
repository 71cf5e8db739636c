//! What a new cluster begins with: a snapshot of a former one (`snapshot`), or quotas, weights, agents and planned maintenance that
//! `mesoraft import` has read from another master.
//!
//! The file of an import is JSON: one `Response` of the v1 operator API that holds the answers to GET_MASTER, GET_QUOTA, GET_WEIGHTS, GET_AGENTS,
//! GET_MAINTENANCE_SCHEDULE and GET_MAINTENANCE_STATUS at once, as masters give them. It can be read, compared and changed by people;
//! whatever else it holds is for them only.
//!
//! It becomes replicated state by commands of the log, so that every replica has it, whoever joins later included. The
//! members of a new cluster compare the hashes of theirs before they found it.

mod snapshot;

use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

use master_core::command::{
    DeactivateAgent, ImportState, RestoreState, StartMaintenance, UpdateMaintenanceSchedule, UpdateSettings,
};
use master_core::ids::AgentId;
use master_core::machine::{Command, CommandKind, Outcome};
use master_core::registry::LocalDomain;
use master_core::resources::Resources;
use master_core::version::CLUSTER_SETTINGS;
use master_core::{Encoded, Position, Registry, Timestamp, decide, validate};
use proto::internal::RegisterSlaveMessage;
use proto::v1::master::Response;
use proto::v1::master::response::get_agents::Agent;
use proto::v1::quota::{QuotaRequest, QuotaStatus};
use proto::v1::{AgentInfo, Resource};
use thiserror::Error;
use tokio::sync::mpsc;

use self::snapshot::Snapshot;
use super::snapshot_file::{SnapshotFileError, is_snapshot};
use crate::SecretsKeys;

/// As many bytes as tell a snapshot from other files.
const BEGINNING_BYTES: u64 = 8;
/// Bytes of one command at about which the next one begins: one log entry.
const PART_BYTES: usize = 1 << 20;

/// Why a file cannot be what a cluster begins with.
#[derive(Debug, Error)]
pub enum InitialStateError {
    /// It cannot be read.
    #[error("cannot read the initial state {path}")]
    Read {
        /// The file.
        path: String,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// It does not hold what it should.
    #[error("the initial state {path} is not usable: {why}")]
    Unusable {
        /// The file.
        path: String,
        /// What is wrong with it, with the object and its value.
        why: String,
    },
}

/// The checked content of the file.
pub struct InitialState(Content);

enum Content {
    Imported(Imported),
    Snapshot(Snapshot),
}

/// What was imported, as commands.
struct Imported {
    parts: Vec<CommandKind>,
    agents: usize,
    /// Of the former masters.
    domain: Option<LocalDomain>,
    /// What the parts make. Its hash is the same for the same content, however it is written.
    registry: Box<Registry>,
}

impl InitialState {
    /// Reads the file. One of `keys` has to open an encrypted snapshot.
    ///
    /// Errors: it cannot be read, or something in it makes no sense; nothing of it is used then.
    pub fn read(path: &Path, keys: &SecretsKeys) -> Result<Self, InitialStateError> {
        Self::read_in_parts(path, keys, PART_BYTES)
    }

    /// The same, but a snapshot enters the log in parts of about this size. For simulations, whose states are small.
    pub fn read_in_parts(path: &Path, keys: &SecretsKeys, part_bytes: usize) -> Result<Self, InitialStateError> {
        let name = || path.display().to_string();
        let unreadable = |source| InitialStateError::Read { path: name(), source };
        let unusable = |why| InitialStateError::Unusable { path: name(), why };
        let mut file = File::open(path).map_err(unreadable)?;
        let mut beginning = Vec::new();
        let read = file.by_ref().take(BEGINNING_BYTES).read_to_end(&mut beginning);
        read.map_err(unreadable)?;
        if is_snapshot(&beginning) {
            return match Snapshot::read(file, keys, part_bytes) {
                Ok(snapshot) => Ok(InitialState(Content::Snapshot(snapshot))),
                Err(SnapshotFileError::Read(source)) => Err(unreadable(source)),
                Err(error) => Err(unusable(error.to_string())),
            };
        }
        let text = user_text::read(path, user_text::Kind::InitialState).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => unusable(error.to_string()),
            _ => unreadable(error),
        })?;
        let state = proto::json::from_slice(text.as_bytes(), "Response")
            .map_err(|error| error.to_string())
            .and_then(|response| Self::of(&response));
        state.map_err(unusable)
    }

    /// Takes what such a file says.
    ///
    /// Errors: what of it makes no sense.
    pub fn of(state: &Response) -> Result<Self, String> {
        let any_role = validate::Config::default();
        let quotas = match &state.get_quota {
            Some(answer) => quotas(&answer.status, &any_role)?,
            None => Vec::new(),
        };
        let weights = state
            .get_weights
            .as_ref()
            .map_or(&[][..], |answer| &answer.weight_infos);
        let mut part = ImportState {
            quotas,
            weights: validate::update_weights(weights, &any_role)?.weights,
            agents: Vec::new(),
        };
        let (mut parts, mut bytes) = (Vec::new(), 0);
        let agents = state.get_agents.as_ref().map_or(&[][..], |answer| &answer.agents);
        for agent in agents {
            let (id, facts) = agent_facts(agent)?;
            bytes += facts.info.as_bytes().len() + facts.checkpointed_resources.as_bytes().len();
            part.agents.push((id, facts));
            if bytes >= PART_BYTES {
                let next = ImportState {
                    quotas: Vec::new(),
                    weights: Vec::new(),
                    agents: Vec::new(),
                };
                parts.push(std::mem::replace(&mut part, next).into());
                bytes = 0;
            }
        }
        parts.push(part.into());
        // What the log will refuse is found out now, by somebody who can do something about it.
        let mut registry = Registry::default();
        let mut take = |part: &CommandKind| {
            let command = Command::new(Timestamp::default(), part.clone());
            match registry.apply_command(Position::default(), &command).outcome {
                Outcome::Rejected(why) => Err(why.to_string()),
                _ => Ok(registry.agent_count()),
            }
        };
        let mut count = 0;
        for part in &parts {
            count = take(part)?;
        }
        if count != agents.len() {
            return Err("an agent is listed twice".to_owned());
        }
        for part in deactivated(agents).chain(maintenance(state)) {
            take(&part)?;
            parts.push(part);
        }
        let domain = master_domain(state);
        if domain.is_some() {
            let mut settings = registry.settings();
            settings.local_domain.clone_from(&domain);
            let command = Command::new(Timestamp::default(), UpdateSettings { settings });
            registry.apply_command(Position::default(), &command);
        }
        Ok(InitialState(Content::Imported(Imported {
            parts,
            domain,
            agents: agents.len(),
            registry: Box::new(registry),
        })))
    }

    /// Whether the former cluster's version was held; `None` unless this is a snapshot.
    pub(crate) fn holds_version(&self) -> Option<bool> {
        match &self.0 {
            Content::Imported(_) => None,
            Content::Snapshot(snapshot) => Some(snapshot.holds_version),
        }
    }

    /// The version that a cluster must have to begin with this.
    pub(crate) fn needed_version(&self) -> u32 {
        match &self.0 {
            Content::Imported(imported) => {
                let features = imported.parts.iter().filter_map(CommandKind::feature);
                let features = features.chain(imported.domain.as_ref().map(|_| CLUSTER_SETTINGS));
                features.map(|feature| feature.since).max().unwrap_or(0)
            }
            Content::Snapshot(snapshot) => snapshot.needed_version(),
        }
    }

    /// The region that was local in the imported cluster.
    pub(crate) fn local_domain(&self) -> Option<&LocalDomain> {
        match &self.0 {
            Content::Imported(imported) => imported.domain.as_ref(),
            Content::Snapshot(_) => None,
        }
    }

    /// The commands, in order.
    pub(crate) fn parts(&self, blocking: seams::Blocking) -> Parts {
        match &self.0 {
            Content::Imported(imported) => Parts::Imported(imported.parts.clone().into_iter()),
            Content::Snapshot(snapshot) => Parts::Snapshot(snapshot.parts(blocking)),
        }
    }

    /// Whether its commands leave nothing of what an interrupted attempt has put into `registry`.
    pub(crate) fn replaces(&self, registry: &Registry) -> bool {
        match &self.0 {
            Content::Imported(imported) => registry.is_replaced_by(&imported.registry),
            // Its first part discards everything.
            Content::Snapshot(_) => true,
        }
    }

    /// Whether it was taken over as a whole.
    pub(crate) fn is_in(&self, registry: &Registry) -> bool {
        match &self.0 {
            Content::Imported(_) => true,
            Content::Snapshot(_) => registry.is_restored(),
        }
    }
}

/// Commands that are read as they are needed.
pub(crate) enum Parts {
    Imported(std::vec::IntoIter<CommandKind>),
    Snapshot(mpsc::Receiver<Result<RestoreState, SnapshotFileError>>),
}

impl Parts {
    /// The next command; `None` behind the last.
    ///
    /// Errors: the file is no longer what it was.
    pub(crate) async fn next(&mut self) -> Result<Option<CommandKind>, SnapshotFileError> {
        match self {
            Parts::Imported(parts) => Ok(parts.next()),
            Parts::Snapshot(parts) => Ok(parts.recv().await.transpose()?.map(CommandKind::from)),
        }
    }
}

/// Tells one from another: `the state 1f… of 3 agents`.
impl fmt::Display for InitialState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Content::Imported(Imported { registry, agents, .. }) => {
                let hash = registry.state_hash();
                write!(formatter, "the state {hash:032x} of {agents} agents")
            }
            Content::Snapshot(snapshot) => snapshot.fmt(formatter),
        }
    }
}

impl fmt::Debug for InitialState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

fn master_domain(state: &Response) -> Option<LocalDomain> {
    let master = state.get_master.as_ref()?.master_info.as_ref()?;
    let (region, zone) = master.domain.as_ref()?.location()?;
    Some(LocalDomain::new(region, zone, true))
}

/// Masters before 1.9 know guarantees only, which were limits, too.
#[allow(deprecated)]
fn quotas(status: &QuotaStatus, any_role: &validate::Config) -> Result<Vec<master_core::registry::Quota>, String> {
    if !status.configs.is_empty() {
        return Ok(validate::update_quota(&status.configs, true, any_role)?.quotas);
    }
    let quota = |info: &proto::v1::quota::QuotaInfo| {
        let request = QuotaRequest {
            role: info.role.clone(),
            guarantee: info.guarantee.clone(),
            ..QuotaRequest::default()
        };
        validate::set_quota(&request, any_role).map(|set| set.quota)
    };
    status.infos.iter().map(quota).collect()
}

/// Agents that operators have taken out of use stay so; one that was being drained is to be drained again.
fn deactivated(agents: &[Agent]) -> impl Iterator<Item = CommandKind> {
    let deactivated = agents.iter().filter(|agent| agent.deactivated());
    let ids = deactivated.filter_map(|agent| agent.agent_info.id.as_ref());
    ids.map(|id| DeactivateAgent { agent_id: id.into() }.into())
}

/// The schedule, then what of it is down. A leader that begins anew may propose both again: the first changes nothing then, and the second
/// is refused for machines that are down already.
fn maintenance(state: &Response) -> Vec<CommandKind> {
    let mut parts = Vec::new();
    let planned = state.get_maintenance_schedule.as_ref().map(|answer| &answer.schedule);
    if let Some(schedule) = planned.filter(|schedule| !schedule.windows.is_empty()) {
        let schedule = Encoded::new(schedule);
        parts.push(UpdateMaintenanceSchedule { schedule }.into());
    }
    let status = state.get_maintenance_status.as_ref().map(|answer| &answer.status);
    if let Some(status) = status.filter(|status| !status.down_machines.is_empty()) {
        let machines = status.down_machines.iter().map(Encoded::new).collect();
        parts.push(StartMaintenance { machines }.into());
    }
    parts
}

/// An agent as it would register, under the id it has.
fn agent_facts(agent: &Agent) -> Result<(AgentId, master_core::command::AgentFacts), String> {
    let info = &agent.agent_info;
    let id = info.id.as_ref().map(AgentId::from);
    let id = id.ok_or_else(|| format!("the agent on '{}' has no id", info.hostname))?;
    let pid = agent.pid.as_deref().ok_or_else(|| format!("agent {id} has no pid"))?;
    let checkpointed = checkpointed(&agent.total_resources).map_err(|why| format!("agent {id}: {why}"))?;
    let message = RegisterSlaveMessage {
        slave: AgentInfo {
            id: None,
            ..info.clone()
        },
        version: Some(agent.version.clone()),
        agent_capabilities: agent.capabilities.clone(),
        checkpointed_resources: checkpointed,
        ..RegisterSlaveMessage::default()
    };
    Ok((id, decide::facts_of_registration(&message, pid)))
}

/// The dynamic reservations and volumes among everything an agent has. Those of resource providers are not its own.
fn checkpointed(total: &[Resource]) -> Result<Vec<Resource>, String> {
    let total = Resources::from_proto(total).map_err(|error| error.to_string())?;
    let own = total.filter(|entry| {
        let kind = entry.kind();
        kind.provider().is_none() && (kind.is_dynamically_reserved() || kind.is_persistent_volume())
    });
    Ok(own.to_proto())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As an unmodified master answers, with a reservation.
    const STATE: &str = r#"{
      "get_quota": {"status": {"configs": [{"role": "web", "limits": {"cpus": {"value": 3.0}}}]}},
      "get_weights": {"weight_infos": [{"role": "web", "weight": 2.0}]},
      "get_agents": {"agents": [{
        "agent_info": {"hostname": "host1", "port": 5051, "id": {"value": "old-S0"}, "checkpoint": true, "resources": [
          {"name": "cpus", "type": "SCALAR", "scalar": {"value": 4.0}},
          {"name": "disk", "type": "SCALAR", "scalar": {"value": 1000.0}}]},
        "active": true, "version": "1.11.0", "pid": "slave(1)@10.0.0.1:5051",
        "capabilities": [{"type": "MULTI_ROLE"}],
        "total_resources": [
          {"name": "cpus", "type": "SCALAR", "scalar": {"value": 4.0}, "role": "*"},
          {"name": "disk", "type": "SCALAR", "scalar": {"value": 900.0}, "role": "*"},
          {"name": "disk", "type": "SCALAR", "scalar": {"value": 100.0}, "role": "web",
           "reservation": {"principal": "ops"},
           "reservations": [{"type": "DYNAMIC", "role": "web", "principal": "ops"}]}]}]}}"#;

    fn state(text: &str) -> Result<InitialState, String> {
        InitialState::of(&proto::json::from_slice(text.as_bytes(), "Response").unwrap())
    }

    fn parts(state: &InitialState) -> &[CommandKind] {
        match &state.0 {
            Content::Imported(imported) => &imported.parts,
            Content::Snapshot(snapshot) => panic!("{snapshot}"),
        }
    }

    #[test]
    fn agents_keep_their_ids_and_reservations() {
        let state = state(STATE).unwrap();
        let [CommandKind::ImportState(part)] = parts(&state) else {
            panic!("{state}")
        };
        assert_eq!((part.quotas.len(), part.weights.len()), (1, 1));
        let (id, facts) = &part.agents[0];
        assert_eq!(id.as_str(), "old-S0");
        let reserved = facts.checkpointed_resources.decode().unwrap().resources;
        assert_eq!(reserved.len(), 1);
        assert_eq!(reserved[0].reservations[0].role(), "web");
    }

    #[test]
    fn agents_out_of_use_stay_so() {
        let text = STATE.replace("\"active\": true", "\"active\": false, \"deactivated\": true");
        let state = state(&text).unwrap();
        let [_, CommandKind::DeactivateAgent(deactivate)] = parts(&state) else {
            panic!("{:?}", parts(&state))
        };
        assert_eq!(deactivate.agent_id.as_str(), "old-S0");
    }

    #[test]
    fn planned_maintenance_is_taken_over_with_what_is_down() {
        const MAINTENANCE: &str = r#"{
          "get_maintenance_schedule": {"schedule": {"windows": [{
            "machine_ids": [{"hostname": "host1"}, {"hostname": "host2", "ip": "10.0.0.2"}],
            "unavailability": {"start": {"nanoseconds": 1700000000000000000}}}]}},
          "get_maintenance_status": {"status": {"down_machines": [{"hostname": "host1"}]}}}"#;
        let planned = state(MAINTENANCE).unwrap();
        let [
            _,
            CommandKind::UpdateMaintenanceSchedule(_),
            CommandKind::StartMaintenance(down),
        ] = parts(&planned)
        else {
            panic!("{:?}", parts(&planned))
        };
        assert_eq!(down.machines.len(), 1);
        assert_ne!(planned.to_string(), state("{}").unwrap().to_string());
        let unplanned = MAINTENANCE.replace(
            "\"down_machines\": [{\"hostname\": \"host1",
            "\"down_machines\": [{\"hostname\": \"host3",
        );
        let error = state(&unplanned).unwrap_err();
        assert!(error.contains("is not part of a maintenance schedule"), "{error}");
    }

    #[test]
    fn the_same_content_has_the_same_name_however_it_is_written() {
        let (one, other) = (state(STATE).unwrap(), state(&STATE.replace("\n", " ")).unwrap());
        assert_eq!(one.to_string(), other.to_string());
        let changed = state(&STATE.replace("3.0", "4.0")).unwrap();
        assert_ne!(one.to_string(), changed.to_string());
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        for (text, changed, expected) in [
            (
                "\"id\": {\"value\": \"old-S0\"}, ",
                "",
                "the agent on 'host1' has no id",
            ),
            (", \"pid\": \"slave(1)@10.0.0.1:5051\"", "", "agent old-S0 has no pid"),
            (
                "\"role\": \"web\", \"weight\": 2.0",
                "\"role\": \"web\", \"weight\": -1.0",
                "Invalid weight '-1'",
            ),
            (
                "\"value\": 1000.0",
                "\"value\": 10.0",
                "is not backed by the agent's resources",
            ),
        ] {
            let error = state(&STATE.replace(text, changed)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
