//! What `status` found out, what it means, and how it is printed.

use std::collections::BTreeMap;

use client::{Operator, OperatorError};
use master_server::health::{self, Finding, FindingKind, Member, assess};
use pages::terminal::{shown, table};
use pages::text::duration;
use proto::v1::TaskState;
use serde::{Deserialize, Serialize};

use super::quorum::{Quorum, leader, mark_removed};
use super::replica::{Replica, not_asked};
use super::{began_with, findings, members, split, upgrade};

/// What the leader knows of agents, frameworks and tasks, as counts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Fleet {
    pub(super) agents_active: usize,
    pub(super) agents_inactive: usize,
    /// Known from before the last failover and not back yet.
    pub(super) agents_recovered: usize,
    pub(super) frameworks_connected: usize,
    pub(super) frameworks_disconnected: usize,
    pub(super) frameworks_completed: usize,
    /// Number of tasks by state, those that have not ended.
    pub(super) tasks: BTreeMap<String, usize>,
    pub(super) tasks_unreachable: usize,
    pub(super) tasks_completed: usize,
    /// Version of the leader.
    pub(super) version: String,
}

impl Fleet {
    /// From that `leader`, or else from whichever one the operator finds.
    pub(super) async fn ask(operator: &Operator, leader: Option<&str>) -> Result<Fleet, Unseen> {
        let counts = match leader {
            Some(leader) => operator.get_from(leader, "/state-counts").await,
            None => operator.get("/state-counts").await,
        };
        match counts {
            Ok(body) => serde_json::from_slice(&body).map_err(|error| Unseen::Failed(error.to_string())),
            // A firewall rule can disable the endpoint.
            Err(OperatorError::Refused { .. }) => Fleet::count_state(operator).await,
            Err(error) => Err(error.into()),
        }
    }

    async fn count_state(operator: &Operator) -> Result<Fleet, Unseen> {
        let state = operator.get_state().await?;
        let version = operator.get_version().await?.version;
        let agents = state.get_agents.unwrap_or_default();
        let frameworks = state.get_frameworks.unwrap_or_default();
        let tasks = state.get_tasks.unwrap_or_default();
        let mut by_state = BTreeMap::new();
        for task in &tasks.tasks {
            let state = TaskState::try_from(task.state).unwrap_or(TaskState::TaskUnknown);
            *by_state.entry(state.as_str_name().to_owned()).or_insert(0) += 1;
        }
        let agents_active = agents.agents.iter().filter(|agent| agent.active).count();
        let frameworks_connected = frameworks
            .frameworks
            .iter()
            .filter(|framework| framework.connected)
            .count();
        Ok(Fleet {
            agents_active,
            agents_inactive: agents.agents.len() - agents_active,
            agents_recovered: agents.recovered_agents.len(),
            frameworks_connected,
            frameworks_disconnected: frameworks.frameworks.len() - frameworks_connected,
            frameworks_completed: frameworks.completed_frameworks.len(),
            tasks: by_state,
            tasks_unreachable: tasks.unreachable_tasks.len(),
            tasks_completed: tasks.completed_tasks.len(),
            version,
        })
    }
}

/// Why agents and tasks are not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Unseen {
    /// The leader does not show them to whoever asks.
    Refused(String),
    /// Nobody answered.
    Failed(String),
}

impl From<OperatorError> for Unseen {
    fn from(error: OperatorError) -> Self {
        match error {
            OperatorError::Refused { status: 401 | 403, .. } => Unseen::Refused(error.to_string()),
            error => Unseen::Failed(error.to_string()),
        }
    }
}

/// Verdict on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Healthy,
    Degraded,
    NoLeader,
    /// The masters do not say.
    Unknown,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::NoLeader => "no leader",
            Verdict::Unknown => "unknown",
        }
    }
}

