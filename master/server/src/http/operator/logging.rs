//! `/logging/toggle`, GET_LOGGING_LEVEL and SET_LOGGING_LEVEL: every replica has a level of its own. Texts are Mesos's.

use std::time::Duration;

use authorization::Action;
use libprocess::{HttpRequest, HttpResponse};
use proto::v1::master::call;
use serde_json::json;

use crate::actor::Context;
use crate::http::shared::answer::{Parameters, parameters};
use crate::http::shared::caller::{Caller, forbidden};

/// `/logging/toggle`: shows the level, or sets it for a while.
pub(crate) fn toggle(context: &Context, caller: &Caller, request: &HttpRequest) -> HttpResponse {
    match wanted(&parameters(request)) {
        Ok(None) => HttpResponse::text(200, format!("{}\n", context.logging_level.get())),
        Ok(Some((level, duration))) => set(context, caller, level, duration),
        Err(problem) => HttpResponse::text(400, problem),
    }
}

/// `/logging/recent`: the latest lines of this replica's log.
pub(crate) fn recent(context: &Context) -> HttpResponse {
    match context.config.log_control.as_ref().and_then(|control| control.recent) {
        Some(recent) => HttpResponse::text(200, recent()),
        None => HttpResponse::status(404),
    }
}

/// SET_LOGGING_LEVEL.
pub(crate) fn call(context: &Context, caller: &Caller, call: &call::SetLoggingLevel) -> HttpResponse {
    if !caller.may(Action::SetLogLevel) {
        return forbidden();
    }
    let nanoseconds = u64::try_from(call.duration.nanoseconds).unwrap_or(0);
    set(context, caller, call.level, Duration::from_nanos(nanoseconds))
}

fn set(context: &Context, caller: &Caller, level: u32, duration: Duration) -> HttpResponse {
    caller
        .audit
        .describe_change("SET_LOGGING_LEVEL", || json!({"level": level}));
    // A program that embeds a master may keep its log to itself.
    if let Some(control) = &context.config.log_control {
        context.logging_level.set(control, level, duration);
    }
    HttpResponse::new(200)
}

fn wanted(parameters: &Parameters) -> Result<Option<(u32, Duration)>, String> {
    let (level, duration) = match (parameters.get("level"), parameters.get("duration")) {
        (None, None) => return Ok(None),
        (Some(_), None) => return Err("Expecting 'duration=value' in query.\n".to_owned()),
        (None, Some(_)) => return Err("Expecting 'level=value' in query.\n".to_owned()),
        (Some(level), Some(duration)) => (level, duration),
    };
    let level: i64 = level
        .parse()
        .map_err(|_| format!("Failed to convert '{level}' to number.\n"))?;
    let level = u32::try_from(level).map_err(|_| format!("Invalid level '{level}'.\n"))?;
    let duration = proto::duration::parse(duration).map_err(|problem| format!("{problem}.\n"))?;
    Ok(Some((level, duration)))
}

#[cfg(test)]
mod tests {
    use libprocess::percent::decode_query;

    use super::*;

    #[test]
    fn a_level_needs_a_duration_and_both_make_sense() {
        let asked = |query: &str| wanted(&decode_query(query).unwrap());
        for (query, text) in [
            ("level=1", "Expecting 'duration=value' in query.\n"),
            ("duration=1secs", "Expecting 'level=value' in query.\n"),
            ("level=x&duration=1secs", "Failed to convert 'x' to number.\n"),
            ("level=-1&duration=1secs", "Invalid level '-1'.\n"),
            ("level=1&duration=1", "Unknown duration unit ''.\n"),
        ] {
            assert_eq!(asked(query), Err(text.to_owned()), "{query}");
        }
        assert_eq!(asked(""), Ok(None));
        assert_eq!(
            asked("level=2&duration=1.5mins"),
            Ok(Some((2, Duration::from_secs(90))))
        );
    }
}
