//! The identities of the store's clients, and the trees that they are granted.

use enrollment::{Role, ZNODE};
use master_core::Registry;
use master_core::version::TENANTS;
use seams::Subject;
use zookeeper_tree::{Grants, Tenant};

/// `None` for a certificate that the cluster has not issued: its authority is the operator's own.
pub(super) fn of_certificate(Subject { name, units }: Subject) -> Option<Tenant> {
    let has = |role: Role| units.contains(&role.unit());
    let (roles, users) = Default::default();
    let is_operator = has(Role::Operator) || has(Role::Master);
    let is_framework = has(Role::Framework { roles, users }) || has(Role::Nodes { roles: Vec::new() });
    (is_operator || is_framework || has(Role::Manager)).then(|| Tenant {
        name: name.into(),
        alias: None,
        is_operator,
    })
}

/// `None` while the cluster records no owners.
pub(super) fn grants(registry: &Registry) -> Option<Grants> {
    let directory = registry.enrollment();
    directory.authority().ok().filter(|_| registry.has(TENANTS))?;
    let mut grants = Grants::from([(kubernetes_api::ROOT.into(), vec![Role::Manager.name().into()])]);
    for (principal, privilege) in directory.privileges() {
        if let Some(path) = privilege.strip_prefix(ZNODE) {
            grants.entry(path.into()).or_default().push(principal.as_str().into());
        }
    }
    Some(grants)
}
