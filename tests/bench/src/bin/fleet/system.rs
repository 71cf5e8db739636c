//! The masters under test, with their agents.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bench::cost::Meter;
use bench::joining::{FIRST_ADDRESS, FromAddress, join};
use bench::secured;
use client::{Encoding, MasterList, Operator};
use cluster_tests::framework::{client, python};
use cluster_tests::site::Site;
use cluster_tests::testbed::Disk;
use credentials::Credential;
use enrollment::JoinToken;
use futures_util::{StreamExt, TryStreamExt, stream};
use seams::Seams;
use serde_json::Value;
use tls::pki::{Authority, online};

use crate::Arguments;
use crate::agents::{Agents, Plan};
use crate::cgroup::Cgroup;

const SYNC_TIME: Duration = Duration::from_millis(2);
/// For this long, the agents of a settled cluster have no more handshakes than the masters' probes cause.
const CALM: Duration = Duration::from_secs(2);
const PROBES_MAX: u64 = 50;
const JOINS_AT_ONCE: usize = 256;
/// The leader limits the joins from one address.
const JOIN_SOURCES: u32 = 8;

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
    pub(crate) agents: Agents,
    pub(crate) operator: Operator,
    pub(crate) site: Site,
    disks: Vec<Disk>,
    /// Dropped after the masters.
    _cgroups: Vec<Cgroup>,
}

/// Frameworks and operators offer HTTP/1.1, as most HTTP libraries do. Apache's agents offer nothing.
pub(crate) fn master_list(addresses: &str, identity: Option<&Path>, offers_http: bool) -> Result<MasterList> {
    let masters: MasterList = addresses.parse()?;
    let Some(folder) = identity else { return Ok(masters) };
    let network = secured::network(&Seams::real(), folder, Authority::Api)?;
    if offers_http {
        network.declare_http_client();
    }
    Ok(masters
        .with_network(Arc::new(network))
        .with_credential(Some(Credential::read(&folder.join("credential"))?)))
}

fn addresses(site: &Site, kind: Kind) -> String {
    let count = if kind == Kind::Secured { 3 } else { 1 };
    Vec::from_iter((1..=count).map(|number| format!("{}.{number}:5050", site.network))).join(",")
}

fn identity(site: &Site, kind: Kind, principal: &str) -> Option<PathBuf> {
    (kind == Kind::Secured).then(|| site.path(principal))
}

fn masters(site: &Site, kind: Kind, principal: &str) -> Result<MasterList> {
    master_list(&addresses(site, kind), identity(site, kind, principal).as_deref(), true)
}

fn install(site: &Site, cgroups: &[Cgroup]) -> Result<Vec<Disk>> {
    let mut disks = Vec::new();
    for number in 1..=3 {
        let disk = Disk::mount(&site.path(&format!("{number}/var/lib")))?;
        disk.set_sync_time(SYNC_TIME);
        disks.push(disk);
        let enter = cgroups.get(number - 1).map(Cgroup::enter);
        let command = if number == 1 { "init" } else { "join $(token master)" };
        site.run(&format!(
            "{}\non {number} {command} --agent=false",
            enter.unwrap_or_default()
        ))?;
    }
    site.run("for name in admin quiet steady greedy; do token operator $name --dir=$name; done")?;
    Ok(disks)
}

