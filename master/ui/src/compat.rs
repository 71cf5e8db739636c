//! Released views that cannot grow. They render as their successors in [`page`]; `clippy.toml` keeps them out of the product.
#![allow(missing_docs, clippy::disallowed_types)]

use std::collections::BTreeMap;

use maud::Markup;
use serde::{Deserialize, Serialize};

use crate::html::{Page, Visit};
use crate::page;
use crate::view::*;

/// A released view, which cannot gain fields, and additions to it. Both share one JSON object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Extended<V, X> {
    #[serde(flatten)]
    pub base: V,
    #[serde(flatten)]
    pub extra: X,
}

impl<V, X: Default> From<V> for Extended<V, X> {
    fn from(base: V) -> Self {
        Extended {
            base,
            extra: X::default(),
        }
    }
}

pub type TaskItem = Extended<TaskRow, TaskCondition>;
pub type TaskPage = Extended<Task, TaskCondition>;
pub type AgentItem = Extended<AgentRow, Workload>;
pub type AgentPage = Extended<Agent, Workload>;
pub type FrameworkPage = Extended<Framework, Workload>;
pub type OverviewPage = Extended<Overview, ClusterWorkload>;

/// An explanation, and the requests that are stuck behind the allocator.
pub type ExplanationPage = Extended<Explanation, StuckRequests>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterWorkload {
    pub usage: Option<Measurement>,
    pub measured_allocation: Amounts,
    pub unhealthy_tasks: u64,
    pub failed_tasks: u64,
    pub problem_tasks: Vec<TaskItem>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_region: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub master_locations: Vec<(u64, Location)>,
}

macro_rules! render_as {
    ($($view:ty => $successor:expr;)*) => {$(
        impl Page for $view {
            fn title(&self) -> String { $successor(self.clone()).title() }
            fn content(&self, visit: &Visit<'_>) -> Markup { $successor(self.clone()).content(visit) }
        }
    )*};
}

/// `$rest` makes the successor of the additions alone.
macro_rules! released_view {
    ($name:ident in $page:ident, $rest:expr; $($field:ident: $type:ty,)*) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub struct $name { $(pub $field: $type,)* }

        impl $page {
            fn successor(self) -> page::$page { page::$page { $($field: self.base.$field,)* ..$rest(self.extra) } }
        }

        render_as! { $name => $page::from; $page => $page::successor; }
    };
}

released_view! { Task in TaskPage, |condition| page::TaskPage { condition, ..Default::default() };
    task: TaskRow,
    agent_address: Option<String>,
    executor_id: Option<String>,
    container_id: Vec<String>,
    user: String,
    image: Option<String>,
    ports: Option<String>,
    labels: Vec<(String, String)>,
    kill_requested: bool,
    statuses: Vec<Status>,
    log: Option<FilePart>,
    log_error: Option<String>,
}

released_view! { Agent in AgentPage, |workload| page::AgentPage { workload, ..Default::default() };
    agent: AgentRow,
    explanation: String,
    total: String,
    attributes: BTreeMap<String, String>,
    maintenance: Option<Maintenance>,
    offers: List<Offer>,
    tasks: List<TaskRow>,
    actions: Vec<Action>,
}

released_view! { Framework in FrameworkPage, |workload| page::FrameworkPage { workload, ..Default::default() };
    framework: FrameworkRow,
    user: String,
    principal: Option<String>,
    hostname: Option<String>,
    webui_url: Option<String>,
    registered_at: Time,
    failover_timeout_seconds: Option<f64>,
    checkpoint: bool,
    capabilities: Vec<String>,
    suppressed_roles: Vec<String>,
    offers: List<Offer>,
    tasks: List<TaskRow>,
}

released_view! { Overview in OverviewPage, overview;
    cluster: String,
    problems: Vec<Problem>,
    leader: Option<Leader>,
    quorum: Quorum,
    agents: BTreeMap<AgentState, u64>,
    frameworks: BTreeMap<FrameworkState, u64>,
    tasks: TaskCounts,
    resources: Vec<Usage>,
    history: Vec<Sample>,
}

render_as! {
    List<AgentRow> => |list: Self| list.map(AgentItem::from);
    List<AgentItem> => |list: Self| list.map(|it| page::AgentItem { agent: it.base, workload: it.extra });
    List<TaskRow> => |list: Self| list.map(TaskItem::from);
    List<TaskItem> => |list: Self| list.map(task_item);
    Extended<Option<Explanation>, StuckRequests> => |it: Self| page::ExplanationPage { explanation: it.base, requests: it.extra };
}

fn task_item(item: TaskItem) -> page::TaskItem {
    page::TaskItem {
        task: item.base,
        condition: item.extra,
    }
}

fn overview(it: ClusterWorkload) -> page::OverviewPage {
    page::OverviewPage {
        usage: it.usage,
        measured_allocation: it.measured_allocation,
        unhealthy_tasks: it.unhealthy_tasks,
        failed_tasks: it.failed_tasks,
        problem_tasks: it.problem_tasks.into_iter().map(task_item).collect(),
        local_region: it.local_region,
        master_locations: it.master_locations,
        ..Default::default()
    }
}

impl TaskPage {
    pub fn has_failed(&self) -> bool {
        self.clone().successor().has_failed()
    }

    pub fn default_log(&self) -> &'static str {
        self.clone().successor().default_log()
    }
}

impl Workload {
    pub fn tasks(&self, tasks: &List<TaskRow>) -> List<TaskItem> {
        self.task_items(tasks).map(|it| Extended {
            base: it.task,
            extra: it.condition,
        })
    }
}
