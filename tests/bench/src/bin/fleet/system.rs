//! The masters under test, with their agents.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bench::cost::Meter;
use bench::fleet::resources;
use bench::joining::{FIRST_ADDRESS, join};
use bench::secured;
use chaos::hollow::{Fleet, FleetConfig};
use client::{Encoding, MasterList, Operator};
use cluster_tests::framework::{client, python};
use cluster_tests::site::Site;
use cluster_tests::testbed::Disk;
use credentials::Credential;
use enrollment::JoinToken;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tls::pki::{Authority, online};

use crate::{Arguments, until};

const SYNC_TIME: Duration = Duration::from_millis(2);
const JOINS_AT_ONCE: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Three masters from `mesoraft init`, with syncs of 2 ms
    Secured,
    /// One master without security
    Single,
    /// Apache Mesos without security, with its registry in memory
    Apache,
}

pub(crate) struct System {
    pub(crate) kind: Kind,
    pub(crate) fleet: Fleet,
    pub(crate) operator: Operator,
    pub(crate) site: Site,
    /// Dropped after the masters.
    _disks: Vec<Disk>,
}

fn with_identity(masters: &MasterList, folder: &Path) -> Result<MasterList> {
    let network = secured::seams(folder.to_str(), Authority::Api)?.network;
    Ok(masters
        .clone()
        .with_network(network)
        .with_credential(Some(Credential::read(&folder.join("credential"))?)))
}

fn masters(site: &Site, kind: Kind, principal: &str) -> Result<MasterList> {
    let addresses = [1, 2, 3].map(|number| format!("{}.{number}:5050", site.network));
    match kind {
        Kind::Secured => with_identity(&addresses.join(",").parse()?, &site.path(principal)),
        _ => Ok(addresses[0].parse()?),
    }
}

fn install(site: &Site, cgroups: &[PathBuf]) -> Result<Vec<Disk>> {
    let mut disks = Vec::new();
    for number in 1..=3 {
        let disk = Disk::mount(&site.path(&format!("{number}/var/lib")))?;
        disk.set_sync_time(SYNC_TIME);
        disks.push(disk);
        let enter = cgroups
            .get(number - 1)
            .map(|it| format!("echo $$ >'{}/cgroup.procs'", it.display()));
        let command = if number == 1 { "init" } else { "join $(token master)" };
        site.run(&format!(
            "{}\non {number} {command} --agent=false",
            enter.unwrap_or_default()
        ))?;
    }
    site.run("for name in admin quiet steady greedy; do token operator $name --dir=$name; done")?;
    Ok(disks)
}

/// Their keys are of the kind that is quick to generate.
async fn enroll(site: &Site, masters: &MasterList, count: usize) -> Result<Vec<(Ipv4Addr, MasterList)>> {
    let token = JoinToken::parse(&site.run("token agent")?).map_err(|error| anyhow!(error))?;
    let enroll = async |ip: Ipv4Addr| {
        let (key, folder) = (online::new_key(Authority::Raft)?, site.path(&format!("agents/{ip}")));
        let admission = join(token.clone(), masters.seams(), ip, online::request(&key)?).await?;
        std::fs::create_dir_all(&folder)?;
        for (name, text) in admission.bundles[0].files().into_iter().chain([("key.pem", key)]) {
            std::fs::write(folder.join(name), text)?;
        }
        Ok((ip, with_identity(masters, &folder)?))
    };
    let joins = (FIRST_ADDRESS.to_bits()..).take(count).map(|bits| enroll(bits.into()));
    stream::iter(joins).buffer_unordered(JOINS_AT_ONCE).try_collect().await
}

fn start_unsecured(site: &Site, kind: Kind) -> Result<()> {
    let program = match kind {
        Kind::Apache => format!(
            "MESORAFT_LIBMESOS='{}' '{}' '{}/../apache/mesos.py' master --registry=in_memory --hostname=$NET.1",
            client("MESORAFT_LIBMESOS", "apache/libmesos.so")?.display(),
            python()?.display(),
            env!("CARGO_MANIFEST_DIR")
        ),
        _ => "mesoraft master --node_id=1 --initial_cluster=1=$NET.1:5150".to_owned(),
    };
    site.run(&format!(
        "mkdir -p 1/run 1/var/log; unset MESORAFT_CONFIG
        {program} --ip=$NET.1 --port=5050 --work_dir=$PWD/data >1/var/log/master.log 2>&1 &
        echo $! >1/run/mesoraft-master.pid; eventually curl -f --noproxy $NET.1 $NET.1:5050/state"
    ))
    .map(drop)
}

impl System {
    pub(crate) async fn start(kind: Kind, arguments: &Arguments) -> Result<System> {
        let (disks, site);
        site = Site::new()?;
        disks = match kind {
            Kind::Secured => install(&site, &arguments.cgroups)?,
            _ => start_unsecured(&site, kind).map(|()| Vec::new())?,
        };
        let admin = masters(&site, kind, "admin")?;
        let identities = match kind {
            Kind::Secured => enroll(&site, &admin, arguments.agents).await?,
            _ => Vec::new(),
        };
        let config = FleetConfig {
            agents_per_port: 1,
            starting_updates: false,
            heeds_commands: true,
            ..FleetConfig::new(
                admin.clone(),
                arguments.agents,
                resources("cpus:64;mem:262144")?.to_proto(),
            )
        };
        let system = System {
            kind,
            fleet: Fleet::start_with_identities(config, masters(&site, kind, "admin")?.seams(), identities).await?,
            operator: Operator::new(&admin, Encoding::Protobuf, admin.seams()).with_limit(crate::TIMEOUT),
            site,
            _disks: disks,
        };
        system.agents_register().await.map(|()| system)
    }

    pub(crate) async fn agents_register(&self) -> Result<()> {
        until("the agents register", || {
            self.fleet.counts().snapshot().registered == self.fleet.hosts() as u64
        })
        .await
    }

    pub(crate) fn masters(&self, principal: &str) -> Result<MasterList> {
        masters(&self.site, self.kind, principal)
    }

    /// The number of its machine, and its process.
    pub(crate) async fn leader(&self) -> Result<(u8, u32)> {
        let number = self.operator.get_master().await?.ip.to_le_bytes()[3];
        Ok((number, self.site.run(&format!("pid {number} master"))?.parse()?))
    }

    pub(crate) async fn meter(&self) -> Result<Meter> {
        Meter::start([self.leader().await?.1])
    }

    /// The leader's.
    pub(crate) async fn metric(&self, name: &str) -> Result<f64> {
        let leader = format!("{}.{}:5050", self.site.network, self.leader().await?.0);
        let all: Value = serde_json::from_slice(&self.operator.get_from(&leader, "/metrics/snapshot").await?)?;
        all[name].as_f64().with_context(|| format!("there is no metric {name}"))
    }
}
