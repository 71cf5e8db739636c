//! The texts of `/help`.

use super::Endpoint;

pub(super) fn describe(endpoint: Endpoint) -> &'static str {
    match endpoint {
        Endpoint::Executor => "POST a call of the v1 executor API, as JSON or protobuf.",
        Endpoint::Operator => "POST a call of the v1 operator API, as JSON or protobuf.",
        Endpoint::State => "Frameworks, executors and tasks.",
        Endpoint::Statistics => "Resource usage per executor.",
        Endpoint::Containers => "Containers with their status and resource usage.",
        Endpoint::Health => "200 while this agent serves requests.",
        Endpoint::Help => "This list. Append an endpoint's path to select it. Query: format=json.",
        Endpoint::Version => "The Mesos version that this agent reports.",
        Endpoint::Metrics => "Metrics as JSON.",
        Endpoint::Prometheus => "Metrics in the Prometheus text format.",
        Endpoint::Browse => "Lists a sandbox directory. Query: path.",
        Endpoint::Read => "Part of a sandbox file, or its size if there is no offset. Query: path, offset, length.",
        Endpoint::Download => "A whole sandbox file. Query: path.",
        Endpoint::Sandboxes => "The paths of all sandboxes, each with its real directory.",
    }
}
