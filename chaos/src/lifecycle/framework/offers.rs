//! The use of offers: launches, and the operations on reservations and volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use client::CallOutcome;
use client::operations::{create, destroy, reserve, unreserve, with_feedback};
use proto::ext::resource::scalar;
use proto::v1::offer::{Operation, operation};
use proto::v1::resource::disk_info::Persistence;
use proto::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use proto::v1::{
    CommandInfo, Environment, ExecutorInfo, Offer, Resource, TaskGroupInfo, TaskInfo, TaskState, environment,
    executor_info, volume,
};

use super::containers::{contain_command, contain_group};
use super::work::Work;
use super::{Framework, Stage, calls};
use crate::lifecycle::checks::{amount, volume_id};
use crate::lifecycle::ledger::{Kill, Task, TaskKind, Volume, VolumeState};
use crate::lifecycle::script::{Script, TASK_VARIABLE, VOLUME_PATH};
use crate::workload::principal;

/// The filter for an offer that is of no use. The framework revives offers when it has work.
const UNTIL_REVIVED: Duration = Duration::from_secs(3600);
/// Of each task and executor.
const CPUS: f64 = 0.05;
const TASK_MEM: f64 = 32.0;
const EXECUTOR_MEM: f64 = 128.0;
const DISK: f64 = 8.0;

/// An ACCEPT in the making.
struct Plan<'a> {
    offer: &'a Offer,
    machine: usize,
    operations: Vec<Operation>,
    tasks: Vec<String>,
}

impl Plan<'_> {
    fn resource(&self, name: &str, amount: f64) -> Resource {
        Resource {
            allocation_info: self.offer.allocation_info.clone(),
            ..scalar(name, amount)
        }
    }

    /// Whether the offer is enough for the largest launch.
    fn has_room(&self) -> bool {
        let unreserved = || self.offer.resources.iter().filter(|it| it.reservations.is_empty());
        amount(unreserved(), "cpus") >= 4.0 * CPUS
            && amount(unreserved(), "mem") >= 2.0 * TASK_MEM + EXECUTOR_MEM
            && amount(unreserved(), "disk") >= DISK
    }

    fn launch(&mut self, task: TaskInfo) {
        self.operations.push(Operation {
            r#type: Some(operation::Type::Launch.into()),
            launch: Some(operation::Launch { task_infos: vec![task] }),
            ..Operation::default()
        });
    }
}

impl Framework {
    pub(super) async fn offered(&mut self, offers: Vec<Offer>) {
        let soon = self.context.settings.poll * 2;
        let mut useless = Vec::new();
        for offer in offers {
            let Some(machine) = self.context.machine_named(&offer.hostname) else {
                useless.push(offer.id);
                continue;
            };
            let plan = self.plan(&offer, machine);
            let wants_more = self.wants.iter().any(|want| want.machine == machine);
            match (plan.operations.is_empty(), wants_more) {
                (true, false) => useless.push(offer.id),
                (true, true) => self.send(calls::decline(vec![offer.id], soon)).await,
                (false, _) => self.accept(plan, soon).await,
            }
        }
        if !useless.is_empty() {
            let call = calls::decline(useless.clone(), UNTIL_REVIVED);
            if !self.call(call).await.is_accepted() {
                // The first attempt may still arrive, and a long filter must not outlast a later REVIVE.
                self.retries.push(calls::decline(useless, soon));
                self.retries.push(calls::of(proto::v1::scheduler::call::Type::Revive));
            }
        }
    }

    async fn accept(&mut self, plan: Plan<'_>, refuse: Duration) {
        let offer = plan.offer.id.clone();
        let outcome = self.call(calls::accept(offer.clone(), plan.operations, refuse)).await;
        if !outcome.is_accepted() {
            self.retries.push(calls::decline(vec![offer], refuse));
        }
        for id in &plan.tasks {
            let mut ledger = self.context.ledger();
            ledger.note(id, &format!("ACCEPT {outcome}"));
            // A teardown may overtake the call.
            if matches!(&outcome, CallOutcome::Refused { status: 400, text, .. } if !text.contains("cannot be found")) {
                let failure = format!("the launch of {id} was {outcome}");
                ledger.report.failures.push(failure);
            }
            ledger.tasks.entry(id.clone()).and_modify(|task| match outcome {
                CallOutcome::Accepted => {}
                CallOutcome::NotSent { .. } => task.state = Some(TaskState::TaskDropped),
                _ => task.is_in_doubt = true,
            });
        }
        // A kill that chases its launch.
        if let Some(id) = plan.tasks.first()
            && self.stage == Stage::Working
            && self.draw.percent(8)
        {
            self.want_killed(id);
            self.send_kills().await;
        }
    }

