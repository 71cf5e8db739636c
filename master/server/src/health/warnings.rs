//! What a master tells its operator although the cluster works.

use authorization::Rights;

use super::Topic;
use crate::actor::Context;
use crate::leadership::agents::impaired;
use crate::leadership::offers::starvation;
use crate::replication::agreement;
use crate::security::identities::mistakes;
use crate::security::{exposure, migration};
use crate::zookeeper::store;

const PAUSED: &str =
    "the autopilot is paused, so nothing is handed over, replaced or repaired: run `mesoraft autopilot resume`";

#[derive(Default)]
pub(crate) struct Warnings {
    pub(crate) texts: Vec<String>,
    /// The anchor of each text's [`Topic`].
    pub(crate) topics: Vec<&'static str>,
}

impl Warnings {
    /// Those that a reader with these rights may see.
    pub(crate) fn collect(context: &Context, rights: &Rights) -> Warnings {
        let (published, excluded) = (context.published.load(), context.service.excluded.load());
        let (config, registry) = (&context.config, &published.registry);
        let mut all = Warnings::default();
        all.add(Topic::Unsecured, exposure::warnings(config));
        all.add(Topic::Unsecured, exposure::open_store(context));
        all.add(Topic::Unsecured, context.weak_peers.load().warnings(config));
        all.add(Topic::Migration, migration::warnings(context, rights));
        all.add(Topic::AgentsImpaired, impaired::warning(context));
        all.add(Topic::UnlimitedMemory, impaired::memory_warnings(context));
        all.add(Topic::NoOffers, starvation::warnings(context, rights));
        all.add(Topic::FrameworkAway, context.rejected_subscriptions.warnings(rights));
        all.add(Topic::FrameworkIdentity, mistakes::warnings(context, rights));
        all.add(Topic::Load, context.overload.usage.warnings(registry, rights));
        all.add(Topic::SettingsDiffer, agreement::warnings(context));
        all.add(Topic::TwoClusters, context.log.other_cluster());
        all.add(Topic::Zone, agreement::zone_warning(context));
        all.add(Topic::SettingMistake, context.whitelist.warning());
        all.add(
            Topic::SettingMistake,
            context.acls.load().as_ref().and_then(|it| it.warning()),
        );
        all.add(Topic::SettingMistake, context.authentication.principals.warnings());
        all.add(Topic::Authority, context.authentication.identities.warning());
        all.add(
            Topic::Authority,
            context.authentication.identities.rotation.warning(rights),
        );
        all.add(Topic::FrameworkAway, excluded.frameworks.clone());
        all.add(Topic::AgentsUnregistered, excluded.strangers.clone());
        all.add(Topic::SettingMistake, config.warnings.iter().cloned());
        all.add(Topic::SettingMistake, impaired::settings_warning(context));
        all.add(Topic::Store, store::quota_warning(registry.zookeeper()));
        all.add(Topic::Backup, context.backups.as_ref().and_then(|it| it.warning()));
        all.add(Topic::CertificateExpiry, (config.encryption.certificate_warnings)());
        all.add(Topic::Paused, context.log.autopilot().paused.then(|| PAUSED.to_owned()));
        all
    }

    fn add(&mut self, topic: Topic, texts: impl IntoIterator<Item = String>) {
        self.texts.extend(texts);
        self.topics.resize(self.texts.len(), topic.anchor());
    }
}
