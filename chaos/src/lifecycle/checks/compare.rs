//! Comparison of the frameworks' records with the views of masters, agents and machines. No I/O.

use std::collections::BTreeSet;

use proto::v1::TaskState;

use super::views::{MachineView, MasterView, amount, volume_id};
use crate::lifecycle::fleet::{CPUS, Process};
use crate::lifecycle::ledger::{Kill, Ledger, Problem, Task, TaskKind, VolumeState};
use crate::lifecycle::report::Check;
use crate::lifecycle::script::Script;

const RUNNING: &str = "TASK_RUNNING";

/// Everything that is wrong or not yet settled. All agents are in service.
pub(super) fn compare(ledger: &Ledger, master: &MasterView, machines: &[MachineView]) -> Vec<Problem> {
    let tasks = ledger.tasks.iter();
    let mut problems: Vec<Problem> = tasks
        .filter_map(|(id, task)| compare_task(ledger, id, task, master, &machines[task.machine]))
        .collect();
    for (machine, view) in machines.iter().enumerate() {
        let found = executors(ledger, master, view).into_iter();
        let found = found.chain(resources(ledger, machine, master, view));
        problems.extend(found.map(|(check, what)| ledger.machine_problem(check, machine, &what)));
    }
    for framework in &master.frameworks.frameworks {
        let info = &framework.framework_info;
        if let Some(id) = info.id.as_ref().filter(|id| ledger.removed.contains(&id.value)) {
            problems.push(Problem {
                check: Check::NothingLeft,
                what: format!("framework {id} was removed, but the master lists it"),
                targets: vec![info.name.clone()],
            });
        }
    }
    problems
}

fn compare_task(ledger: &Ledger, id: &str, task: &Task, master: &MasterView, view: &MachineView) -> Option<Problem> {
    let mut listed = master.tasks.tasks.iter().chain(&master.tasks.unreachable_tasks);
    let at_master = listed.find(|it| it.task_id.value == id);
    let at_master = at_master.map(|it| it.state().as_str_name());
    let at_agent = view.tasks.get(id).map(String::as_str);
    let has_process = match task.kind {
        // An executor without tasks is found separately.
        TaskKind::Custom => at_agent.is_some() && view.processes.contains(&Process::Executor(task.executor.clone())),
        _ => view.processes.contains(&Process::Task(id.to_owned())),
    };
    let is_live = ledger.is_live(task);
    let at_framework = task.state.map(|state| state.as_str_name());
    let all_say_running = is_live && has_process && [at_framework, at_master, at_agent] == [Some(RUNNING); 3];
    let is_removed = ledger.removed.contains(&task.framework_id);
    let (check, what) = if !is_live && !has_process && at_master.is_none() && at_agent.is_none() {
        return compare_result(ledger, id, task, master);
    } else if is_removed {
        (Check::NothingLeft, "it has outlived its framework")
    } else if all_say_running && task.kill != Kill::No {
        (Check::NothingLeft, "its kill is still pending")
    } else if all_say_running && task.script != Script::Forever {
        (Check::NothingLeft, "it should have exited")
    } else if all_say_running {
        return None;
    } else if is_live && matches!(at_master, Some("TASK_STAGING" | "TASK_STARTING")) {
        (Check::NothingLeft, "its launch is still pending")
    } else {
        (Check::Agreement, "the views differ")
    };
    let shown = |state: Option<&str>| state.unwrap_or("nothing").to_owned();
    let what = format!(
        "{what}: the framework has {}, the master {}, the agent {}, and the machine {}",
        shown(at_framework),
        shown(at_master),
        shown(at_agent),
        if has_process { "a process" } else { "no process" }
    );
    Some(ledger.task_problem(check, id, &what))
}

