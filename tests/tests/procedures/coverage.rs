//! Says for each shell block of docs/operating which test runs it, or why none here does.

use anyhow::{Result, ensure};
use cluster_tests::page::{self, Section};

use self::Coverage::{Exempt, Run};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Test {
    AgentRestarts,
    AgentRemoval,
    Maintenance,
    MasterRestarts,
    Membership,
    Backup,
    Upgrade,
    Resources,
    Tasks,
    ZooKeeper,
    Migration,
    Names,
    LoadBalancer,
    Remedies,
    Damage,
    Hosts,
    Moves,
    Readers,
    ByHand,
}

enum Coverage {
    Run(Test),
    Exempt(&'static str),
}

/// Describes a test tool, whose commands build clusters of their own. `cluster::chaos` runs it.
const EXEMPT_PAGE: &str = "chaos.md";

/// Page, heading, and the number of shell blocks under it.
#[rustfmt::skip]
const BLOCKS: &[(&str, &str, usize, Coverage)] = &[
    ("agents.md", "Add an agent", 2, Run(Test::AgentRestarts)),
    ("agents.md", "Change an agent's resources", 2, Run(Test::AgentRestarts)),
    ("agents.md", "Change an agent's address", 1, Run(Test::Hosts)),
    ("agents.md", "Drain or remove an agent", 1, Run(Test::AgentRemoval)),
    ("agents.md", "Plan maintenance", 1, Run(Test::Maintenance)),
    ("agents.md", "Container images", 1, Exempt("needs the nginx image; containers::image_dir uses its own")),
    ("autopilot.md", "Inspect and pause", 1, Run(Test::Remedies)),
    ("backup.md", "Schedule backups", 1, Run(Test::Backup)),
    ("backup.md", "Save", 2, Run(Test::Backup)),
    ("backup.md", "Restore", 4, Run(Test::Backup)),
    ("by-hand.md", "Commands", 1, Run(Test::ByHand)),
    ("by-hand.md", "Start three masters", 1, Run(Test::ByHand)),
    ("by-hand.md", "Start an agent", 1, Run(Test::ByHand)),
    ("by-hand.md", "Add, remove or replace a master", 2, Run(Test::ByHand)),
    ("by-hand.md", "Back up and restore", 1, Run(Test::ByHand)),
    ("containers.md", "Containers", 1, Exempt("needs Docker Hub; containers::runtime has a private registry")),
    ("containers.md", "GPUs", 1, Exempt("needs an NVIDIA GPU")),
    ("damage.md", "Scrub", 1, Run(Test::Damage)),
    ("damage.md", "Two histories", 1, Run(Test::Damage)),
    ("damage.md", "A majority is damaged", 1, Run(Test::Damage)),
    ("damage.md", "An entry crashes every master", 1, Run(Test::Damage)),
    ("disaster-recovery.md", "Steps", 6, Exempt("needs Kubernetes; kubernetes_clusters::disasters runs it")),
    ("finding-the-leader.md", "Load balancers and tunnels", 1, Run(Test::LoadBalancer)),
    ("finding-the-leader.md", "ZooKeeper clients", 1, Run(Test::ZooKeeper)),
    ("masters.md", "Where to run commands", 1, Run(Test::MasterRestarts)),
    ("masters.md", "Is it healthy?", 1, Run(Test::MasterRestarts)),
    ("masters.md", "Configuration", 1, Run(Test::MasterRestarts)),
    ("masters.md", "Add a master", 1, Run(Test::Membership)),
    ("masters.md", "Remove a master", 1, Run(Test::Membership)),
    ("masters.md", "Patch the servers", 1, Exempt("needs Kubernetes; kubernetes_clusters::upkeep runs it")),
    ("masters.md", "Replace a member", 2, Run(Test::MasterRestarts)),
    ("masters.md", "Move a member", 1, Run(Test::Moves)),
    ("masters.md", "Logs", 1, Run(Test::MasterRestarts)),
    ("migrating-from-mesos.md", "Prepare", 1, Run(Test::Migration)),
    ("migrating-from-mesos.md", "Migrate", 5, Run(Test::Migration)),
    ("migrating-from-mesos.md", "Secure the fleet", 2, Run(Test::Migration)),
    ("monitoring.md", "Alerts", 1, Run(Test::Readers)),
    ("relay.md", "Set it up", 1, Run(Test::ZooKeeper)),
    ("resources.md", "Quotas and weights", 1, Run(Test::Resources)),
    ("resources.md", "Reservations and volumes", 1, Run(Test::Resources)),
    ("running-frameworks.md", "With a relay", 1, Run(Test::ZooKeeper)),
    ("running-frameworks.md", "With a password", 1, Run(Test::ZooKeeper)),
    ("tasks.md", "Run a command", 1, Run(Test::Tasks)),
    ("tasks.md", "Inspect tasks", 1, Run(Test::Tasks)),
    ("tasks.md", "Use the HTTP API", 1, Run(Test::Tasks)),
    ("troubleshooting.md", "Troubleshooting", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "No leader", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A master is down", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The cluster is degraded", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "No failover is possible", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The number of voters is even", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Masters cannot reach each other", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A master is unfit to lead", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Elections are frequent", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A master has a new address", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A removed master is running", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "There are two clusters", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The autopilot is paused", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The status is incomplete", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A disk is full", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A disk is slow or a master lags", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Data is damaged", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Data was repaired", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The masters disagree", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Backups fail", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "The ZooKeeper store is filling up", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A certificate needs renewal", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Settings differ between masters", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A setting looks wrong", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Agents are disconnected", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Agents do not register", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "Agents cannot start tasks", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A framework is disconnected", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A framework gets no offers", 1, Run(Test::Remedies)),
    ("troubleshooting.md", "A task does not start or stop", 1, Run(Test::Remedies)),
    ("../reference/web-ui.md", "Logs and files", 1, Run(Test::Tasks)),
    ("../reference/web-ui.md", "Changes", 1, Run(Test::Tasks)),
    ("../reference/web-ui.md", "JSON", 1, Run(Test::Tasks)),
    ("web-ui.md", "Open it from a laptop", 3, Run(Test::Readers)),
    ("why-not.md", "Why does it not run?", 1, Run(Test::Resources)),
    ("zookeeper-store.md", "Enable it", 1, Run(Test::ZooKeeper)),
    ("zookeeper-store.md", "Inspect it", 1, Run(Test::ZooKeeper)),
    ("zookeeper-store.md", "Migrate from an ensemble", 1, Run(Test::ZooKeeper)),
    ("zookeeper-store.md", "Move back", 1, Run(Test::ZooKeeper)),
];

/// Fails unless the test on this thread has taken all blocks that are listed for it.
pub(crate) fn check(test: Test) -> Result<()> {
    let taken = page::TAKEN.take();
    for (page, heading, count, _) in BLOCKS.iter().filter(|row| matches!(row.3, Run(by) if by == test)) {
        for number in 0..*count {
            ensure!(
                taken.contains(&(page.to_string(), heading.to_string(), number)),
                "{test:?} has not run block {number} of '{heading}' in {page}"
            );
        }
    }
    Ok(())
}

fn differences(page: &str, sections: &[Section]) -> Vec<String> {
    let rows = || BLOCKS.iter().filter(|row| row.0 == page);
    let found = |heading: &str| -> usize {
        let named = sections.iter().filter(|section| section.heading == heading);
        named.map(Section::block_count).sum()
    };
    let changed = rows()
        .filter(|row| found(row.1) != row.2)
        .map(|(_, heading, count, coverage)| {
            let coverage = match coverage {
                Run(test) => format!("{test:?} runs"),
                Exempt(reason) => format!("the exemption ({reason}) covers"),
            };
            format!(
                "{page}: '{heading}' has {} shell blocks, but {coverage} {count}",
                found(heading)
            )
        });
    let unlisted = sections
        .iter()
        .filter(|section| section.block_count() > 0 && rows().all(|row| row.1 != section.heading))
        .map(|section| format!("{page}: no test runs the commands of '{}'", section.heading));
    changed.chain(unlisted).collect()
}

#[test]
fn every_shell_block_is_run_or_exempt() -> Result<()> {
    let mut pages: Vec<String> = BLOCKS.iter().map(|row| row.0.to_owned()).collect();
    for entry in std::fs::read_dir(page::directory())? {
        pages.push(entry?.file_name().to_string_lossy().into_owned());
    }
    pages.sort();
    pages.dedup();
    let mut wrong = Vec::new();
    for page in pages.iter().filter(|page| *page != EXEMPT_PAGE) {
        wrong.extend(differences(page, &page::sections(page)?));
    }
    ensure!(wrong.is_empty(), "update BLOCKS in {}:\n{}", file!(), wrong.join("\n"));
    Ok(())
}

#[test]
fn a_new_block_is_noticed() -> Result<()> {
    let text = std::fs::read_to_string(page::directory().join("resources.md"))?;
    for (addition, count) in [
        ("```sh\ntrue\n```", 1),
        ("## New\n1. Step:\n   ```\n   true\n   ```", 1),
        ("```yaml\n# a comment\n```", 0),
    ] {
        let found = differences("resources.md", &page::parse("resources.md", &(text.clone() + addition)));
        ensure!(found.len() == count, "{addition}: {found:?}");
    }
    Ok(())
}
