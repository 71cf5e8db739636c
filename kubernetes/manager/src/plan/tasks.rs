//! Launches, restarts and stops the members' tasks.

use super::observed::{Availability, Task};
use super::{Action, Exit, Planner};
use crate::state::{Component, Member, Operation, Role};

impl<'a> Planner<'a> {
    pub(super) fn run_tasks(&mut self) {
        let observed = self.observed;
        for task in &observed.tasks {
            let is_learner = self
                .state
                .active()
                .any(|member| (member.id, member.role) == (task.member, Role::Joining));
            match self.is_obsolete(task) {
                true if !is_learner => self.stop(task),
                // It must not be promoted if it recovers during its shutdown.
                true if self.state.stopping.is_none() => self.disrupt(task),
                _ if self.is_stopping(task) && self.can_disrupt(task) => self.disrupt(task),
                _ => {}
            }
        }
        for member in &self.state.active().cloned().collect::<Vec<_>>() {
            let is_vacating = self.is_vacating(member);
            let wanted = Component::ALL
                .into_iter()
                .filter(|component| *component == Component::Etcd || !is_vacating);
            let waits: Vec<_> = wanted
                .filter_map(|it| Some((it, self.keep_running(member, it)?)))
                .collect();
            // Each component depends on those before it.
            if let Some((component, reason)) = waits.into_iter().next() {
                self.wait(format!("{component} on {}", member.hostname), reason);
            }
        }
        let changes_quorum = self
            .actions
            .iter()
            .any(|it| matches!(it, Action::Promote(_) | Action::Remove(_)));
        if self.state.stopping.is_none() && !changes_quorum {
            self.drain();
        }
        if self.state.stopping.is_none() && !changes_quorum {
            self.roll();
        }
    }

    pub(super) fn stop(&mut self, task: &Task) {
        self.actions.push(Action::Stop {
            agent: task.agent.clone(),
            task: task.id.clone(),
        });
    }

    fn is_stopping(&self, task: &Task) -> bool {
        self.state.stopping.as_ref().is_some_and(|(id, _)| *id == task.id)
    }

    /// Checked again for each repetition of a request, because another member may have failed since.
    fn can_disrupt(&self, task: &Task) -> bool {
        let (Some(etcd), Some(agent)) = (&self.observed.etcd, self.observed.agents.get(&task.agent)) else {
            return false;
        };
        // A single member has no other way to be upgraded.
        let is_single = (self.spec.members, etcd.0.len(), agent.availability) == (1, 1, Availability::Active);
        let member = self.state.active().find(|it| it.id == task.member);
        task.component != Component::Etcd || etcd.can_stop(member.map_or(agent.ip, |it| it.ip)) || is_single
    }

    fn disrupt(&mut self, task: &Task) {
        self.state.stopping = Some((task.id.clone(), self.observed.now));
        self.stop(task);
    }

    /// A leaving member serves until another one does.
    fn is_vacating(&self, member: &Member) -> bool {
        self.exit(member).is_some() && self.staying().iter().any(|other| self.observed.is_complete(other))
    }

    /// Whether nothing is lost by stopping the task at once.
    fn is_obsolete(&self, task: &Task) -> bool {
        let Some(member) = self.state.active().find(|member| member.id == task.member) else {
            // A member that is newer than the record may yet be adopted.
            return task.member <= self.state.last_member_id
                || self.observed.etcd.is_some()
                || self.state.seed.is_none();
        };
        let is_duplicate = self
            .observed
            .task(member, task.component)
            .is_none_or(|first| first.id != task.id);
        let is_useless = (task.is_silent
            || member.has_new_address
            || task.reports(|it| !it.is_configured || it.is_stuck || it.crashes > 1))
            && !self.observed.is_healthy(member, task.component);
        // A learner's flags list the members, so they are wrong if it started before its turn or the members have changed.
        let cannot_join = member.role == Role::Joining
            && self.observed.etcd.is_some()
            && !self.observed.is_healthy(member, Component::Etcd)
            && (self.observed.peer(member).is_none()
                || task.report.as_ref().is_some_and(|it| it.is_stuck && it.crashes > 0));
        is_duplicate
            || cannot_join
            || self.is_starved(member, task)
            || (!task.is_current && is_useless)
            || (task.component != Component::Etcd && self.is_vacating(member))
    }

