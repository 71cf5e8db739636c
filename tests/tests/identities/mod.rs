//! `init`, `join`, and the life of the identities that they issue, with real processes and default settings.

pub(crate) mod addresses;
mod apache_driver;
mod apache_migration;
pub(crate) mod clock;
mod defaults;
pub(crate) mod frameworks;
mod interrupted_restore;
pub(crate) mod joining;
mod leaving;
pub(crate) mod lifetime;
mod migration;
pub(crate) mod protections;
pub(crate) mod relay;
mod restores;
mod second_day;
pub(crate) mod separation;
mod templates;
pub(crate) mod tenants;
mod verifiers;

use anyhow::Result;
use cluster_tests::site::Site;

/// Masters on the machines 1 to 3, and an agent on 4.
const FULL_CLUSTER: &str = "on 1 init --agent=false $INIT_FLAGS
    for n in 2 3; do on $n join --agent=false $(token master); done
    token agent > agent.token
    on 4 join --token_file=agent.token";

fn run(parts: &[&str]) -> Result<()> {
    Site::new()?.run(&parts.join("\n")).map(drop)
}
