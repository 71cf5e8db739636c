//! The masters.

use maud::{Markup, html};

use super::parts::{self, badge, optional, tile};
use super::{Page, Visit, charts};
use crate::view::{Leader, Master, MasterHealth, Masters, Quorum, Word};
use crate::{path, text};

/// Who leads, and how many masters may fail.
pub(super) fn tiles(leader: Option<&Leader>, quorum: &Quorum, visit: &Visit<'_>) -> Markup {
    let tolerance = html! { (quorum.failure_tolerance) " " small { "may fail" } };
    let healthy = format!(
        "{} of {} healthy, {} needed",
        quorum.healthy, quorum.voters, quorum.needed
    );
    html! {
        @if let Some(leader) = leader {
            (tile("Leader", path::FAILOVERS, format!("Master {}", leader.node_id), html! {
                "elected " (parts::time(leader.since, visit)) ", term " (leader.term)
            }))
        } @else {
            (tile("Leader", path::FAILOVERS, "None", ""))
        }
        (tile("Masters", path::MASTERS, tolerance, healthy))
    }
}

fn cells(master: &Master, asked: u64) -> Markup {
    html! {
        td.subject { strong { "Master " (master.node_id) } @if master.node_id == asked { span.dim { " (this one)" } } }
        td { (badge(master.role.word())) }
        td { (optional(master.address.as_ref().map(|address| html! { a href={ "//" (address) (path::MASTERS) } { (address) } }))) }
        td { (master.raft_address) }
        td { (optional(master.term)) }
        td { (optional(master.last_log_index.map(text::number))) }
        td { (optional(master.lag.map(text::number))) }
        td { (optional(master.disk_full.map(|is_full| if is_full { badge("full") } else { html! { "ok" } }))) }
        td { (optional(master.version.as_ref())) }
    }
}

/// One row for each master: its sync time, its round trip to each of the others, and its certificates.
fn measurements(masters: &[Master], health: &[MasterHealth], visit: &Visit<'_>) -> Markup {
    let targets: Vec<String> = masters
        .iter()
        .map(|it| format!("Round trip to {}", it.node_id))
        .collect();
    let mut headings = vec!["Master", "Sync"];
    headings.extend(targets.iter().map(String::as_str));
    headings.push("Certificates expire");
    parts::table(&headings, health, "No measurements yet.", |own| {
        html! {
            td.subject { strong { "Master " (own.node_id) } }
            td { (optional(own.sync_micros.map(text::duration))) }
            @for other in masters {
                td {
                    @if own.unreachable.contains_key(&other.node_id) {
                        (badge("unreachable"))
                    } @else {
                        (optional(own.round_trip_micros.get(&other.node_id).copied().map(text::duration)))
                    }
                }
            }
            td { (optional(own.certificates_expire_at.map(|at| parts::time(at, visit)))) }
        }
    })
}

impl Page for Masters {
    fn title(&self) -> String {
        "Masters".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let (autopilot, headings) = (&self.autopilot, ["Time", "By", "Action", "Reason"]);
        let events = Vec::from_iter(autopilot.events.iter().rev());
        html! {
            (self.members(visit))
            h2 { "Autopilot" }
            @if autopilot.paused {
                p { span.badge.warn { "paused" } " Nothing is handed over, replaced or repaired until " code { "mesoraft autopilot resume" } "." }
            }
            @for note in &autopilot.plan { p { strong { "Next: " } (note) } }
            @if autopilot.plan.is_empty() { p.dim { "There is nothing to do." } }
            (parts::table(&headings, &events, "No actions yet.", |event| html! {
                td.time { (text::date(event.at)) }
                td { @if let Some(node_id) = event.node_id { "Master " (node_id) } @else { "Operator" } }
                td { (event.action) }
                td { (event.reason) }
            }))
        }
    }
}

impl Masters {
    fn members(&self, visit: &Visit<'_>) -> Markup {
        let headings = [
            "Master",
            "Role",
            "Address",
            "Raft address",
            "Term",
            "Last entry",
            "Lag",
            "Disk",
            "Version",
        ];
        html! {
            (parts::problems(&self.problems, "All masters are healthy.", visit))
            div.tiles { (tiles(self.leader.as_ref(), &self.quorum, visit)) }
            (parts::table(&headings, &self.masters, "This master has not joined a cluster yet.", |master| cells(master, self.node_id)))
            p.dim { "As master " (self.node_id) " sees it. Cluster version " (self.cluster_version) "." }
            h2 { "Disks, network and certificates" }
            (measurements(&self.masters, &self.health, visit))
            @if !self.leaderships.is_empty() {
                h2 { "Leadership timeline" }
                (charts::timeline(&self.leaderships, visit.now))
                @if self.leader.is_none() {
                    p.dim { "There is currently no leader. The end of the last bar is recorded at the next election." }
                }
            }
        }
    }
}
