//! The endpoints of a master, and the realm of each.

use libprocess::Routes;

use crate::http::operator::{files, maintenance, operations};
use crate::security::authentication::Realm;

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// `/api/v1/scheduler`
    Scheduler,
    /// `/api/v1`
    Operator,
    /// `/redirect`
    Redirect,
    /// Answered by every replica itself.
    Health,
    Help,
    Version,
    Flags,
    MetricsSnapshot,
    Prometheus,
    RaftStatus,
    Snapshot,
    Logging,
    OfferConstraintsDebug,
    Files(files::Endpoint),
    Registry,
    RecentLog,
    System,
    /// Answered by the leader.
    State,
    StateSummary,
    StateCounts,
    Slaves,
    RevokedAgents,
    Frameworks,
    Tasks,
    Roles,
    Teardown,
    Quota,
    Operation(operations::Endpoint),
    Weights,
    Maintenance(maintenance::Endpoint),
    ZkNodes,
    ZkImport,
    KubernetesAuthorize,
    Enrollment,
    /// The web UI.
    Page,
    /// Its changes, and their previews.
    PageAction,
}

impl Route {
    /// The realm whose flag decides whether callers have to prove who they are; `None`: open to everybody. As in Mesos.
    pub(super) fn realm(self) -> Option<Realm> {
        match self {
            // Load balancers, and clients that look for the leader.
            Route::Health | Route::Help | Route::Version | Route::Redirect => None,
            // Each call has its own proof.
            Route::Enrollment => None,
            Route::Scheduler => Some(Realm::Scheduler),
            Route::Operator
            // It holds what tasks were given, secrets included.
            | Route::Snapshot
            | Route::ZkNodes
            | Route::ZkImport
            | Route::KubernetesAuthorize
            | Route::Logging
            | Route::Teardown
            | Route::PageAction
            | Route::Quota
            | Route::Weights
            | Route::Operation(_)
            | Route::Maintenance(
                maintenance::Endpoint::Schedule | maintenance::Endpoint::Down | maintenance::Endpoint::Up,
            ) => Some(Realm::Readwrite),
            Route::Flags
            | Route::MetricsSnapshot
            | Route::Prometheus
            | Route::RaftStatus
            | Route::OfferConstraintsDebug
            | Route::Files(_)
            | Route::Registry
            | Route::RecentLog
            | Route::System
            | Route::Maintenance(maintenance::Endpoint::Status)
            | Route::State
            | Route::StateSummary
            | Route::StateCounts
            | Route::Slaves
            | Route::RevokedAgents
            | Route::Frameworks
            | Route::Tasks
            | Route::Page
            | Route::Roles => Some(Realm::Readonly),
        }
    }
}

pub(crate) fn check_firewall(firewall: &libprocess::Firewall) -> Result<Vec<String>, String> {
    firewall.check(&routes())
}

