//! What the processes of a cluster with kubelets use, by their kinds.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::kube::fleet::command_line;
use cluster_tests::processes::{descendants, processor_time};

/// Processes that are counted together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Masters,
    Framework,
    Agent,
    Executor,
    Kubelet,
    Runtime,
}

impl Kind {
    pub(crate) const ALL: [Kind; 6] = [
        Kind::Masters,
        Kind::Framework,
        Kind::Agent,
        Kind::Executor,
        Kind::Kubelet,
        Kind::Runtime,
    ];

    fn of(pid: u32) -> Option<Self> {
        let words = command_line(pid);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let (program, arguments) = words.split_first()?;
        match (Path::new(program).file_name()?.to_str()?, arguments) {
            ("mesoraft", ["local", ..]) => None,
            ("mesoraft", ["master", ..]) => Some(Kind::Masters),
            ("mesoraft", ["kubernetes", "node"]) => Some(Kind::Executor),
            ("mesoraft", ["kubernetes", ..]) => Some(Kind::Framework),
            ("mesoraft", _) => Some(Kind::Agent),
            ("kubelet" | "kube-proxy", _) => Some(Kind::Kubelet),
            ("containerd" | "containerd-shim-runc-v2", _) => Some(Kind::Runtime),
            _ => None,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Masters => "three masters",
            Kind::Framework => "framework",
            Kind::Agent => "agent and its helpers",
            Kind::Executor => "node executor",
            Kind::Kubelet => "kubelet and kube-proxy",
            Kind::Runtime => "containerd and shims",
        }
    }

    pub(crate) fn is_of_mesos(self) -> bool {
        !matches!(self, Kind::Kubelet | Kind::Runtime)
    }

    pub(crate) fn is_on_nodes(self) -> bool {
        !matches!(self, Kind::Masters | Kind::Framework)
    }
}

/// The sum over the processes of a kind.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) time: Duration,
    /// Resident and anonymous. The pages of program files are shared by all machines here, and would be counted many times.
    pub(crate) bytes: u64,
}

impl Usage {
    /// In the order of [`Kind::ALL`].
    pub(crate) fn now() -> Result<[Usage; Kind::ALL.len()]> {
        let mut sums = [Usage::default(); Kind::ALL.len()];
        for pid in descendants(std::process::id()) {
            let Some(kind) = Kind::of(pid) else { continue };
            match Usage::of(pid) {
                Ok(usage) => {
                    sums[kind as usize].time += usage.time;
                    sums[kind as usize].bytes += usage.bytes;
                }
                // It has just ended.
                Err(_) if Kind::of(pid).is_none() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(sums)
    }

    fn of(pid: u32) -> Result<Usage> {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let mut words = status.split_whitespace().skip_while(|word| *word != "RssAnon:");
        Ok(Usage {
            time: processor_time(pid)?,
            bytes: words.nth(1).context("no RssAnon")?.parse::<u64>()? * 1024,
        })
    }
}
