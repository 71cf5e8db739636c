//! Agents with their actual usage: one in detail, or a list for `top`.

use client::Operator;
use pages::page::{AgentItem, AgentPage};
use pages::path;
use pages::text::{amount, amounts, date, usage_notes};
use pages::view::{List, Measurement};

use crate::commands::tasks::table::{self, used};
use crate::output::{columns, fields, listing};
use crate::views;
use crate::watch::ViewFlags;

pub(super) async fn print(operator: &Operator, name: &str, view: ViewFlags) -> anyhow::Result<()> {
    let id = views::agent_id(operator, Some(name)).await?;
    let read = async |details| views::read(operator, path::AGENT, &[("id", &id), details]).await;
    view.show_with_usage(
        read,
        |page: &AgentPage| [table::usages(&page.tasks), Vec::from_iter(&page.workload.usage)].concat(),
        details,
    )
    .await
}

fn details(view @ AgentPage { workload, .. }: &AgentPage) -> Vec<String> {
    let agent = &view.agent;
    let attributes: Vec<_> = view
        .attributes
        .iter()
        .map(|(name, value)| format!("{name}:{value}"))
        .collect();
    let maintenance = view.maintenance.as_ref().map(|window| match window.end {
        Some(end) => format!("from {} to {}", date(window.start), date(end)),
        None => format!("from {}", date(window.start)),
    });
    let head = fields([
        ("agent", agent.id.clone()),
        ("host", agent.hostname.clone()),
        ("state", format!("{}. {}", agent.state, view.explanation)),
        ("since", agent.since.map(date).unwrap_or_default()),
        ("address", agent.address.clone().unwrap_or_default()),
        (
            "region/zone",
            workload.location.as_ref().map(ToString::to_string).unwrap_or_default(),
        ),
        ("mesos version", agent.version.clone().unwrap_or_default()),
        ("attributes", attributes.join("; ")),
        ("maintenance", maintenance.unwrap_or_default()),
        ("resources", view.total.clone()),
    ]);
    let resources = agent.resources.iter().map(|resource| {
        let [allocated, offered, free, total] = [resource.used, resource.offered, resource.free(), resource.total]
            .map(|value| amount(&resource.name, value));
        [
            resource.name.clone(),
            used(&resource.name, workload.usage.as_ref()),
            allocated,
            offered,
            free,
            total,
        ]
    });
    let mut parts = vec![head];
    if !agent.resources.is_empty() {
        parts.push(columns(
            ["resource", "used", "allocated", "offered", "free", "total"],
            resources,
        ));
    }
    parts.push(listing(
        "open offer",
        &view.offers,
        ["offer", "framework", "role", "resources"],
        |offer| {
            [
                offer.id.clone(),
                offer.framework.label().to_owned(),
                offer.role.clone(),
                amounts(&offer.resources),
            ]
        },
    ));
    parts.push(table::list(&view.tasks));
    parts.join(&String::new())
}

pub(crate) fn usage_table(agents: &List<AgentItem>) -> Vec<String> {
    let head = [
        "host",
        "state",
        "tasks",
        "cpus used/alloc/total",
        "mem used/alloc/total",
    ];
    let rows = listing("agent", agents, head, |AgentItem { agent, workload, .. }| {
        let [cpus, mem] = Measurement::RESOURCES.map(|name| {
            let resource = agent.resources.iter().find(|resource| resource.name == name);
            resource.map_or_else(String::new, |resource| {
                [
                    used(name, workload.usage.as_ref()),
                    amount(name, resource.used),
                    amount(name, resource.total),
                ]
                .join("/")
            })
        });
        [
            agent.hostname.clone(),
            agent.state.to_string(),
            agent.task_count.to_string(),
            cpus,
            mem,
        ]
    });
    [
        rows,
        usage_notes(agents.items.iter().flat_map(|agent| &agent.workload.usage)),
    ]
    .concat()
}
