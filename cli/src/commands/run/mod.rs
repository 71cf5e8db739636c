//! `mesoraft run`: runs one command as one or more tasks, prints what happens to them, and ends as they end.

mod output;
mod task_flags;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use client::MasterList;
use command_framework::{Framework, Happening};
use proto::v1::{TaskState, TaskStatus};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::output::Printed;
use self::task_flags::TaskFlags;
use crate::credential::CredentialFlag;
use crate::duration::MesosDuration;
use crate::flags::Declaration;
use crate::output::complain;
use crate::shutdown::StopSignals;

/// Time after which it is said why nothing is placed.
const PLACED_WITHIN: Duration = Duration::from_secs(5);
/// How often the output of running tasks is looked for with `--follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// How long the teardown of the framework may take: a slow failover, a new subscription and a write.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// Exit code after a signal, as shells do.
const EXIT_INTERRUPTED: u8 = 130;

/// Flags of `run`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Master addresses, preferably all: host:port[,host:port…], zk://host:port/path or file:///path
    #[arg(long, setting = "MASTERS", default_value = "127.0.0.1:5050")]
    master: MasterList,

    #[command(flatten)]
    credential: CredentialFlag,

    #[command(flatten)]
    task: TaskFlags,

    /// Name of the framework and of its tasks
    #[arg(long = "name", value_name = "NAME", default_value = "run")]
    name: String,

    /// Role to run under; its reservations are used before unreserved resources
    #[arg(long = "role", value_name = "ROLE", default_value = "*")]
    role: String,

    /// Number of tasks to run
    #[arg(long = "instances", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    instances: u32,

    /// Stream task output instead of printing it when each task ends
    #[arg(long = "follow")]
    follow: bool,

    /// Kill the tasks and fail if they have not finished within this time [default: no timeout]
    #[arg(long = "timeout", value_name = "DURATION")]
    timeout: Option<MesosDuration>,
}

/// Runs the command. Exit code 0 when every task finished, 1 when one did not, 130 after Ctrl-C (tasks are killed).
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(run(args))
}

async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let task = args.task.spec(&args.name)?;
    let mut stop = StopSignals::catch()?;
    let deadline = args.timeout.map(|limit| Instant::now() + limit.0);
    let masters = args.credential.checked(args.master.clone()).await?;
    let mut framework = Framework::start_for(masters.clone(), &args.name, &args.role, &task)?;
    for number in 1..=args.instances {
        let id = if args.instances == 1 {
            args.name.clone()
        } else {
            format!("{}-{number}", args.name)
        };
        let mut instance = task.clone();
        instance.id = id;
        framework.submit(instance);
    }
    let mut run = Run {
        outputs: Printed::new(&masters),
        args,
        masters,
        framework,
        ended: BTreeSet::new(),
        failed: 0,
        was_subscribed: false,
        complaints: BTreeSet::new(),
    };
    let far = Instant::now() + Duration::from_secs(365 * 86_400);
    let code = tokio::select! {
        result = run.follow() => result?,
        signal = stop.next() => {
            complain(&format!("{signal}: killing the tasks"));
            ExitCode::from(EXIT_INTERRUPTED)
        }
        () = tokio::time::sleep_until(deadline.unwrap_or(far)) => {
            complain("the tasks did not finish in time: killing them");
            ExitCode::FAILURE
        }
    };
    run.tear_down().await;
    Ok(code)
}

struct Run {
    args: Args,
    masters: MasterList,
    framework: Framework,
    outputs: Printed,
    ended: BTreeSet<String>,
    failed: u32,
    was_subscribed: bool,
    /// What was said once, and need not be said again.
    complaints: BTreeSet<String>,
}

