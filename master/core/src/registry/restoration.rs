//! What a new cluster takes over from a snapshot of a former one.
//!
//! The snapshot is older than what the agents know: tasks have ended, were launched and acknowledged since. So nothing in it may start or end
//! anything. Launches are not sent again, though agents lack them: they may have run and ended (`apply/restored_agent.rs`). Operations are not carried out again, drains
//! and downtimes of machines do not go on. The agents' word counts, and until an agent has spoken nobody is told anything about its tasks.
//!
//! The new cluster gets an id of its own, with which the ids begin that it gives: whatever the former one has given since, it is another.

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::command::RestoreState;
use crate::ids::{AgentId, FrameworkId};
use crate::registry::agent::RESTORED;
use crate::registry::cluster::ClusterRecord;
use crate::registry::record::Record;
use crate::registry::snapshot::RecordReader;
use crate::registry::{
    AgentRecord, Deactivation, Machine, Position, Registry, SnapshotError, UnreachableAgent, minting,
};
use crate::timestamp::Timestamp;
use crate::version::UNIQUE_IDS;

/// Bytes of one part at about which the next one begins: one log entry.
const PART_BYTES: usize = 1 << 20;

/// The snapshot a cluster began with, and what turned out to be younger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// First part of the ids that the former cluster gave.
    pub cluster_id: Option<Arc<str>>,
    /// The moment whose state the snapshot holds.
    pub taken_at: Timestamp,
    /// Raft term of the last entry in it.
    pub term: u64,
    /// Index of the last entry in it.
    pub index: u64,
    /// When it was taken over.
    pub restored_at: Timestamp,
    /// Parts taken in.
    pub(crate) parts: u32,
    /// The last one is among them.
    pub(crate) is_whole: bool,
    /// Frameworks of the former cluster that are not in the snapshot and have come back.
    pub younger_frameworks: u64,
    /// Agents likewise.
    pub younger_agents: u64,
    /// Tasks that agents have reported and the snapshot does not hold.
    pub younger_tasks: u64,
}

impl Restoration {
    /// From a snapshot whose last entry stood at `last`.
    pub fn new(taken_at: Timestamp, last: Position) -> Self {
        Restoration {
            taken_at,
            term: last.term,
            index: last.index,
            ..Restoration::default()
        }
    }
}

impl Registry {
    /// The snapshot this cluster began with, if it did.
    pub fn restoration(&self) -> Option<&Arc<Restoration>> {
        self.restoration.as_ref()
    }

    /// Whether all of the snapshot was taken in that this cluster begins with.
    pub fn is_restored(&self) -> bool {
        self.restoration().is_some_and(|restoration| restoration.is_whole)
    }

    /// Whether importing `other` overwrites all that a cluster without a first leader holds.
    pub fn is_replaced_by(&self, other: &Registry) -> bool {
        fn has_all<K: Ord, V>(whole: &OrdMap<K, V>, part: &OrdMap<K, V>) -> bool {
            part.keys().all(|key| whole.contains_key(key))
        }
        let stays_down = |name| other.machines.get(name).is_some_and(|it| it.is_down);
        self.restoration.is_none()
            && has_all(&other.agents, &self.agents)
            && has_all(&other.quotas, &self.quotas)
            && has_all(&other.weights, &self.weights)
            && has_all(&other.deactivations, &self.deactivations)
            && has_all(&other.machines, &self.machines)
            && self.machines.iter().all(|(name, it)| !it.is_down || stays_down(name))
    }

    /// Whether the former cluster has given this id.
    fn is_former_id(&self, id: &str) -> bool {
        let former = self.restoration().and_then(|it| it.cluster_id.as_deref());
        let prefix = former.map(|it| if self.has(UNIQUE_IDS) { minting::prefix(it) } else { it });
        prefix
            .and_then(|it| id.strip_prefix(it))
            .is_some_and(|rest| rest.starts_with('-'))
    }

    /// Counts a framework that is about to become known.
    pub(crate) fn note_younger_framework(&mut self, id: &FrameworkId) {
        let is_former = self.is_former_id(id.as_str());
        self.note_younger(|restoration| restoration.younger_frameworks += u64::from(is_former));
    }

    /// Counts an agent that speaks for the first time, and the tasks it brings along.
    pub(crate) fn note_younger_agent(&mut self, id: &AgentId, is_known: bool, tasks: u64) {
        let is_former = self.is_former_id(id.as_str());
        self.note_younger(|restoration| {
            if is_known || is_former {
                restoration.younger_agents += u64::from(!is_known);
                restoration.younger_tasks += tasks;
            }
        });
    }

    fn note_younger(&mut self, note: impl FnOnce(&mut Restoration)) {
        if let Some(restoration) = self.restoration() {
            let mut noted = Restoration::clone(restoration);
            note(&mut noted);
            self.put_restoration(noted);
        }
    }
}

