//! Busy and careless users of a cluster with the default settings. These tests print the figures of the sizing table.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::http;
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, text};
use cluster_tests::kube::managed::{Fleet, Machine};
use cluster_tests::processes::signal;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::kubernetes_clusters::loaded::{Loaded, operate};

const NAMESPACE: &str = "/api/v1/namespaces/kube-public";
const LARGE_BYTES: usize = 1_000_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const PROGRAMS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

fn send(port: u16, method: &str, path: &str, body: &Value) -> Result<http::Response> {
    let kind = if method == "PATCH" {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let (path, body) = (format!("{NAMESPACE}/{path}"), body.to_string());
    // Without the object in the response, the client is faster.
    let accept = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
    http::request(
        port,
        method,
        &path,
        &[("Content-Type", kind), ("Accept", accept)],
        body.as_bytes(),
        REQUEST_TIMEOUT,
    )
}

fn config_map(name: &str, bytes: usize) -> Value {
    json!({"metadata": {"name": name, "labels": {"load": "test"}}, "data": {"value": "x".repeat(bytes)}})
}

/// Retries as a controller does. A conflict says that an earlier attempt has succeeded.
fn insist(request: impl FnMut() -> Result<http::Response>) -> Result<()> {
    retry(request, 409)
}

/// A deletion that failed may have been applied all the same.
fn delete(port: u16, path: &str) -> Result<()> {
    retry(|| send(port, "DELETE", path, &json!({})), 404)
}

fn retry(mut request: impl FnMut() -> Result<http::Response>, already_done: u16) -> Result<()> {
    let deadline = Instant::now() + 4 * REQUEST_TIMEOUT;
    loop {
        let problem = match request() {
            Ok(response) if response.status < 300 || response.status == already_done => return Ok(()),
            Ok(response) => response.text(),
            Err(error) => format!("{error:#}"),
        };
        ensure!(Instant::now() < deadline, "{problem}");
        println!("retrying: {problem:.150}");
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Calls `work` with each number below `count`, from this many threads.
fn in_parallel(clients: usize, count: usize, work: impl Fn(usize) -> Result<()> + Sync) -> Result<()> {
    let next = AtomicUsize::new(0);
    let numbers = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|it| *it < count);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients)
            .map(|_| scope.spawn(|| numbers().try_for_each(&work)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().ok().context("a client has panicked")?)
    })
}

pub(crate) fn update_a_large_object(api: &Api, counters: Range<usize>) -> Result<()> {
    insist(|| send(api.port(), "POST", "configmaps", &config_map("busy", LARGE_BYTES)))?;
    for number in counters {
        let patch = json!({"data": {"counter": number.to_string()}});
        insist(|| send(api.port(), "PATCH", "configmaps/busy", &patch))?;
    }
    Ok(())
}

fn anonymous_mb(machine: &Machine, program: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", machine.processes(program).first()?)).ok()?;
    let kilobytes = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
    Some(kilobytes.parse::<u64>().ok()? >> 10)
}

