//! The command of a task.
//!
//! The registry drops it once the agent has confirmed the launch. After that it is in the launch's event for as long as that is
//! kept, and in the agent's record of the command executor.

use authorization::Action;
use master_core::registry::{Framework, Task};
use master_core::{Event, Registry};
use prost::Message;
use proto::v1::agent::{Call, Response, call, response};
use proto::v1::{CommandInfo, ExecutorInfo};

use super::agent_client::AgentClient;
use super::query::Query;
use super::scene::agent_address;
use super::{Web, tasks};
use crate::security::visible::Visible;

/// Of the response to GET_EXECUTORS.
const EXECUTORS_BYTES_MAX: usize = 4 << 20;

/// `None` if it is not on record or the reader may not see it.
pub(super) async fn find(
    web: &Web,
    query: &Query,
    registry: &Registry,
    (framework, task): (&Framework, &Task),
    may_ask_agent: bool,
) -> Option<String> {
    let executor = tasks::executor(registry, task);
    let user = tasks::container_user(framework, task, executor.as_ref());
    // Commands often contain passwords, and `view_tasks` alone does not reveal them in any API.
    if !(query.rights.allows_in(framework, Action::ViewExecutors, &user)
        && query.rights.allows_in(framework, Action::AccessSandboxes, &user))
    {
        return None;
    }
    if let Some(command) = launched(web, task).or_else(|| executor?.command) {
        return line(&command);
    }
    // An agent's records do not tell the runs of one id apart.
    let is_latest = tasks::latest(registry, &framework.id, &task.id)?.launched_at == task.launched_at;
    if !(may_ask_agent && is_latest) {
        return None;
    }
    let _permit = web.admit_stream().ok()?;
    let mut agent = AgentClient::new(web, query, agent_address(registry, &task.agent_id)?);
    let call = Call {
        r#type: Some(call::Type::GetExecutors.into()),
        ..Call::default()
    };
    // The log is read from the same agent, and the page shows that error.
    let (200, body) = agent.call(&call, EXECUTORS_BYTES_MAX).await.ok()? else {
        return None;
    };
    let response::GetExecutors {
        executors,
        completed_executors,
    } = Response::decode(body).ok()?.get_executors?;
    let mut oldest_first = completed_executors
        .iter()
        .chain(&executors)
        .map(|executor| &executor.executor_info);
    of_executor(oldest_first.rfind(|info| {
        info.executor_id.value == tasks::executor_id(task)
            && info
                .framework_id
                .as_ref()
                .is_some_and(|id| id.value == framework.id.as_str())
    })?)
}

fn launched(web: &Web, task: &Task) -> Option<CommandInfo> {
    let from_event = || {
        let events = web.context.event_log.of_command(task.launched_at);
        events.iter().find_map(|logged| match &logged.event {
            Event::TaskAdded { task: added } if (&added.framework_id, &added.id) == (&task.framework_id, &task.id) => {
                added.launch.clone()
            }
            _ => None,
        })
    };
    let info = task.launch.clone().or_else(from_event)?.task.decode().ok()?;
    info.command.or_else(|| info.executor?.command)
}

/// Apache Mesos records the command of its own executors, and only the start of the task's command in the executor's name
/// (`src/slave/slave.cpp`, `getExecutorInfo`).
fn of_executor(info: &ExecutorInfo) -> Option<String> {
    let command = info.command.as_ref()?;
    if matches!(
        command.value().rsplit('/').next(),
        Some("mesos-executor" | "mesos-default-executor")
    ) {
        return Some(info.name().split_once(") (Command: ")?.1.strip_suffix(')')?.to_owned());
    }
    line(command)
}

/// As one would type it. The environment is left out: it holds secrets.
fn line(command: &CommandInfo) -> Option<String> {
    if command.shell() {
        return command.value.clone();
    }
    let quoted = |word: &String| pages::text::shell_word(word);
    // The first argument usually repeats the program, but not with the Docker containerizer.
    let repeats_program = command
        .arguments
        .first()
        .is_some_and(|first| first.rsplit('/').next() == command.value().rsplit('/').next());
    let arguments = command.arguments.iter().skip(usize::from(repeats_program));
    let words: Vec<_> = command.value.iter().chain(arguments).map(quoted).collect();
    Some(if words.is_empty() {
        "(the image's entrypoint)".to_owned()
    } else {
        words.join(" ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted_and_the_executor_of_apache_mesos_is_not_taken_for_the_task() {
        let shown = |program: &str, arguments: &[&str]| {
            of_executor(&ExecutorInfo {
                name: Some("Command Executor (Task: t) (Command: sh -c 'echo a long ...')".to_owned()),
                command: Some(CommandInfo {
                    shell: Some(false),
                    value: Some(program.to_owned()),
                    arguments: arguments.iter().map(ToString::to_string).collect(),
                    ..CommandInfo::default()
                }),
                ..ExecutorInfo::default()
            })
        };
        assert_eq!(
            shown("/bin/echo", &["echo", "-n", "it's", ""]).unwrap(),
            r"/bin/echo -n 'it'\''s' ''"
        );
        assert_eq!(
            shown("/usr/libexec/mesos/mesos-executor", &[]).unwrap(),
            "sh -c 'echo a long ...'"
        );
    }
}
