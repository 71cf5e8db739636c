//! One line of the audit log. Whatever a caller chose is escaped and bounded.

use serde::Serialize;
use serde_json::Value;

/// Longest text in a line, in bytes; the ids that Mesos accepts fit.
const TEXT_BYTES_MAX: usize = 256;

/// Longest list in a line.
const ITEMS_MAX: usize = 1_000;

/// A change that somebody asked for, or anything that was refused.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Entry {
    /// Who asked; `None` if nobody knows.
    pub principal: Option<String>,
    /// From where.
    pub peer: String,
    /// For whom the peer says that it hands the request on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_for: Option<String>,
    /// The call's name in the v1 API, or else method and path.
    pub call: String,
    /// What it is about: ids, roles, users and amounts. Never commands, environments, labels or data.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub object: Value,
    /// Whether the caller had the right; the call may have failed all the same.
    pub allowed: bool,
    /// The HTTP status of the answer, where that tells the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}

impl Entry {
    pub(crate) fn into_line(mut self) -> Vec<u8> {
        let optional = self.principal.iter_mut().chain(&mut self.forwarded_for);
        optional.chain([&mut self.peer, &mut self.call]).for_each(shorten);
        bound(&mut self.object);
        line(&self)
    }
}

/// `fields` after the present time, with the end of the line.
pub(crate) fn line(fields: &impl Serialize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<F> {
        time: String,
        #[serde(flatten)]
        fields: F,
    }
    let time = format!("{:.6}", jiff::Timestamp::now());
    let json = serde_json::to_string(&Line { time, fields }).expect("fields are an object whose keys are strings");
    // JSON itself allows C1 controls and bidirectional overrides, and people read this file in a terminal.
    (user_text::escaped(&json) + "\n").into_bytes()
}

fn shorten(text: &mut String) {
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push('…');
    }
}

fn bound(value: &mut Value) {
    match value {
        Value::String(text) => shorten(text),
        Value::Array(items) => {
            if items.len() > ITEMS_MAX {
                let more = items.drain(ITEMS_MAX..).count();
                items.push(format!("… and {more} more").into());
            }
            items.iter_mut().for_each(bound);
        }
        Value::Object(fields) => fields.values_mut().for_each(bound),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