/// Everything `status` prints.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub(super) verdict: Verdict,
    /// Address of the leader.
    pub leader: Option<String>,
    pub(super) term: u64,
    /// Members that vote, and how many of them have to agree.
    pub(super) voters: u64,
    pub(super) quorum: u64,
    pub(super) healthy_voters: u64,
    /// How many more replicas may fail without the cluster stopping.
    pub(super) failures_tolerated: u64,
    /// Whether the others could elect a leader if this one failed now.
    pub(super) survives_leader_loss: bool,
    pub(super) replicas: Vec<Replica>,
    pub(super) fleet: Option<Fleet>,
    /// What is wrong, one sentence each.
    pub problems: Vec<String>,
    /// What else an operator should know; the verdict does not depend on it.
    pub notes: Vec<String>,
    /// Both of them, with their entries in the manual.
    findings: Vec<Finding>,
}

impl Report {
    /// `named` is the leader that masters name which say nothing else; `relayed` has the members that were not asked.
    pub(super) fn new(
        mut replicas: Vec<Replica>,
        fleet: Result<Fleet, Unseen>,
        named: Option<String>,
        relayed: Result<Vec<Member>, String>,
    ) -> Report {
        let mut problems = split::problems(&replicas);
        let strangers = split::separate(&mut replicas);
        let leader = leader(&replicas).cloned();
        let (others, mut removed) = (relayed.as_deref().unwrap_or_default(), Vec::new());
        if let Some(leader) = &leader {
            removed = mark_removed(leader, &mut replicas);
            complete(&mut replicas, leader, others);
        }
        let reported = findings::reported(&replicas, others);
        let mut notes = findings::warnings(&reported);
        notes.extend(
            removed
                .into_iter()
                .map(|text| Finding::warning(FindingKind::Removed, text)),
        );
        let quorum = Quorum::of(leader.as_ref(), &replicas);
        let members = members::of(leader.as_ref(), &replicas, others);
        // One that lost its majority goes on calling itself leader, but has nothing left to decide.
        let leader = leader.filter(|_| fleet.is_ok() || quorum.is_there());
        let assessment = assess(leader.as_ref().map(|leader| leader.node_id), &members);
        problems.extend(findings::problems(&replicas, &reported));
        for finding in (assessment.findings.iter()).filter(|finding| !members::is_repeated(finding, &replicas)) {
            match finding.degrades {
                true => problems.push(finding.clone()),
                false => notes.push(findings::reworded(finding, format!("warning: {}", finding.text))),
            }
        }
        let incomplete = |text| Finding::problem(FindingKind::Incomplete, text);
        if let Err(error) = relayed {
            problems.push(incomplete(format!(
                "the health of the other masters is not known: {error}"
            )));
        }
        let is_hidden = leader.is_none() && replicas.iter().any(Replica::refuses);
        if is_hidden {
            problems.insert(0, incomplete("the masters did not report their status".to_owned()));
        } else if leader.is_none() {
            let Quorum {
                present,
                voters,
                needed,
            } = quorum;
            let text = format!("no leader: {present} of {voters} masters respond, {needed} are needed");
            problems.insert(0, Finding::problem(FindingKind::NoLeader, text));
        }
        let fleet = match fleet {
            Ok(fleet) => {
                // Agents that have yet to return from a failover are no reason to look.
                let text = "warning: no agent is active, so no task can be launched";
                let lacks_agents = fleet.agents_active + fleet.agents_recovered == 0;
                notes.extend(lacks_agents.then(|| Finding::warning(FindingKind::AgentsImpaired, text.to_owned())));
                Some(fleet)
            }
            Err(Unseen::Refused(reason)) => {
                let text = format!("agents and tasks are not shown: {reason}");
                notes.push(Finding::warning(FindingKind::Incomplete, text));
                None
            }
            Err(Unseen::Failed(reason)) => {
                let is_explained = leader.is_none() && !is_hidden;
                let topic = if is_explained {
                    FindingKind::NoLeader
                } else {
                    FindingKind::Incomplete
                };
                problems.push(Finding::problem(
                    topic,
                    format!("agents and tasks are not known: {reason}"),
                ));
                None
            }
        };
        let verdict = match &leader {
            None if is_hidden => Verdict::Unknown,
            None => Verdict::NoLeader,
            Some(_) if assessment.is_healthy && problems.is_empty() => Verdict::Healthy,
            Some(_) => Verdict::Degraded,
        };
        let term = leader.as_ref().map(|leader| leader.term);
        Report {
            verdict,
            term: term.unwrap_or_else(|| replicas.iter().map(|replica| replica.term).max().unwrap_or(0)),
            leader: leader.map(|leader| leader.address).or(named.filter(|_| is_hidden)),
            voters: quorum.voters,
            quorum: quorum.needed,
            healthy_voters: assessment.ready.len() as u64,
            failures_tolerated: assessment.failure_tolerance as u64,
            survives_leader_loss: assessment.survives_leader_loss,
            replicas: [replicas, strangers].concat(),
            fleet,
            problems: problems.iter().map(|line| line.text.clone()).collect(),
            notes: notes.iter().map(|line| line.text.clone()).collect(),
            findings: [problems, notes].concat(),
        }
    }