    /// Returns why the component is not healthy.
    fn keep_running(&mut self, member: &Member, component: Component) -> Option<String> {
        let observed = self.observed;
        let Some(agent) = observed.agents.get(&member.agent) else {
            let state = match observed.gone.contains(&member.agent) {
                true => "gone",
                false if observed.revoked.contains(&member.agent) => "revoked",
                false => "unreachable",
            };
            return Some(format!("its agent is {state}"));
        };
        let unavailable = agent
            .availability
            .obstacle()
            .map(|obstacle| format!("its agent {obstacle}"));
        let failure = observed
            .failures
            .get(&(member.id, component))
            .map(|why| format!("its last task failed: {why}"));
        let Some(task) = observed.task(member, component) else {
            let no_volume = (!agent.has_volume).then_some("its volume is being created");
            let obstacle = no_volume.or_else(|| self.prerequisite(member, component));
            return unavailable.or(obstacle.map(str::to_owned)).or_else(|| {
                if component == Component::Etcd && agent.volume_mb != member.size.disk_mb {
                    self.actions.push(Action::ResizeVolume(member.clone()));
                }
                self.actions.push(Action::Launch(member.clone(), component));
                failure.or(Some(
                    "Mesos has not offered its reservation yet, or the ACL view_tasks hides its task".to_owned(),
                ))
            });
        };
        let Some(report) = &task.report else {
            return unavailable
                .or(failure)
                .or(Some("its executor has not reported yet".to_owned()));
        };
        if !report.is_configured && task.is_current {
            self.actions.push(Action::Configure(member.clone(), component));
        }
        let reason = match &report.problem {
            _ if self.is_stopping(task) => "it is stopping",
            _ if observed.is_healthy(member, component) && member.role == Role::Joining => "it is catching up",
            _ if observed.is_healthy(member, component) => return None,
            Some(problem) if report.crashes > 1 && self.spec.flags.contains_key(component.name()) => {
                return Some(format!(
                    "{problem}; if one of its flags is the cause, run `mesoraft kubernetes update --remove_flag`"
                ));
            }
            Some(problem) => problem,
            None if report.is_healthy => "it does not respond to the manager on port 2379",
            None => "it is starting",
        };
        Some(reason.to_owned())
    }

