//! What many runs have found together: seeds, violations and coverage by commit, in a file that every run adds to. So a
//! hundred thousand seeds can be run in pieces, on one machine or several.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::{HARNESS, HELD, VIOLATED};
use crate::run::Report;
use crate::{expected, guarantees, mechanisms};

/// Seeds between two writes of the file.
const SEEDS_PER_WRITE: u32 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Files that runs have written with --summary
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Writes the merged summary here
    #[arg(long)]
    into: Option<PathBuf>,
}

/// Runs by commit.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Summary {
    commits: BTreeMap<String, Runs>,
}

/// What the seeds of one commit gave. Each seed counts once, however often it was run.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Runs {
    /// Seeds that came to an end, as ranges, both ends included.
    seeds: Vec<(u64, u64)>,
    /// Broken rules by seed, the first of each.
    violated: BTreeMap<u64, String>,
    /// Seeds that some checker left undecided.
    undecided: BTreeSet<u64>,
    /// Simulated time, milliseconds.
    simulated: u64,
    /// How often things were reached.
    coverage: BTreeMap<String, u64>,
}

impl Runs {
    /// Adds what a seed gave, unless it is there.
    fn add(&mut self, report: &Report) {
        if !self.add_range(report.seed, report.seed) {
            return;
        }
        if let Some(violation) = report.violations.first() {
            self.violated.insert(report.seed, violation.rule.clone());
        }
        if report.is_undecided() {
            self.undecided.insert(report.seed);
        }
        self.simulated += report.simulated;
        for (name, count) in &report.coverage {
            *self.coverage.entry(name.clone()).or_default() += count;
        }
    }

    /// Adds all of another; `false` when some seeds are in both, whose coverage nobody can tell apart.
    fn merge(&mut self, other: Runs) -> bool {
        let overlap = |(first, last): &(u64, u64)| self.seeds.iter().any(|(a, b)| first <= b && last >= a);
        if other.seeds.iter().any(overlap) {
            return false;
        }
        for (first, last) in other.seeds {
            self.add_range(first, last);
        }
        self.violated.extend(other.violated);
        self.undecided.extend(other.undecided);
        self.simulated += other.simulated;
        for (name, count) in other.coverage {
            *self.coverage.entry(name).or_default() += count;
        }
        true
    }

    /// Adds a range, and joins it to its neighbours; `false` when its first seed is there.
    fn add_range(&mut self, first: u64, last: u64) -> bool {
        let place = self.seeds.partition_point(|(_, end)| *end < first);
        if self.seeds.get(place).is_some_and(|(start, _)| *start <= first) {
            return false;
        }
        self.seeds.insert(place, (first, last));
        if self.seeds.get(place + 1).is_some_and(|next| next.0 == last + 1) {
            self.seeds[place].1 = self.seeds.remove(place + 1).1;
        }
        if place > 0 && self.seeds[place - 1].1 + 1 == first {
            self.seeds[place - 1].1 = self.seeds.remove(place).1;
        }
        true
    }

    /// How many seeds.
    fn count(&self) -> u64 {
        self.seeds.iter().map(|(first, last)| last - first + 1).sum()
    }
}

