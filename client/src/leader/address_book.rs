//! The addresses at which one finder asks for the leader, and how each has responded. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use seams::Peek;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::masters::MasterList;
use crate::membership::{Member, Origin};

/// Leaders that are kept besides the members: clusters have at most seven masters, some under two names.
const LEARNT_MAX: usize = 16;
/// A description that has not been repeated for so long may be outdated.
const EXPIRY: Duration = Duration::from_secs(60);
/// Between two probes of an address that does not respond.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The same for one that has left the cluster. A restore may return to it.
const RETIRED_PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// How a master describes itself.
#[derive(Clone, Debug)]
pub(super) struct Description {
    pub(super) member: Member,
    pub(super) accepts_digests: bool,
    pub(super) accepts_tickets: bool,
    heard: Instant,
}

impl Description {
    /// Reads `host:port ip:port`, then its features.
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(Description {
            member: Member::parse(text)?,
            accepts_digests: text.split(' ').any(|word| word == "digests"),
            accepts_tickets: text.split(' ').any(|word| word == "tickets"),
            heard: Instant::now(),
        })
    }
}

/// How the last request to an address ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Contact {
    #[default]
    NotAsked,
    Responded,
    /// It responded without a leader, and so without its cluster.
    Leaderless,
    Failed,
    OtherCluster,
    /// It belongs to a restore that is not followed yet.
    Restore,
}

#[derive(Debug, Default)]
struct Entry {
    contact: Contact,
    description: Option<Description>,
    probed: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct AddressBook {
    cluster: Arc<Cluster>,
    /// From `--master`, with a DNS name of several hosts expanded.
    pub(super) configured: Vec<String>,
    /// Leaders that a redirect or the directory has named, oldest first.
    learnt: Vec<(String, Origin)>,
    entries: BTreeMap<String, Entry>,
}

impl AddressBook {
    pub(super) fn new(masters: &MasterList) -> Self {
        AddressBook {
            cluster: masters.cluster.clone(),
            configured: masters.addresses().to_vec(),
            learnt: Vec::new(),
            entries: BTreeMap::new(),
        }
    }

    pub(super) fn learn(&mut self, leader: &str, origin: Origin) {
        self.learnt
            .retain(|(known, _)| known == leader || !self.cluster.membership.peek().is_retired(known));
        match self.learnt.iter_mut().find(|(known, _)| known == leader) {
            Some((_, Origin::Configured)) => {}
            Some((_, former)) => *former = origin,
            None => self.learnt.push((leader.to_owned(), origin)),
        }
        self.learnt.drain(..self.learnt.len().saturating_sub(LEARNT_MAX));
    }

    pub(super) fn is_configured(&self, endpoint: &str) -> bool {
        self.configured.iter().any(|it| it == endpoint)
    }

    pub(super) fn origin(&self, endpoint: &str) -> Origin {
        match self.learnt.iter().find(|(known, _)| known == endpoint) {
            _ if self.is_configured(endpoint) => Origin::Configured,
            Some((_, origin)) => *origin,
            None if self.cluster.membership.peek().voters().any(|it| it.is_at(endpoint)) => Origin::Remembered,
            // The caller has chosen it.
            None => Origin::Configured,
        }
    }

    pub(super) fn note(&mut self, endpoint: &str, contact: Contact, description: Option<Description>) {
        let entry = self.entry(endpoint);
        entry.contact = contact;
        entry.description = description.or(entry.description.take());
    }

    fn entry(&mut self, endpoint: &str) -> &mut Entry {
        if !self.entries.contains_key(endpoint) {
            let candidates = self.candidates();
            self.entries.retain(|known, _| candidates.contains(known));
        }
        self.entries.entry(endpoint.to_owned()).or_default()
    }

    fn contact(&self, endpoint: &str) -> Contact {
        self.entries.get(endpoint).map_or(Contact::NotAsked, |it| it.contact)
    }

