//! Conditions of network and disks in the form that the liveness check reads.
//!
//! A harness appends them as JSON to a text of the history: those of the whole run to [`Run::machine`], those that a fault
//! adds to [`FaultRecord::detail`]. The records keep their fields, so every release reads the histories of every other.
//!
//! [`Run::machine`]: crate::history::Run::machine
//! [`FaultRecord::detail`]: crate::history::FaultRecord::detail

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::Micros;

/// Separates the text for people from the conditions.
const MARK: &str = " conditions=";

/// Longest round trip between masters that the default settings support.
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
/// Longest sync that the default settings support.
pub const SYNC_MAX: Duration = Duration::from_millis(500);
/// A link that the default settings support loses at most one packet in so many.
pub const LOSS_ONE_IN: u64 = 50;
/// Time after which TCP first retransmits a lost packet.
pub const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Rate of the slowest link that the default settings support: 10 Mbit/s.
pub const BYTES_PER_SECOND_MIN: u64 = 1_250_000;
/// Time for which a message queues behind a window of 64 KiB on that link.
pub const QUEUEING: Duration = Duration::from_millis(53);

/// Worst case of the network and the disks. Times of overlapping faults add up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conditions {
    /// Round trip, including jitter, queueing and one retransmission.
    #[serde(skip_serializing_if = "is_default")]
    pub round_trip: Micros,
    /// Time of one sync.
    #[serde(skip_serializing_if = "is_default")]
    pub sync: Micros,
    /// Directions between masters in which nothing passes: sender and receiver.
    #[serde(skip_serializing_if = "is_default")]
    pub cut: Vec<(String, String)>,
    /// Whether the times apply whichever master leads; otherwise they apply to the targets of the fault.
    #[serde(skip_serializing_if = "is_default")]
    pub everywhere: bool,
    /// Whether the disks of the targets complete no sync.
    #[serde(skip_serializing_if = "is_default")]
    pub hangs: bool,
    /// Whether the targets are intermittently unreachable, beyond the limits that the default settings support.
    #[serde(skip_serializing_if = "is_default")]
    pub erratic: bool,
    /// Whether the masters have explicit Raft timers, which may be of any length.
    #[serde(skip_serializing_if = "is_default")]
    pub fixed_timers: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Conditions {
    /// Slow links and disks.
    pub fn slow(round_trip: Duration, sync: Duration) -> Conditions {
        let micros = |time: Duration| Micros::try_from(time.as_micros()).unwrap_or(Micros::MAX);
        Conditions {
            round_trip: micros(round_trip),
            sync: micros(sync),
            ..Conditions::default()
        }
    }

    /// A partial partition.
    pub fn cut(directions: impl IntoIterator<Item = (String, String)>) -> Conditions {
        Conditions {
            cut: directions.into_iter().collect(),
            ..Conditions::default()
        }
    }

    /// Disks that complete no sync.
    pub fn hung() -> Conditions {
        Conditions {
            hangs: true,
            ..Conditions::default()
        }
    }

    /// Links that are intermittently unusable.
    pub fn erratic() -> Conditions {
        Conditions {
            erratic: true,
            ..Conditions::default()
        }
    }

    /// Sets whether they apply whichever master leads.
    #[must_use]
    pub fn everywhere(self, everywhere: bool) -> Conditions {
        Conditions { everywhere, ..self }
    }

    /// Sets whether the masters have explicit Raft timers.
    #[must_use]
    pub fn fixed_timers(self, fixed_timers: bool) -> Conditions {
        Conditions { fixed_timers, ..self }
    }

    /// Appends them to a text.
    pub fn append_to(&self, text: &str) -> String {
        let json = serde_json::to_string(self).expect("texts and numbers can always be written as JSON");
        format!("{text}{MARK}{json}")
    }

    /// Splits a text into its part for people and the conditions appended to it, if any.
    pub fn split(text: &str) -> (&str, Option<Conditions>) {
        let split = text.rsplit_once(MARK);
        match split.map(|(words, json)| (words, serde_json::from_str(json))) {
            Some((words, Ok(conditions))) => (words, Some(conditions)),
            _ => (text, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_as_written_and_other_texts_stay_whole() {
        let conditions = Conditions::slow(ROUND_TRIP_MAX, Duration::ZERO).everywhere(true);
        let text = conditions.append_to("far");
        assert_eq!(text, r#"far conditions={"round_trip":300000,"everywhere":true}"#);
        assert_eq!(Conditions::split(&text), ("far", Some(conditions)));
        for other in ["", "leads", "bad conditions=none"] {
            assert_eq!(Conditions::split(other), (other, None));
        }
    }
}