    fn plan<'a>(&mut self, offer: &'a Offer, machine: usize) -> Plan<'a> {
        let mut plan = Plan {
            offer,
            machine,
            operations: Vec::new(),
            tasks: Vec::new(),
        };
        {
            let record = &mut self.context.ledger().machines[machine];
            record.agent_id = Some(offer.agent_id.value.clone());
            record.agent_ids.insert(offer.agent_id.value.clone());
        }
        self.release_unused(&mut plan);
        let is_own_role = offer.allocation_info.as_ref().map(|it| it.role()) == Some(&self.profile.name);
        let offered = |id: &str| offer.resources.iter().find(|it| volume_id(it) == Some(id));
        let fits = |work: &Work| match work {
            Work::Task => true,
            Work::NewVolume => is_own_role,
            Work::Verify(id) => offered(id).is_some() && !self.is_unused(id),
        };
        let position = self.wants.iter().position(|it| it.machine == machine && fits(&it.work));
        let Some(position) = position.filter(|_| plan.has_room()) else {
            return plan;
        };
        match self.wants.remove(position).work {
            Work::Task => self.launch_task(&mut plan),
            Work::NewVolume => self.create_volume(&mut plan),
            Work::Verify(id) => {
                let volume = offered(&id).cloned();
                self.launch_command(&mut plan, Script::Verify(id), volume);
            }
        }
        plan
    }

    fn next_id(&mut self, kind: &str) -> String {
        self.serial += 1;
        format!("{}-{kind}{:04}", self.profile.name, self.serial)
    }

    /// Adds an operation, with feedback half of the time where the API has it.
    fn operate(&mut self, plan: &mut Plan<'_>, mut operation: Operation) {
        let name = operation.r#type().as_str_name();
        self.context.ledger().count(format!("offer-operation/{name}"));
        if !self.profile.is_v0 && self.draw.percent(50) {
            operation = with_feedback(operation, &self.next_id("o"));
        }
        plan.operations.push(operation);
    }

    /// Whether a volume is discarded, or will never get its token.
    fn is_unused(&self, id: &str) -> bool {
        let mut ledger = self.context.ledger();
        let is_unused = ledger.volumes.get(id).is_none_or(|volume| match volume.state {
            VolumeState::Requested => !ledger.is_live(&ledger.tasks[&volume.writer]),
            VolumeState::Written => false,
            VolumeState::Discarded => true,
        });
        if let Some(volume) = ledger.volumes.get_mut(id).filter(|_| is_unused) {
            // A writer that was lost may still finish.
            volume.state = VolumeState::Discarded;
        }
        is_unused
    }

    fn release_unused(&mut self, plan: &mut Plan<'_>) {
        for resource in plan.offer.resources.iter().filter(|it| !it.reservations.is_empty()) {
            match volume_id(resource) {
                Some(id) if !self.is_unused(id) => continue,
                Some(_) => self.operate(plan, destroy(vec![resource.clone()])),
                None => {}
            }
            let disk = Resource {
                disk: None,
                ..resource.clone()
            };
            self.operate(plan, unreserve(vec![disk]));
        }
    }

    fn create_volume(&mut self, plan: &mut Plan<'_>) {
        let id = self.next_id("v");
        let mut disk = plan.resource("disk", DISK);
        disk.reservations.push(ReservationInfo {
            role: Some(self.profile.name.clone()),
            r#type: Some(reservation_info::Type::Dynamic.into()),
            principal: principal(&self.context.masters),
            ..ReservationInfo::default()
        });
        self.operate(plan, reserve(vec![disk.clone()]));
        disk.disk = Some(DiskInfo {
            persistence: Some(Persistence {
                id: id.clone(),
                principal: principal(&self.context.masters),
            }),
            volume: Some(proto::v1::Volume {
                container_path: VOLUME_PATH.to_owned(),
                mode: volume::Mode::Rw.into(),
                ..Default::default()
            }),
            source: None,
        });
        self.operate(plan, create(vec![disk.clone()]));
        let volume = Volume {
            framework: self.profile.name.clone(),
            machine: plan.machine,
            writer: self.launch_command(plan, Script::Write(id.clone()), Some(disk)),
            state: VolumeState::Requested,
        };
        self.context.ledger().volumes.insert(id, volume);
    }

    fn script(&mut self) -> Script {
        if self.stage != Stage::Working {
            let after = Duration::ZERO;
            return Script::Exit { code: 0, after };
        }
        let after = self.draw.duration(Duration::ZERO, self.context.settings.hold);
        match self.draw.weighted(&[5, 4, 1]) {
            0 => Script::Forever,
            1 => Script::Exit { code: 0, after },
            _ => Script::Exit { code: 3, after },
        }
    }

    fn launch_task(&mut self, plan: &mut Plan<'_>) {
        let script = self.script();
        match self.profile.task_kind(&mut self.draw) {
            TaskKind::Command => drop(self.launch_command(plan, script, None)),
            TaskKind::Group => {
                let id = self.next_id("g");
                let mut executor = self.executor(plan, &id, executor_info::Type::Default);
                executor.resources.push(plan.resource("disk", DISK));
                let mut tasks = vec![self.task(plan, TaskKind::Group, Some(&id), script, None)];
                if self.draw.percent(50) {
                    let script = self.script();
                    tasks.push(self.task(plan, TaskKind::Group, Some(&id), script, None));
                }
                if let Some(image) = self.image("group") {
                    contain_group(&mut executor, &mut tasks, &image);
                }
                let task_group = TaskGroupInfo { tasks };
                plan.operations.push(Operation {
                    r#type: Some(operation::Type::LaunchGroup.into()),
                    launch_group: Some(operation::LaunchGroup { executor, task_group }),
                    ..Operation::default()
                });
            }
            TaskKind::Custom => {
                // An executor that is about to exit loses the task, which a probe must not risk.
                let prefix = format!("{}-e", self.profile.name);
                let running = plan.offer.executor_ids.iter().find(|it| it.value.starts_with(&prefix));
                let id = match running.filter(|_| self.stage == Stage::Working && self.draw.percent(50)) {
                    Some(id) => id.value.clone(),
                    None => self.next_id("e"),
                };
                let mut executor = self.executor(plan, &id, executor_info::Type::Custom);
                executor.command = Some(self.command(plan, self.context.fleet.executor_command(), None));
                let mut task = self.task(plan, TaskKind::Custom, Some(&id), script, None);
                task.data = task.command.take().and_then(|it| it.value).map(Into::into);
                task.executor = Some(executor);
                plan.launch(task);
            }
        }
    }

    /// Returns the task's id.
    fn launch_command(&mut self, plan: &mut Plan<'_>, script: Script, volume: Option<Resource>) -> String {
        let mut task = self.task(plan, TaskKind::Command, None, script, volume);
        if let Some(image) = self.image("command") {
            contain_command(&mut task, &image, plan.offer);
        }
        let id = task.task_id.value.clone();
        plan.launch(task);
        id
    }

    /// Draws whether a launch of this kind runs in the run's image.
    fn image(&mut self, kind: &str) -> Option<String> {
        let image = self.context.settings.image.clone().filter(|_| self.draw.percent(50))?;
        self.context.ledger().count(format!("launched/{kind}-container"));
        Some(image)
    }

    fn executor(&self, plan: &Plan<'_>, id: &str, kind: executor_info::Type) -> ExecutorInfo {
        ExecutorInfo {
            r#type: Some(kind.into()),
            executor_id: id.into(),
            framework_id: Some(plan.offer.framework_id.clone()),
            resources: vec![plan.resource("cpus", CPUS), plan.resource("mem", EXECUTOR_MEM)],
            ..ExecutorInfo::default()
        }
    }

    fn command(&self, plan: &Plan<'_>, shell: String, task: Option<&str>) -> CommandInfo {
        let mut variables = self.context.fleet.environment(plan.machine);
        variables.extend(task.map(|id| (TASK_VARIABLE.to_owned(), id.to_owned())));
        let variable = |(name, value)| environment::Variable {
            name,
            value: Some(value),
            ..Default::default()
        };
        CommandInfo {
            value: Some(shell),
            environment: Some(Environment {
                variables: variables.into_iter().map(variable).collect(),
            }),
            ..CommandInfo::default()
        }
    }

    /// Describes a new task and records it.
    fn task(
        &mut self,
        plan: &mut Plan<'_>,
        kind: TaskKind,
        executor: Option<&str>,
        script: Script,
        volume: Option<Resource>,
    ) -> TaskInfo {
        let id = self.next_id("t");
        let command = self.command(plan, script.to_shell(), Some(&id));
        let mut ledger = self.context.ledger();
        let task = Task {
            framework: self.profile.name.clone(),
            framework_id: plan.offer.framework_id.value.clone(),
            machine: plan.machine,
            agent_id: plan.offer.agent_id.value.clone(),
            kind,
            executor: executor.unwrap_or(&id).to_owned(),
            script,
            volume: volume.as_ref().and_then(volume_id).map(str::to_owned),
            is_probe: self.stage == Stage::Probing,
            epoch: ledger.epoch,
            state: None,
            is_in_doubt: false,
            kill: Kill::No,
            starts: BTreeSet::new(),
            history: Vec::new(),
        };
        ledger.tasks.insert(id.clone(), task);
        ledger.count(format!("launched/{kind:?}").to_lowercase());
        plan.tasks.push(id.clone());
        let resources = [plan.resource("cpus", CPUS), plan.resource("mem", TASK_MEM)];
        TaskInfo {
            name: id.clone(),
            task_id: id.into(),
            agent_id: plan.offer.agent_id.clone(),
            resources: resources.into_iter().chain(volume).collect(),
            command: Some(command),
            ..TaskInfo::default()
        }
    }
}
