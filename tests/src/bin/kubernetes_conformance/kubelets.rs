//! The specifications on a managed cluster with its default add-ons. None is left out.

use std::path::Path;
use std::{fs, thread};

use anyhow::{Result, anyhow, ensure};
use cluster_tests::kube::conformance::{Results, Selection, images};
use cluster_tests::kube::managed::Fleet;

/// Those that need a cluster to themselves get a second one, so that they need not wait for the others.
const CLUSTERS: [(&str, usize); 2] = [("Conformance && !Serial", 16), ("Conformance && Serial", 1)];
/// A complete run fails below this.
const PERCENT_MIN: usize = 98;
const ABOUT: &str = "These results are for a managed cluster with its default add-ons. See the\n[test setup and images](nodes.md#conformance).";

/// Why some cannot pass here, by parts of their names. Of other failures the page quotes the message.
const REASONS: &[(&str, &str)] = &[
    (
        "ImageVolume should succeed",
        "containerd 1.6 has no image volumes, and the image `kitten` is not available locally",
    ),
    (
        "should not write to root filesystem",
        "the write is denied, but the test expects busybox's error message and the local image uses bash",
    ),
];

pub(crate) fn run(page: &Path, results: &Path, patterns: &[&str]) -> Result<()> {
    let on_a_cluster = |(labels, at_once)| {
        let fleet = Fleet::start(1, 3)?;
        let api = fleet.create("conformance", "--members=1")?;
        images::push_common()?;
        images::push_rare()?;
        Selection {
            patterns,
            labels,
            left_out: &[],
            at_once,
        }
        .run(&api.kubeconfig(), results)?;
        fleet.passed()
    };
    let ends = thread::scope(|scope| {
        CLUSTERS
            .map(|part| scope.spawn(move || on_a_cluster(part)))
            .map(|thread| thread.join())
    });
    for end in ends {
        end.map_err(|_| anyhow!("a cluster thread panicked"))??;
    }
    let results = Results::read(results)?;
    println!("{results}");
    fs::write(page, results.page(ABOUT, REASONS))?;
    match patterns {
        [] => ensure!(
            results.passed() * 100 >= results.total() * PERCENT_MIN,
            "fewer than {PERCENT_MIN} % of the tests passed"
        ),
        _ => ensure!(
            results.passed() > 0 && results.failed() == 0,
            "no test was selected, or some tests failed"
        ),
    }
    Ok(())
}
