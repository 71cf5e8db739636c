//! Which cluster a client belongs to, and where its voters are. Pure.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddrV4;

/// Of each list. A cluster has at most seven voters, and is rarely restored.
const ENTRIES_MAX: usize = 32;

/// The two addresses of a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// `host:port`, as in redirects.
    pub(crate) name: String,
    /// In its pid.
    pub(crate) address: SocketAddrV4,
}

impl Member {
    /// Reads `host:port ip:port`, and ignores further words.
    pub(crate) fn parse(text: &str) -> Option<Member> {
        let mut words = text.split_whitespace();
        Some(Member {
            name: words.next()?.to_owned(),
            address: words.next()?.parse().ok()?,
        })
    }

    /// Whether `endpoint` is one of its own addresses, and not an alias or a load balancer.
    pub(crate) fn is_at(&self, endpoint: &str) -> bool {
        let target = seams::address::target(endpoint);
        target == self.name || target.parse() == Ok(self.address)
    }

    pub(crate) fn hostname(&self) -> &str {
        seams::address::host(&self.name)
    }

    /// Whether `endpoint` is any port of its host.
    fn hosts(&self, endpoint: &str) -> bool {
        let host = seams::address::host(endpoint);
        host == self.hostname() || host.parse() == Ok(*self.address.ip())
    }

    fn shares_address_with(&self, other: &Member) -> bool {
        self.name == other.name || self.address == other.address
    }
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.name, self.address)
    }
}

/// What a master says of its cluster. Apache Mesos says nothing.
#[derive(Debug, Default)]
pub(crate) struct Statement {
    /// The id of the cluster, and of the one that it was restored from.
    lineage: Vec<String>,
    /// `None` if that master does not know the address.
    voters: BTreeMap<u64, Option<Member>>,
    /// The master itself.
    pub(crate) responder: Option<Member>,
}

impl Statement {
    pub(crate) fn parse(lineage: &str, voters: &str) -> Statement {
        let voter = |entry: &str| {
            let (node_id, member) = entry.split_once(' ').unwrap_or((entry, ""));
            Some((node_id.parse().ok()?, Member::parse(member)))
        };
        Statement {
            lineage: lineage
                .split_whitespace()
                .take(ENTRIES_MAX)
                .map(str::to_owned)
                .collect(),
            voters: voters
                .split(',')
                .map(str::trim)
                .take(ENTRIES_MAX)
                .filter_map(voter)
                .collect(),
            responder: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lineage.is_empty()
    }
}

/// Why an address was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// `--master` has it, or names it through DNS or ZooKeeper.
    Configured,
    /// A master of this cluster has called it the leader.
    Redirect,
    /// It is a member's, or was when the client last heard from the cluster.
    Remembered,
}

/// Why a master's response has to be ignored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stranger {
    #[error("does not identify its cluster")]
    Anonymous,
    #[error("belongs to cluster {theirs}, not to {own} (change --master to follow it)")]
    Unrelated { theirs: String, own: String },
    #[error("belongs to cluster {theirs}, which the restore {own} has replaced (change --master to follow it)")]
    Replaced { theirs: String, own: String },
    #[error("belongs to cluster {theirs}, a restore that is followed only once cluster {own} has no leader")]
    Restore { theirs: String, own: String },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    /// The ids that the cluster has had, oldest first.
    lineage: Vec<String>,
    /// The one that it has now. Release 0.6.0 has not saved that, and may have returned to an earlier one.
    current: Option<String>,
    voters: BTreeMap<u64, Member>,
    /// Former voters. The earliest are kept, because those are the ones that `--master` has.
    retired: Vec<Member>,
}

impl Membership {
    /// Without any member. `lineage` is as in a [`Statement`].
    pub(crate) fn of(lineage: &[String]) -> Membership {
        let mut membership = Membership::default();
        membership.learn(Statement::parse(&lineage.join(" "), ""));
        membership
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.current.as_deref()
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.voters.values()
    }

    pub(crate) fn is_known(&self) -> bool {
        !self.lineage.is_empty()
    }

    pub(crate) fn is_retired(&self, endpoint: &str) -> bool {
        self.retired.iter().any(|it| it.is_at(endpoint)) && !self.voters().any(|it| it.is_at(endpoint))
    }

