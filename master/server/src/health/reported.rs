//! The findings that a master reports by itself. A new one needs a line here, a [`FindingKind`] and an entry in the runbook.

use authorization::Rights;
use seams::Peek;

use super::{Finding, FindingKind};
use crate::actor::Context;
use crate::backup::completeness;
use crate::leadership::agents::impaired;
use crate::leadership::offers::starvation;
use crate::replication::agreement;
use crate::security::identities::mistakes;
use crate::security::{exposure, migration};
use crate::zookeeper::store;

const PAUSED: &str =
    "the autopilot is paused, so nothing is handed over, replaced or repaired: run `mesoraft autopilot resume`";

#[derive(Default)]
struct Warnings(Vec<Finding>);

impl Warnings {
    fn add(&mut self, kind: FindingKind, warnings: impl IntoIterator<Item = String>) {
        self.0
            .extend(warnings.into_iter().map(|text| Finding::warning(kind, text)));
    }
}

/// This master's findings, with the warnings that a reader with these rights may see; without rights, with none.
pub(crate) fn own(context: &Context, rights: Option<&Rights>) -> Vec<Finding> {
    let status = context.log.status().peek().clone();
    let incomplete = completeness::notice(context, &status, &context.published.load().registry);
    let of_log = context.log.notices().into_iter();
    let all = of_log
        .map(|(matter, text)| Finding::problem(FindingKind::of_matter(matter), text))
        .chain(incomplete.map(|text| Finding::problem(FindingKind::IncompleteRestore, text)))
        .chain(rights.into_iter().flat_map(|rights| warnings(context, rights)));
    let node_id = Some(context.config.node_id);
    // They are about no master, and a follower's copy of the store may be old.
    let of_kubernetes = status
        .is_leader()
        .then(|| super::kubernetes::findings(context.published.load().registry.zookeeper(), rights));
    let drains = rights
        .filter(|_| status.is_leader())
        .map(|it| super::drains::warnings(context, it));
    all.map(|it| Finding { node_id, ..it })
        .chain(of_kubernetes.into_iter().flatten())
        .chain(
            drains
                .into_iter()
                .flatten()
                .map(|text| Finding::warning(FindingKind::Drain, text)),
        )
        .collect()
}

fn warnings(context: &Context, rights: &Rights) -> Vec<Finding> {
    let (published, excluded) = (context.published.load(), context.service.excluded.load());
    let (config, registry) = (&context.config, &published.registry);
    let mut all = Warnings::default();
    all.add(FindingKind::Unsecured, exposure::warnings(config));
    all.add(FindingKind::Unsecured, exposure::open_store(context));
    all.add(FindingKind::Unsecured, context.weak_peers.load().warnings(config));
    all.add(FindingKind::Migration, migration::warnings(context, rights));
    all.add(FindingKind::AgentsImpaired, impaired::warning(context));
    all.add(FindingKind::UnlimitedMemory, impaired::memory_warnings(context));
    all.add(FindingKind::NoOffers, starvation::warnings(context, rights));
    all.add(
        FindingKind::FrameworkAway,
        context.rejected_subscriptions.warnings(rights),
    );
    all.add(FindingKind::FrameworkIdentity, mistakes::warnings(context, rights));
    for (kind, warning) in context.authentication.identities.survey.warnings(context, rights) {
        all.add(kind, [warning]);
    }
    all.add(
        FindingKind::Isolation,
        config.local_clients().and_then(|it| it.warning()),
    );
    all.add(FindingKind::Load, context.overload.usage.warnings(registry, rights));
    all.add(FindingKind::SettingsDiffer, agreement::warnings(context));
    all.add(FindingKind::TwoClusters, context.log.other_cluster());
    all.add(FindingKind::Zone, agreement::zone_warning(context));
    all.add(FindingKind::SettingMistake, context.whitelist.warning());
    all.add(
        FindingKind::SettingMistake,
        context.authentication.principals.warnings(),
    );
    all.add(FindingKind::Authority, context.authentication.identities.warning());
    all.add(
        FindingKind::Authority,
        context.authentication.identities.rotation.warning(rights),
    );
    all.add(FindingKind::FrameworkAway, excluded.frameworks.clone());
    all.add(FindingKind::AgentsUnregistered, excluded.strangers.clone());
    all.add(FindingKind::SettingMistake, config.warnings.iter().cloned());
    all.add(FindingKind::SettingMistake, impaired::settings_warning(context));
    all.add(FindingKind::Store, store::quota_warning(registry.zookeeper()));
    all.add(
        FindingKind::Backup,
        context.backups.as_ref().and_then(|it| it.warning()),
    );
    all.add(
        FindingKind::Paused,
        context.log.autopilot().paused.then(|| PAUSED.to_owned()),
    );
    all.0
}