impl Run {
    /// Tells what happens until every task has ended.
    async fn follow(&mut self) -> anyhow::Result<ExitCode> {
        let interval = if self.args.follow {
            FOLLOW_INTERVAL
        } else {
            PLACED_WITHIN
        };
        let explain_at = Instant::now() + PLACED_WITHIN;
        let mut look_again = Instant::now() + interval;
        while self.ended.len() < self.args.instances as usize {
            let Ok(happening) = timeout_at(look_again, self.framework.next()).await else {
                if self.args.follow {
                    self.print_running_outputs().await;
                }
                if Instant::now() >= explain_at {
                    self.explain_waiting();
                }
                look_again = Instant::now() + interval;
                continue;
            };
            let happening = happening.context("the framework stopped unexpectedly")?;
            self.tell(happening).await?;
        }
        Ok(if self.failed == 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    async fn tell(&mut self, happening: Happening) -> anyhow::Result<()> {
        self.was_subscribed |= matches!(happening, Happening::Subscribed { .. });
        match happening {
            Happening::Subscribed {
                master,
                framework_id,
                again: false,
            } => {
                complain(&format!("subscribed at {master} as framework {framework_id}"));
            }
            Happening::Subscribed { master, .. } => complain(&format!("resubscribed at leader {master}")),
            Happening::Disconnected { reason } => complain(&format!("connection to the master lost: {reason}")),
            Happening::Again { id, why } => complain(&format!("{id}: retrying the launch ({why})")),
            Happening::Ended { reason } => bail!("the master terminated the framework: {reason}"),
            Happening::Lost { id, state } => {
                complain(&format!(
                    "{id}: no longer known to the master ({})",
                    state.as_str_name()
                ));
                self.failed += 1;
                self.ended.insert(id);
            }
            Happening::Update { id, state, status } => {
                complain(&describe(&id, state, &status, &self.framework));
                if state.is_terminal() {
                    // A rejected task has no sandbox.
                    if state != TaskState::TaskError {
                        self.print_output(&id).await;
                    }
                    if state != TaskState::TaskFinished {
                        self.failed += 1;
                    }
                    self.ended.insert(id);
                }
            }
        }
        Ok(())
    }

    /// Says why nothing is placed.
    fn explain_waiting(&mut self) {
        if !self.was_subscribed {
            let text = "not subscribed yet: the masters in --master are unreachable or have no leader";
            self.complain_once("master", text.to_owned());
        } else if let Some(lack) = self.framework.lacks() {
            self.complain_once("place", format!("waiting for resources: {lack}"));
        }
    }

    fn complain_once(&mut self, about: &str, text: String) {
        if self.complaints.insert(about.to_owned()) {
            complain(&text);
        }
    }

    async fn print_running_outputs(&mut self) {
        let running: Vec<String> = self
            .framework
            .tasks()
            .values()
            .filter(|task| task.state == TaskState::TaskRunning)
            .map(|task| task.spec.id.clone())
            .collect();
        for id in running {
            self.print_output(&id).await;
        }
    }

    /// Prints what is new in a task's `stdout` and `stderr`. That it cannot be read is told, but decides nothing.
    async fn print_output(&mut self, id: &str) {
        let Some((task, framework)) = self
            .framework
            .tasks()
            .get(id)
            .zip(self.framework.scheduler().framework_id())
        else {
            return;
        };
        if let Err(error) = self.outputs.catch_up(&self.masters, &framework.value, task).await {
            self.complain_once(id, format!("the output of {id} cannot be read: {error:#}"));
        }
    }

    /// Removes the framework, and with it tasks that still run. When that fails, the master does so after the
    /// failover timeout.
    async fn tear_down(mut self) {
        let scheduler = self.framework.scheduler().clone();
        if !self.was_subscribed {
            return;
        }
        let torn_down = timeout(TEARDOWN_TIMEOUT, async {
            while !scheduler.teardown().await.is_accepted() {
                sleep(Duration::from_millis(100)).await;
                if !scheduler.subscribed().await {
                    return;
                }
            }
            while self.framework.next().await.is_some() {}
        });
        if torn_down.await.is_err() {
            complain("the framework could not be removed in time; the master removes it after a minute");
        }
    }
}

fn describe(id: &str, state: TaskState, status: &TaskStatus, framework: &Framework) -> String {
    let agent = framework
        .tasks()
        .get(id)
        .map(|task| task.agent_address.as_str())
        .unwrap_or_default();
    let message = status.message.as_deref().filter(|message| !message.is_empty());
    let message = message.map(|message| format!(": {message}")).unwrap_or_default();
    format!("{id}: {} at agent {agent}{message}", state.as_str_name())
}