/// Every route of a master.
pub(super) fn routes() -> Routes<Route> {
    let mut routes = Routes::new("master")
        .route(pages::path::PREFIX, Route::Page)
        .route(pages::path::ACTION, Route::PageAction)
        .route("/health", Route::Health)
        .route("/help", Route::Help)
        .route("/version", Route::Version)
        .route("/metrics/snapshot", Route::MetricsSnapshot)
        .route("/metrics", Route::Prometheus)
        .route("/raft/status", Route::RaftStatus)
        .route("/raft/snapshot", Route::Snapshot)
        .route("/zookeeper/nodes", Route::ZkNodes)
        .route("/zookeeper/import", Route::ZkImport)
        .route(kubernetes_api::AUTHORIZE_PATH, Route::KubernetesAuthorize)
        .route(enrollment::Call::PATH, Route::Enrollment)
        .route("/logging/recent", Route::RecentLog)
        .route("/logging/toggle", Route::Logging)
        .route("/allocator/offer_constraints_debug", Route::OfferConstraintsDebug)
        .route("/registrar(1)/registry", Route::Registry)
        .route("/system/stats.json", Route::System);
    for (path, endpoint) in files::Endpoint::ALL {
        routes = routes.route(path, Route::Files(endpoint));
    }
    for (path, route) in [
        ("/master/api/v1/scheduler", Route::Scheduler),
        ("/master/api/v1", Route::Operator),
        ("/master/redirect", Route::Redirect),
        ("/master/health", Route::Health),
        ("/master/flags", Route::Flags),
        ("/master/state", Route::State),
        ("/master/state-summary", Route::StateSummary),
        ("/master/state-counts", Route::StateCounts),
        ("/master/slaves", Route::Slaves),
        ("/master/revoked-agents", Route::RevokedAgents),
        ("/master/frameworks", Route::Frameworks),
        ("/master/tasks", Route::Tasks),
        ("/master/roles", Route::Roles),
        ("/master/teardown", Route::Teardown),
        ("/master/quota", Route::Quota),
        ("/master/weights", Route::Weights),
    ] {
        routes = routes.route(path, route);
    }
    for (path, endpoint) in operations::Endpoint::ALL {
        routes = routes.route(path, Route::Operation(endpoint));
    }
    for (path, endpoint) in maintenance::Endpoint::ALL {
        routes = routes.route(path, Route::Maintenance(endpoint));
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(path: &str) -> Option<Route> {
        routes().lookup(path).map(|(route, _)| *route)
    }

    #[test]
    fn the_longest_known_prefix_answers() {
        for (path, expected) in [
            ("/state", Route::State),
            ("/master/state", Route::State),
            ("/state/foo", Route::State),
            ("/master/frameworks/", Route::Frameworks),
            ("/state-summary", Route::StateSummary),
            ("/api/v1", Route::Operator),
            ("/api/v1/operator", Route::Operator),
            ("/api/v1/scheduler/", Route::Scheduler),
            ("/api/v1/scheduler.json", Route::Operator),
            ("/metrics/snapshot", Route::MetricsSnapshot),
            ("/metrics", Route::Prometheus),
            ("/raft/status", Route::RaftStatus),
            ("/logging/toggle", Route::Logging),
            ("/health", Route::Health),
            ("/quota/role", Route::Quota),
            ("/master/reserve", Route::Operation(operations::Endpoint::Reserve)),
            (
                "/destroy-volumes",
                Route::Operation(operations::Endpoint::DestroyVolumes),
            ),
            ("/weights/x", Route::Weights),
            (
                "/maintenance/schedule/x",
                Route::Maintenance(maintenance::Endpoint::Schedule),
            ),
            ("/machine/down", Route::Maintenance(maintenance::Endpoint::Down)),
        ] {
            assert_eq!(route(path), Some(expected), "{path}");
        }
    }

    #[test]
    fn each_endpoint_is_in_the_realm_of_mesos() {
        for (path, realm) in [
            ("/health", None),
            ("/version", None),
            ("/help/master/state", None),
            ("/redirect", None),
            ("/api/v1/scheduler", Some(Realm::Scheduler)),
            ("/api/v1", Some(Realm::Readwrite)),
            ("/quota", Some(Realm::Readwrite)),
            ("/weights", Some(Realm::Readwrite)),
            ("/reserve", Some(Realm::Readwrite)),
            ("/teardown", Some(Realm::Readwrite)),
            ("/logging/toggle", Some(Realm::Readwrite)),
            ("/machine/down", Some(Realm::Readwrite)),
            ("/raft/snapshot", Some(Realm::Readwrite)),
            ("/zookeeper/nodes", Some(Realm::Readwrite)),
            ("/zookeeper/import", Some(Realm::Readwrite)),
            ("/maintenance/schedule", Some(Realm::Readwrite)),
            ("/maintenance/status", Some(Realm::Readonly)),
            ("/state", Some(Realm::Readonly)),
            ("/flags", Some(Realm::Readonly)),
            ("/metrics/snapshot", Some(Realm::Readonly)),
            ("/raft/status", Some(Realm::Readonly)),
        ] {
            assert_eq!(route(path).unwrap().realm(), realm, "{path}");
        }
    }

    #[test]
    fn paths_that_mesos_does_not_have_are_unknown() {
        for path in [
            "/nope",
            "/state.json",
            "/slaves.json",
            "/maintenance",
            "/master/version",
            "/master/metrics/snapshot",
            "/api/v2",
            "/raft",
            "/files",
            "/master/files/debug",
            "/registrar/registry",
            "/machine",
        ] {
            assert_eq!(route(path), None, "{path}");
        }
    }
}
