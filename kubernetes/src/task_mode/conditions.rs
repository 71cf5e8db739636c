//! Conditions of pods and nodes: each type once, with the time of its last change.

use k8s_openapi::api::core::v1::{NodeCondition, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// A condition without its times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    kind: &'static str,
    status: &'static str,
    reason: Option<String>,
    message: Option<String>,
}

impl Condition {
    /// It holds.
    pub(crate) fn yes(kind: &'static str) -> Self {
        Condition {
            kind,
            status: "True",
            reason: None,
            message: None,
        }
    }

    /// It does not hold, and why.
    pub(crate) fn no(kind: &'static str, reason: &str, message: &str) -> Self {
        Condition {
            status: "False",
            ..Condition::yes(kind).because(reason, message)
        }
    }

    /// The same with a reason, which conditions of nodes always have.
    #[must_use]
    pub(crate) fn because(self, reason: &str, message: &str) -> Self {
        Condition {
            reason: Some(reason.to_owned()),
            message: (!message.is_empty()).then(|| message.to_owned()),
            ..self
        }
    }

    /// Nobody knows whether it holds.
    #[must_use]
    pub(crate) fn unknown(kind: &'static str, reason: &str, message: &str) -> Self {
        Condition {
            status: "Unknown",
            ..Condition::yes(kind).because(reason, message)
        }
    }
}

/// What conditions of pods and nodes have in common.
pub(crate) trait Stored: Default {
    fn kind(&self) -> &str;
    fn status(&self) -> &str;
    fn changed_at(&self) -> Option<&Time>;
    fn of(condition: &Condition, changed_at: Time) -> Self;
}

macro_rules! stored {
    ($type:ident) => {
        impl Stored for $type {
            fn kind(&self) -> &str {
                &self.type_
            }

            fn status(&self) -> &str {
                &self.status
            }

            fn changed_at(&self) -> Option<&Time> {
                self.last_transition_time.as_ref()
            }

            fn of(condition: &Condition, changed_at: Time) -> Self {
                $type {
                    type_: condition.kind.to_owned(),
                    status: condition.status.to_owned(),
                    reason: condition.reason.clone(),
                    message: condition.message.clone(),
                    last_transition_time: Some(changed_at),
                    ..$type::default()
                }
            }
        }
    };
}

stored!(PodCondition);
stored!(NodeCondition);

/// Puts the condition into the list. Its time changes only with its status.
pub(crate) fn set<C: Stored>(conditions: &mut Option<Vec<C>>, condition: &Condition, now: &Time) {
    let conditions = conditions.get_or_insert_default();
    match conditions.iter_mut().find(|stored| stored.kind() == condition.kind) {
        Some(stored) => {
            let changed_at = stored.changed_at().filter(|_| stored.status() == condition.status);
            let changed_at = changed_at.unwrap_or(now).clone();
            *stored = C::of(condition, changed_at);
        }
        None => conditions.push(C::of(condition, now.clone())),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn the_time_changes_only_with_the_status() {
        let at = |second| Time(Timestamp::from_second(second).unwrap());
        let mut conditions: Option<Vec<PodCondition>> = None;
        set(&mut conditions, &Condition::yes("Ready"), &at(1));
        set(&mut conditions, &Condition::yes("Ready").because("Fine", ""), &at(2));
        let stored = conditions.clone().unwrap();
        assert_eq!((stored.len(), stored[0].last_transition_time.clone()), (1, Some(at(1))));
        set(
            &mut conditions,
            &Condition::no("Ready", "Broken", "it fell down"),
            &at(3),
        );
        assert_eq!(conditions.unwrap()[0].last_transition_time, Some(at(3)));
    }
}
