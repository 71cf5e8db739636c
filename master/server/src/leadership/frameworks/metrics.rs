//! The metrics under `master/frameworks/NAME/ID/`. They count from the election, and stay while the framework is listed as
//! completed.

use std::collections::BTreeMap;
use std::fmt::Write;

use master_core::ids::FrameworkId;
use master_core::machine::Outcome;
use master_core::outcome::StatusChange;
use master_core::{Effect, Registry};
use metrics::Sample;
use proto::v1::TaskState;
use proto::v1::offer::operation;
use proto::v1::scheduler::{call, event};

use crate::leadership::handlers::{EventSender, FrameworkHandler, View};
use crate::leadership::offers::history::Fate;

/// Above the numbers of all types and states.
const NUMBERS: usize = 24;

/// Every key repeats the name.
const NAME_BYTES_MAX: usize = 128;

/// Counts by the number of a protobuf enum.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally([u64; NUMBERS]);

impl Tally {
    pub(crate) fn count(&mut self, kind: impl Into<i32>) {
        if let Some(count) = usize::try_from(kind.into())
            .ok()
            .and_then(|number| self.0.get_mut(number))
        {
            *count += 1;
        }
    }

    fn iter<K: TryFrom<i32>>(&self) -> impl Iterator<Item = (K, u64)> {
        (0..)
            .zip(self.0)
            .filter_map(|(number, count)| Some((K::try_from(number).ok()?, count)))
    }

    /// The total, and a count for each type but UNKNOWN.
    fn by_type<K: TryFrom<i32>>(&self, family: &str, name: fn(&K) -> &'static str) -> Vec<(String, u64)> {
        let types = self.iter::<K>().filter(|(kind, _)| name(kind) != "UNKNOWN");
        let types = types.map(|(kind, count)| (format!("{family}/{}", name(&kind).to_ascii_lowercase()), count));
        types.chain([(family.to_owned(), self.0.iter().sum())]).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FrameworkCounters {
    pub(crate) calls: Tally,
    pub(crate) events: Tally,
    pub(crate) operations: Tally,
    terminal_tasks: Tally,
    /// Sent, accepted, declined and rescinded. Kept here only once the history of offers is forgotten.
    offers: [u64; 4],
}

pub(crate) type Counters = BTreeMap<FrameworkId, FrameworkCounters>;

/// What the actor hands to a scrape, which does the rest.
#[derive(Debug)]
pub(crate) struct FrameworkMetrics {
    id: FrameworkId,
    counters: FrameworkCounters,
    is_subscribed: bool,
    suppressed_roles: Vec<String>,
}

fn offer_counts(offers: &crate::leadership::Offers, framework_id: &FrameworkId) -> Option<[u64; 4]> {
    let history = offers.history(framework_id)?;
    let [accepted, declined, rescinded] = [Fate::Accepted, Fate::Declined, Fate::Rescinded].map(|it| history.count(it));
    Some([history.total(), accepted, declined, rescinded])
}

impl EventSender<'_> {
    pub(crate) fn count(&mut self, framework_id: &FrameworkId, count: impl FnOnce(&mut FrameworkCounters)) {
        match self.framework_counters.get_mut(framework_id) {
            Some(counters) => count(counters),
            None if self.registry.framework(framework_id).is_some() => {
                count(self.framework_counters.entry(framework_id.clone()).or_default());
            }
            None => {}
        }
    }

    /// Counts each task once, however often its agent repeats the update.
    pub(crate) fn count_ended_tasks(&mut self, outcome: &Outcome, effects: &[Effect]) {
        if let Outcome::FrameworkRemoved { framework_id, tasks } = outcome {
            for task in tasks.iter().filter(|task| task.status_update_state.is_none()) {
                self.count(framework_id, |it| it.terminal_tasks.count(task.state));
            }
        }
        let is_repeated = matches!(outcome, Outcome::TaskStatusUpdated { change } if *change != StatusChange::Recorded);
        for effect in effects.iter().filter(|_| !is_repeated) {
            if let Effect::ForwardStatus { framework_id, update } = effect {
                self.count_status(framework_id, update.status.state());
            }
        }
    }

    pub(crate) fn count_status(&mut self, framework_id: &FrameworkId, state: TaskState) {
        if state.is_terminal() {
            self.count(framework_id, |it| it.terminal_tasks.count(state));
        }
    }
}

impl FrameworkHandler<'_> {
    /// The framework was removed, and may have displaced another from the completed ones.
    pub(super) fn freeze_counters(&mut self, framework_id: &FrameworkId) {
        let offers = offer_counts(self.offers, framework_id).unwrap_or_default();
        self.events().count(framework_id, |it| it.offers = offers);
        let registry = self.registry;
        (self.framework_counters)
            .retain(|id, _| registry.framework(id).is_some() || registry.is_completed_framework(id));
    }
}

