//! Every flag of Mesos 1.11's master and agent, and what becomes of it here.
//!
//! The tables of `docs/reference/compatibility.md` are written from this one; a test says when they differ.
//!
//! Which fate: a flag that keeps somebody out or holds somebody back, or without which work would go wrong unnoticed, stops the start as
//! long as we do not do what it asks for. What is merely done in another way is taken, with a line in the log.
//!
//! Source: Mesos 1.11, `src/master/flags.cpp`, `src/slave/flags.cpp`, `src/logging/flags.cpp`.

use super::mesos::{Fate, Flag, Group, flag};

/// Flags of `mesos-master`.
pub(super) const MASTER: &[Group] = &[
    Group(
        Fate::Works,
        "",
        &[
            flag("ip"),
            flag("port"),
            flag("advertise_ip"),
            flag("advertise_port"),
            flag("hostname"),
            flag("cluster").means_something_empty(),
            flag("work_dir"),
            flag("roles").means_something_empty(),
            flag("root_submissions"),
            flag("offer_timeout"),
            flag("agent_ping_timeout").once("slave_ping_timeout"),
            flag("max_agent_ping_timeouts").once("max_slave_ping_timeouts"),
            flag("agent_reregister_timeout").once("slave_reregister_timeout"),
            flag("max_operator_event_stream_subscribers"),
            flag("rate_limits"),
            flag("agent_removal_rate_limit")
                .once("slave_removal_rate_limit")
                .means_something_empty(),
            flag("external_log_file"),
            flag("authenticate_agents").once("authenticate_slaves"),
            flag("authenticate_frameworks").once("authenticate"),
            flag("authenticate_http_frameworks"),
            flag("authenticate_http_readonly"),
            flag("acls"),
            flag("authenticate_http_readwrite").once("authenticate_http"),
            flag("authentication_v0_timeout"),
            flag("credentials").means_something_empty(),
            flag("require_agent_domain"),
            flag("whitelist"),
            flag("weights"),
            flag("min_allocatable_resources").means_something_empty(),
            flag("filter_gpu_resources"),
            flag("fair_sharing_excluded_resource_names"),
            flag("publish_per_framework_metrics"),
            flag("registry_gc_interval"),
        ],
    ),
    Group(
        Fate::Works,
        "takes effect once all voters have the same value",
        &[
            flag("max_completed_frameworks"),
            flag("max_completed_tasks_per_framework"),
            flag("max_unreachable_tasks_per_framework"),
            flag("registry_max_agent_count"),
        ],
    ),
    Group(Fate::Works, "masters may be in different regions", &[flag("domain")]),
    FIREWALL,
    IP_DISCOVERY,
    HELP,
    Group(
        Fate::Differs,
        "above the limit, no agent is marked unreachable and the master keeps running",
        &[flag("recovery_agent_removal_limit")
            .once("recovery_slave_removal_limit")
            .means_something_empty()],
    ),
    Group(
        Fate::Differs,
        "freed resources are offered sooner; periodic runs are skipped while the reregistration backlog is long",
        &[flag("allocation_interval")],
    ),
    Group(
        Fate::Differs,
        "without it, unreachable and gone agents are pruned by count only; Apache Mesos defaults to `2weeks`",
        &[flag("registry_max_agent_age")],
    ),
    LOGGING_LEVEL,
    HOSTNAME_LOOKUP,
    Group(
        Fate::Differs,
        "only the built-in `crammd5` and `basic` are supported",
        &[
            flag("authenticators").means_something_empty(),
            flag("http_authenticators").means_something_empty(),
            flag("http_framework_authenticators").means_something_empty(),
        ],
    ),
    Group(
        Fate::Ignored,
        "masters find each other by `--initial_cluster` or `--join`; `--zk_port` serves clients that use `zk://…`",
        &[flag("zk"), flag("quorum"), flag("zk_session_timeout")],
    ),
    Group(
        Fate::Ignored,
        "the registry is always stored in the Raft log in `--work_dir`",
        &[
            flag("registry").same_as(&["replicated_log", "log_storage"]),
            flag("registry_fetch_timeout"),
            flag("registry_store_timeout"),
            flag("registry_strict").same_as(&["false"]),
            flag("log_auto_initialize").same_as(&["true"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "fixed at the Apache Mesos default",
        &[
            flag("role_sorter").once("user_sorter").same_as(&["drf"]),
            flag("framework_sorter").same_as(&["drf"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "not needed: quotas apply from the first offer after a failover",
        &[
            flag("allocator_agent_recovery_factor"),
            flag("allocator_recovery_timeout"),
        ],
    ),
    Group(
        Fate::Ignored,
        "offer constraints have fixed limits",
        &[
            flag("offer_constraints_re2_max_mem"),
            flag("offer_constraints_re2_max_program_size"),
        ],
    ),
    Group(Fate::Ignored, "the web UI is built in", &[flag("webui_dir")]),
    Group(
        Fate::Ignored,
        "applies only to the port mapping network isolator",
        &[flag("max_executors_per_agent").once("max_executors_per_slave")],
    ),
    MEMORY_PROFILING,
    LOG_FILES,
    Group(
        Fate::Refused,
        NO_AUTHORIZERS,
        &[flag("authorizers").same_as(&["local"])],
    ),
    Group(
        Fate::Refused,
        NO_MODULES,
        &[
            flag("modules"),
            flag("modules_dir"),
            flag("hooks"),
            flag("allocator").same_as(&["hierarchical", "HierarchicalDRF"]),
            flag("master_contender"),
            flag("master_detector"),
        ],
    ),
];

/// Flags of `mesos-agent`.
pub(super) const AGENT: &[Group] = &[
    Group(
        Fate::Works,
        "",
        &[
            flag("master"),
            flag("ip"),
            flag("port"),
            flag("advertise_ip"),
            flag("advertise_port"),
            flag("hostname"),
            flag("work_dir"),
            flag("resources"),
            flag("default_role"),
            flag("attributes"),
            flag("reconfiguration_policy"),
            flag("switch_user"),
            flag("credential").means_something_empty(),
            flag("http_credentials").means_something_empty(),
            flag("authenticate_http_readonly"),
            flag("acls"),
            flag("authenticate_http_readwrite"),
            flag("authenticate_http_executors"),
            flag("authentication_backoff_factor"),
            flag("authentication_timeout_min"),
            flag("authentication_timeout_max"),
            flag("registration_backoff_factor"),
            flag("executor_registration_timeout"),
            flag("executor_reregistration_timeout"),
            flag("executor_shutdown_grace_period"),
            flag("recovery_timeout"),
            flag("gc_delay"),
            flag("network_cni_plugins_dir"),
            flag("network_cni_config_dir"),
            flag("cgroups_enable_cfs"),
            flag("cgroups_limit_swap"),
            flag("effective_capabilities").once("allowed_capabilities"),
            flag("bounding_capabilities"),
            flag("default_container_shm_size"),
            flag("frameworks_home"),
            flag("hadoop_home"),
            flag("gc_disk_headroom"),
            flag("disk_watch_interval"),
            flag("enforce_container_disk_quota"),
            flag("container_disk_watch_interval"),
            flag("executor_environment_variables"),
            flag("fetcher_cache_size"),
            flag("fetcher_stall_timeout"),
            flag("max_completed_executors_per_framework"),
            flag("domain"),
            flag("default_container_info"),
            flag("recover"),
        ],
    ),
    FIREWALL,
    IP_DISCOVERY,
    HELP,
    Group(
        Fate::Differs,
        "cgroups v2 is used whenever it is writable, v1 only if `isolation` includes `cgroups/cpu`, `cgroups/mem` or `cgroups/all`",
        &[flag("cgroups_hierarchy"), flag("isolation")],
    ),
    LOGGING_LEVEL,
    HOSTNAME_LOOKUP,
    MEMORY_PROFILING,
    LOG_FILES,
    Group(
        Fate::Ignored,
        "the agent's log is not served over HTTP",
        &[flag("external_log_file")],
    ),
    Group(
        Fate::Ignored,
        "the ZooKeeper session timeout is fixed at 10 s",
        &[flag("zk_session_timeout").same_as(&["10secs"])],
    ),
    Group(
        Fate::Differs,
        "`docker` selects containerd; `mesos` is always enabled",
        &[flag("containerizers")],
    ),
    Group(
        Fate::Differs,
        "applies only to containers that containerd runs",
        &[
            flag("image_gc_config"),
            flag("docker_registry"),
            flag("docker_config"),
            flag("docker_stop_timeout"),
            flag("default_container_dns"),
            flag("sandbox_directory"),
            flag("nvidia_gpu_devices"),
            flag("seccomp_config_dir"),
            flag("seccomp_profile_name"),
        ],
    ),
    Group(
        Fate::Ignored,
        "images come from containerd or from `--image_dir`",
        &[
            flag("image_providers"),
            flag("image_provisioner_backend"),
            flag("appc_simple_discovery_uri_prefix"),
            flag("appc_store_dir"),
            flag("docker_store_dir"),
            flag("docker_ignore_runtime").same_as(&["false"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "the agent uses containerd, not the Docker daemon",
        &[
            flag("docker"),
            flag("docker_kill_orphans"),
            flag("docker_mesos_image"),
            flag("docker_remove_delay"),
            flag("docker_socket"),
            flag("docker_volume_checkpoint_dir"),
            flag("docker_volume_chown").same_as(&["false"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "container networks are configured through CNI only",
        &[
            flag("network_cni_root_dir_persist").same_as(&["false"]),
            flag("network_cni_metrics"),
            flag("ip6"),
            flag("ip6_discovery_command"),
            flag("eth0_name"),
            flag("lo_name"),
            flag("ephemeral_ports_per_container"),
            flag("egress_unique_flow_per_container").same_as(&["false"]),
            flag("egress_flow_classifier_parent"),
            flag("network_enable_socket_statistics_summary").same_as(&["false"]),
            flag("network_enable_socket_statistics_details").same_as(&["false"]),
            flag("network_enable_snmp_statistics").same_as(&["false"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "resource providers are not supported",
        &[flag("resource_provider_config_dir"), flag("csi_plugin_config_dir")],
    ),
    Group(
        Fate::Ignored,
        "oversubscription is not supported",
        &[
            flag("resource_estimator"),
            flag("qos_controller"),
            flag("qos_correction_interval_min"),
            flag("oversubscribed_resources_interval"),
            flag("revocable_cpu_low_priority").same_as(&["true"]),
        ],
    ),
    Group(
        Fate::Ignored,
        "the agent's use of cgroups, perf and systemd is not configurable",
        &[
            flag("cgroups_root"),
            flag("cgroups_destroy_timeout"),
            flag("cgroups_cpu_enable_pids_and_tids_count"),
            flag("cgroups_net_cls_primary_handle"),
            flag("cgroups_net_cls_secondary_handles"),
            flag("agent_subsystems").once("slave_subsystems"),
            flag("perf_events"),
            flag("perf_interval"),
            flag("perf_duration"),
            flag("systemd_enable_support"),
            flag("systemd_runtime_directory"),
        ],
    ),
    Group(
        Fate::Ignored,
        "does not apply to the agent's built-in launcher and executors",
        &[
            flag("launcher"),
            flag("launcher_dir"),
            flag("runtime_dir"),
            flag("host_path_volume_force_creation"),
            flag("volume_gid_range"),
            flag("allowed_devices"),
            flag("xfs_project_range"),
            flag("http_command_executor"),
            flag("http_executor_domain_sockets").same_as(&["false"]),
            flag("domain_socket_location"),
            flag("executor_reregistration_retry_interval"),
            flag("jwt_secret_key").once("executor_secret_key"),
            flag("http_heartbeat_interval"),
            flag("agent_features"),
            flag("strict"),
        ],
    ),
    Group(
        Fate::Differs,
        "the cache is a subdirectory of it; the default is `--work_dir`",
        &[flag("fetcher_cache_dir")],
    ),
    Group(
        Fate::Differs,
        "only the logrotate logger is accepted, whose rotation is built in",
        &[flag("container_logger"), flag("modules"), flag("modules_dir")],
    ),
    Group(
        Fate::Ignored,
        "port usage is not monitored; the sandbox of a task group's member is removed with its executor's",
        &[
            flag("gc_non_executor_container_sandboxes"),
            flag("container_ports_watch_interval"),
            flag("container_ports_isolated_range"),
            flag("check_agent_port_range_only"),
        ],
    ),
    Group(Fate::Refused, NO_AUTHORIZERS, &[flag("authorizer").same_as(&["local"])]),
    Group(
        Fate::Refused,
        "only the built-in `crammd5` and `basic` are supported",
        &[
            flag("authenticatee").same_as(&["crammd5"]),
            flag("http_authenticators").same_as(&["basic"]),
        ],
    ),
    Group(
        Fate::Refused,
        "the agent does not enforce it",
        &[
            flag("disallow_sharing_agent_ipc_namespace").same_as(&["false"]),
            flag("disallow_sharing_agent_pid_namespace").same_as(&["false"]),
            flag("enforce_container_ports").same_as(&["false"]),
            flag("xfs_kill_containers").same_as(&["false"]),
            flag("egress_rate_limit_per_container"),
        ],
    ),
    Group(
        Fate::Refused,
        NO_MODULES,
        &[
            flag("hooks"),
            flag("disk_profile_adaptor"),
            flag("master_detector"),
            flag("secret_resolver"),
        ],
    ),
];

const NO_AUTHORIZERS: &str = "only the built-in authorizer is supported; configure it with `--acls`";
const NO_MODULES: &str = "modules cannot be loaded";

const FIREWALL: Group = Group(
    Fate::Works,
    "a rule also covers the other paths of its endpoint, such as `/master/state` for `/state`",
    &[flag("firewall_rules")],
);
const HELP: Group = Group(Fate::Works, "the output differs", &[flag("help"), flag("version")]);
const HOSTNAME_LOOKUP: Group = Group(
    Fate::Differs,
    "off unless given; without it, `--hostname` defaults to the advertised address",
    &[flag("hostname_lookup")],
);
const IP_DISCOVERY: Group = Group(Fate::Works, "its output is used as `--ip`", &[IP_DISCOVERY_COMMAND]);
const LOGGING_LEVEL: Group = Group(
    Fate::Differs,
    "`RUST_LOG` gives finer control",
    &[flag("logging_level")],
);
const LOG_FILES: Group = Group(
    Fate::Ignored,
    "logs go to standard error",
    &[
        flag("log_dir"),
        flag("logbufsecs"),
        flag("quiet").same_as(&["false"]),
        flag("initialize_driver_logging"),
    ],
);
const MEMORY_PROFILING: Group = Group(
    Fate::Ignored,
    "memory profiling is not supported",
    &[flag("memory_profiling").same_as(&["false"])],
);

/// A program that prints the address to listen on.
pub(super) const IP_DISCOVERY_COMMAND: Flag = flag("ip_discovery_command");
