//! `--partial`: one failure at a time, with the checks that apply while it lasts.
//!
//! The framework has this process's default address, so that it uses the product's own sockets. `status` runs on a spare host.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use client::MasterList;
use futures_util::future::BoxFuture;
use local_cluster::arguments;

use super::Hosts;
use crate::check::live::{EXAMINED, remark};
use crate::fault::FaultKind;
use crate::history::{Coverage, Record, Remark, RemarkKind};
use crate::partial::{self, CHECKS, Fault, Settings, Site};
use crate::run::arena::Arena;
use crate::run::config::{Config, UsageError};
use crate::run::faults::lack_of_prlimit;
use crate::run::network::wires::Wires;
use crate::run::network::{Host, NetworkKind};

/// Checks that a run can have partial failures.
pub(in crate::run) fn validate(config: &Config) -> Result<(), UsageError> {
    let problem = if config.cluster.is_some() || config.network != NetworkKind::NameSpaces {
        "needs --network=namespaces"
    } else if config.real_agents < 3 || config.hollow_agents > 0 {
        "needs at least three real agents, and no hollow ones"
    } else if let Some(lack) = lack_of_prlimit() {
        lack
    } else {
        return Ok(());
    };
    Err(UsageError(format!("--partial {problem}")))
}

/// Injects these kinds, or all, and records the results in the history and in `faults.log`.
pub(in crate::run) async fn run(arena: &Arena, kinds: &[FaultKind]) -> Result<()> {
    let Arena { config, recorder, .. } = arena;
    let kinds = if kinds.is_empty() {
        FaultKind::partial()
    } else {
        kinds.to_vec()
    };
    let settings = Settings {
        duration: config.duration,
        shares_host: true,
        ..Settings::new(config.seed, config.masters, config.real_agents, kinds)
    };
    let site = RealSite {
        arena,
        wires: arena.wires.as_ref().context("there are no network namespaces")?,
        hosts: arena.hosts.as_ref().context("the hosts were not prepared")?,
        masters: arguments::list(arena.cluster.members().map(|it| it.address.http)),
    };
    let masters = site
        .masters
        .parse::<MasterList>()?
        .with_credential(arena.masters.credential().cloned());
    let report = partial::run(&site, masters, arena.masters.seams(), &settings).await?;
    let examined = |check| {
        (
            format!("{EXAMINED}{check}"),
            report.examined.get(check).copied().unwrap_or(0),
        )
    };
    let (mut counts, mut log) = (BTreeMap::from(CHECKS.map(examined)), String::new());
    for (fault, gap) in &report.faults {
        *counts.entry(format!("partial/{}", fault.kind().name())).or_default() += 1;
        log += &format!("{:5.1} s without a launch: {fault}\n", gap.as_secs_f64());
    }
    for (name, count) in counts {
        recorder.record(Record::Coverage(Coverage { name, count }));
    }
    for (check, what) in &report.violations {
        let (kind, text) = (RemarkKind::Defect, remark(check, what));
        recorder.record(Record::Remark(Remark { kind, text }));
    }
    std::fs::write(config.directory.join("faults.log"), log).context("cannot write faults.log")
}

struct RealSite<'a> {
    arena: &'a Arena,
    wires: &'a Wires,
    hosts: &'a Hosts,
    masters: String,
}

impl Site for RealSite<'_> {
    fn set(&self, fault: Fault, is_active: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.hosts.set(self.arena, fault, is_active))
    }

    fn restart(&self, master: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let master = &self.arena.cluster.masters[master];
            master.kill().await?;
            self.arena.cluster.start_master(master).await
        })
    }

    fn is_healthy(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let spare = self.wires.namespace(Host::Master(self.arena.config.masters))?;
            let arguments = ["status", "--master", &self.masters];
            let said = self.arena.cluster.command_in(Some(spare), &arguments).await?;
            tracing::debug!(status = said.text, "asked for the status");
            Ok(said.well)
        })
    }
}
