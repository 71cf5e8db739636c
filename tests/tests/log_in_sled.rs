//! The log is persisted in sled: its file holds lone writes and batches.

use std::collections::BTreeSet;
use std::{fs, thread};

use anyhow::{Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::wait::wait_for;
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{self, Session};

const WRITES: usize = 3000;
const MARKER: &[u8] = b"marker";

#[test]
fn after_an_orderly_stop_the_entries_are_in_sled_and_in_no_file_beside_it() -> Result<()> {
    let mut cluster = zookeeper::store().masters(1).start()?;
    let port = cluster.zk_port(0);
    let write = |numbers: std::ops::Range<usize>| -> Result<()> {
        let mut session = wait_for("a session opens", PATIENCE, || Session::open(port).map(Some))?;
        numbers.into_iter().try_for_each(|number| {
            let value = format!("marker{number:05}{:400}", "");
            session
                .create(&format!("/{number}"), value.as_bytes(), PERSISTENT)
                .map(drop)
        })
    };
    write(0..600)?;
    thread::scope(|scope| {
        let firsts = (600..WRITES).step_by(100);
        let clients = Vec::from_iter(firsts.map(|first| scope.spawn(move || write(first..first + 100))));
        clients.into_iter().try_for_each(|client| client.join().unwrap())
    })?;
    ensure!(cluster.masters[0].terminate(PATIENCE)?.success());

    let log = cluster.master_folder(0).join("replicated_log/log");
    let db = fs::read(log.join("db"))?;
    let held = BTreeSet::from_iter(db.windows(MARKER.len() + 5).filter(|it| it.starts_with(MARKER)));
    // Some markers are split between two values.
    ensure!(held.len() >= WRITES * 98 / 100, "sled holds {} writes", held.len());
    for file in fs::read_dir(log)? {
        let name = file?.file_name();
        ensure!(!name.to_string_lossy().starts_with("large."), "{name:?} is left");
    }
    cluster.passed()
}
