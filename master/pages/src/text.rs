//! Values as people read them, on a page or in a terminal.

use std::collections::BTreeSet;

use crate::view::{AgentState, Amounts, Measurement, Time};

/// `400,000`.
pub fn number(value: u64) -> String {
    match value {
        0..1000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1000), value % 1000),
    }
}

/// `1 agent`, `2 agents`.
pub fn count(value: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(value), if value == 1 { "" } else { "s" })
}

fn rounded(value: f64, decimals: usize) -> String {
    let text = format!("{value:.decimals$}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// `1.5 GiB`.
pub fn bytes(mut value: f64) -> String {
    for unit in ["B", "KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            return format!("{} {unit}", rounded(value, 1));
        }
        value /= 1024.0;
    }
    format!("{} PiB", rounded(value, 1))
}

/// An amount of the resource `name`, in its unit.
pub fn amount(name: &str, value: f64) -> String {
    match name {
        "mem" | "disk" if value > 0.0 => bytes(value * 1024.0 * 1024.0),
        _ if value >= 1000.0 => number(value.round() as u64),
        _ => rounded(value, 3),
    }
}

/// `0.5 cpus, 2 GiB mem`.
pub fn amounts(amounts: &Amounts) -> String {
    let each = amounts
        .iter()
        .map(|(name, value)| format!("{} {name}", amount(name, *value)));
    each.collect::<Vec<_>>().join(", ")
}

/// The actual usage of a resource: `?` if it is unknown, and followed by `*` if one of the [`usage_notes`] qualifies it.
pub fn used(resource: &str, usage: &Measurement) -> String {
    match usage.get(resource) {
        None => "?".to_owned(),
        Some(value) if usage.note.is_some() => amount(resource, value) + "*",
        Some(value) => amount(resource, value),
    }
}

/// The footnotes for the marks that [`used`] adds, each once.
pub fn usage_notes<'a>(usages: impl IntoIterator<Item = &'a Measurement>) -> Vec<String> {
    let notes = usages.into_iter().filter_map(|usage| {
        let mark = if usage.cpus.or(usage.mem).is_some() {
            "*"
        } else {
            "? Usage unknown:"
        };
        Some(format!("{mark} {}", usage.note.as_ref()?))
    });
    notes.collect::<BTreeSet<_>>().into_iter().collect()
}

/// `agent disconnected`: why a task's state is only the last known one.
pub fn absence(agent: AgentState) -> String {
    match agent {
        AgentState::Recovered => "agent not reregistered".to_owned(),
        state => format!("agent {state}"),
    }
}

/// `12 ms`, `3.5 s`, `4 min`, `2 h`, `7 days`.
pub fn duration(micros: u64) -> String {
    match micros / 1_000_000 {
        0 if micros < 10_000 => format!("{} ms", rounded(micros as f64 / 1e3, 1)),
        0 => format!("{} ms", micros / 1000),
        1..10 => format!("{} s", rounded(micros as f64 / 1e6, 1)),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => count(seconds / 86_400, "day"),
    }
}

/// `4 min ago`, `in 30 s`.
pub fn relative(time: Time, now: Time) -> String {
    match time.abs_diff(now) / 1_000_000 * 1_000_000 {
        0 => "just now".to_owned(),
        apart if time < now => format!("{} ago", duration(apart)),
        apart => format!("in {}", duration(apart)),
    }
}

/// `2026-01-31 23:59:59 UTC`.
pub fn date(time: Time) -> String {
    match jiff::Timestamp::from_second((time / 1_000_000).cast_signed()) {
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
        Err(_) => "after the year 9999".to_owned(),
    }
}

/// A constant of Mesos as words: `gone by operator` for `TASK_GONE_BY_OPERATOR`.
pub fn constant(name: &str) -> String {
    let rest = ["TASK_", "REASON_", "SOURCE_"]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix));
    rest.unwrap_or(name).replace('_', " ").to_lowercase()
}

/// One argument as it would be typed in a shell.
pub fn shell_word(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|it| it.is_alphanumeric() || "-_./=:,@+".contains(it));
    if is_plain {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_unit_that_fits() {
        assert_eq!(count(1_002_003, "task"), "1,002,003 tasks");
        assert_eq!(
            [0.0, 0.1 + 0.2, 100.0].map(|cpus| amount("cpus", cpus)),
            ["0", "0.3", "100"]
        );
        assert_eq!(amount("mem", 1536.0), "1.5 GiB");
        assert_eq!([900, 12_345, 3_500_000].map(duration), ["0.9 ms", "12 ms", "3.5 s"]);
        assert_eq!(relative(0, 240_000_000), "4 min ago");
        assert_eq!(relative(3_900_000, 0), "in 3 s");
        assert_eq!(
            [0, u64::MAX].map(date),
            ["1970-01-01 00:00:00 UTC", "after the year 9999"]
        );
    }
}
