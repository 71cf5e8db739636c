//! `mesoraft explain`: why resources are not offered, in the allocator's own reasons, and which requests are stuck.

use std::process::ExitCode;

use pages::page::ExplanationPage;
use pages::path;
use pages::text::{count, date};
use pages::view::{OfferRecord, StuckRequests, Verdict};

use crate::credential::MasterFlags;
use crate::output::{columns, listing, shown};
use crate::views;
use crate::watch::ViewFlags;

/// Flags of `explain`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Role to explain offers for [default: the framework's only role, or *]
    #[arg(long)]
    role: Option<String>,
    /// Resources that one task needs, such as cpus:4;mem:8192 [default: any]
    #[arg(long)]
    resources: Option<String>,
    /// Required agent attributes, such as rack:r1;os:linux
    #[arg(long)]
    attributes: Option<String>,
    /// Framework to explain offers for [default: any framework in the role]
    #[arg(long)]
    framework: Option<String>,
    /// List only agents with this reason, such as filtered
    #[arg(long)]
    reason: Option<String>,
    /// Maximum number of agents to list; the totals include all agents
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=views::PAGE_ROWS as i64))]
    limit: u16,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    masters: MasterFlags,
}

/// Prints the explanation; exit code 0 whatever it says.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator().await?;
        let framework = views::framework_id(&operator, args.framework.as_deref()).await?;
        let question = [
            ("role", args.role.as_deref().unwrap_or_default()),
            ("resources", args.resources.as_deref().unwrap_or_default()),
            ("attributes", args.attributes.as_deref().unwrap_or_default()),
            ("reason", args.reason.as_deref().unwrap_or_default()),
            ("framework", &framework),
            ("limit", &args.limit.to_string()),
        ];
        args.view
            .show(async || views::read(&operator, path::WHY_NOT, &question).await, lines)
            .await?;
        Ok(ExitCode::SUCCESS)
    })
}

fn lines(page: &ExplanationPage) -> Vec<String> {
    let view = &page.explanation;
    let counts = view
        .reasons
        .iter()
        .map(|count| [count.reason.clone(), count.agents.to_string()]);
    let agents = listing("agent", &view.agents, ["agent", "host", "reason", "detail"], row);
    let mut parts = vec![
        vec![shown(&view.summary)],
        columns(["reason", "agents"], counts),
        agents,
    ];
    parts.extend(view.offers.iter().flat_map(offers));
    parts.extend(stuck(&page.requests));
    parts.join(&String::new())
}

fn stuck(requests: &StuckRequests) -> Option<Vec<String>> {
    let rows = requests.stuck.iter().map(|request| {
        [
            request.kind.clone(),
            request.subject.clone(),
            request.framework.as_ref().map_or("-", |it| it.label()).to_owned(),
            request.agent.id.clone(),
            request.agent.name.clone(),
            date(request.since),
            request.cause.clone(),
        ]
    });
    let table = columns(
        ["request", "subject", "framework", "agent", "host", "sent", "cause"],
        rows,
    );
    let heading = format!("{}:", count(requests.stuck_count as u64, "stuck request"));
    (requests.stuck_count > 0).then(|| [vec![heading], table].concat())
}

/// What a framework was offered, and what it made of that.
fn offers(record: &OfferRecord) -> Vec<Vec<String>> {
    let counts = format!(
        "Offers of this leader: {} accepted, {} declined, {} rescinded, {} open. Active filters: {}.",
        record.accepted, record.declined, record.rescinded, record.outstanding, record.filter_count
    );
    let recent = record.recent.iter().map(|offer| {
        [
            date(offer.at),
            offer.agent.label().to_owned(),
            offer.outcome.clone(),
            offer.resources.clone(),
        ]
    });
    let filters = record.filters.iter().map(|filter| {
        [
            date(filter.until),
            filter.agent.label().to_owned(),
            filter.role.clone(),
            filter.resources.clone(),
        ]
    });
    let tables = [
        columns(["offered at", "agent", "outcome", "resources"], recent),
        columns(["filtered until", "agent", "role", "resources"], filters),
    ];
    std::iter::once(vec![counts])
        .chain(tables.into_iter().filter(|lines| lines.len() > 1))
        .collect()
}

fn row(verdict: &Verdict) -> [String; 4] {
    let framework = verdict
        .framework
        .as_ref()
        .map(|framework| format!(" (framework {})", framework.label()));
    let until = verdict.until.map(|time| format!(" (until {})", date(time)));
    let detail = [Some(verdict.text.clone()), framework, until]
        .into_iter()
        .flatten()
        .collect();
    [
        verdict.subject.id.clone(),
        verdict.subject.name.clone(),
        verdict.reason.clone(),
        detail,
    ]
}
