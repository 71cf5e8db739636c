//! The flags that decide who is offered what, and how much is remembered.

use std::path::PathBuf;

use clap::ArgAction;
use master_core::allocator::MinAllocatable;
use master_core::registry::HistoryLimits;
use master_server::MasterConfig;
use proto::v1::WeightInfo;

use crate::duration::MesosDuration;
use crate::flags::Declaration;
use crate::host_flags::HostFlags;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Offers")]
pub(super) struct OfferFlags {
    /// Region whose agents are offered to every framework; takes effect once all voters have it [default: follows from
    /// the masters' --domain]
    #[arg(long, setting = "REGION")]
    local_region: Option<String>,

    /// Ignore the registration of agents without --domain; their tasks keep running
    #[arg(long, setting = "BOOL", default_value_t = false, action = ArgAction::Set)]
    require_agent_domain: bool,

    /// File with the host names of the agents that may be offered, one per line; read every 5 seconds [default: all]
    #[arg(long, setting = "FILE")]
    whitelist: Option<String>,

    /// Weights of roles, such as web=3,batch=1; ignored once the cluster has stored weights
    #[arg(long, setting = "ROLE=WEIGHT,…", value_parser = weights)]
    weights: Option<Weights>,

    /// The least that an offer holds. | separates alternatives, and ; the amounts that one requires; empty for no minimum
    #[arg(long, setting = "AMOUNTS", default_value_t = MinAllocatable::mesos_default())]
    min_allocatable_resources: MinAllocatable,

    /// Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES
    #[arg(long, setting = "BOOL", default_value_t = true, action = ArgAction::Set)]
    filter_gpu_resources: bool,

    /// Comma-separated resources that do not count for fair sharing, such as gpus
    #[arg(long, setting = "NAMES", value_delimiter = ',')]
    fair_sharing_excluded_resource_names: Vec<String>,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "History (a size takes effect once all voters have it)")]
pub(super) struct HistoryFlags {
    /// Maximum number of completed frameworks to keep
    #[arg(long, setting = "N", default_value_t = HistoryLimits::default().completed_frameworks)]
    max_completed_frameworks: usize,

    /// Maximum number of completed tasks to keep per framework
    #[arg(long, setting = "N", default_value_t = HistoryLimits::default().completed_tasks)]
    max_completed_tasks_per_framework: usize,

    /// Maximum number of unreachable tasks to keep per framework
    #[arg(long, setting = "N", default_value_t = HistoryLimits::default().unreachable_tasks)]
    max_unreachable_tasks_per_framework: usize,

    /// Maximum number of unreachable agents to keep, and of gone ones
    #[arg(long, setting = "N", default_value_t = HistoryLimits::default().agents)]
    registry_max_agent_count: usize,

    /// Time after which an unreachable or gone agent is forgotten [default: never]
    #[arg(long, setting = "DURATION")]
    registry_max_agent_age: Option<MesosDuration>,

    /// How often --registry_max_agent_age is applied
    #[arg(long, setting = "DURATION", default_value = "15mins")]
    registry_gc_interval: MesosDuration,

    /// Publish the metrics under master/frameworks/
    #[arg(long, setting = "BOOL", default_value_t = true, action = ArgAction::Set)]
    publish_per_framework_metrics: bool,
}

pub(super) fn apply(config: &mut MasterConfig, host: HostFlags, offers: OfferFlags, history: &HistoryFlags) {
    config.domain = host.domain;
    config.firewall = host.firewall.unwrap_or_default();
    config.local_region = offers.local_region;
    config.require_agent_domain = offers.require_agent_domain;
    let whitelist = offers.whitelist.as_deref().filter(|it| *it != "*");
    config.whitelist = whitelist.map(|it| PathBuf::from(it.strip_prefix("file://").unwrap_or(it)));
    config.weights = offers.weights.map(|it| it.0).unwrap_or_default();
    config.min_allocatable = offers.min_allocatable_resources;
    config.filter_gpu_resources = offers.filter_gpu_resources;
    let excluded = offers.fair_sharing_excluded_resource_names.iter().map(|it| it.trim());
    config.fair_sharing_excluded = excluded.filter(|it| !it.is_empty()).map(str::to_owned).collect();
    config.limits.completed_frameworks = history.max_completed_frameworks;
    config.limits.completed_tasks = history.max_completed_tasks_per_framework;
    config.limits.unreachable_tasks = history.max_unreachable_tasks_per_framework;
    config.limits.agents = history.registry_max_agent_count;
    config.registry_max_agent_age = history.registry_max_agent_age.as_ref().map(|it| it.0);
    config.registry_gc_interval = history.registry_gc_interval.0;
    config.publish_per_framework_metrics = history.publish_per_framework_metrics;
}

#[derive(Clone, Debug)]
struct Weights(Vec<WeightInfo>);

fn weights(text: &str) -> Result<Weights, String> {
    let weight = |item: &str| {
        let weight = item.rsplit_once('=').and_then(|(role, weight)| {
            Some(WeightInfo {
                weight: weight.trim().parse().ok()?,
                role: Some(role.trim().to_owned()),
            })
        });
        weight.ok_or_else(|| format!("'{item}' is not ROLE=WEIGHT, such as web=3"))
    };
    let mut weights = Vec::new();
    for item in text.split(',').filter(|item| !item.trim().is_empty()) {
        // A role may contain a semicolon, so that separates only if every part is complete.
        let split = |separators: &[char]| {
            let parts = item.split(separators).filter(|part| !part.trim().is_empty());
            parts.map(weight).collect::<Result<Vec<_>, _>>()
        };
        weights.extend(
            split(&[';', '\n', ' '])
                .or_else(|_| split(&[';', '\n']))
                .or_else(|_| split(&[]))?,
        );
    }
    Ok(Weights(weights))
}
