//! `docs/reference/compatibility.md` names everything there is in the protocol, and says of each whether it works: neither a call of the
//! `.proto` files nor a line about something that does not exist gets away.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::replay::capture::{self, Body, What};
use cluster_tests::replay::schema;
use serde_json::Value;

/// What the second column may say.
const VERDICTS: [&str; 5] = ["works", "differs", "unused", "ignored", "rejected"];

fn page() -> Result<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compatibility.md");
    std::fs::read_to_string(&page).with_context(|| format!("no {}", page.display()))
}

/// The names in the first column of the table below a heading.
fn listed(page: &str, heading: &str) -> Result<BTreeSet<String>> {
    let (_, section) = page
        .split_once(&format!("\n### {heading}\n"))
        .with_context(|| format!("no section '{heading}'"))?;
    let section = section.split("\n#").next().unwrap_or(section);
    let mut names = BTreeSet::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let mut columns = row.trim_matches('|').split('|').map(str::trim);
        let (first, verdict) = (columns.next().unwrap_or_default(), columns.next().unwrap_or_default());
        ensure!(
            VERDICTS.contains(&verdict),
            "'{heading}': '{verdict}' is none of {VERDICTS:?}: {row}"
        );
        for name in first.split('`').skip(1).step_by(2) {
            ensure!(names.insert(name.to_owned()), "'{heading}' has {name} twice");
        }
    }
    Ok(names)
}

/// The values of the enumeration `Type` in a message.
fn types(message: &str) -> Result<BTreeSet<String>> {
    let message = schema::message(message)?;
    let types = message
        .child_enums()
        .find(|kind| kind.name() == "Type")
        .context("no Type")?;
    Ok(types
        .values()
        .map(|value| value.name().to_owned())
        .filter(|name| name != "UNKNOWN")
        .collect())
}

#[test]
fn every_call_event_and_message_is_listed_and_nothing_else() -> Result<()> {
    let page = page()?;
    for (heading, message) in [
        ("Operator calls", "mesos.v1.master.Call"),
        ("Operator events", "mesos.v1.master.Event"),
        ("Scheduler calls", "mesos.v1.scheduler.Call"),
        ("Scheduler events", "mesos.v1.scheduler.Event"),
    ] {
        assert_eq!(listed(&page, heading)?, types(message)?, "{heading}");
    }
    let messages = schema::message("mesos.internal.PingSlaveMessage")?;
    let all = messages.parent_file();
    // Others are parts of messages, or stored by agents.
    let sent = all.messages().map(|message| message.name().to_owned());
    let sent: BTreeSet<String> = sent
        .filter(|name| name.ends_with("Message") || name.starts_with("SubmitScheduler"))
        .collect();
    assert_eq!(listed(&page, "libprocess messages")?, sent);
    Ok(())
}

#[test]
fn every_flag_and_endpoint_of_the_captured_master_is_listed() -> Result<()> {
    let page = page()?;
    let (flags, endpoints) = (listed(&page, "Master flags")?, listed(&page, "Endpoints")?);
    let story = capture::read(&["05"], &BTreeSet::new())?;
    let mut seen = 0;
    for happening in &story.happenings {
        match &happening.what {
            What::Answered {
                request,
                body: Some(Body::Text(text)),
                ..
            } if request == "GET /flags" => {
                let answer: Value = serde_json::from_str(text)?;
                for flag in answer["flags"].as_object().context("no flags")?.keys() {
                    assert!(flags.contains(flag), "--{flag} is not listed");
                    seen += 1;
                }
            }
            What::Answered {
                request, status: 200, ..
            } if request.starts_with("GET /") => {
                let path = request.trim_start_matches("GET ");
                assert!(endpoints.contains(path), "{path} is not listed");
                seen += 1;
            }
            _ => {}
        }
    }
    assert!(seen > 50, "only {seen} were looked at");
    Ok(())
}
