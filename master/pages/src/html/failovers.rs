//! The changes of the leader.

use maud::{Markup, html};

use super::parts::{self, optional};
use super::{Page, Visit, charts};
use crate::text;
use crate::view::{ExplainedFailover, FailoverHistory, Failovers, Recovery};

const TITLE: &str = "Failovers";

fn recovery(recovery: Option<&Recovery>) -> Markup {
    optional(recovery.filter(|recovery| recovery.expected > 0).map(|recovery| {
        html! {
            span.badge.(if recovery.back < recovery.expected { "warn" } else { "good" }) {
                (text::number(recovery.back)) " of " (text::number(recovery.expected))
            }
            @if recovery.back > 0 { " after " (text::duration(recovery.after_micros)) }
        }
    }))
}

impl Page for Failovers {
    fn title(&self) -> String {
        TITLE.to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        FailoverHistory::new(self.clone(), |_| None).content(visit)
    }
}

impl Page for FailoverHistory {
    fn title(&self) -> String {
        TITLE.to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = [
            "Elected",
            "Term",
            "Leader",
            "Cause of the failover",
            "Without a leader",
            "Frameworks reregistered",
            "Agents reregistered",
        ];
        let empty = "No election is on record. Recording starts once all masters run a release that supports it.";
        let leaderships: Vec<_> = self.failovers.iter().map(|it| it.failover.clone()).collect();
        html! {
            p.lead { "A new leader takes over every framework, agent and task from the replicated log. Only open offers are dropped." }
            (charts::timeline(&leaderships, visit.now))
            (parts::table(&headings, &self.failovers, empty, |ExplainedFailover { failover, reason }| html! {
                td.time { (text::date(failover.elected_at)) }
                td { (failover.term) }
                td { "Master " @if let Some(former) = failover.former_node_id { (former) " → " } (failover.node_id) }
                td { (optional(reason.as_ref())) }
                td { (optional(failover.leaderless_micros.map(text::duration))) }
                td { (recovery(failover.frameworks.as_ref())) }
                td { (recovery(failover.agents.as_ref())) }
            }))
        }
    }
}
