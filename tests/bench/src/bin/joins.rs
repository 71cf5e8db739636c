//! `bench-joins`: a fleet joins three masters from `mesoraft init` at once.
//!
//! Each agent is a task of this process that makes the calls of `mesoraft join`, on its own TLS connections. It starts no agent,
//! and its key is of the kind that is quick to generate; `bench-reregister` measures registrations.

use std::time::Instant;

use anyhow::{Result, ensure};
use bench::joining::{FIRST_ADDRESS, join};
use bench::spread::show;
use bench::table::{Table, verdict};
use bench::{machine, secured};
use clap::Parser;
use cluster_tests::site::Site;
use enrollment::JoinToken;
use tls::pki::{Authority, online};
use tokio::task::JoinSet;

/// How fast agents join, and how fast a revocation takes effect
#[derive(Debug, Parser)]
#[command(name = "bench-joins")]
struct Arguments {
    /// Number of agents
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    agents: u32,
}

fn seconds(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    work().map(|()| start.elapsed().as_secs_f64())
}

fn main() -> Result<()> {
    let (agents, site) = (Arguments::parse().agents, Site::new()?);
    cluster_tests::processes::raise_open_files()?;
    site.run("on 1 init --agent=false; for n in 2 3; do on $n join --agent=false $(token master); done; on 4 join $(token agent)")?;
    site.run(
        "start_task; token operator alice --dir=alice
        as alice tasks exec web -- sh -c 'echo inside; sleep 1000' > session & echo $! > session.pid
        eventually grep inside session",
    )?;
    let session = seconds(|| {
        site.run("mesoraft identities revoke alice; eventually is_gone $(cat session.pid)")
            .map(drop)
    })?;
    let machine = seconds(|| {
        site.run("mesoraft identities revoke $NET.4; eventually has_agents 0")
            .map(drop)
    })?;

    let token = JoinToken::parse(&site.run("token agent")?).map_err(anyhow::Error::msg)?;
    let requests: Vec<_> = (0..agents)
        .map(|_| online::request(&online::new_key(Authority::Raft)?))
        .collect::<Result<_, _>>()?;
    let term = || -> Result<f64> {
        let status: serde_json::Value = site
            .run("https 1:5050/raft/status -u $(login $(identity 1 operator))")?
            .parse()?;
        Ok(serde_json::from_value(status["term"].clone())?)
    };
    let (first_term, runtime) = (term()?, tokio::runtime::Runtime::new()?);
    let joining = seconds(|| {
        runtime.block_on(async {
            let seams = secured::seams(site.path("alice").to_str(), Authority::Api)?;
            let joins = (FIRST_ADDRESS.to_bits()..)
                .zip(requests)
                .map(|(bits, request)| join(token.clone(), seams.clone(), bits.into(), request));
            JoinSet::from_iter(joins)
                .join_all()
                .await
                .into_iter()
                .try_for_each(|it| it.map(drop))
        })
    })?;
    ensure!(site.run("mesoraft identities list | grep -c agent@127.255")? == agents.to_string());

    machine::print_facts();
    let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
    for (name, figure, limit) in [
        (&*format!("{agents} simulated agents join, s"), joining, 60.0),
        ("elections meanwhile", term()? - first_term, 0.0),
        ("a revoked operator's session ends, s", session, 5.0),
        ("a revoked agent is disconnected, s", machine, 5.0),
    ] {
        goals.row([name, &show(figure), &show(limit), verdict(figure, limit)]);
    }
    goals.print("goals");
    Ok(())
}
