//! The reregistration of an agent that has stayed connected, and that the leader has asked for a report.

use std::collections::BTreeSet;

use super::{Reregistration, executor_of, reconciliations};
use crate::command::ReturnsFrom;

use crate::encoded::Encoded;
use crate::registry::{Registry, Task};
use crate::resources::Resources;

impl Reregistration {
    /// Whether the report leaves the agent's resources and their use as `registry` has them. It may still confirm launches
    /// and change the state of live tasks.
    pub fn keeps_resources(&self, registry: &Registry) -> bool {
        let Some(command) = self.command.as_ref() else {
            return self.command.is_none();
        };
        let is_counted = |reported: &Encoded<proto::v1::Task>| {
            let Ok(reported) = reported.decode() else { return false };
            let known = registry.task(&(&reported.framework_id).into(), &(&reported.task_id).into());
            let Ok(resources) = Resources::from_proto(&reported.resources) else {
                return false;
            };
            let descriptions = registry.descriptions(registry.agent(&command.agent_id).map(|agent| &agent.total));
            let resources = descriptions.translate(&resources).unwrap_or(resources);
            !reported.state().is_terminal() && known.is_some_and(|known| *known.resources == resources)
        };
        command.returns_from == ReturnsFrom::Admitted
            && command.facts.is_none()
            && command.executors.is_empty()
            && command.executors_gone.is_empty()
            && command.tasks.iter().all(is_counted)
    }

    /// Asks the agent about the launches that contain a selected task, instead of sending them again.
    pub fn reconcile_instead_of_resending(&mut self, registry: &Registry, is_selected: impl Fn(&Task) -> bool) {
        let selected = self
            .resend
            .extract_if(.., |launch| launch.tasks.iter().any(|task| is_selected(task)));
        let selected: Vec<_> = selected.collect();
        let starting = selected.iter().filter(|launch| launch.launch_executor);
        let mut unstarted: BTreeSet<_> = starting.filter_map(|it| executor_of(it.tasks.first()?)).collect();
        for launch in &mut self.resend {
            let executor = launch.tasks.first().and_then(|task| executor_of(task));
            launch.launch_executor |= executor.is_some_and(|executor| unstarted.remove(&executor));
        }
        let tasks: Vec<&Task> = selected.iter().flat_map(|it| &it.tasks).map(|task| &**task).collect();
        self.reconcile.extend(reconciliations(registry, &tasks, &[]));
    }
}
