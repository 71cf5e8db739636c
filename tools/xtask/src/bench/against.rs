//! `bench --against PROGRAM`: the headline figures of this build and of another binary. Their runs alternate, because the speed of a
//! machine drifts.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::tables::{Table, Tables};

/// The name of a figure, the beginning of its row, and its column.
type Figure = (&'static str, &'static str, &'static str);

struct Headline {
    command: &'static str,
    title: &'static str,
    figures: &'static [Figure],
}

const HEADLINES: &[Headline] = &[
    Headline {
        command: "failover --trials=5",
        title: "milliseconds",
        figures: &[
            ("`kill -9`: next write, ms", "kill", "next write"),
            ("`kill -9`: new task, ms", "kill", "new task runs"),
            ("SIGSTOP: next write, ms", "SIGSTOP", "next write"),
            ("SIGSTOP: new task, ms", "SIGSTOP", "new task runs"),
            ("SIGTERM: new task, ms", "SIGTERM", "new task runs"),
        ],
    },
    Headline {
        command: "reregister --trials=5 --agents=40000 --tasks=400000 --frameworks=1",
        title: "reregistration",
        figures: &[
            ("40,000 agents: last agent, ms", "digests", "last agent"),
            ("the same with full reports", "full", "last agent"),
            ("40,000 agents: new task, ms", "digests", "first new task"),
            ("the same with full reports", "full", "first new task"),
        ],
    },
    Headline {
        command: "idle --seconds=10",
        title: "idle",
        figures: &[
            ("idle CPU time, ms/s", "CPU", "mesoraft"),
            ("idle memory, MiB", "resident", "mesoraft"),
        ],
    },
    Headline {
        command: "zookeeper --only=throughput --without_zookeeper --seconds=2",
        title: "setData",
        figures: &[
            (
                "writes/s, one client at a follower",
                "writes, 1 client at a follower",
                "mesoraft",
            ),
            ("writes/s, 16 clients", "writes, 16", "mesoraft"),
        ],
    },
];

/// Compares the benchmarks whose command begins with `prefix`. `run` gets `None` for this build.
pub(super) fn compare(
    other: &Path,
    prefix: &str,
    run: impl Fn(&str, Option<&Path>) -> Result<Tables>,
) -> Result<Table> {
    let mut comparison = Table::new(&["figure", "this build", "earlier", "ratio"]);
    for headline in HEADLINES.iter().filter(|it| it.command.starts_with(prefix)) {
        let mut means = vec![[0.0; 2]; headline.figures.len()];
        // In the order ABBA, a steady drift cancels out.
        for side in [0, 1, 1, 0] {
            let tables = run(headline.command, (side == 1).then_some(other))?;
            for (mean, figure) in means.iter_mut().zip(headline.figures) {
                let value = value(tables.find(headline.title)?, figure);
                mean[side] += value.with_context(|| format!("'{}' was not measured", figure.0))? / 2.0;
            }
        }
        for ((name, ..), [ours, theirs]) in headline.figures.iter().zip(means) {
            let ratio = format!("{:.2}", ours / theirs);
            comparison.rows.push(vec![
                name.to_string(),
                format!("{ours:.0}"),
                format!("{theirs:.0}"),
                ratio,
            ]);
        }
    }
    ensure!(comparison.rows.len() > 1, "'{prefix}' has no headline figures");
    Ok(comparison)
}

/// The first number in the cell: of times, the median.
fn value(table: &Table, (_, row, column): &Figure) -> Option<f64> {
    let row = table.rows.iter().find(|cells| cells[0].starts_with(row))?;
    let value: f64 = table.cell(row, column)?.split(' ').next()?.parse().ok()?;
    (value > 0.0).then_some(value)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_drift_of_the_machine_cancels_out_and_a_difference_shows() -> Result<()> {
        let drift = Cell::new(10);
        let run = |_: &str, other: Option<&Path>| {
            let (cpu, memory) = (drift.replace(drift.get() + 10), other.map_or(40, |_| 160));
            Ok(Tables::of(&format!(
                "idle\n| what | mesoraft |\n| CPU | {cpu} |\n| resident | {memory} / 200 |"
            )))
        };
        let rows = compare(Path::new("other"), "idle", run)?.rows;
        assert_eq!(rows[1][1..], ["25", "25", "1.00"]);
        assert_eq!(rows[2][1..], ["40", "160", "0.25"]);
        assert!(compare(Path::new("other"), "failover", run).is_err());
        Ok(())
    }
}
