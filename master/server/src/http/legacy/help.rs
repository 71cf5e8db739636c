//! The texts of `/help`.

use crate::http::operator::files::Endpoint as Files;
use crate::http::operator::maintenance::Endpoint as Maintenance;
use crate::http::operator::operations::Endpoint as Operation;
use crate::http::routes::Route;

pub(crate) fn describe(route: Route) -> &'static str {
    match route {
        Route::Scheduler => "POST a call of the v1 scheduler API, as JSON or protobuf.",
        Route::Operator => "POST a call of the v1 operator API, as JSON or protobuf.",
        Route::Redirect => "Redirects to the leader; 503 if there is none.",
        Route::Health => "200 while this master serves requests, even without a quorum.",
        Route::Help => "This list. Append an endpoint's path to select it. Query: format=json.",
        Route::Version => "Version and build information.",
        Route::Flags => "This master's flags.",
        Route::MetricsSnapshot => "Metrics as JSON.",
        Route::Prometheus => "Metrics in the Prometheus text format.",
        Route::RaftStatus => "This master's Raft state and warnings. Query: members=true.",
        Route::Snapshot => "A backup of the cluster state.",
        Route::Logging => "Shows the log level, or changes it temporarily. Query: level, duration.",
        Route::RecentLog => "The most recent log lines.",
        Route::OfferConstraintsDebug => "Why each framework's offers are restricted.",
        Route::Files(Files::Browse) => "Lists a directory; a master exposes none. Query: path.",
        Route::Files(Files::Read) => "Part of the log file. Query: path=/master/log, offset, length.",
        Route::Files(Files::Download) => "The whole log file. Query: path=/master/log.",
        Route::Files(Files::Debug) => "The real path of the log file.",
        Route::Registry => "The registry in the Apache Mesos format.",
        Route::System => "The host's load and memory.",
        Route::State => "Agents, frameworks, tasks and flags.",
        Route::StateSummary => "Agents and frameworks, with task counts.",
        Route::StateCounts => "The numbers of agents, frameworks and tasks.",
        Route::Slaves => "Agents. Query: slave_id.",
        Route::RevokedAgents => "The ids of the agents whose identities were revoked.",
        Route::Frameworks => "Frameworks and their tasks. Query: framework_id.",
        Route::Tasks => "Tasks, newest first. Query: framework_id, task_id, offset, limit, order=asc.",
        Route::Roles => "Roles with weights, quotas and allocations.",
        Route::Teardown => "POST removes a framework and kills its tasks. Form: frameworkId.",
        Route::Quota => "GET lists quotas, POST sets one, DELETE /quota/ROLE removes one.",
        Route::Weights => "GET lists the weights of roles, PUT sets them.",
        Route::Operation(Operation::Reserve) => "POST reserves resources. Form: slaveId, resources, source.",
        Route::Operation(Operation::Unreserve) => "POST removes a reservation. Form: slaveId, resources.",
        Route::Operation(Operation::CreateVolumes) => "POST creates persistent volumes. Form: slaveId, volumes.",
        Route::Operation(Operation::DestroyVolumes) => "POST destroys persistent volumes. Form: slaveId, volumes.",
        Route::Maintenance(Maintenance::Schedule) => "GET returns the maintenance schedule, POST replaces it.",
        Route::Maintenance(Maintenance::Status) => "Draining and down machines.",
        Route::Maintenance(Maintenance::Down) => "POST starts maintenance for a JSON array of machines.",
        Route::Maintenance(Maintenance::Up) => "POST ends maintenance for a JSON array of machines.",
        Route::ZkNodes => "Nodes of the ZooKeeper store. Query: path, depth, data=false, after.",
        Route::ZkImport => "POST writes a batch of nodes to the ZooKeeper store.",
        Route::KubernetesAuthorize => "POST authorizes and audits a request to a Kubernetes manager.",
        Route::Enrollment => "POST issues, renews and revokes identities, join tokens and grants.",
        Route::Page => "The web UI.",
        Route::PageAction => "GET previews a change from the web UI, POST applies it.",
    }
}
