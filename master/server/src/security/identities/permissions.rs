//! The built-in permissions of each role. `docs/security/identities.md` lists them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use authorization::{Acls, Action, SANDBOXES};
use enrollment::{Identity, Role};
use master_core::Registry;

const CACHED_MAX: usize = 1024;

struct Entry {
    role: Role,
    reads_all: bool,
    file: Option<Arc<Acls>>,
    rules: Arc<Acls>,
}

/// By principal, because every call of a scheduler needs them.
#[derive(Default)]
pub(super) struct Cache(Mutex<BTreeMap<String, Entry>>);

impl Cache {
    pub(super) fn get(&self, registry: &Registry, file: Option<&Arc<Acls>>, identity: &Identity) -> Arc<Acls> {
        let Identity { principal, role, .. } = identity;
        let reads_all = registry.enrollment().privileges_of(principal).any(|it| it == SANDBOXES);
        let is_own = matches!(role, Role::Framework { .. }) && !reads_all;
        let build = || {
            Arc::new(Acls::with_defaults(
                file.map(Arc::as_ref),
                principal,
                is_own,
                |action| allowed(registry, identity, reads_all, action),
            ))
        };
        // Agents are many, and a manager's rules depend on the registry.
        if role.is_service() {
            return build();
        }
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = |it: &&Entry| {
            (&it.role, it.reads_all) == (role, reads_all) && it.file.as_ref().map(Arc::as_ptr) == file.map(Arc::as_ptr)
        };
        if let Some(entry) = entries.get(principal).filter(is_current) {
            return entry.rules.clone();
        }
        if entries.len() >= CACHED_MAX {
            entries.clear();
        }
        let rules = build();
        entries.insert(
            principal.clone(),
            Entry {
                role: role.clone(),
                reads_all,
                file: file.cloned(),
                rules: rules.clone(),
            },
        );
        rules
    }
}

/// The objects; `None` for all.
fn allowed(registry: &Registry, identity: &Identity, reads_all: bool, action: Action) -> Option<Vec<String>> {
    use Action::*;
    let only = |object: &str| Some(vec![object.to_owned()]);
    match (&identity.role, action) {
        (Role::Operator, _) | (Role::Agent, RegisterAgents) => None,
        (Role::Viewer, GetEndpoints) => only("/metrics/snapshot"),
        (Role::Monitor, GetEndpoints) => Some(["/metrics/snapshot", "/monitor/statistics"].map(str::to_owned).into()),
        // Otherwise an agent's totals would lack its reservations, and its statistics would be empty.
        (Role::Monitor, ViewRoles | ViewContainers) => None,
        // Not sandboxes or the ZooKeeper store, which hold the secrets of tasks.
        (
            Role::Viewer,
            ViewFrameworks
            | ViewTasks
            | ViewExecutors
            | ViewRoles
            | ViewFlags
            | ViewContainers
            | ViewStandaloneContainers
            | ViewResourceProviders
            | GetQuotas
            | GetMaintenanceSchedules
            | GetMaintenanceStatuses,
        ) => None,
        (
            Role::Framework { roles, .. },
            RegisterFrameworks | ViewRoles | GetQuotas | ReserveResources | CreateVolumes | ResizeVolumes
            | CreateBlockDisks | CreateMountDisks | DestroyBlockDisks | DestroyMountDisks | DestroyRawDisks,
        ) => Some(
            roles
                .iter()
                .flat_map(|role| [role.clone(), format!("{role}/%")])
                .collect(),
        ),
        (Role::Framework { .. }, ViewFrameworks | ViewTasks | ViewExecutors | AccessSandboxes) if reads_all => None,
        (Role::Framework { users, .. }, RunTasks | ViewFrameworks | ViewTasks | ViewExecutors | AccessSandboxes) => {
            Some(users.clone())
        }
        (Role::Manager, TeardownFrameworks) => {
            let frameworks = registry.frameworks().map(|it| &it.info);
            let managed = frameworks
                .filter(|it| it.principal().starts_with("kubernetes/"))
                .map(|it| it.principal().to_owned());
            Some(managed.chain([identity.principal.clone()]).collect())
        }
        (Role::Framework { .. } | Role::Manager, TeardownFrameworks | UnreserveResources | DestroyVolumes) => {
            only(&identity.principal)
        }
        (Role::Manager, RegisterFrameworks | ReserveResources | CreateVolumes | ResizeVolumes) => None,
        (Role::Manager | Role::Nodes { .. }, ViewRoles) => None,
        (Role::Manager | Role::Nodes { .. }, RunTasks | ViewFrameworks | ViewTasks) => only("root"),
        (Role::Nodes { roles }, RegisterFrameworks | GetQuotas) => Some(roles.clone()),
        _ => Some(Vec::new()),
    }
}
