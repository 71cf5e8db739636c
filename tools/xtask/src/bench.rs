//! `bench`: runs the benchmarks with release binaries. A benchmark is a program that prints its own tables; adding one
//! means adding a line to [`BENCHES`]. Its tables of goals are gathered and shown together at the end.

mod against;
mod publish;
mod tables;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use self::tables::{Table, Tables};
use crate::{clients, kube, packages, shell};

/// Runs everything small and short: says whether the benchmarks work, not how fast the product is.
const QUICK: &str = "--quick";

/// One benchmark program.
struct Bench {
    /// What is typed after `cargo xtask bench`.
    name: &'static str,
    /// The package that holds the program.
    package: &'static str,
    /// The program, a `[[bin]]` of that package.
    program: &'static str,
    /// One line for the list.
    what: &'static str,
    /// What the machine must have besides.
    needs: &'static [packages::Need],
    /// Builds or downloads the other programs that it runs.
    prepare: fn() -> Result<()>,
    /// The argument with which it does without its `needs`.
    without: Option<&'static str>,
    /// The arguments of a quick run.
    quick: &'static [&'static str],
}

/// Every benchmark, in the order in which `cargo xtask bench` runs them.
const BENCHES: &[Bench] = &[
    Bench {
        name: "failover",
        package: "bench",
        program: "bench-failover",
        what: "leader killed, paused or stopped in order, until writes and tasks are served again",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=3"],
    },
    Bench {
        name: "nomad",
        package: "bench",
        program: "bench-nomad",
        what: "task starts, a failover and the memory for each task, beside Nomad",
        needs: packages::NETWORK,
        prepare: clients::install_nomad,
        without: None,
        quick: &["--trials=1", "--tasks=10"],
    },
    Bench {
        name: "idle",
        package: "bench",
        program: "bench-idle",
        what: "CPU time and memory of three empty masters, beside etcd",
        needs: packages::ETCD,
        prepare: || Ok(()),
        without: None,
        quick: &["--seconds=3"],
    },
    Bench {
        name: "joins",
        package: "bench",
        program: "bench-joins",
        what: "1,000 agents join a secured cluster at once; the delay of a revocation",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--agents=20"],
    },
    Bench {
        name: "conditions",
        package: "bench",
        program: "bench-conditions",
        what: "failover, hand-over and needless elections on slow links and disks, beside etcd",
        needs: packages::ETCD,
        prepare: || Ok(()),
        without: Some("--without_etcd"),
        quick: &["--trials=1", "--seconds=5", "--only=rtt-30,sync-80,leader-rtt-32"],
    },
    Bench {
        name: "steady",
        package: "bench",
        program: "bench-steady",
        what: "full load with snapshots on slow disks, during which nobody is to campaign",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--seconds=10", "--tasks=500", "--snapshot_every=100"],
    },
    Bench {
        name: "writes",
        package: "bench",
        program: "bench-writes",
        what: "durable writes of 256 bytes, 30 kB and 1 MiB through the masters' APIs, beside etcd",
        needs: packages::ETCD,
        prepare: || Ok(()),
        without: Some("--without_etcd"),
        quick: &["--trials=1", "--seconds=0.5", "--clients=1,256", "--large=30000"],
    },
    Bench {
        name: "launches",
        package: "bench",
        program: "bench-launches",
        what: "launches per second from end to end, with hollow agents",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--seconds=5", "--agents=100"],
    },
    Bench {
        name: "containers",
        package: "bench",
        program: "bench-containers",
        what: "container starts beside ctr run, one at a time and 100 at once; the agent's memory for each",
        needs: packages::NODES,
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=3", "--containers=10", "--output_megabytes=30"],
    },
    Bench {
        name: "reregister",
        package: "bench",
        program: "bench-reregister",
        what: "reregistration of a fleet with tasks after the leader was killed",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=1", "--agents=500", "--tasks=5000"],
    },
    Bench {
        name: "pages",
        package: "bench",
        program: "bench-pages",
        what: "pages of a large cluster; launches and failovers beside 100 open pages",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &[
            "--trials=1",
            "--agents=200",
            "--tasks=4000",
            "--requests=5",
            "--open=10",
        ],
    },
    Bench {
        name: "registry",
        package: "bench",
        program: "bench-registry",
        what: "memory, replay and snapshot of a registry with 50,000 agents and 500,000 tasks",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=1", "--agents=5000"],
    },
    Bench {
        name: "restart",
        package: "bench",
        program: "bench-restart",
        what: "restart of real masters that hold 50,000 agents and 500,000 tasks; their whole state over HTTP",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=1", "--agents=5000", "--tail=1000"],
    },
    Bench {
        name: "allocator",
        package: "bench",
        program: "bench-allocator",
        what: "one allocation cycle over 20,000 agents and 2,000 frameworks",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=2", "--agents=2000", "--frameworks=200", "--roles=20"],
    },
    Bench {
        name: "detection",
        package: "bench",
        program: "bench-detection",
        what: "40,000 detection sessions on one master, told of a change of the leader; 40,000 agents on another",
        needs: &[],
        prepare: || Ok(()),
        without: None,
        quick: &["--trials=1", "--sessions=1000", "--agents=500"],
    },
    Bench {
        name: "zookeeper",
        package: "bench",
        program: "bench-zookeeper",
        what: "writes, reads, failover and memory of the store beside ZooKeeper; launches during a flood; the log's cost",
        needs: packages::JAVA,
        prepare: || clients::zookeeper::PROGRAMS.install_java("server"),
        without: None,
        quick: &["--trials=1", "--seconds=1", "--warm_up=1", "--kills=1", "--nodes=10000"],
    },
    Bench {
        name: "kubernetes",
        package: "bench",
        program: "bench-kubernetes",
        what: "1,000 pods on 50 hollow agents, from created to Running; a leader killed, until the next pod runs",
        needs: packages::NODES,
        prepare: || kube::build().map(drop),
        without: None,
        quick: &["--trials=2", "--pods=50", "--agents=5"],
    },
    Bench {
        name: "pod-faults",
        package: "bench",
        program: "bench-pod-faults",
        what: "20 new pods in a managed cluster: without a fault, with the leading master killed, and with a machine lost",
        needs: packages::NODES,
        prepare: || kube::build_addons().and_then(|_| kube::build_mirror()).map(drop),
        without: None,
        quick: &["--trials=1", "--losses=1"],
    },
    Bench {
        name: "fleet",
        package: "bench",
        program: "bench-fleet",
        what: "a secured cluster whose 5,000 agents have their own connections, beside Apache's master and under overload",
        needs: &[],
        prepare: || {
            clients::install_python()
                .and_then(|_| clients::apache::install())
                .map(drop)
        },
        without: None,
        quick: &["--agents=200", "--frameworks=50", "--seconds=2", "--failovers=2"],
    },
    Bench {
        name: "extender",
        package: "bench",
        program: "bench-extender",
        what: "kube-scheduler places 20,000 pods on 2,000 simulated nodes, with and without the Mesos extender",
        needs: packages::GO,
        prepare: || kube::build().map(drop),
        without: None,
        quick: &["--trials=1", "--nodes=50", "--pods=500", "--limited_pods=200"],
    },
    Bench {
        name: "endurance",
        package: "bench",
        program: "bench-endurance",
        what: "a million tasks and 100,000 frameworks, through which memory, descriptors and disks are to stay level",
        needs: packages::NODES,
        prepare: || Ok(()),
        without: None,
        quick: &[
            "--rounds=8",
            "--tasks=500",
            "--processes=50",
            "--containers=2",
            "--frameworks=50",
            "--agents=10",
        ],
    },
];

