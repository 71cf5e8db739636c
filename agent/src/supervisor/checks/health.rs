//! When a task counts as healthy or not. Pure.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Finding;
use crate::spec::{CheckResult, HealthRule};

/// The history of one health check, as far as it matters.
#[derive(Debug)]
pub(super) struct HealthRecord {
    rule: HealthRule,
    started: Instant,
    has_succeeded: bool,
    /// Failures since the last success.
    failures: u32,
}

impl HealthRecord {
    /// The record of a task that has just started.
    pub(super) fn new(rule: HealthRule, started: Instant) -> Self {
        HealthRecord {
            rule,
            started,
            has_succeeded: false,
            failures: 0,
        }
    }

    /// Describes the result that was noted last, if it counted as a failure.
    pub(super) fn describe_failure(&self, result: CheckResult, target: Option<SocketAddr>) -> Option<String> {
        let times = match self.failures {
            0 => return None,
            1 => String::new(),
            count => format!(" {count} times in a row"),
        };
        let cause = match result {
            CheckResult::Failed => "timeout or no response".to_owned(),
            CheckResult::ExitCode(code) => format!("exit code {code}"),
            CheckResult::HttpStatus(status) => format!("HTTP status {status}"),
            CheckResult::Connected(_) => "cannot connect".to_owned(),
        };
        let place = match (target, result) {
            (None, _) => String::new(),
            (Some(target), CheckResult::Failed | CheckResult::Connected(_)) => {
                format!(" at {target}; the task has to listen there")
            }
            (Some(target), _) => format!(" at {target}"),
        };
        Some(format!("the health check failed{times} ({cause}{place})"))
    }

    /// Notes a result. Answers what has changed: the first success and the first after failures; each failure, unless the
    /// task is still in its grace period and was never healthy.
    pub(super) fn note(&mut self, is_success: bool, now: Instant) -> Option<Finding> {
        if is_success {
            let is_news = !self.has_succeeded || self.failures > 0;
            self.has_succeeded = true;
            self.failures = 0;
            return is_news.then_some(Finding::Health {
                is_healthy: true,
                is_last: false,
            });
        }
        let grace = Duration::from_millis(self.rule.grace_ms);
        if !self.has_succeeded && !grace.is_zero() && now.duration_since(self.started) <= grace {
            return None;
        }
        self.failures += 1;
        Some(Finding::Health {
            is_healthy: false,
            is_last: self.failures >= self.rule.failures_max,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn health(is_healthy: bool, is_last: bool) -> Option<Finding> {
        Some(Finding::Health { is_healthy, is_last })
    }

    #[test]
    fn failures_count_after_the_grace_period_or_the_first_success_and_a_success_begins_anew() {
        let rule = HealthRule {
            grace_ms: 10_000,
            failures_max: 2,
        };
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        let mut record = HealthRecord::new(rule, started);
        assert_eq!(record.note(false, at(10)), None, "still in the grace period");
        assert_eq!(record.note(false, at(11)), health(false, false));
        assert_eq!(record.note(true, at(12)), health(true, false));
        assert_eq!(record.note(true, at(13)), None, "no news");
        assert_eq!(record.note(false, at(14)), health(false, false));
        assert_eq!(record.note(false, at(15)), health(false, true));

        let mut record = HealthRecord::new(rule, started);
        assert_eq!(record.note(true, at(1)), health(true, false));
        assert_eq!(record.note(false, at(2)), health(false, false), "it was healthy before");
    }
}