impl Summary {
    /// Reads one; an empty one if there is no file.
    fn read(path: &Path) -> Result<Summary> {
        match fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("{} is no summary", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Summary::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Replaces the file as a whole.
    fn write(&self, path: &Path) -> Result<()> {
        let new = path.with_added_extension("new");
        let mut text = serde_json::to_string_pretty(self)?;
        text.push('\n');
        fs::write(&new, text).with_context(|| format!("cannot write {}", new.display()))?;
        fs::rename(&new, path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Adds all of another.
    fn merge(&mut self, other: Summary, from: &Path) -> Result<()> {
        for (commit, runs) in other.commits {
            let merged = self.commits.entry(commit.clone()).or_default().merge(runs);
            anyhow::ensure!(
                merged,
                "{}: some of its seeds of commit {commit} are in another file too",
                from.display()
            );
        }
        Ok(())
    }

    /// Prints it; the exit code that it amounts to.
    fn judge(&self) -> u8 {
        let mut all: BTreeMap<String, u64> = BTreeMap::new();
        let (mut seeds, mut violated, mut undecided) = (0, 0, 0);
        for (commit, runs) in &self.commits {
            println!(
                "{commit}: {} seeds {:?}, {} violated {:?}, {} undecided {:?}, {} s simulated",
                runs.count(),
                runs.seeds,
                runs.violated.len(),
                runs.violated,
                runs.undecided.len(),
                runs.undecided,
                runs.simulated / 1_000
            );
            seeds += runs.count();
            violated += runs.violated.len();
            undecided += runs.undecided.len();
            for (name, count) in &runs.coverage {
                *all.entry(name.clone()).or_default() += count;
            }
        }
        mechanisms::print_coverage(&all);
        let missing = expected::missing(&all, &[]);
        for name in &missing {
            println!("never reached: {name}");
        }
        guarantees::print(&all, seeds);
        println!("{seeds} seeds altogether, {violated} violated, {undecided} undecided");
        match (violated, undecided + missing.len()) {
            (1.., _) => VIOLATED,
            (0, 0) if seeds > 0 => HELD,
            _ => HARNESS,
        }
    }
}

/// The file of a run under way.
pub(super) struct Book {
    path: PathBuf,
    summary: Summary,
    commit: String,
    unwritten: u32,
}

impl Book {
    /// Goes on with a file, or begins it.
    pub(super) fn open(path: &Path) -> Result<Book> {
        Ok(Book {
            path: path.to_path_buf(),
            summary: Summary::read(path)?,
            commit: commit_of_the_sources()?,
            unwritten: 0,
        })
    }

    /// Adds a seed; from time to time the file is written, so that a run that is killed leaves most of what it found.
    pub(super) fn add(&mut self, report: &Report) -> Result<()> {
        self.summary.commits.entry(self.commit.clone()).or_default().add(report);
        self.unwritten += 1;
        if self.unwritten == SEEDS_PER_WRITE {
            self.unwritten = 0;
            self.write()?;
        }
        Ok(())
    }

    /// Writes the file.
    pub(super) fn write(&self) -> Result<()> {
        self.summary.write(&self.path)
    }
}

/// The commit that is checked out, and whether something is changed beside it.
fn commit_of_the_sources() -> Result<String> {
    let git = |arguments: &[&str]| -> Result<String> {
        let output = Command::new("git")
            .args(arguments)
            .output()
            .context("cannot start git")?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(
            output.status.success(),
            "git {}: {}",
            arguments.join(" "),
            complaint.trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let mut commit = git(&["rev-parse", "--short=10", "HEAD"])?;
    if !git(&["status", "--porcelain", "--untracked-files=no"])?.is_empty() {
        commit.push_str("+changes");
    }
    Ok(commit)
}

/// Merges and judges; the exit code.
pub(super) fn main(arguments: &Arguments) -> u8 {
    let merged = || -> Result<Summary> {
        let mut all = Summary::default();
        for file in &arguments.files {
            anyhow::ensure!(file.exists(), "there is no file {}", file.display());
            all.merge(Summary::read(file)?, file)?;
        }
        if let Some(into) = &arguments.into {
            all.write(into)?;
        }
        Ok(all)
    };
    match merged() {
        Ok(all) => all.judge(),
        Err(error) => {
            eprintln!("simulate: {error:#}");
            HARNESS
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::Violation;

    fn report(seed: u64, rule: Option<&str>) -> Report {
        Report {
            seed,
            violations: rule
                .map(|rule| Violation {
                    rule: rule.to_owned(),
                    what: String::new(),
                })
                .into_iter()
                .collect(),
            simulated: 10,
            coverage: BTreeMap::from([("fault/kill".to_owned(), 2)]),
            ..Report::default()
        }
    }

    fn runs(seeds: impl IntoIterator<Item = u64>) -> Runs {
        let mut runs = Runs::default();
        for seed in seeds {
            runs.add(&report(seed, (seed == 7).then_some("heals")));
        }
        runs
    }

    #[test]
    fn a_seed_counts_once_and_neighbours_become_a_range() {
        let all = runs([5, 7, 6, 9, 5, 7, 1]);
        assert_eq!(all.seeds, [(1, 1), (5, 7), (9, 9)]);
        assert_eq!((all.count(), all.simulated, all.coverage["fault/kill"]), (5, 50, 10));
        assert_eq!(all.violated, BTreeMap::from([(7, "heals".to_owned())]));
    }

    #[test]
    fn pieces_merge_to_the_same_as_one_run_and_overlaps_are_refused() {
        let mut merged = runs(1..=4);
        assert!(merged.merge(runs(5..=9)));
        assert_eq!(merged, runs(1..=9));
        assert!(!merged.merge(runs(9..=12)));
        assert_eq!(merged, runs(1..=9));
    }
}
