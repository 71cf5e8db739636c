//! Pods burst into free memory, and give it back in Kubernetes's order. The agent has 2048 MB, of which pods and other
//! tasks can use 1664. The virtual machine runs the same cases.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{PATIENCE, binary};
use cluster_tests::kube::fleet::{Fleet, eventually, eventually_says, mesoraft, output};
use cluster_tests::kube::stage::{condition, pod, restarts};
use serde_json::{Value, json};

/// Sets `$executor` to the node executor's pid, and `$pods` to the memory cgroup of all pods.
const LOCATE: &str = r#"executor=$(busybox ps -o pid,args | awk '$3 == "kubernetes" && $4 == "node" {print $1}')
    for pods in /sys/fs/cgroup/memory/mesoraft-agent-*/*/pods /sys/fs/cgroup/mesoraft-agent-*/*/pods \
        /sys/fs/cgroup/kubepods.slice; do [ ! -d $pods ] || break; done"#;
const HAS_CEILING: &str = "grep -qs '^[0-9]' $pods/memory.high || grep -qs 'disable 1' $pods/memory.oom_control";
const KUBELET: &str = "$(busybox ps -o pid,args | awk '$2 ~ /kubelet$/ {print $1}')";
/// Longer than the executor tries to publish an eviction, but too short for the node to become unready.
const KUBELET_STALL: Duration = Duration::from_secs(33);

/// The only node of a fleet.
pub(crate) struct Host<'a> {
    pub(crate) fleet: &'a Fleet,
    /// Runs a script on its machine.
    pub(crate) shell: &'a dyn Fn(&str) -> Result<String>,
}

#[test]
#[ignore = "needs root, Go and containerd"]
fn pods_burst_and_only_those_above_their_request_are_evicted() -> Result<()> {
    let fleet = Fleet::start(1)?;
    let inside = fleet.processes_on("agent-1", "containerd --config")?;
    let target = format!("--target={}", inside.first().context("containerd does not run")?);
    let shell = |script: &str| output(Command::new("nsenter").args([&target, "--mount", "--pid", "sh", "-ec", script]));
    let host = Host {
        fleet: &fleet,
        shell: &shell,
    };
    host.pressure_spares_what_is_within_its_allocation()?;
    host.a_volume_that_is_freed_late_costs_no_other_pod()?;
    host.the_accounting_changes_under_running_pods()?;
    fleet.passed()
}

/// A command whose main process fills this much memory at once, and keeps it.
pub(crate) fn hold(megabytes: u32) -> String {
    format!(
        "rm -f pipe; mkfifo pipe; (head -c1 >/dev/null; echo holding; sleep 100000) <pipe & \
         exec dd if=/dev/zero of=pipe bs={megabytes}M count=1"
    )
}

pub(crate) fn running(name: &str, script: &str, resources: &Value) -> Value {
    let container =
        json!({"name": "main", "image": "busybox:1", "command": ["sh", "-c", script], "resources": resources});
    pod(name, "Always", &container)
}

fn request(memory: &str) -> Value {
    json!({"requests": {"memory": memory}})
}

