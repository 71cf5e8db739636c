//! The certificates of a secured run, issued by `mesoraft certs` and copied to a directory for each holder.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::replace;
use crate::run::cluster::agent::Agent;
use crate::run::cluster::master::Master;
use crate::run::cluster::{Cluster, process};
use crate::run::faults::clock;
use crate::run::network::{Host, wires};
use crate::run::partial::name_of;

pub(super) const OPERATOR: &str = "ops";
/// This process, whose hollow agents and v0 drivers also serve.
pub(super) const HARNESS: &str = "harness";
/// Lifetimes in days. Renewals alternate between them, so that a master's metrics show which certificate it uses.
pub(super) const LIFETIMES: [u32; 2] = [400, 200];
/// A certificate is not valid before it was issued, so it has to be older than the largest jump of a clock.
const ISSUER_CLOCK: &str = "-2d";

pub(super) struct Holder {
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) hosts: Option<String>,
}

impl Holder {
    pub(super) fn master(master: &Master) -> Holder {
        let (outward, inner) = (master.address.http.ip(), master.address.ip);
        Holder {
            kind: "master",
            name: master.name(),
            hosts: Some(format!("{outward},{inner},{}", name_of(inner))),
        }
    }

    pub(super) fn agent(agent: &Agent) -> Holder {
        let (outward, inner) = (agent.address.outward.ip(), agent.address.inner().ip());
        Holder {
            kind: "agent",
            name: agent.name(),
            hosts: Some(format!("{outward},{inner}")),
        }
    }

    pub(super) fn operator() -> Holder {
        Holder {
            kind: "operator",
            name: OPERATOR.to_owned(),
            hosts: None,
        }
    }

    pub(super) fn harness() -> Holder {
        let [hollow, clients] = [Host::Hollow, Host::Clients].map(wires::address);
        Holder {
            kind: "agent",
            name: HARNESS.to_owned(),
            hosts: Some(format!("{},{hollow},{clients}", Ipv4Addr::LOCALHOST)),
        }
    }
}

pub(super) struct Authority {
    program: PathBuf,
    directory: PathBuf,
    environment: Vec<(String, String)>,
}

impl Authority {
    /// Creates the CAs, and installs a certificate for every holder.
    pub(super) async fn create(
        program: &Path,
        directory: &Path,
        cluster: &Cluster,
        faketime: Option<PathBuf>,
    ) -> Result<Authority> {
        let mut authority = Authority {
            program: program.to_owned(),
            directory: directory.to_owned(),
            environment: Vec::new(),
        };
        if let Some(library) = faketime {
            let file = directory.join("clock");
            clock::set(&file, ISSUER_CLOCK)?;
            authority.environment = clock::environment(&library, &file);
        }
        authority.certs(&["init"]).await?;
        let mut holders = vec![Holder::operator(), Holder::harness()];
        holders.extend(cluster.masters.iter().map(Holder::master));
        holders.extend(cluster.all_agents().map(Holder::agent));
        for holder in &holders {
            authority.issue(holder, LIFETIMES[0]).await?;
            authority.install(holder)?;
        }
        Ok(authority)
    }

    fn pki(&self) -> PathBuf {
        self.directory.join("pki")
    }

    pub(super) async fn issue(&self, holder: &Holder, days: u32) -> Result<()> {
        let days = format!("--days={days}");
        let mut arguments = vec!["issue", holder.kind, &holder.name, &days];
        arguments.extend(holder.hosts.iter().flat_map(|hosts| ["--hosts", hosts]));
        self.certs(&arguments).await
    }

    /// Copies the issued files over those in use.
    pub(super) fn install(&self, holder: &Holder) -> Result<()> {
        let target = self.directory.join(&holder.name);
        let copy = || {
            fs::create_dir_all(&target)?;
            for file in fs::read_dir(self.pki().join(&holder.name))? {
                let file = file?;
                replace(&target.join(file.file_name()), &fs::read_to_string(file.path())?)?;
            }
            anyhow::Ok(())
        };
        copy().with_context(|| format!("cannot install the certificates of {}", holder.name))
    }

    async fn certs(&self, arguments: &[&str]) -> Result<()> {
        let mut command = process::command(&self.program);
        command.arg("certs").args(arguments).arg("--dir").arg(self.pki());
        // Ctrl-C is for the runner, which lets a renewal finish.
        command.envs(self.environment.clone()).process_group(0);
        let output = command.output().await.context("cannot run 'mesoraft certs'")?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "'mesoraft certs' failed: {}", complaint.trim());
        Ok(())
    }
}
