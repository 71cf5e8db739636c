//! The flags with which a benchmark runs at a realistic distance and on realistic disks, in place of the loopback device.

use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::Result;
use cluster_tests::cluster::{Builder, Cluster};
use cluster_tests::http;
use cluster_tests::testbed::{Conditions, Host, Link};

use crate::spread::Spread;

/// Measurements of the round trip and of the sync time.
const SAMPLES: usize = 50;

/// Both or none of them.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Deployment {
    /// Round trip between any two of masters, agents and clients; needs root
    #[arg(long = "round_trip_millis", requires = "sync_millis", value_parser = millis)]
    round_trip_millis: Option<Duration>,
    /// Time of each sync of a master's disk
    #[arg(long = "sync_millis", requires = "round_trip_millis", value_parser = millis)]
    sync_millis: Option<Duration>,
}

fn millis(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? / 1000.0)?)
}

impl Deployment {
    fn conditions(&self) -> Option<Conditions> {
        Some(Conditions {
            link: Link::round_trip(self.round_trip_millis?),
            sync_time: self.sync_millis?,
        })
    }

    /// Puts a cluster under the conditions. Runtimes that talk to it have to be created after it, by the same thread.
    pub fn apply(&self, builder: Builder) -> Builder {
        match self.conditions() {
            Some(conditions) => builder.under(conditions),
            None => builder,
        }
    }

    /// Moves this process as far away from that cluster, and prints what a round trip and a sync really take.
    pub fn apply_to_clients(&self, cluster: &Cluster) -> Result<()> {
        let Some(conditions) = self.conditions() else {
            return Ok(());
        };
        cluster.testbed().set_links_of(Host::Clients, conditions.link);
        let disk = File::open(cluster.master_folder(0))?;
        let (mut round_trips, mut syncs) = (Spread::default(), Spread::default());
        for _ in 0..SAMPLES {
            let began = Instant::now();
            let connection = http::connect(cluster.port(0), http::TIMEOUT)?;
            round_trips.record(began.elapsed());
            drop(connection);
            let began = Instant::now();
            disk.sync_all()?;
            syncs.record(began.elapsed());
        }
        let (round_trips, syncs) = (round_trips.short(), syncs.short());
        println!("measured, p50 / p99: a round trip {round_trips} ms, a sync {syncs} ms");
        Ok(())
    }
}
