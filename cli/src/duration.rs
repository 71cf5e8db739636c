//! Durations, as Mesos writes them (`500ms`, `10secs`, `1.5mins`) and as people do (`2h`, `30 minutes`, `1h30m`).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use proto::duration::{self, ParseError};

/// The units of Mesos, with the other names that people give them.
const ALIASES: [(&str, &[&str]); 8] = [
    ("weeks", &["w", "week"]),
    ("days", &["d", "day"]),
    ("hrs", &["h", "hr", "hour", "hours"]),
    ("mins", &["m", "min", "minute", "minutes"]),
    ("secs", &["s", "sec", "second", "seconds"]),
    ("ms", &["msec", "msecs", "millisecond", "milliseconds"]),
    ("us", &["µs", "usec", "usecs", "microsecond", "microseconds"]),
    ("ns", &["nanosecond", "nanoseconds"]),
];

/// A duration on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MesosDuration(pub(crate) Duration);

/// Why a text is no duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DurationError {
    #[error("duration '{0}' has no unit: write for example '{0}secs' (units: ns us ms secs mins hrs days weeks)")]
    NoUnit(String),
    #[error("duration '{text}' has the unknown unit '{unit}' (units: ns us ms secs mins hrs days weeks)")]
    UnknownUnit { text: String, unit: String },
    #[error("duration '{text}': '{number}' is not a number that is zero or more")]
    BadNumber { text: String, number: String },
    #[error("duration '{0}' is too long")]
    TooLong(String),
}

impl FromStr for MesosDuration {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let text = text.trim();
        let mut sum = Duration::ZERO;
        let mut rest = text;
        loop {
            let (part, behind) = read_part(text, rest)?;
            sum = sum
                .checked_add(part)
                .ok_or_else(|| DurationError::TooLong(text.to_owned()))?;
            rest = behind;
            if rest.is_empty() {
                return Ok(MesosDuration(sum));
            }
        }
    }
}

/// Reads the first number and its unit of `rest`, a part of `text`; and what stands behind them.
fn read_part<'a>(text: &str, rest: &'a str) -> Result<(Duration, &'a str), DurationError> {
    let unit_at = rest.find(char::is_alphabetic).unwrap_or(rest.len());
    let (number, rest) = rest.split_at(unit_at);
    let number = number.trim();
    let unit_ends = rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(unit_ends);
    if unit.is_empty() {
        return Err(DurationError::NoUnit(text.to_owned()));
    }
    let alias = ALIASES.iter().find(|(_, others)| others.contains(&unit));
    let text = text.to_owned();
    match duration::from_parts(number, alias.map_or(unit, |(name, _)| name)) {
        Ok(part) => Ok((part, rest.trim_start())),
        Err(ParseError::Unit(unit)) => Err(DurationError::UnknownUnit { text, unit }),
        Err(ParseError::Number(number)) => Err(DurationError::BadNumber { text, number }),
        Err(_) => Err(DurationError::TooLong(text)),
    }
}

impl fmt::Display for MesosDuration {
    /// The longest unit that gives a whole number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Duration::ZERO => f.write_str("0secs"),
            time => f.write_str(&duration::format(time)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Duration, String> {
        text.parse::<MesosDuration>()
            .map(|duration| duration.0)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn every_unit_of_mesos_is_read() {
        assert_eq!(parse("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("10secs"), Ok(Duration::from_secs(10)));
        assert_eq!(parse("1.5mins"), Ok(Duration::from_secs(90)));
        assert_eq!(parse("2weeks"), Ok(Duration::from_secs(1_209_600)));
        assert_eq!(parse("7us"), Ok(Duration::from_micros(7)));
    }

    #[test]
    fn what_people_write_is_read() {
        for (text, seconds) in [
            ("2h", 7_200),
            ("30m", 1_800),
            ("2 hours", 7_200),
            ("1 day", 86_400),
            ("45 s", 45),
            ("1h30m", 5_400),
            ("1 hour 30 minutes", 5_400),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_wrong_text_is_refused_with_what_is_wrong() {
        assert!(
            parse("10")
                .unwrap_err()
                .contains("has no unit: write for example '10secs'")
        );
        assert!(parse("1h30").unwrap_err().contains("'1h30' has no unit"));
        assert!(parse("10parsecs").unwrap_err().contains("unknown unit 'parsecs'"));
        assert!(parse("h").unwrap_err().contains("'' is not a number"));
        assert!(parse("-1secs").unwrap_err().contains("'-1' is not a number"));
        assert!(parse("1e300weeks").unwrap_err().contains("unknown unit"));
    }

    #[test]
    fn the_printed_form_is_read_back() {
        for text in ["500ms", "10secs", "90secs", "10mins", "1days", "0secs"] {
            let duration: MesosDuration = text.parse().unwrap();
            assert_eq!(duration.to_string().parse::<MesosDuration>(), Ok(duration), "{text}");
        }
        assert_eq!("90secs".parse::<MesosDuration>().unwrap().to_string(), "90secs");
        assert_eq!("600secs".parse::<MesosDuration>().unwrap().to_string(), "10mins");
    }
}