/// The parts in which a new cluster takes a snapshot in, read as they are needed.
pub struct RestorationParts<'a> {
    reader: RecordReader<'a>,
    /// Encoded records that belong to no part yet.
    waiting: Vec<u8>,
    /// Of the frame that was read last.
    records: std::vec::IntoIter<Record>,
    /// The former cluster's counters and clock, which end a part.
    cluster: Option<ClusterRecord>,
    part: u32,
    part_bytes: usize,
    is_over: bool,
}

impl<'a> RestorationParts<'a> {
    /// `restoration` says where the snapshot comes from; its cluster id is read.
    pub fn new(input: &'a mut dyn Read, restoration: Restoration) -> Result<Self, SnapshotError> {
        Self::of_bytes(PART_BYTES, input, restoration)
    }

    /// The same with parts of about this size.
    pub fn of_bytes(
        part_bytes: usize,
        input: &'a mut dyn Read,
        restoration: Restoration,
    ) -> Result<Self, SnapshotError> {
        let mut reader = RecordReader::new(input)?;
        let mut records = Vec::new();
        let cluster_id = loop {
            let Some(frame) = reader.next_frame()? else {
                let records = reader.records();
                let why = "it has no cluster id".to_owned();
                return Err(SnapshotError::Damaged { records, why });
            };
            let of_cluster = frame.iter().find_map(|record| match record {
                Record::Cluster(cluster) => Some(cluster.id.clone()),
                _ => None,
            });
            records.extend(frame);
            if let Some(id) = of_cluster {
                break id;
            }
        };
        let restoration = Restoration {
            cluster_id,
            ..restoration
        };
        let mut waiting = Vec::new();
        Record::Restoration(Arc::new(restoration)).encode_to(&mut waiting);
        Ok(RestorationParts {
            reader,
            waiting,
            records: records.into_iter(),
            cluster: None,
            part: 0,
            part_bytes,
            is_over: false,
        })
    }

    /// The next part; `None` behind the last one.
    ///
    /// Errors: the snapshot is not what was written. What was given before is of no use then.
    pub fn next_part(&mut self) -> Result<Option<RestoreState>, SnapshotError> {
        if self.is_over {
            return Ok(None);
        }
        loop {
            while let Some(record) = self.records.next() {
                let Some(record) = taken_over(record) else { continue };
                if let Record::Cluster(cluster) = record {
                    self.cluster = Some(cluster);
                    continue;
                }
                let end = self.waiting.len();
                record.encode_to(&mut self.waiting);
                if self.waiting.len() > self.part_bytes && end > 0 {
                    let next = self.waiting.split_off(end);
                    return Ok(Some(self.part_of(next)));
                }
            }
            match self.reader.next_frame()? {
                Some(records) => self.records = records.into_iter(),
                None => {
                    self.is_over = true;
                    return Ok(Some(self.part_of(Vec::new())));
                }
            }
        }
    }

    /// What waits, as a part; `next` waits from now on.
    fn part_of(&mut self, next: Vec<u8>) -> RestoreState {
        // The former clock may have been ahead. It comes last, or it would date the restore.
        if let Some(mut cluster) = self.cluster.clone() {
            if !self.is_over {
                cluster.clock = Timestamp::default();
            }
            Record::Cluster(cluster).encode_to(&mut self.waiting);
        }
        let part = RestoreState {
            part: self.part,
            is_last: self.is_over,
            records: Bytes::from(std::mem::replace(&mut self.waiting, next)),
        };
        self.part += 1;
        part
    }
}

/// What a new cluster makes of a record, if anything.
fn taken_over(record: Record) -> Option<Record> {
    Some(match record {
        Record::Cluster(cluster) => Record::Cluster(ClusterRecord {
            id: None,
            leader: None,
            masters: Vec::new(),
            ..cluster
        }),
        Record::Agent(agent) => Record::Agent(Arc::new(awaited(&agent))),
        Record::UnreachableAgent(number, agent) => {
            let record = Arc::new(awaited(&agent.record));
            let since = agent.since;
            Record::UnreachableAgent(number, Arc::new(UnreachableAgent { record, since }))
        }
        // Carried out or not, and undone or not since: the agents' lists say what is left of them.
        Record::Operation(_) | Record::Providers(..) | Record::EndedOperations(..) => return None,
        // Another may have taken over since.
        Record::Scheduler(..) => return None,
        Record::Deactivation(deactivation) => Record::Deactivation(Arc::new(Deactivation {
            drain: None,
            ..Deactivation::clone(&deactivation)
        })),
        // An agent on a machine that is down is shut down, with what runs on it.
        Record::Machine(machine) => Record::Machine(Arc::new(Machine {
            is_down: false,
            ..Machine::clone(&machine)
        })),
        Record::Enrollment(enrollment::Record::Token(token)) => {
            Record::Enrollment(enrollment::Record::Token(Arc::new(token.used_up())))
        }
        // The new cluster has its own.
        Record::Version(_) | Record::Restoration(_) | Record::Leadership(_) => return None,
        #[cfg(debug_assertions)]
        Record::Rehearsal(_) => return None,
        other => other,
    })
}

fn awaited(agent: &AgentRecord) -> AgentRecord {
    AgentRecord {
        resource_version: Some(RESTORED),
        ..agent.clone()
    }
}
