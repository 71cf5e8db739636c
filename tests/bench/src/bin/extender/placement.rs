//! A control plane, and the rate at which its kube-scheduler places a backlog of pods.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::cost::Meter;
use cluster_tests::kube::{ControlPlane, program};
use cluster_tests::node::Node;
use serde_json::json;

use crate::objects::Objects;

/// The kubeconfig in the manual's scheduler configuration.
const KUBECONFIG: &str = "/etc/kubernetes/scheduler.conf";
/// A run fails after this time without progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(180);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// kube-scheduler's limit on its own API requests.
#[derive(Clone, Copy)]
pub(crate) enum ClientLimit {
    Default,
    Lifted,
}

pub(crate) struct Placement {
    pub(crate) pods: usize,
    pub(crate) time: Duration,
    /// By process.
    pub(crate) cpu: Vec<(&'static str, Duration)>,
}

impl Placement {
    pub(crate) fn rate(&self) -> f64 {
        self.pods as f64 / self.time.as_secs_f64()
    }
}

pub(crate) struct Kubernetes {
    pub(crate) objects: Objects,
    scheduler: Option<Node>,
    pub(crate) control_plane: ControlPlane,
    scheduler_config: String,
    folder: PathBuf,
}

/// A scheduler configuration that leaves everything at its default.
pub(crate) fn stock_config() -> String {
    let header = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration";
    format!("{header}\nclientConnection:\n  kubeconfig: {KUBECONFIG}\n")
}

impl Kubernetes {
    pub(crate) fn start(folder: &Path, scheduler_config: String) -> Result<Self> {
        ensure!(
            scheduler_config.contains(KUBECONFIG),
            "the scheduler configuration must name {KUBECONFIG}"
        );
        let mut control_plane = ControlPlane::start(folder)?;
        // The node controller would taint the Nodes, which send no heartbeats.
        control_plane.controllers.kill9()?;
        Ok(Kubernetes {
            objects: Objects::connect(&control_plane.kubeconfig())?,
            scheduler: None,
            control_plane,
            scheduler_config,
            folder: folder.to_owned(),
        })
    }

    /// Creates the pods while no scheduler runs, so that their creation does not limit the rate. The new scheduler keeps
    /// running afterwards. The CPU time of `others` is measured too.
    pub(crate) fn place(
        &mut self,
        pods: usize,
        limit: ClientLimit,
        others: &[(&'static str, Vec<&Node>)],
    ) -> Result<Placement> {
        self.scheduler = None;
        let before = self.objects.bound().len();
        let creation = Instant::now();
        self.objects
            .create_pods((before..before + pods).map(|number| format!("pod-{number}")))?;
        println!("{pods} pods created in {:.1?}", creation.elapsed());
        let scheduler = self.start_scheduler(limit)?;
        let began = Instant::now();
        let mut meters = vec![
            ("kube-scheduler", Meter::of([&scheduler])?),
            ("kube-apiserver", Meter::of([&self.control_plane.api_server])?),
            ("etcd", Meter::of([self.control_plane.etcd()])?),
            ("benchmark and hollow agents", Meter::own()?),
        ];
        for (name, processes) in others {
            meters.push((name, Meter::of(processes.iter().copied())?));
        }
        self.scheduler = Some(scheduler);
        self.wait_until_bound(before + pods)?;
        let last = *self.objects.bound().values().max().context("no pod is bound")?;
        let cpu = meters.iter().map(|(name, meter)| Ok((*name, meter.spent()?)));
        let placement = Placement {
            pods,
            time: last - began,
            cpu: cpu.collect::<Result<_>>()?,
        };
        ensure!(!placement.time.is_zero(), "{pods} pods are too few to measure a rate");
        println!("{pods} pods bound in {:.1?}", placement.time);
        Ok(placement)
    }

    /// Returns when it begins to schedule: it takes its Lease once it has loaded all Nodes and pods.
    fn start_scheduler(&self, limit: ClientLimit) -> Result<Node> {
        let (name, qps, burst) = match limit {
            ClientLimit::Default => ("scheduler-default", 50, 100),
            ClientLimit::Lifted => ("scheduler-lifted", 100_000, 100_000),
        };
        let connection = format!(
            "{}\n  qps: {qps}\n  burst: {burst}",
            json!(self.control_plane.kubeconfig())
        );
        // A saturated API server must not cost the scheduler its Lease.
        let election = json!({"resourceName": name, "leaseDuration": "20m", "renewDeadline": "10m"});
        let config = self.scheduler_config.replace(KUBECONFIG, &connection);
        let file = self.folder.join(format!("{name}.yaml"));
        fs::write(&file, format!("{config}\nleaderElection: {election}\n"))?;
        let arguments = vec![
            "kube-scheduler".to_owned(),
            format!("--config={}", file.display()),
            "--secure-port=0".to_owned(),
        ];
        let mut scheduler = Node::new(name, program()?, arguments, file.with_extension("log"));
        scheduler.start()?;
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}");
        let deadline = Instant::now() + STALL_TIMEOUT;
        while self.control_plane.get(&lease)?["kind"] != "Lease" {
            ensure!(
                scheduler.is_running() && Instant::now() < deadline,
                "kube-scheduler did not start: {}",
                scheduler.log_text()
            );
            std::thread::sleep(POLL);
        }
        Ok(scheduler)
    }

    /// Waits until this many pods are bound in all.
    pub(crate) fn wait_until_bound(&self, wanted: usize) -> Result<()> {
        let (mut count, mut changed, mut printed) = (0, Instant::now(), Instant::now());
        while count < wanted {
            std::thread::sleep(POLL);
            let now = self.objects.bound().len();
            if now > count {
                (count, changed) = (now, Instant::now());
            }
            ensure!(
                changed.elapsed() < STALL_TIMEOUT,
                "placement has stalled at {count} of {wanted} pods"
            );
            if printed.elapsed() >= PROGRESS_INTERVAL {
                printed = Instant::now();
                println!("  {count} of {wanted} pods are bound");
            }
        }
        Ok(())
    }
}
