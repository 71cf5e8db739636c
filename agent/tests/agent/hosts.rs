//! Agents on hosts as they are: started by systemd, or with a strict umask.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use proto::v1::TaskState;

use crate::support::{self, AgentProcess, Master, shell};

/// The control group of a service, in every hierarchy by which systemd may know its processes.
struct Service(Vec<PathBuf>);

impl Service {
    fn new() -> Service {
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
        let group = |line: &str| {
            let fields: Vec<&str> = line.split(' ').collect();
            let tracks = fields[2] == "cgroup2" || (fields[2] == "cgroup" && fields[3].contains("name=systemd"));
            let path = Path::new(fields[1]).join(format!("mesoraft-test-{}.service", std::process::id()));
            // Moving a process takes more rights than making a group does.
            let probe = || {
                Command::new("sh")
                    .args(["-c", "echo 0 > cgroup.procs"])
                    .current_dir(&path)
                    .output()
            };
            let is_usable = tracks && std::fs::create_dir(&path).is_ok() && probe().unwrap().status.success();
            is_usable.then_some(path)
        };
        Service(mounts.lines().filter_map(group).collect())
    }

    /// What a shell does to become a part of it.
    fn entrance(&self) -> String {
        let enter = |group: &PathBuf| format!("echo $$ > {}/cgroup.procs", group.display());
        self.0.iter().map(enter).collect::<Vec<_>>().join("; ")
    }

    fn processes(&self) -> Vec<i32> {
        let read = |group: &PathBuf| std::fs::read_to_string(group.join("cgroup.procs")).unwrap();
        let texts: Vec<String> = self.0.iter().map(read).collect();
        texts
            .iter()
            .flat_map(|text| text.lines())
            .map(|line| line.parse().unwrap())
            .collect()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for group in &self.0 {
            // Only a test that failed leaves something in it.
            std::fs::remove_dir(group).ok();
        }
    }
}

#[tokio::test]
#[ignore = "needs root and cgroups"]
async fn tasks_go_on_when_everything_in_the_control_group_of_the_service_is_ended() {
    let service = Service::new();
    assert!(!service.0.is_empty(), "no cgroup can be created");
    let work_dir = tempfile::tempdir().unwrap();
    let mut master = Master::start().await;
    let mut agent = AgentProcess::start_after(&service.entrance(), work_dir.path(), master.address);
    master.register().await;
    master.run(shell("t", "exec sleep 1000"));
    let running = master.until("t", TaskState::TaskRunning).await;
    assert!(!service.processes().is_empty(), "the agent is there");

    for process in service.processes() {
        // It may be listed in both hierarchies.
        kill(Pid::from_raw(process), Signal::SIGKILL).ok();
    }
    agent.wait();
    std::mem::replace(&mut agent, AgentProcess::start(work_dir.path(), master.address)).forget();
    let report = master.reregister().await;
    assert_eq!(report.tasks[0].state, TaskState::TaskRunning as i32);
    master.kill("t");
    let killed = master.until("t", TaskState::TaskKilled).await;
    let process = |status: proto::v1::TaskStatus| status.container_status.unwrap().executor_pid;
    assert_eq!(process(killed), process(running));
}

#[tokio::test]
#[ignore = "needs root"]
async fn other_users_can_run_tasks_however_strict_the_umask_of_the_agent_is() {
    for mask in ["027", "077"] {
        let work_dir = tempfile::tempdir().unwrap();
        let mut master = Master::start().await;
        let _agent = AgentProcess::start_after(&format!("umask {mask}"), work_dir.path(), master.address);
        master.register().await;
        let mut task = shell("t", "umask; cd \"$MESOS_SANDBOX\" && touch own");
        task.command.as_mut().unwrap().user = Some("nobody".into());
        master.run(task);
        master.until("t", TaskState::TaskFinished).await;
        let said = support::sandbox_of(work_dir.path(), "t").join("stdout");
        assert_eq!(std::fs::read_to_string(said).unwrap().trim(), format!("0{mask}"));
    }
}
