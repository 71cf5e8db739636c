//! Every action that Mesos 1.11 has an entry for. `docs/security/authorization.md` says what each one guards.

/// A row is the action, its entry, the field that holds the objects of a rule and, where those can only be ANY or NONE, what
/// Mesos calls such a rule.
macro_rules! actions {
    ($($action:ident: $entry:literal, $field:literal $(, $rule:literal)?;)*) => {
        /// Something that rules allow or forbid, named after its entry in the file.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Action {
            $(#[doc = concat!("`", $entry, "`, judged by `", $field, "`.")] $action,)*
        }

        impl Action {
            /// All of them, in the order of their discriminants.
            pub(crate) const ALL: &[Action] = &[$(Action::$action),*];

            /// The key of its rules in the file.
            pub fn entry(self) -> &'static str {
                match self {
                    $(Action::$action => $entry,)*
                }
            }

            /// The key of the objects in one of its rules.
            pub(crate) fn object_field(self) -> &'static str {
                match self {
                    $(Action::$action => $field,)*
                }
            }

            /// The name of its rules in error messages, if they must not list objects.
            pub(crate) fn rule_without_values(self) -> Option<&'static str> {
                match self {
                    $($(Action::$action => Some($rule),)?)*
                    _ => None,
                }
            }
        }
    };
}

actions! {
    RegisterFrameworks: "register_frameworks", "roles";
    RunTasks: "run_tasks", "users";
    TeardownFrameworks: "teardown_frameworks", "framework_principals";
    ReserveResources: "reserve_resources", "roles";
    UnreserveResources: "unreserve_resources", "reserver_principals";
    CreateVolumes: "create_volumes", "roles";
    DestroyVolumes: "destroy_volumes", "creator_principals";
    ResizeVolumes: "resize_volumes", "roles";
    CreateBlockDisks: "create_block_disks", "roles";
    CreateMountDisks: "create_mount_disks", "roles";
    DestroyBlockDisks: "destroy_block_disks", "roles";
    DestroyMountDisks: "destroy_mount_disks", "roles";
    DestroyRawDisks: "destroy_raw_disks", "roles";
    GetQuotas: "get_quotas", "roles";
    UpdateQuotas: "update_quotas", "roles";
    UpdateWeights: "update_weights", "roles";
    RegisterAgents: "register_agents", "agents", "RegisterAgent";
    DrainAgents: "drain_agents", "agents", "DrainAgent";
    DeactivateAgents: "deactivate_agents", "agents", "DeactivateAgent";
    ReactivateAgents: "reactivate_agents", "agents", "ReactivateAgent";
    MarkAgentsGone: "mark_agents_gone", "agents";
    GetMaintenanceSchedules: "get_maintenance_schedules", "machines", "GetMaintenanceSchedule";
    GetMaintenanceStatuses: "get_maintenance_statuses", "machines", "GetMaintenanceStatus";
    UpdateMaintenanceSchedules: "update_maintenance_schedules", "machines", "UpdateMaintenanceSchedule";
    StartMaintenances: "start_maintenances", "machines", "StartMaintenance";
    StopMaintenances: "stop_maintenances", "machines", "StopMaintenance";
    ViewFrameworks: "view_frameworks", "users";
    ViewTasks: "view_tasks", "users";
    ViewExecutors: "view_executors", "users";
    ViewRoles: "view_roles", "roles";
    ViewFlags: "view_flags", "flags", "ViewFlags";
    GetEndpoints: "get_endpoints", "paths";
    SetLogLevel: "set_log_level", "level", "SetLogLevel";
    AccessMesosLogs: "access_mesos_logs", "logs", "AccessMesosLog";
    AccessSandboxes: "access_sandboxes", "users";
    ViewContainers: "view_containers", "users";
    AttachContainersInput: "attach_containers_input", "users";
    AttachContainersOutput: "attach_containers_output", "users";
    LaunchNestedContainersAsUser: "launch_nested_containers_as_user", "users";
    LaunchNestedContainersUnderParentWithUser: "launch_nested_containers_under_parent_with_user", "users";
    LaunchNestedContainerSessionsAsUser: "launch_nested_container_sessions_as_user", "users";
    LaunchNestedContainerSessionsUnderParentWithUser: "launch_nested_container_sessions_under_parent_with_user", "users";
    WaitNestedContainers: "wait_nested_containers", "users";
    KillNestedContainers: "kill_nested_containers", "users";
    RemoveNestedContainers: "remove_nested_containers", "users";
    LaunchStandaloneContainers: "launch_standalone_containers", "users", "LaunchStandaloneContainer";
    WaitStandaloneContainers: "wait_standalone_containers", "users", "WaitStandaloneContainer";
    KillStandaloneContainers: "kill_standalone_containers", "users", "KillStandaloneContainer";
    RemoveStandaloneContainers: "remove_standalone_containers", "users", "RemoveStandaloneContainer";
    ViewStandaloneContainers: "view_standalone_containers", "users", "ViewStandaloneContainer";
    ViewResourceProviders: "view_resource_providers", "resource_providers", "ViewResourceProvider";
    ModifyResourceProviderConfigs: "modify_resource_provider_configs", "resource_providers", "ModifyResourceProviderConfig";
    MarkResourceProvidersGone: "mark_resource_providers_gone", "resource_providers", "MarkResourceProvidersGone";
    PruneImages: "prune_images", "images", "PruneImages";
}

impl Action {
    /// Whether its rules may be limited to the caller's own frameworks.
    pub(crate) fn has_owner(self) -> bool {
        use Action::{AccessSandboxes, ViewExecutors, ViewFrameworks, ViewTasks};
        matches!(self, ViewFrameworks | ViewTasks | ViewExecutors | AccessSandboxes)
    }
}
