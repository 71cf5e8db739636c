//! The file format stores a note, or the observation of a ZooKeeper client, as JSON in the state of a stream event.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{from_str, json};

use super::Sight;

const NOTE: &str = "NOTE";
const ZOOKEEPER: &str = "ZOOKEEPER";

impl Serialize for Sight {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (position, event, subject, state) = match self {
            Sight::Note(note) => (0, NOTE, "", json!(note)),
            Sight::ZooKeeper { session, zxid, what } => (*zxid, ZOOKEEPER, session.as_str(), json!(what)),
            other => return Sight::serialize(other, to),
        };
        let (event, subject, state) = (event.to_owned(), subject.to_owned(), state.to_string());
        Sight::serialize(
            &Sight::StreamEvent {
                position,
                event,
                subject,
                state,
            },
            to,
        )
    }
}

impl<'de> Deserialize<'de> for Sight {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Sight, D::Error> {
        Ok(match Sight::deserialize(from)? {
            Sight::StreamEvent { event, state, .. } if event == NOTE => {
                Sight::Note(from_str(&state).map_err(Error::custom)?)
            }
            Sight::StreamEvent {
                position,
                event,
                subject,
                state,
            } if event == ZOOKEEPER => Sight::ZooKeeper {
                session: subject,
                zxid: position,
                what: from_str(&state).map_err(Error::custom)?,
            },
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Note, Observation};

    #[test]
    fn notes_and_observations_have_the_documented_form() {
        let (session, what) = ("s".to_owned(), Observation::Queued(3));
        let expects = Note::Expects {
            call: 7,
            value: "5e01".into(),
        };
        for (sight, position, event, subject, state) in [
            (
                Sight::Note(expects),
                0,
                "NOTE",
                "",
                r#"{"expects":{"call":7,"value":"5e01"}}"#,
            ),
            (
                Sight::Note(Note::Unknown(json!({"later": 1}))),
                0,
                "NOTE",
                "",
                r#"{"later":1}"#,
            ),
            (
                Sight::ZooKeeper { session, zxid: 9, what },
                9,
                "ZOOKEEPER",
                "s",
                r#"{"queued":3}"#,
            ),
        ] {
            let stored = json!({"sight": "stream_event", "position": position, "event": event, "subject": subject, "state": state});
            assert_eq!(json!(sight), stored);
            assert_eq!(serde_json::from_value::<Sight>(stored).unwrap(), sight);
        }
    }
}