/// Their keys are of the kind that is quick to generate. Signing with RSA would take a real agent's own CPU.
async fn enroll(site: &Site, count: usize) -> Result<Vec<Option<(Ipv4Addr, PathBuf)>>> {
    let token = JoinToken::parse(&site.run("token agent")?).map_err(|error| anyhow!(error))?;
    let source = |number: u32| {
        let network = Arc::new(FromAddress((FIRST_ADDRESS.to_bits() + number).into()));
        secured::over(
            Seams::real().with_network(network),
            site.path("admin").to_str(),
            Authority::Api,
        )
    };
    let sources = (0..JOIN_SOURCES).map(source).collect::<Result<Vec<_>>>()?;
    let enroll = async |ip: Ipv4Addr| {
        let seams = sources[(ip.to_bits() % JOIN_SOURCES) as usize].clone();
        let (key, folder) = (online::new_key(Authority::Raft)?, site.path(&format!("agents/{ip}")));
        let admission = join(token.clone(), seams, ip, online::request(&key)?).await?;
        std::fs::create_dir_all(&folder)?;
        for (name, text) in admission.bundles[0].files().into_iter().chain([("key.pem", key)]) {
            std::fs::write(folder.join(name), text)?;
        }
        Ok(Some((ip, folder)))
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

impl Drop for System {
    /// The site cannot remove its folder while the disks are mounted.
    fn drop(&mut self) {
        if let Err(error) = self.site.run(&format!(
            "for n in $(seq {}); do stop $n master; done",
            self.disks.len()
        )) {
            eprintln!("cannot stop the masters: {error:#}");
        }
        self.disks.clear();
    }
}

impl System {
    pub(crate) async fn start(kind: Kind, agents: usize, arguments: &Arguments) -> Result<System> {
        let limits = arguments
            .cpus
            .iter()
            .flat_map(|cpus| (1..=3).map(|number| Cgroup::with_cpus(number, *cpus)));
        let cgroups = limits.collect::<Result<Vec<_>>>()?;
        let (disks, site);
        site = Site::new()?;
        disks = match kind {
            Kind::Secured => install(&site, &cgroups)?,
            _ => start_unsecured(&site, kind).map(|()| Vec::new())?,
        };
        let admin = masters(&site, kind, "admin")?;
        let plan = Plan {
            masters: addresses(&site, kind),
            is_hollow: arguments.hollow || arguments.apache || kind != Kind::Secured,
            is_like_apache: arguments.apache,
            operator: identity(&site, kind, "admin"),
            agents: match kind {
                Kind::Secured => enroll(&site, agents).await?,
                _ => vec![None; agents],
            },
        };
        let system = System {
            kind,
            agents: Agents::start(&plan)?,
            operator: Operator::new(&admin, Encoding::Protobuf, admin.seams()).with_limit(crate::TIMEOUT),
            site,
            disks,
            _cgroups: cgroups,
        };
        system.agents.come_back().await?;
        system.settle().await.map(|()| system)
    }

    /// Waits until all spare connections are open, as they are after some uptime.
    pub(crate) async fn settle(&self) -> Result<()> {
        if self.kind != Kind::Secured {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            let before = self.agents.handshakes()?;
            tokio::time::sleep(CALM).await;
            let (leader, mut is_ready) = (self.leader().await?.0, true);
            for follower in (1..=3).filter(|it| *it != leader) {
                is_ready &= self.metric_of(follower, "tls/spare_connections").await? >= self.agents.count as f64;
            }
            if is_ready && self.agents.handshakes()? - before <= PROBES_MAX {
                return Ok(());
            }
            ensure!(
                began.elapsed() < crate::TIMEOUT,
                "timeout: the spare connections are open"
            );
        }
    }

    pub(crate) fn masters(&self, principal: &str) -> Result<MasterList> {
        masters(&self.site, self.kind, principal)
    }

    /// The number of its machine, and its process.
    pub(crate) async fn leader(&self) -> Result<(u8, u32)> {
        let number = self.operator.get_master().await?.ip.to_le_bytes()[3];
        Ok((number, self.pid(number)?))
    }

    pub(crate) fn pid(&self, master: u8) -> Result<u32> {
        Ok(self.site.run(&format!("pid {master} master"))?.parse()?)
    }

    pub(crate) async fn meter(&self) -> Result<Meter> {
        Meter::start([self.leader().await?.1])
    }

    /// One for each master but `leader`, with its number.
    pub(crate) fn follower_meters(&self, leader: u8) -> Result<Vec<(u8, Meter)>> {
        let meter = |number| Ok((number, Meter::start([self.pid(number)?])?));
        (1..=3).filter(|it| *it != leader).map(meter).collect()
    }

    /// The leader's.
    pub(crate) async fn metric(&self, name: &str) -> Result<f64> {
        self.metric_of(self.leader().await?.0, name).await
    }

    async fn metric_of(&self, master: u8, name: &str) -> Result<f64> {
        let address = format!("{}.{master}:5050", self.site.network);
        let all: Value = serde_json::from_slice(&self.operator.get_from(&address, "/metrics/snapshot").await?)?;
        all[name].as_f64().with_context(|| format!("there is no metric {name}"))
    }
}