    /// 3 also stands for whatever keeps this command from finding out.
    pub fn exit_code(&self) -> u8 {
        match self.verdict {
            Verdict::Healthy => 0,
            Verdict::Degraded => 1,
            Verdict::NoLeader => 2,
            Verdict::Unknown => super::UNKNOWN,
        }
    }

    /// Whether there is a leader, and one of the addresses that were asked may be that of a former member.
    pub fn misses_a_master(&self) -> bool {
        let may_have_left =
            |it: &Replica| it.other_cluster || ["absent", "refuses", "removed"].contains(&it.role.as_str());
        self.verdict == Verdict::Degraded && self.replicas.iter().any(may_have_left)
    }

    /// The problems and the notes, with references to the entries of the manual that explain them.
    pub fn findings(&self) -> Vec<String> {
        findings::with_references(&self.findings)
    }

    /// For people.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("status    {}", self.verdict.word())];
        lines.push(match &self.leader {
            Some(leader) if self.term > 0 => format!("leader    {leader}, term {}", self.term),
            Some(leader) => format!("leader    {leader}"),
            None => "leader    none".to_owned(),
        });
        let tolerance = match self.failures_tolerated {
            1 => "1 more failure is tolerated".to_owned(),
            n => format!("{n} more failures are tolerated"),
        };
        if self.verdict != Verdict::Unknown {
            lines.push(format!(
                "quorum    {} of {} masters healthy, {} needed; {tolerance}",
                self.healthy_voters, self.voters, self.quorum
            ));
        }
        if let Some(fleet) = &self.fleet {
            lines.extend(fleet_lines(fleet));
            lines.push(version_line(&self.replicas, &fleet.version));
        }
        let own = Vec::from_iter(self.replicas.iter().filter(|it| !it.other_cluster).cloned());
        let local_region = leader(&own).and_then(|leader| leader.local_region.as_deref());
        lines.extend(local_region.map(|region| format!("region    {} is local", shown(region))));
        lines.extend(upgrade::line(&own, self.leader.as_deref()));
        lines.extend(began_with::line(&self.replicas, self.leader.as_deref()));
        lines.push(String::new());
        let mut head = [
            "master",
            "node",
            "role",
            "term",
            "last log",
            "applied",
            "lag",
            "sync",
            "round trip to node",
        ]
        .map(str::to_owned)
        .to_vec();
        head.extend(
            self.replicas
                .iter()
                .any(|it| it.region.is_some())
                .then(|| "region/zone".to_owned()),
        );
        let rows = self
            .replicas
            .iter()
            .map(|replica| replica_row(replica, self.leader.as_ref()));
        lines.extend(table(&std::iter::once(head).chain(rows).collect::<Vec<_>>()));
        lines
    }
}