    /// What has to happen before the launch.
    fn prerequisite(&self, member: &Member, component: Component) -> Option<&'static str> {
        let observed = self.observed;
        // A restored cluster must not start beside the controllers of the old one.
        let is_in_the_way = |task: &Task| {
            let is_reachable = task.report.is_some() && member.role == Role::Seed;
            task.member != member.id && (task.agent == member.agent || is_reachable)
        };
        let is_api_outdated = self.state.operation == Some(Operation::Upgrade)
            && observed
                .task(member, Component::ApiServer)
                .is_some_and(|task| !task.is_current);
        match component {
            _ if observed.tasks.iter().any(is_in_the_way) => Some("the tasks of a former member are stopping"),
            // A promotion whose result was never seen can make a joining member essential to the quorum.
            Component::Etcd if observed.etcd.is_none() && self.state.seed.is_some() => None,
            Component::Etcd if member.role == Role::Joining && observed.peer(member).is_none() => {
                Some("members join one at a time, while all others are healthy")
            }
            Component::Etcd if member.has_new_address => self.outdated_peer().map(|_| "etcd has its former address"),
            Component::Etcd => None,
            _ if member.role != Role::Voter || !observed.is_healthy(member, Component::Etcd) => {
                Some("etcd is not healthy")
            }
            Component::ApiServer => self.etcd_to_restart(member).map(|_| "its etcd restarts first"),
            _ if !observed.is_healthy(member, Component::ApiServer) => Some("the API server is not ready"),
            // The version skew policy: no client may be newer than its API server.
            _ if is_api_outdated => Some("the API server is upgraded first"),
            Component::Framework if !observed.is_provisioned => Some("its permissions have not been created yet"),
            _ => None,
        }
    }

    /// Lets a drain finish without a replacement, if the quorum allows it.
    fn drain(&mut self) {
        let observed = self.observed;
        let is_replacing = self.state.active().count() > self.spec.members;
        let draining = self
            .state
            .voters()
            .filter(|member| self.exit(member) == Some(Exit::Draining));
        for member in &draining.cloned().collect::<Vec<_>>() {
            let Some(task) = observed.task(member, Component::Etcd) else {
                continue;
            };
            // The masters have checked the quorum, but another member may have failed since.
            if self.spec.members > 1 && !self.can_disrupt(task) && task.reports(|it| it.is_configured) {
                self.actions.push(Action::Hold {
                    agent: task.agent.clone(),
                    task: task.id.clone(),
                });
            }
            let reason = if is_replacing {
                "its member runs until a replacement has joined"
            } else if !self.can_disrupt(task) {
                "etcd would lose its quorum; add or reactivate an agent, or repeat the drain with --force"
            } else if observed.task(member, Component::ApiServer).is_some() {
                "its API server runs until another member is healthy"
            } else {
                return self.disrupt(task);
            };
            self.wait(format!("the drain of {}", member.hostname), reason);
        }
    }

    /// The member's outdated etcd, if its API server has stopped and the other members can serve without both.
    fn etcd_to_restart(&self, member: &Member) -> Option<&'a Task> {
        let (observed, staying) = (self.observed, self.staying());
        let task = observed.task(member, Component::Etcd).filter(|task| !task.is_current)?;
        let serves = |other: &Member| {
            observed.is_healthy(other, Component::Etcd) && observed.is_healthy(other, Component::ApiServer)
        };
        let others: Vec<_> = staying
            .iter()
            .filter(|it| it.role == Role::Voter && it.id != member.id)
            .collect();
        let is_next = !others.is_empty() && others.into_iter().all(serves) && staying.contains(member);
        let is_active = observed.agents.get(&member.agent)?.availability == Availability::Active;
        let is_idle = observed.task(member, Component::ApiServer).is_none() && !self.is_about_to_resize(member);
        (is_next && is_active && is_idle && self.can_disrupt(task)).then_some(task)
    }

    /// Restarts the next outdated task, once its predecessor has recovered.
    fn roll(&mut self) {
        let observed = self.observed;
        let voters: Vec<Member> = self
            .staying()
            .into_iter()
            .filter(|member| member.role == Role::Voter)
            .collect();
        if let Some(task) = voters.iter().find_map(|member| self.etcd_to_restart(member)) {
            return self.disrupt(task);
        }
        // Its tasks would be restarted a second time.
        if voters.iter().any(|member| self.is_about_to_resize(member)) {
            return;
        }
        // An API server may be unable to start until etcd has a larger quota.
        let is_full = self.has_space_alarm();
        for component in Component::ALL {
            // An API server is unready for a moment after its etcd has restarted.
            let is_well = |member| {
                observed.is_healthy(member, component) && (is_full || observed.is_healthy(member, Component::ApiServer))
            };
            if !voters.iter().all(is_well) {
                return;
            }
            let tasks = voters
                .iter()
                .filter_map(|member| Some((member, observed.task(member, component)?)));
            // A deactivated agent would not get the new task.
            let is_active = |task: &Task| {
                observed
                    .agents
                    .get(&task.agent)
                    .is_some_and(|it| it.availability == Availability::Active)
            };
            let is_bloated = |task: &Task| voters.len() > 1 && is_active(task) && task.reports(|it| it.is_bloated);
            let outdated = tasks.filter(|(_, task)| !task.is_current || is_bloated(task));
            let Some((member, task)) = outdated.min_by_key(|(_, task)| !is_active(task)) else {
                continue;
            };
            if !is_active(task) {
                self.wait(
                    format!("the restart of {component} on {}", member.hostname),
                    "its agent is not active",
                );
                // An upgrade has to keep the order of the components. A renewal goes on, or all certificates would expire together.
                if self.state.operation == Some(Operation::Upgrade) {
                    return;
                }
                continue;
            }
            if self.can_disrupt(task) {
                let reason = match task.is_current && task.reports(|it| it.is_bloated) {
                    true => "it is restarting to free the memory of recent changes",
                    false => "it is stopping",
                };
                self.wait(format!("{component} on {}", member.hostname), reason);
                // An API server that stops sends its clients to the others. One without its etcd would keep them waiting.
                let api_server = observed.task(member, Component::ApiServer);
                let first = api_server.filter(|_| component == Component::Etcd && voters.len() > 1 && !is_full);
                return self.disrupt(first.unwrap_or(task));
            }
            self.wait(
                format!("the restart of etcd on {}", member.hostname),
                "etcd would lose its quorum",
            );
        }
    }
}