    /// Learns from the response of `endpoint`. A restore may be a trial, so it is followed only if this cluster `is_lost`, or
    /// cannot have a quorum.
    pub(crate) fn accept(
        &mut self,
        statement: Statement,
        endpoint: &str,
        origin: Origin,
        is_lost: bool,
    ) -> Result<(), Stranger> {
        let Some(theirs) = statement.lineage.first().cloned() else {
            return match origin {
                Origin::Redirect => Ok(()),
                Origin::Configured if !self.is_retired(endpoint) => Ok(()),
                _ => Err(Stranger::Anonymous),
            };
        };
        if let Some(own) = self.current.as_ref().or(self.lineage.last()).cloned() {
            if self.lineage.contains(&theirs) {
                if self.current.is_some() && own != theirs && !planted::Bug::ClientLeavesRestore.is_injected() {
                    return Err(Stranger::Replaced { theirs, own });
                }
            } else if statement.lineage.iter().any(|id| self.lineage.contains(id)) {
                if !is_lost && !self.is_displaced_by(&statement, endpoint) {
                    return Err(Stranger::Restore { theirs, own });
                }
            } else if origin == Origin::Configured
                && (self.voters.is_empty() || self.is_displaced_by(&statement, endpoint))
            {
                *self = Membership::default();
            } else {
                return Err(Stranger::Unrelated { theirs, own });
            }
        }
        self.learn(statement);
        Ok(())
    }

    /// Whether the other cluster runs in place of this one, which then cannot have a quorum at its addresses. That it lists them
    /// is not enough: so does an earlier cluster that has returned at its other addresses.
    fn is_displaced_by(&self, statement: &Statement, endpoint: &str) -> bool {
        let is_responder =
            |own: &Member| own.is_at(endpoint) || statement.responder.iter().any(|it| it.shares_address_with(own));
        let is_taken = |own: &&Member| {
            statement
                .voters
                .values()
                .flatten()
                .any(|it| it.shares_address_with(own))
        };
        self.voters().any(is_responder) && 2 * self.voters().filter(is_taken).count() >= self.voters.len()
    }

    fn learn(&mut self, statement: Statement) {
        self.current = statement.lineage.first().cloned();
        for id in statement.lineage.into_iter().rev() {
            if !self.lineage.contains(&id) {
                self.lineage.push(id);
            }
        }
        self.lineage.drain(..self.lineage.len().saturating_sub(ENTRIES_MAX));
        let entry = |(id, member): (u64, Option<Member>)| Some((id, member.or_else(|| self.voters.get(&id).cloned())?));
        let voters = BTreeMap::from_iter(statement.voters.into_iter().filter_map(entry));
        if !voters.is_empty() {
            self.retired
                .extend(std::mem::replace(&mut self.voters, voters).into_values());
            self.retired.retain(|it| self.voters.values().all(|voter| voter != it));
            self.retired.truncate(ENTRIES_MAX);
        }
    }

    /// See [`MasterList::relocate`](crate::MasterList::relocate).
    pub(crate) fn relocate(&self, servers: &[String]) -> Vec<String> {
        let has_left = |server: &&String| {
            self.retired.iter().any(|it| it.hosts(server)) && !self.voters().any(|it| it.hosts(server))
        };
        let (left, kept): (Vec<_>, Vec<_>) = servers.iter().partition(has_left);
        let port = left.first().and_then(|server| server.rsplit_once(':'));
        let unlisted = self
            .voters()
            .filter(|it| !servers.iter().any(|server| it.hosts(server)));
        let added = unlisted.filter_map(|it| Some(format!("{}:{}", it.hostname(), port?.1)));
        kept.into_iter().cloned().chain(added).collect()
    }

    /// Reads what [`fmt::Display`] has written, and ignores further lines.
    pub(crate) fn parse(text: &str) -> Option<Membership> {
        let line = |key| text.lines().find_map(|line| line.strip_prefix(key));
        let mut membership = Membership {
            retired: line("retired:")?.split(',').filter_map(Member::parse).collect(),
            ..Membership::default()
        };
        membership.learn(Statement::parse(line("cluster:")?, line("voters:")?));
        membership.current = match line("current:") {
            Some(id) => Some(id.trim().to_owned()),
            None => membership.current.filter(|_| membership.lineage.len() == 1),
        };
        Some(membership)
    }
}

impl fmt::Display for Membership {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lineage = Vec::from_iter(self.lineage.iter().rev().cloned()).join(" ");
        let voters = Vec::from_iter(self.voters.iter().map(|(id, member)| format!("{id} {member}"))).join(", ");
        let retired = Vec::from_iter(self.retired.iter().map(Member::to_string)).join(", ");
        writeln!(formatter, "cluster: {lineage}\nvoters: {voters}\nretired: {retired}")?;
        let restored = self.current.as_ref().filter(|_| self.lineage.len() > 1);
        restored.map_or(Ok(()), |id| writeln!(formatter, "current: {id}"))
    }
}