/// Runs the benchmark named by the first argument with the rest as its arguments, or all of them. `--against PROGRAM` or
/// `--publish` may precede the name.
pub(crate) fn bench(arguments: &[String]) -> Result<bool> {
    let mut words = Vec::from_iter(
        arguments
            .iter()
            .flat_map(|argument| match argument.strip_prefix("--against=") {
                Some(program) => vec!["--against", program],
                None => vec![argument.as_str()],
            }),
    );
    let mut take = |flag| words.extract_if(.., |word| *word == flag).count() > 0;
    let (quick, publishes) = (take(QUICK), take("--publish"));
    ensure!(!(quick && publishes), "the figures of a quick run cannot be published");
    let run_line = |line: &str, binary: Option<&Path>| {
        let (words, mut tables) = (Vec::from_iter(line.split(' ')), Tables::default());
        run(find(words[0])?, quick, &words[1..], binary, &mut tables).map(|()| tables)
    };
    match &words[..] {
        ["--against", rest @ ..] => {
            let (program, name) = rest
                .split_first()
                .context("--against needs the binary of another release")?;
            ensure!(!quick, "--against has no quick form; name one benchmark instead");
            ensure!(!publishes, "the manual has no comparison with other releases");
            let program = Path::new(program)
                .canonicalize()
                .with_context(|| format!("cannot find {program}"))?;
            let table = against::compare(&program, &name.join(" "), run_line)?.markdown();
            println!("\nheadline figures\n\n{table}");
            Ok(true)
        }
        _ if publishes => {
            let is_chosen = |line: &str| line.starts_with(&words.join(" "));
            publish::publish(is_chosen, |line| run_line(line, None))
        }
        [name, further @ ..] => Ok(run_all(std::slice::from_ref(find(name)?), quick, further)),
        [] => Ok(run_all(BENCHES, quick, &[])),
    }
}