/// Runs a load, after which the cluster must be healthy without a restart of etcd or a kill for memory. Prints the peaks in MB.
fn survives(cluster: &Loaded, name: &str, load: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let machines = &cluster.fleet.machines;
    let pids = |program| Vec::from_iter(machines.iter().flat_map(|it| it.processes(program)));
    let (etcds, api_servers, start) = (pids("etcd"), pids("kube-apiserver"), Instant::now());
    let mut peaks = BTreeMap::<&str, u64>::new();
    std::thread::scope(|scope| {
        let load = scope.spawn(load);
        loop {
            let mut note =
                |what, value| *peaks.entry(what).or_default() = peaks.get(what).map_or(value, |it| value.max(*it));
            for machine in machines {
                let sizes = PROGRAMS.map(|program| anonymous_mb(machine, program).unwrap_or(0));
                PROGRAMS
                    .into_iter()
                    .zip(sizes)
                    .for_each(|(program, size)| note(program, size));
                note("member", sizes.iter().sum());
            }
            let details = cluster.fleet.status("prod")?["details"].take();
            for database in items(&details["databases"]) {
                note("database", database["size_mb"].as_u64().unwrap_or(0));
            }
            note("kills", details["memory_kills"].as_u64().unwrap_or(0));
            if load.is_finished() {
                return load.join().ok().context("the load has panicked")?;
            }
            std::thread::sleep(SAMPLE_INTERVAL);
        }
    })?;
    let restarts = pids("kube-apiserver")
        .iter()
        .filter(|pid| !api_servers.contains(pid))
        .count();
    println!(
        "{name}: {:.0?}, {peaks:?}, {restarts} API servers restarted",
        start.elapsed()
    );
    cluster.recovers(name)?;
    ensure!(pids("etcd") == etcds, "etcd has restarted during {name}");
    let details = cluster.fleet.status("prod")?["details"].take();
    ensure!(
        peaks["kills"] == 0 && details["memory_kills"] == 0,
        "a program was killed for memory during {name}: {details}"
    );
    Ok(())
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_the_defaults_survive_large_objects_and_a_full_database() -> Result<()> {
    let cluster = Loaded::start(3, "--version=1.34.3")?;
    let (api, port) = (&cluster.api, cluster.api.port());
    let status = || cluster.fleet.mesoraft("kubernetes status prod");
    survives(&cluster, "idle", || Ok(()))?;
    survives(&cluster, "updates of a large object", || {
        update_a_large_object(api, 0..2000)
    })?;
    eventually("each database is defragmented", || {
        let databases = cluster.fleet.status("prod")?["details"]["databases"].take();
        let is_tight = |it: &&Value| it["size_mb"].as_u64() <= it["used_mb"].as_u64().map(|used| 2 * used + 32);
        ensure!(items(&databases).iter().filter(is_tight).count() == 3, "{databases}");
        Ok(())
    })?;

    let (mut created, mut failures) = (0, 0);
    let fill = || {
        loop {
            ensure!(
                created + failures < 2000,
                "no alarm after {created} objects and {failures} failures"
            );
            let object = config_map(&format!("large-{created}"), LARGE_BYTES);
            match send(port, "POST", "configmaps", &object) {
                Ok(response) if response.text().contains("database space exceeded") => break,
                Ok(response) if [201, 409].contains(&response.status) => created += 1,
                // A member that is overloaded or blocked may fail a request.
                _ => failures += 1,
            }
        }
        eventually_says("alarm NOSPACE", status)?;
        eventually_says("delete objects, or raise", status)?;
        (0..created).try_for_each(|number| delete(port, &format!("configmaps/large-{number}")))
    };
    survives(&cluster, "a full database", fill)?;
    ensure!(!status()?.contains("NOSPACE"));
    cluster.fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_the_defaults_survive_many_objects_lists_and_events() -> Result<()> {
    const OBJECTS: usize = 50_000;
    let cluster = Loaded::start(3, "--version=1.34.3")?;
    let (port, rejected) = (cluster.api.port(), AtomicUsize::new(0));
    let create = |number| {
        insist(|| {
            send(
                port,
                "POST",
                "configmaps",
                &config_map(&format!("small-{number}"), 1000),
            )
        })
    };
    survives(&cluster, "small objects", || in_parallel(32, OBJECTS, create))?;

    // Overload may fail a list: an API server ends it after 60 s, and a forwarder leaves a server that is too slow.
    let list = || http::get(port, "/api/v1/configmaps", REQUEST_TIMEOUT);
    let attempt = |_| {
        rejected.fetch_add(usize::from(!list().is_ok_and(|it| it.status == 200)), Ordering::Relaxed);
        Ok(())
    };
    survives(&cluster, "lists", || in_parallel(50, 100, attempt))?;
    println!("{} lists have failed", rejected.swap(0, Ordering::Relaxed));
    insist(list)?;

    let event = |number| {
        let (object, message) = (json!({"namespace": "kube-public"}), "x".repeat(500));
        let event =
            json!({"metadata": {"name": format!("storm-{number}")}, "involvedObject": object, "message": message});
        let status = send(port, "POST", "events", &event)?.status;
        rejected.fetch_add(usize::from(status == 429), Ordering::Relaxed);
        Ok(())
    };
    survives(&cluster, "an event storm", || in_parallel(32, 10_000, event))?;
    println!("{rejected:?} events were rejected");
    ensure!(rejected.into_inner() > 0, "events are not limited");
    cluster.fleet.passed()
}

#[test]
#[ignore = "long: cargo xtask soak; needs root, Go and containerd"]
fn soak_an_etcd_that_cannot_start_gets_more_memory_and_its_member_grows_while_the_api_is_down() -> Result<()> {
    let fleet = Fleet::start(1, 1)?;
    // etcd's own defaults, with which its log outgrows any limit.
    let flags = "--flag=etcd=--snapshot-count=10000 --flag=etcd=--snapshot-catchup-entries=5000";
    let api = fleet.create(
        "prod",
        &format!("--members=1 --version=1.34.3 --member_memory=1536MB {flags}"),
    )?;
    let mut updates = 0;
    while !fleet
        .mesoraft("kubernetes status prod")?
        .contains("etcd on agent-1 was killed for memory at each start")
    {
        ensure!(updates < 2000, "etcd's limit was not raised");
        update_a_large_object(&api, updates..updates + 10)?;
        updates += 10;
    }
    eventually_says("ready", || Ok(text(&fleet.status("prod")?["phase"]).to_owned()))?;

    for pid in ["etcd", "kube-apiserver"]
        .into_iter()
        .flat_map(|it| fleet.machines[0].processes(it))
    {
        signal(pid, Signal::SIGSTOP)?;
    }
    eventually_says("unavailable", || Ok(text(&fleet.status("prod")?["phase"]).to_owned()))?;
    operate(&fleet, "update prod --member_memory=5GB")?;
    let details = fleet.status("prod")?["details"].take();
    ensure!(details["warnings"] == json!([]), "{details}");
    eventually_says(&(updates - 1).to_string(), || {
        Ok(api.get(&format!("{NAMESPACE}/configmaps/busy"))?["data"]["counter"].to_string())
    })?;
    fleet.passed()
}
