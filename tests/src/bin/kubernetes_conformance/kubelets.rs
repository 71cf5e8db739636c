//! The specifications on kubelets. None is left out.

use std::path::Path;
use std::{fs, thread};

use anyhow::{Result, anyhow, ensure};
use cluster_tests::kube::conformance::{Results, Selection, images};
use cluster_tests::kube::fleet::Fleet;

/// Those that need a cluster to themselves get a second one, so that they need not wait for the others.
const CLUSTERS: [(&str, usize); 2] = [("Conformance && !Serial", 16), ("Conformance && Serial", 1)];
/// A complete run fails below this.
const PERCENT_MIN: usize = 95;
const ABOUT: &str = "[nodes.md](nodes.md#conformance) says how they are run on kubelets, and with which images.";

/// Why some cannot pass here, by parts of their names. Of other failures the page quotes the message.
const REASONS: &[(&str, &str)] = &[
    (
        "ImageVolume should succeed",
        "containerd 1.6 has no image volumes, and the image `kitten` is not among the local ones",
    ),
    (
        "should not write to root filesystem",
        "the write is refused, but the specification expects the words of busybox's shell, and the local image has bash",
    ),
];

pub(crate) fn run(page: &Path, results: &Path, patterns: &[&str]) -> Result<()> {
    let on_a_cluster = |(labels, at_once)| {
        let fleet = Fleet::start(3)?;
        images::push_common()?;
        images::push_rare()?;
        Selection {
            patterns,
            labels,
            left_out: &[],
            at_once,
        }
        .run(&fleet.api.kubeconfig(), results)?;
        fleet.passed()
    };
    let ends = thread::scope(|scope| {
        CLUSTERS
            .map(|part| scope.spawn(move || on_a_cluster(part)))
            .map(|thread| thread.join())
    });
    for end in ends {
        end.map_err(|_| anyhow!("the thread of a cluster has panicked"))??;
    }
    let results = Results::read(results)?;
    println!("{results}");
    fs::write(page, results.page(ABOUT, REASONS))?;
    match patterns {
        [] => ensure!(
            results.passed() * 100 >= results.total() * PERCENT_MIN,
            "fewer than {PERCENT_MIN} % have passed"
        ),
        _ => ensure!(
            results.passed() > 0 && results.failed() == 0,
            "none was selected, or some have failed"
        ),
    }
    Ok(())
}