/// Adds each replica's lag, and rows for the members that were not asked.
fn complete(replicas: &mut Vec<Replica>, leader: &Replica, relayed: &[Member]) {
    for replica in replicas.iter_mut().filter(|replica| replica.state_hash.is_some()) {
        replica.lag = Some(leader.last_log_index.saturating_sub(replica.applied_index));
    }
    for mut other in not_asked(leader, replicas) {
        let member = relayed.iter().find(|member| member.node_id == other.node_id);
        other.health = member.and_then(|member| member.health.clone());
        replicas.push(other);
    }
}

fn replica_row(replica: &Replica, leader: Option<&String>) -> Vec<String> {
    let is_leader = Some(&replica.address) == leader;
    // A second one that calls itself leader has been deposed and does not know it yet.
    let role = match &*replica.role {
        role if replica.other_cluster => format!("{role} of another cluster"),
        "leader" if !is_leader => "deposed".to_owned(),
        role => role.to_owned(),
    };
    let number = |known: bool, number: u64| if known { number.to_string() } else { "-".to_owned() };
    let answers = replica.state_hash.is_some();
    let health = replica.health.as_ref();
    vec![
        replica.address.clone(),
        number(replica.node_id > 0, replica.node_id),
        role,
        number(answers, replica.term),
        number(replica.node_id > 0, replica.last_log_index),
        number(answers, replica.applied_index),
        replica.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
        (health.and_then(|health| health.sync_micros)).map_or_else(|| "-".to_owned(), duration),
        health.and_then(round_trips).unwrap_or_else(|| "-".to_owned()),
        (replica.region.as_ref().zip(replica.zone.as_ref()))
            .map_or_else(String::new, |(region, zone)| format!("{region}/{zone}")),
    ]
}

/// `2: 0.3 ms, 3: unreachable`; `None` without other members.
fn round_trips(health: &health::Report) -> Option<String> {
    let times = health.round_trip_micros.iter().map(|(id, time)| (id, duration(*time)));
    let unreachable = health.unreachable.keys().map(|id| (id, "unreachable".to_owned()));
    let peers: BTreeMap<_, _> = times.chain(unreachable).collect();
    let peers: Vec<String> = peers.iter().map(|(id, text)| format!("{id}: {text}")).collect();
    (!peers.is_empty()).then(|| peers.join(", "))
}

fn fleet_lines(fleet: &Fleet) -> Vec<String> {
    let by_state: Vec<String> = fleet
        .tasks
        .iter()
        .map(|(state, count)| format!("{count} {}", short(state)))
        .collect();
    let tasks = if by_state.is_empty() {
        "none running".to_owned()
    } else {
        by_state.join(", ")
    };
    vec![
        format!(
            "agents    {} active, {} inactive, {} not reregistered",
            fleet.agents_active, fleet.agents_inactive, fleet.agents_recovered
        ),
        format!(
            "frameworks  {} connected, {} disconnected, {} completed",
            fleet.frameworks_connected, fleet.frameworks_disconnected, fleet.frameworks_completed
        ),
        format!(
            "tasks     {tasks}; {} unreachable, {} completed",
            fleet.tasks_unreachable, fleet.tasks_completed
        ),
    ]
}

/// The Mesos version stays the first word, where scripts read it.
fn version_line(replicas: &[Replica], mesos: &str) -> String {
    let programs = replicas
        .iter()
        .filter_map(|replica| Some(replica.versions.as_ref()?.program.as_str()));
    let mut programs: Vec<&str> = programs.filter(|program| !program.is_empty()).collect();
    programs.sort_unstable();
    programs.dedup();
    match programs[..] {
        [] => format!("version   {mesos}"),
        _ => format!("version   {mesos} (Mesos API), mesoraft {}", programs.join(" and ")),
    }
}

fn short(state: &str) -> String {
    state.strip_prefix("TASK_").unwrap_or(state).to_ascii_lowercase()
}

#[cfg(test)]
mod tests;