/// Compares the results that only an executor can report; a master infers the others, and may have inferred less.
fn compare_result(ledger: &Ledger, id: &str, task: &Task, master: &MasterView) -> Option<Problem> {
    let completed = master.tasks.completed_tasks.iter().find(|it| it.task_id.value == id)?;
    let is_result = |state| matches!(state, TaskState::TaskFinished | TaskState::TaskFailed);
    let (theirs, ours) = (completed.state(), task.state?);
    let what = format!("the master lists it as {}", theirs.as_str_name());
    (is_result(theirs) && is_result(ours) && theirs != ours).then(|| ledger.task_problem(Check::Agreement, id, &what))
}

/// Executors without a live task, and processes that run twice.
fn executors(ledger: &Ledger, master: &MasterView, view: &MachineView) -> Vec<(Check, String)> {
    let is_idle = |id: &str| {
        let mut tasks = ledger.tasks.values().filter(|task| task.executor == id).peekable();
        tasks.peek().is_some() && tasks.all(|task| !ledger.is_live(task))
    };
    let mut found = Vec::new();
    for executor in &master.executors.executors {
        let id = &executor.executor_info.executor_id.value;
        if executor.agent_id.value == view.agent_id && is_idle(id) {
            let what = format!("executor {id} has no task, but the master keeps its resources allocated");
            found.push((Check::Resources, what));
        }
    }
    for id in view.executors.iter().filter(|id| is_idle(id)) {
        found.push((
            Check::NothingLeft,
            format!("the agent lists executor {id}, which has no task"),
        ));
    }
    let mut seen = BTreeSet::new();
    for process in &view.processes {
        match process {
            _ if !seen.insert(process) => found.push((Check::RunsOnce, format!("{process:?} runs twice"))),
            Process::Executor(id) if is_idle(id) => {
                found.push((Check::NothingLeft, format!("executor {id} runs without a task")));
            }
            _ => {}
        }
    }
    found
}

/// The master's accounts of one agent.
fn resources(ledger: &Ledger, machine: usize, master: &MasterView, view: &MachineView) -> Vec<(Check, String)> {
    let mut found = Vec::new();
    let Some(agent) = master.agent(&view.agent_id) else {
        return found;
    };
    let record = &ledger.machines[machine];
    for (name, expected) in [("cpus", Some(CPUS + record.added_cpus)), ("disk", record.detected_disk)] {
        let total = amount(&agent.total_resources, name);
        if let Some(expected) = expected.filter(|it| f64::from(*it) != total) {
            found.push((
                Check::Resources,
                format!("it has {expected} {name}, but the master counts {total}"),
            ));
        }
    }
    let tasks = master.tasks.tasks.iter();
    let tasks = tasks.filter(|it| it.agent_id.value == view.agent_id && !it.state().is_terminal());
    let executors = master.executors.executors.iter();
    let executors = executors.filter(|it| it.agent_id.value == view.agent_id);
    let used = tasks.flat_map(|it| &it.resources);
    let used = used.chain(executors.flat_map(|it| &it.executor_info.resources));
    for name in ["cpus", "mem", "disk"] {
        let (allocated, used) = (amount(&agent.allocated_resources, name), amount(used.clone(), name));
        if allocated != used {
            let what = format!("{allocated} {name} are allocated, but its tasks and executors use {used}");
            found.push((Check::Resources, what));
        }
    }
    for (id, volume) in &ledger.volumes {
        let is_listed = agent.total_resources.iter().any(|it| volume_id(it) == Some(id));
        if volume.machine == machine && volume.state == VolumeState::Written && !is_listed {
            found.push((Check::Resources, format!("the master has lost volume {id}")));
        }
    }
    for operation in &master.operations {
        let is_here = operation.agent_id.as_ref().is_some_and(|id| id.value == view.agent_id);
        let (kind, state) = (operation.info.r#type(), operation.latest_status.state());
        if is_here && !state.is_terminal() {
            let what = format!("a {} operation is still {}", kind.as_str_name(), state.as_str_name());
            found.push((Check::NothingLeft, what));
        }
    }
    found
}
