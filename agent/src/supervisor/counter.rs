//! Metrics that supervisors increment by writing their name to the agent's pipe.

/// An event that only a supervisor sees.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counter {
    /// All URIs of a container were fetched.
    FetchSucceeded,
    /// One of them could not be fetched.
    FetchFailed,
    /// A container left processes or its cgroup behind.
    DestroyFailed,
    /// A container's writable image layer could not be removed.
    LayerRemovalFailed,
    /// A supervisor began to drop output that it could not write.
    OutputLost,
}

impl Counter {
    pub(crate) const ALL: [Counter; 5] = [
        Counter::FetchSucceeded,
        Counter::FetchFailed,
        Counter::DestroyFailed,
        Counter::LayerRemovalFailed,
        Counter::OutputLost,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Counter::FetchSucceeded => "containerizer/fetcher/task_fetches_succeeded",
            Counter::FetchFailed => "containerizer/fetcher/task_fetches_failed",
            Counter::DestroyFailed => "containerizer/mesos/container_destroy_errors",
            Counter::LayerRemovalFailed => "containerizer/mesos/provisioner/remove_container_errors",
            Counter::OutputLost => "slave/output_write_errors",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Counter> {
        Counter::ALL.into_iter().find(|counter| counter.name() == name)
    }
}
