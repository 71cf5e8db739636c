//! `/raft/status`: Raft's state of this very replica, never redirected. `mesoraft status` and tests compare replicas by it.

use std::collections::{BTreeMap, BTreeSet};

use authorization::Rights;
use libprocess::{HttpClient, HttpRequest, HttpResponse};
use master_core::Registry;
use replicated_log::{History, LogPosition, Role, Status, Support, Survey};
use seams::Peek;
use serde::Serialize;

use crate::actor::Context;
use crate::health::{self, FindingKind, Member, Report, Reported, Responses, assess, reported};
use crate::http::shared::answer::{json, parameters};

#[derive(Serialize)]
struct PositionJson {
    term: u64,
    index: u64,
}

impl From<LogPosition> for PositionJson {
    fn from(position: LogPosition) -> Self {
        PositionJson {
            term: position.term,
            index: position.index,
        }
    }
}

/// The vote stored here; `node_id` 0 before the first.
#[derive(Serialize)]
struct VoteJson {
    term: u64,
    node_id: u64,
    committed: bool,
}

/// Equal indexes have equal hashes on every replica.
#[derive(Serialize)]
struct StateHash {
    applied_index: u64,
    /// 32 hexadecimal digits.
    hash: String,
}

/// What a program supports.
#[derive(Serialize)]
struct SupportJson<'a> {
    supported: u32,
    program: &'a str,
}

impl<'a> From<&'a Support> for SupportJson<'a> {
    fn from(support: &'a Support) -> Self {
        SupportJson {
            supported: support.version,
            program: &support.program,
        }
    }
}

/// Versions of the cluster, of this replica and, on the leader, of all.
#[derive(Serialize)]
struct VersionsJson<'a> {
    /// Of the cluster: what every member supported when it was raised.
    cluster: u32,
    #[serde(flatten)]
    own: SupportJson<'a>,
    /// On the leader: what each member has answered; null for those that do not.
    members: BTreeMap<u64, Option<SupportJson<'a>>>,
    /// The members with `--hold_cluster_version`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held_by: Vec<u64>,
    /// Whether the command or a former member holds the version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    held_until_released: bool,
}

fn versions_json<'a>(cluster: u32, own: &'a Support, survey: &'a Survey, status: &Status) -> VersionsJson<'a> {
    let is_current = status.is_leader() && survey.term == status.term;
    let members = survey.members.iter().filter(|_| is_current);
    VersionsJson {
        cluster,
        own: own.into(),
        held_by: Vec::new(),
        held_until_released: false,
        members: members
            .map(|(node_id, support)| (*node_id, support.as_ref().map(SupportJson::from)))
            .collect(),
    }
}

#[derive(Serialize)]
struct StatusJson<'a> {
    node_id: u64,
    cluster_id: Option<&'a str>,
    term: u64,
    role: &'static str,
    leader: Option<u64>,
    vote: VoteJson,
    /// Index of the last entry stored here.
    last_log: Option<u64>,
    committed: Option<PositionJson>,
    applied: Option<PositionJson>,
    snapshot: Option<PositionJson>,
    purged: Option<PositionJson>,
    /// Node id to the address of its Raft port.
    voters: &'a BTreeMap<u64, String>,
    learners: &'a BTreeMap<u64, String>,
    /// On the leader: up to which index each other replica's log is known to match.
    matched: &'a BTreeMap<u64, Option<u64>>,
    /// On the leader: members that do not answer it.
    silent: &'a BTreeSet<u64>,
    /// Ids of former members, which cannot come back.
    removed: &'a BTreeSet<u64>,
    disk_full: bool,
    running: bool,
    fatal: Option<&'a str>,
    /// It leads, but serves nothing until a restore or an import is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_restore: bool,
    #[serde(flatten)]
    reported: Reported,
    /// The region and the zone of this master's `--domain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    /// The region whose agents are offered to every framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    local_region: Option<&'a str>,
    state_hash: StateHash,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    versions: VersionsJson<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    began_with: Option<BeganWithJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<Report>,
    /// With `?members=true`: every member as this replica finds it now.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Vec<Member>>,
}

/// The snapshot with which the cluster began; times are microseconds since the Unix epoch.
#[derive(Serialize)]
struct BeganWithJson<'a> {
    /// Of the former cluster: how the ids begin that it gave.
    cluster_id: Option<&'a str>,
    taken_at: u64,
    term: u64,
    index: u64,
    restored_at: u64,
    /// Parts of the snapshot are missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
    /// What has come back since that the snapshot does not know.
    younger_frameworks: u64,
    younger_agents: u64,
    younger_tasks: u64,
}

impl<'a> BeganWithJson<'a> {
    fn of(registry: &'a Registry) -> Option<Self> {
        registry.restoration().map(|restoration| BeganWithJson {
            incomplete: !registry.is_restored(),
            cluster_id: restoration.cluster_id.as_deref(),
            taken_at: restoration.taken_at.0,
            term: restoration.term,
            index: restoration.index,
            restored_at: restoration.restored_at.0,
            younger_frameworks: restoration.younger_frameworks,
            younger_agents: restoration.younger_agents,
            younger_tasks: restoration.younger_tasks,
        })
    }
}