    pub(super) fn responds(&self, endpoint: &str) -> bool {
        self.contact(endpoint) == Contact::Responded
    }

    /// Whether requests other than the question who leads may go there.
    pub(super) fn is_of_cluster(&self, endpoint: &str) -> bool {
        let is_retired = self.cluster.membership.peek().is_retired(endpoint);
        self.responds(endpoint)
            || !(is_retired || matches!(self.contact(endpoint), Contact::OtherCluster | Contact::Restore))
    }

    fn descriptions(&self) -> impl Iterator<Item = &Description> + Clone {
        self.entries.values().filter_map(|it| it.description.as_ref())
    }

    /// The latest one of the master that redirects call `name`.
    pub(super) fn description(&self, name: &str) -> Option<&Description> {
        let current = self
            .descriptions()
            .filter(|it| it.member.name == name && it.heard.elapsed() < EXPIRY);
        current.max_by_key(|it| it.heard)
    }

    /// Whether both are own addresses of one master.
    fn are_same(&self, one: &str, other: &str) -> bool {
        let membership = self.cluster.membership.peek();
        let mut members = membership.voters().chain(self.descriptions().map(|it| &it.member));
        one == other || members.any(|it| it.is_at(one) && it.is_at(other))
    }

    /// Whether `endpoint` leads to the master that redirects call `name`. A load balancer may choose another one next time.
    pub(super) fn leads_to(&self, endpoint: &str, name: &str) -> bool {
        let description = self.entries.get(endpoint).and_then(|it| it.description.as_ref());
        self.are_same(endpoint, name) || description.is_some_and(|it| it.member.name == name)
    }

    fn candidates(&self) -> Vec<String> {
        let membership = self.cluster.membership.peek();
        let voters = membership
            .voters()
            .flat_map(|it| [it.address.to_string(), it.name.clone()]);
        let learnt = self.learnt.iter().map(|(leader, _)| leader.clone());
        self.configured.iter().cloned().chain(voters).chain(learnt).collect()
    }

    /// One address for each master, because each costs a connection. If that fails, also the next: its name may have moved.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let mut chosen: Vec<String> = Vec::new();
        for candidate in self.candidates() {
            let may_work = |it: &str| {
                !matches!(
                    self.contact(it),
                    Contact::Failed | Contact::OtherCluster | Contact::Restore
                )
            };
            if !chosen
                .iter()
                .any(|it| *it == candidate || (may_work(it) && self.are_same(it, &candidate)))
            {
                chosen.push(candidate);
            }
        }
        chosen
    }

    /// Where to ask the master that redirects call `name`.
    pub(super) fn endpoint_of(&self, name: &str) -> String {
        let own = self.endpoints().into_iter().rfind(|it| self.are_same(it, name));
        own.unwrap_or_else(|| name.to_owned())
    }

    /// Returns false if the last probe of this address is too recent.
    pub(super) fn begin_probe(&mut self, endpoint: &str) -> bool {
        let interval = match self.is_of_cluster(endpoint) || self.contact(endpoint) == Contact::Restore {
            true => PROBE_INTERVAL,
            false => RETIRED_PROBE_INTERVAL,
        };
        let probed = &mut self.entry(endpoint).probed;
        let is_due = probed.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            *probed = Some(Instant::now());
        }
        is_due
    }

    /// The `address` of each master that may lead next. A restarted one has to respond first, or the next question would use
    /// up its spare connection.
    pub(super) fn successors(&self, leader: &str, address: impl Fn(&Member) -> String) -> BTreeSet<String> {
        let responding = self.endpoints().into_iter().filter(|it| self.responds(it));
        let described = responding.filter_map(|it| self.entries.get(&it)?.description.as_ref());
        let followers = described.filter(|it| it.member.name != leader && it.heard.elapsed() < EXPIRY);
        followers.map(|it| address(&it.member)).collect()
    }
}
