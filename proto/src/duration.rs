//! Durations in the notation of Mesos: `500ms`, `10secs`, `1.5mins`.

use std::time::Duration;

/// Units from the longest to the shortest.
const UNITS: [(&str, Duration); 8] = [
    ("weeks", Duration::from_hours(7 * 24)),
    ("days", Duration::from_hours(24)),
    ("hrs", Duration::from_hours(1)),
    ("mins", Duration::from_mins(1)),
    ("secs", Duration::from_secs(1)),
    ("ms", Duration::from_millis(1)),
    ("us", Duration::from_micros(1)),
    ("ns", Duration::from_nanos(1)),
];

/// Why a text is not a duration. Displays as the message of Mesos.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseError {
    /// The number is malformed or negative.
    #[error("Failed to convert '{0}' to number")]
    Number(String),
    /// The unit is missing or unknown.
    #[error("Unknown duration unit '{0}'")]
    Unit(String),
    /// The duration is too long.
    #[error("Argument out of the range that a Duration can represent")]
    Range,
}

/// Parses a number that is directly followed by a unit.
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    let unit_at = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, unit) = text.split_at(unit_at.unwrap_or(text.len()));
    from_parts(number, unit)
}

/// Like [`parse`], for a text that is already split.
pub fn from_parts(number: &str, unit: &str) -> Result<Duration, ParseError> {
    let value = number.parse::<f64>().ok().filter(|value| *value >= 0.0);
    let value = value.ok_or_else(|| ParseError::Number(number.to_owned()))?;
    let known = UNITS.iter().find(|(name, _)| *name == unit);
    let (_, length) = known.ok_or_else(|| ParseError::Unit(unit.to_owned()))?;
    Duration::try_from_secs_f64(value * length.as_nanos() as f64 / 1e9).map_err(|_| ParseError::Range)
}

/// Writes a duration in the longest unit that gives a whole number.
pub fn format(duration: Duration) -> String {
    let nanoseconds = duration.as_nanos();
    let fits = |length: &Duration| duration >= *length && nanoseconds.is_multiple_of(length.as_nanos());
    match UNITS.iter().find(|(_, length)| fits(length)) {
        Some((name, length)) => format!("{}{name}", nanoseconds / length.as_nanos()),
        None => "0ns".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_in_the_longest_whole_unit_and_read_back() {
        for (duration, text) in [
            (Duration::from_secs(15), "15secs"),
            (Duration::from_secs(60), "1mins"),
            (Duration::from_secs(600), "10mins"),
            (Duration::from_secs(90), "90secs"),
            (Duration::from_secs(14 * 86_400), "2weeks"),
            (Duration::from_millis(1_500), "1500ms"),
            (Duration::ZERO, "0ns"),
        ] {
            assert_eq!(format(duration), text);
            assert_eq!(parse(text), Ok(duration));
        }
    }

    #[test]
    fn errors_name_their_cause() {
        assert_eq!(parse("5"), Err(ParseError::Unit(String::new())));
        assert_eq!(parse("1.2.3secs"), Err(ParseError::Number("1.2.3".to_owned())));
        assert_eq!(parse("99999999999999999999weeks"), Err(ParseError::Range));
    }
}