/// All run even when one fails; their goals stand in one table at the end.
fn run_all(chosen: &[Bench], quick: bool, arguments: &[&str]) -> bool {
    let begin = Instant::now();
    let mut goals = Table::new(&["benchmark", "goal", "figure", "limit", "verdict"]);
    let mut failed = Vec::new();
    for bench in chosen {
        let mut tables = Tables::default();
        if let Err(error) = run(bench, quick, arguments, None, &mut tables) {
            eprintln!("{}: {error:#}", bench.name);
            failed.push(bench.name);
        }
        let row = |cells| [bench.name].into_iter().chain(cells).map(str::to_owned).collect();
        goals.rows.extend(tables.goals().map(row));
    }
    let minutes = begin.elapsed().div_duration_f64(Duration::from_secs(60));
    println!("\nall goals, after {minutes:.1} minutes\n\n{}", goals.markdown());
    if quick {
        println!("a quick run: it shows that the benchmarks work, its figures mean little");
    }
    if !failed.is_empty() {
        println!("could not measure: {}", failed.join(", "));
    }
    failed.is_empty()
}

fn find(name: &str) -> Result<&'static Bench> {
    BENCHES.iter().find(|bench| bench.name == name).with_context(|| {
        let known: Vec<String> = BENCHES
            .iter()
            .map(|bench| format!("\n  {:<16}{}", bench.name, bench.what))
            .collect();
        format!("there is no benchmark '{name}'; there are:{}", known.concat())
    })
}

/// Measures `binary`, or else this build.
fn run(bench: &Bench, quick: bool, arguments: &[&str], binary: Option<&Path>, tables: &mut Tables) -> Result<()> {
    println!("\n{}: {}", bench.name, bench.what);
    let mut all: Vec<&str> = Vec::new();
    if quick {
        // What is said on the command line counts.
        let flag = |argument: &&str| argument.split('=').next().map(str::to_owned);
        let is_said = |argument: &&str| arguments.iter().any(|said| flag(said) == flag(argument));
        all.extend(bench.quick.iter().copied().filter(|argument| !is_said(argument)));
    }
    match (packages::ensure(bench.needs), bench.without) {
        (Ok(()), _) => {}
        (Err(error), Some(without)) => {
            println!("{error:#}; goes on with {without}");
            all.push(without);
        }
        (Err(error), None) => return Err(error),
    }
    all.extend(arguments);
    (bench.prepare)()?;
    let build = || shell::cargo(["build", "--release", "--package=mesoraft"]);
    // Alone, as it is released: the benchmarks enable test features in crates that the product uses.
    shell::must(build().arg("--bin=mesoraft"))?;
    // With the product's package selected, third-party libraries keep their features and are not compiled again.
    shell::must(build().args(["--package", bench.package, "--bin", bench.program]))?;
    let mut command = Command::new(shell::target().join("release").join(bench.program));
    command.args(all).current_dir(shell::root()).env(
        "MESORAFT_BIN",
        binary.unwrap_or(&shell::target().join("release/mesoraft")),
    );
    ensure!(
        shell::watched(&mut command, |line| tables.see(line))?,
        "{} failed",
        bench.program
    );
    Ok(())
}