impl View<'_> {
    pub(crate) fn framework_metrics(&self) -> Vec<FrameworkMetrics> {
        if !self.context.config.publish_per_framework_metrics {
            return Vec::new();
        }
        let completed = self.registry.completed_frameworks().map(|it| &it.framework.id);
        let completed = completed.filter(|id| self.framework_counters.contains_key(*id));
        let of = |id: &FrameworkId| {
            let mut counters = self.framework_counters.get(id).cloned().unwrap_or_default();
            counters.offers = offer_counts(self.offers, id).unwrap_or(counters.offers);
            let connection = self.frameworks.get(id);
            FrameworkMetrics {
                id: id.clone(),
                counters,
                is_subscribed: connection.is_some_and(|it| it.is_subscribed()),
                suppressed_roles: connection.map(|it| it.suppressed_roles()).unwrap_or_default(),
            }
        };
        self.registry
            .frameworks()
            .map(|it| &it.id)
            .chain(completed)
            .map(of)
            .collect()
    }
}

impl FrameworkMetrics {
    pub(crate) fn samples(&self, registry: &Registry) -> Vec<Sample> {
        let completed = || registry.completed_framework(&self.id).map(|it| &it.framework);
        let Some(framework) = registry.framework(&self.id).map(|it| &**it).or_else(completed) else {
            return Vec::new();
        };
        let counters = &self.counters;
        let mut counts = counters.calls.by_type("calls", call::Type::as_str_name);
        counts.extend(counters.events.by_type("events", event::Type::as_str_name));
        counts.extend(counters.operations.by_type("operations", operation::Type::as_str_name));
        let offers = ["sent", "accepted", "declined", "rescinded"].map(|name| format!("offers/{name}"));
        counts.extend(offers.into_iter().zip(counters.offers));
        let mut gauges = vec![("subscribed".to_owned(), u64::from(self.is_subscribed))];
        for role in framework.roles() {
            let is_suppressed = self
                .suppressed_roles
                .binary_search_by(|it| it.as_str().cmp(role))
                .is_ok();
            gauges.push((format!("roles/{role}/suppressed"), is_suppressed.into()));
        }
        let mut active = Tally::default();
        let unreachable = registry.history(&self.id).into_iter().flat_map(|it| it.unreachable());
        registry
            .tasks_of_framework(&self.id)
            .chain(unreachable)
            .for_each(|task| active.count(task.state));
        for ((state, ended), (_, active)) in counters
            .terminal_tasks
            .iter::<TaskState>()
            .zip(active.iter::<TaskState>())
        {
            let name = state.as_str_name().to_ascii_lowercase();
            match state.is_terminal() {
                true => counts.push((format!("tasks/terminal/{name}"), ended)),
                false => gauges.push((format!("tasks/active/{name}"), active)),
            }
        }
        let prefix = format!("master/frameworks/{}/{}/", encoded(&framework.info.name), self.id);
        let counts = counts
            .into_iter()
            .map(|(key, count)| Sample::counter(prefix.clone() + &key, count));
        let gauges = gauges
            .into_iter()
            .map(|(key, value)| Sample::gauge(prefix.clone() + &key, value as f64));
        counts.chain(gauges).collect()
    }
}

/// Percent-encodes what Apache Mesos does.
fn encoded(name: &str) -> String {
    let mut text = String::new();
    for byte in name[..name.floor_char_boundary(NAME_BYTES_MAX)].bytes() {
        if byte.is_ascii_alphanumeric() || b"!'()*-._".contains(&byte) {
            text.push(byte.into());
        } else {
            write!(text, "%{byte:02X}").expect("writing to a String cannot fail");
        }
    }
    text
}
