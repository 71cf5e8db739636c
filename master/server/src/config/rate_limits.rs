//! `--rate_limits`: how many messages a second the drivers of each principal may have handled.
//!
//! Source: Mesos `docs/framework-rate-limiting.md`, and `Master::initialize` in `src/master/master.cpp` for what is refused.

use std::collections::BTreeMap;
use std::fmt::{Display, Formatter};
use std::str::FromStr;
use std::time::Duration;

use proto::v1;

/// The longest time between two messages, so that a rate next to zero does not overflow the clock.
const INTERVAL_MAX_SECONDS: f64 = 365.0 * 24.0 * 3600.0;

/// Checked limits. Parsed from Mesos's JSON, or from the absolute path of a file that holds it.
#[derive(Clone, Debug, PartialEq)]
pub struct RateLimits {
    /// `None` exempts a principal from the default.
    pub(crate) by_principal: BTreeMap<String, Option<Limit>>,
    /// For all others together.
    pub(crate) default: Option<Limit>,
    given: v1::RateLimits,
}

/// One rate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limit {
    /// Between two messages.
    pub(crate) interval: Duration,
    /// Messages that may wait.
    pub(crate) capacity: Option<u64>,
}

fn limit(field: &str, qps: Option<f64>, capacity: Option<u64>) -> Result<Option<Limit>, String> {
    match qps {
        None => Ok(None),
        Some(qps) if qps > 0.0 => {
            let interval = Duration::from_secs_f64(qps.recip().min(INTERVAL_MAX_SECONDS));
            Ok(Some(Limit { interval, capacity }))
        }
        Some(qps) => Err(format!("Invalid {field}: {qps}. It must be a positive number")),
    }
}

impl FromStr for RateLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<RateLimits, String> {
        let json = if text.starts_with('/') {
            user_text::read(text, user_text::Kind::RateLimits)
                .map_err(|error| format!("cannot read {text}: {error}"))?
        } else {
            text.into()
        };
        let given: v1::RateLimits =
            proto::json::from_slice(json.as_bytes(), "RateLimits").map_err(|error| error.to_string())?;
        let mut by_principal = BTreeMap::new();
        for v1::RateLimit {
            principal,
            qps,
            capacity,
        } in &given.limits
        {
            if by_principal
                .insert(principal.clone(), limit("qps", *qps, *capacity)?)
                .is_some()
            {
                return Err(format!(
                    "Duplicate principal {principal} found in RateLimits configuration"
                ));
            }
        }
        let default = limit(
            "aggregate_default_qps",
            given.aggregate_default_qps,
            given.aggregate_default_capacity,
        )?;
        Ok(RateLimits {
            by_principal,
            default,
            given,
        })
    }
}

/// As JSON, without the fields that were ignored.
impl Display for RateLimits {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&String::from_utf8_lossy(&proto::json::to_vec(&self.given)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_text_or_from_a_file() {
        let text = r#"{"limits":[{"principal":"a","qps":0.5,"capacity":7},{"principal":"b","capacity":1}],
                       "aggregate_default_qps":1e-300}"#;
        let limits: RateLimits = text.parse().unwrap();
        let slow = limits.by_principal["a"].unwrap();
        assert_eq!((slow.interval, slow.capacity), (Duration::from_secs(2), Some(7)));
        assert_eq!(limits.by_principal["b"], None, "a capacity without a rate is ignored");
        assert_eq!(limits.default.unwrap().interval.as_secs_f64(), INTERVAL_MAX_SECONDS);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        assert_eq!(file.path().to_str().unwrap().parse(), Ok(limits));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, cause) in [
            (
                r#"{"limits":[{"principal":"a"},{"principal":"a"}]}"#,
                "Duplicate principal a",
            ),
            (r#"{"limits":[{"principal":"a","qps":0}]}"#, "Invalid qps: 0."),
            (r#"{"aggregate_default_qps":-1}"#, "Invalid aggregate_default_qps: -1."),
            (r#"{"limits":[{"qps":1}]}"#, "principal"),
            ("limits.json", "JSON"),
            ("/no/such/file", "cannot read /no/such/file"),
        ] {
            let problem = text.parse::<RateLimits>().unwrap_err();
            assert!(problem.contains(cause), "{text}: {problem}");
        }
    }
}