impl Host<'_> {
    /// Runs a script with the variables of [`LOCATE`].
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        (self.shell)(&format!("{LOCATE}\n{script}"))
    }

    fn pod(&self, name: &str) -> Result<Value> {
        self.fleet.api.get(&format!("/api/v1/namespaces/default/pods/{name}"))
    }

    pub(crate) fn logs(&self, name: &str, part: &str) -> Result<()> {
        self.fleet.ready(name, 1)?;
        eventually_says(part, || self.fleet.kubectl(&format!("logs {name}")))
    }

    pub(crate) fn is_evicted(&self, name: &str) -> Result<()> {
        eventually(&format!("{name} is evicted"), || {
            let pod = self.pod(name)?;
            let (status, disruption) = (&pod["status"], condition(&pod, "DisruptionTarget").to_string());
            // The reason is not checked here, because the kubelet's final status can drop it.
            ensure!(status["phase"] == "Failed", "{status}");
            ensure!(disruption.contains("low on memory"), "{status}");
            ensure!(
                status["containerStatuses"][0]["state"]["terminated"].is_object(),
                "{status}"
            );
            Ok(())
        })?;
        eventually_says("failed, Evicted", || {
            mesoraft(&format!("tasks list --state=failed default/{name}"))
        })
    }

    pub(crate) fn are_unharmed(&self, names: &[&str]) -> Result<()> {
        for name in names {
            // The status alone may be out of date.
            self.fleet.kubectl(&format!("exec {name} -- true"))?;
            let pod = self.pod(name)?;
            ensure!(
                pod["status"]["phase"] == "Running" && restarts(&pod) == 0,
                "{name}: {}",
                pod["status"]
            );
        }
        Ok(())
    }

    pub(crate) fn pressure_spares_what_is_within_its_allocation(&self) -> Result<()> {
        let (fleet, executor) = (self.fleet, self.run("echo $executor")?);
        self.pods_burst_up_to_their_limits()?;

        let mut run = Command::new(binary()?);
        run.args([
            "run",
            "--follow",
            "--resources=cpus:0.5;mem:450",
            "--command",
            &hold(400),
        ]);
        let mut other = fleet.spawn("other", &run)?;
        // `important` exceeds its request by more, but has the higher priority.
        self.is_evicted("best-effort")?;
        fleet.event_says("default", "The node was low on memory")?;

        fleet.api.apply(&running("sudden", &hold(1900), &json!({})))?;
        self.is_evicted("sudden")?;
        self.the_kernel_waits_for_a_late_executor()?;

        self.are_unharmed(&["database", "important", "modest"])?;
        ensure!(other.is_running(), "{}", other.log_text());
        ensure!(self.run("echo $executor")? == executor, "the executor was restarted");
        other.terminate(PATIENCE)?;
        fleet.kubectl("delete pods --all").map(drop)
    }

    fn pods_burst_up_to_their_limits(&self) -> Result<()> {
        let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9});
        self.fleet.api.apply(&class)?;
        let mut important = running("important", &hold(450), &request("50Mi"));
        important["spec"]["priorityClassName"] = json!("high");
        let mut capped = running("capped", &hold(100), &json!({"limits": {"memory": "32Mi"}}));
        capped["spec"]["restartPolicy"] = json!("Never");
        let above_the_node = json!({"requests": {"memory": "180Mi"}, "limits": {"memory": "4Gi"}});
        for pod in [
            running("database", &hold(460), &json!({"limits": {"memory": "500Mi"}})),
            running("modest", &hold(200), &above_the_node),
            running("best-effort", &hold(300), &json!({})),
            capped,
            important,
        ] {
            self.fleet.api.apply(&pod)?;
        }
        for name in ["database", "modest", "best-effort", "important"] {
            self.logs(name, "holding")?;
        }
        eventually_says("\"exitCode\":137", || Ok(self.pod("capped")?["status"].to_string()))?;
        // Page cache is no pressure.
        self.fleet
            .kubectl("exec modest -- dd if=/dev/zero of=file bs=1M count=500")?;
        self.are_unharmed(&["best-effort"])?;

        let limits = self.run(
            "cd $(echo $pods | sed s,/memory/,/pids/,); find . -regex '.*pod[0-9a-f][^/]*/pids.max' -exec cat {} +",
        )?;
        let is_own = |limit: &str| limit.parse().is_ok_and(|limit: u32| limit <= 32_768);
        ensure!(
            limits.lines().count() >= 4 && limits.lines().all(is_own),
            "pids.max of pods: {limits}"
        );
        Ok(())
    }

    /// The OOM killer would choose `database` or `important`, which have the largest processes.
    fn the_kernel_waits_for_a_late_executor(&self) -> Result<()> {
        let leak = r#"until [ -e go ]; do sleep 1; done; exec awk 'BEGIN {s = sprintf("%999999s", ""); while (n < 1900) a[n++] = s n}'"#;
        self.fleet.api.apply(&running("leak", leak, &request("20Mi")))?;
        self.fleet.ready("leak", 1)?;
        self.run("kill -STOP $executor")?;
        self.fleet.kubectl("exec leak -- touch go")?;
        eventually("the pods are held at their ceiling", || {
            self.run("cd $pods; grep -qs 'under_oom 1' memory.oom_control || [ $(cat memory.current) -gt $(cat memory.high) ]")
        })?;
        self.a_stalled_kubelet_does_not_undo_the_eviction("leak")
    }

    /// Resumes the executor, which then evicts the pod.
    fn a_stalled_kubelet_does_not_undo_the_eviction(&self, name: &str) -> Result<()> {
        self.run(&format!("kill -STOP {KUBELET}; kill -CONT $executor"))?;
        let reason = || Ok(self.pod(name)?["status"]["reason"].to_string());
        eventually_says("Evicted", reason)?;
        std::thread::sleep(KUBELET_STALL);
        // What a status update does that the kubelet computed before the eviction.
        let stale = json!({"status": {"reason": null, "message": null}});
        let patch = format!("patch pod {name} --subresource=status --type=merge --patch={stale}");
        self.fleet.kubectl(&patch)?;
        eventually_says("Evicted", reason)?;
        self.run(&format!("kill -CONT {KUBELET}"))?;
        self.is_evicted(name)
    }

    fn a_volume_that_is_freed_late_costs_no_other_pod(&self) -> Result<()> {
        let fill = "until [ -e go ]; do sleep 1; done; sleep 1; exec dd if=/dev/zero of=/memory/file bs=1M count=1900";
        let mut filler = running("filler", fill, &json!({}));
        filler["spec"]["volumes"] = json!([{"name": "memory", "emptyDir": {"medium": "Memory"}}]);
        filler["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "memory", "mountPath": "/memory"}]);
        self.fleet.api.apply(&filler)?;
        self.fleet.api.apply(&running("bystander", &hold(200), &json!({})))?;
        self.logs("bystander", "holding")?;
        self.fleet.ready("filler", 1)?;
        self.fleet.kubectl("exec filler -- touch go")?;
        let signal = |name| {
            self.run(&format!(
                "kill -{name} $(tr -d [ </proc/$executor/cwd/kubelet.pid | cut -d, -f1)"
            ))
        };
        signal("STOP")?;
        eventually_says("Evicted", || Ok(self.pod("filler")?["status"].to_string()))?;
        // The fault: the kubelet hangs for longer than a victim's processes get to exit.
        std::thread::sleep(std::time::Duration::from_secs(12));
        signal("CONT")?;
        self.are_unharmed(&["bystander"])?;
        self.fleet.kubectl("delete pods --all").map(drop)
    }

    /// Leaves the fleet without a scheduler extender for a while.
    pub(crate) fn the_accounting_changes_under_running_pods(&self) -> Result<()> {
        let fleet = self.fleet;
        for (name, megabytes) in [("within", 40), ("above", 500)] {
            fleet.api.apply(&running(name, &hold(megabytes), &request("64Mi")))?;
            self.logs(name, "holding")?;
        }
        fleet.pause("kubernetes")?;
        let second = fleet.second_framework(&["--memory_accounting=limits".to_owned()])?;
        eventually_says("\"bursts\":false", || self.run("cat /proc/$executor/cwd/node.json"))?;
        self.run("kill -KILL $executor")?;
        eventually_says("memory-guard", || self.run("cat /proc/$executor/task/*/comm"))?;
        self.are_unharmed(&["above"])?;
        fleet.kubectl("delete pod above")?;
        eventually("the shared limit is back", || {
            self.run(&format!(
                "if {HAS_CEILING}; then exit 1; fi; [ $(cat $pods/memory.max $pods/memory.limit_in_bytes) -lt 210000000 ]"
            ))
        })?;

        drop(second);
        fleet.kill("kubernetes")?;
        eventually("pods may burst again", || self.run(HAS_CEILING))?;
        fleet.kubectl("exec within -- dd if=/dev/zero of=/dev/null bs=500M count=1")?;
        self.are_unharmed(&["within"])
    }
}
