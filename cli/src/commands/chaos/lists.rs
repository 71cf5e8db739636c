//! What there is to choose from.

use chaos::fault::FaultKind;
use chaos::run::{NetworkKind, Selection, UsageError};
use chaos::workload::Workload;

use crate::output::{say, table};

/// Prints every fault with what it is and where it works.
///
/// # Errors
/// Why there can be no such network here.
pub(super) fn faults(network: NetworkKind) -> Result<(), UsageError> {
    let mut rows = vec![["fault", "description", "here"].map(str::to_owned).to_vec()];
    let reasons = Selection::available(network)?.left_out;
    for kind in FaultKind::ALL.iter().copied() {
        let here = reasons
            .iter()
            .find(|(it, _)| *it == kind)
            .map_or("works", |(_, reason)| reason);
        rows.push([kind.name(), kind.what(), here].map(str::to_owned).to_vec());
    }
    print(rows);
    Ok(())
}

/// Prints every workload with what it does.
pub(super) fn workloads() {
    let head = ["workload", "description"].map(str::to_owned).to_vec();
    let rows = Workload::ALL
        .iter()
        .copied()
        .map(|workload| vec![workload.name().to_owned(), workload.what().to_owned()]);
    print(std::iter::once(head).chain(rows).collect());
}

fn print(rows: Vec<Vec<String>>) {
    table(&rows).iter().for_each(|line| say(line));
}