fn status_json<'a>(
    status: &'a Status,
    (applied_index, hash): (u64, u128),
    versions: VersionsJson<'a>,
) -> StatusJson<'a> {
    StatusJson {
        node_id: status.node_id,
        cluster_id: status.cluster_id.as_deref(),
        term: status.term,
        role: role(status.role),
        leader: status.leader,
        vote: VoteJson {
            term: status.vote.term,
            node_id: status.vote.node_id,
            committed: status.vote.committed,
        },
        last_log: status.last_log,
        committed: status.committed.map(PositionJson::from),
        applied: status.applied.map(PositionJson::from),
        snapshot: status.snapshot.map(PositionJson::from),
        purged: status.purged.map(PositionJson::from),
        voters: &status.voters,
        learners: &status.learners,
        matched: &status.matched,
        silent: &status.silent,
        removed: &status.removed,
        disk_full: status.disk_full,
        running: status.running,
        fatal: status.fatal.as_deref(),
        awaits_restore: false,
        reported: Reported::default(),
        region: None,
        zone: None,
        local_region: None,
        state_hash: StateHash {
            applied_index,
            hash: format!("{hash:032x}"),
        },
        versions,
        began_with: None,
        history: None,
        health: None,
        members: None,
    }
}

/// The answer of this replica.
pub(crate) async fn status(
    context: &Context,
    client: &HttpClient,
    request: &HttpRequest,
    rights: &Rights,
) -> HttpResponse {
    let parameters = parameters(request);
    let mut responses = match parameters.get("members").map(String::as_str) {
        None | Some("false") => None,
        Some("true") => {
            let mut responses = Responses::collect(context).await;
            let authorization = request.headers.get("Authorization");
            responses.add_others(context, client, authorization).await;
            Some(responses)
        }
        Some(other) => {
            return HttpResponse::text(
                400,
                format!("The parameter 'members' must be true or false, not '{other}'."),
            );
        }
    };
    let status = context.log.status().peek().clone();
    let published = context.published.load();
    let survey = context.log.survey().peek().clone();
    let own = context.config.support();
    let holders = context.log.version_holders();
    let (held_by, others): (Vec<_>, _) = holders.into_iter().partition(|id| status.address_of(*id).is_some());
    let versions = VersionsJson {
        held_by,
        held_until_released: !others.is_empty(),
        ..versions_json(published.registry.version(), &own, &survey, &status)
    };
    let applied = (published.applied.index, published.registry.state_hash());
    let (findings, health) = (reported::own(context, Some(rights)), health::own_report(context));
    let (list, members) = match &mut responses {
        Some(responses) => {
            responses.add_own(context, findings.clone());
            let members = responses.members(&status);
            (responses.list(&assess(responses.leader(), &members)), Some(members))
        }
        None => (findings.clone(), None),
    };
    let (region, zone) = context.config.location().unzip();
    let answer = StatusJson {
        history: Some(context.log.history()),
        awaits_restore: published.registry.cluster().leader.is_none()
            && findings.iter().any(|it| it.kind == FindingKind::IncompleteRestore),
        reported: Reported::new(&findings, &health, list),
        region,
        zone,
        local_region: published.registry.local_domain().map(|local| &*local.region),
        health: Some(health),
        members,
        began_with: BeganWithJson::of(&published.registry),
        ..status_json(&status, applied, versions)
    };
    json(&parameters, &answer)
}

/// `/health`, by which load balancers choose masters.
pub(crate) fn health(context: &Context) -> HttpResponse {
    match context.log.status().peek().removed.contains(&context.config.node_id) {
        true => HttpResponse::text(503, "This master was removed from its cluster"),
        false => HttpResponse::new(200),
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Learner => "learner",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

#[cfg(test)]
mod tests {
    use replicated_log::StoredVote;

    use super::*;

    #[test]
    fn a_replica_describes_itself() {
        let status = Status {
            node_id: 2,
            cluster_id: Some("c".to_owned()),
            term: 7,
            role: Role::Follower,
            leader: Some(1),
            vote: StoredVote {
                term: 7,
                node_id: 1,
                committed: true,
            },
            last_log: Some(12),
            applied: Some(LogPosition { term: 7, index: 11 }),
            voters: BTreeMap::from([(1, "a:1".to_owned()), (2, "b:1".to_owned())]),
            running: true,
            ..Status::default()
        };
        let own = Support {
            version: 3,
            program: "1.2.3".to_owned(),
            settings: None,
        };
        let survey = Survey::default();
        let versions = versions_json(2, &own, &survey, &status);
        assert_eq!(
            serde_json::to_string(&status_json(&status, (11, 255), versions)).unwrap(),
            "{\"node_id\":2,\"cluster_id\":\"c\",\"term\":7,\"role\":\"follower\",\"leader\":1,\
             \"vote\":{\"term\":7,\"node_id\":1,\"committed\":true},\"last_log\":12,\
             \"committed\":null,\"applied\":{\"term\":7,\"index\":11},\"snapshot\":null,\"purged\":null,\
             \"voters\":{\"1\":\"a:1\",\"2\":\"b:1\"},\"learners\":{},\"matched\":{},\"silent\":[],\"removed\":[],\
             \"disk_full\":false,\"running\":true,\"fatal\":null,\"notices\":[],\"findings\":[],\
             \"state_hash\":{\"applied_index\":11,\"hash\":\"000000000000000000000000000000ff\"},\
             \"versions\":{\"cluster\":2,\"supported\":3,\"program\":\"1.2.3\",\"members\":{}}}"
        );
    }
}
