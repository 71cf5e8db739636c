//! docs/operating/damage.md: masters find and repair damage, and every surface shows it.

use std::fs;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::page::{edit, section};
use cluster_tests::relay::{self, LEARNER};
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::{self, Request, Session};

use super::{ALL, shows, status_becomes};

/// Together more than a half of the journal holds, so the first values are in sled and the last ones only in the journal.
const VALUES: u8 = 80;
const SEQUENTIAL: i32 = 2;
const PAGE: usize = 4096;
const BUG: &str = "MESORAFT_PLANTED_BUG";

fn value(number: u8) -> Vec<u8> {
    format!("<value {number:3}>{}", ".".repeat(8_000)).into_bytes()
}

/// Retries the connection, but not the writes.
pub(super) fn session(cluster: &Cluster, index: usize) -> Result<Session> {
    wait_for("a session opens", PATIENCE, || {
        Session::open(cluster.zk_port(index)).map(Some)
    })
}

pub(super) fn write(cluster: &Cluster, index: usize, numbers: std::ops::Range<u8>) -> Result<()> {
    let mut session = session(cluster, index)?;
    numbers
        .into_iter()
        .try_for_each(|it| session.create(&format!("/{it}"), &value(it), 0).map(drop))
}

pub(super) fn serves(cluster: &Cluster, index: usize, count: u8) -> Result<()> {
    wait_until("the master serves all values", PATIENCE, || {
        let mut session = Session::open(cluster.zk_port(index))?;
        (0..count).try_fold(true, |all, it| Ok(all && session.get(&format!("/{it}"))? == value(it)))
    })
}

fn filled(masters: usize, flags: &[&str]) -> Result<Cluster> {
    let builder = zookeeper::store().masters(masters).own_timers();
    let cluster = flags
        .iter()
        .fold(builder, |builder, flag| builder.master_flag(flag))
        .start()?;
    write(&cluster, 0, 0..VALUES)?;
    (0..masters).try_for_each(|index| serves(&cluster, index, VALUES))?;
    Ok(cluster)
}

pub(super) fn data(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.master_folder(index).join("replicated_log")
}

/// Flips a bit of a value wherever it is in the `log` or the `snapshots`.
fn flip(cluster: &Cluster, index: usize, directory: &str, number: u8) -> Result<()> {
    let (marker, mut flipped) = (&value(number)[..11], 0);
    for entry in fs::read_dir(data(cluster, index).join(directory))? {
        let path = entry?.path();
        let content = if path.is_file() { fs::read(&path)? } else { continue };
        for at in (0..content.len()).filter(|at| content[*at] == b'<' && content[*at..].starts_with(marker)) {
            fs::File::options()
                .write(true)
                .open(&path)?
                .write_all_at(b"=", at as u64)?;
            flipped += 1;
        }
    }
    ensure!(flipped > 0, "value {number} is not in {directory}");
    Ok(())
}

/// Zeroes every block of sled's file that has the beginning of a value.
fn zero_blocks(cluster: &Cluster, index: usize, number: u8) -> Result<()> {
    let (marker, path) = (&value(number)[..11], data(cluster, index).join("log/db"));
    let (content, file) = (fs::read(&path)?, fs::File::options().write(true).open(path)?);
    let places = Vec::from_iter((0..content.len()).filter(|at| content[*at..].starts_with(marker)));
    ensure!(!places.is_empty(), "value {number} is not in sled");
    let zero = |at: &usize| file.write_all_at(&[0; PAGE], (at - at % PAGE) as u64);
    Ok(places.iter().try_for_each(zero)?)
}

/// Flips a bit of `marker`, which starts with `<`, wherever the first master has it in memory.
fn flip_in_memory(cluster: &mut Cluster, marker: &[u8]) -> Result<()> {
    let master = &mut cluster.masters[0];
    let process = PathBuf::from(format!("/proc/{}", master.pid().context("it does not run")?));
    master.pause()?;
    let memory = fs::File::options().read(true).write(true).open(process.join("mem"))?;
    let pages = fs::File::open(process.join("pagemap"))?;
    for line in fs::read_to_string(process.join("maps"))?
        .lines()
        .filter(|it| it.contains(" rw-p "))
    {
        let mut bounds = line.split(['-', ' ']).map(|it| u64::from_str_radix(it, 16));
        let (start, end) = bounds.next().zip(bounds.next()).context("no range")?;
        for page in (start?..end?).step_by(PAGE) {
            // Most of the address space is only reserved.
            let (mut flags, mut content) = ([0; 8], [0; PAGE + 10]);
            pages.read_exact_at(&mut flags, page / PAGE as u64 * 8)?;
            let read = if flags[7] & 0x80 == 0 {
                0
            } else {
                memory.read_at(&mut content, page)?
            };
            if content[..read].contains(&b'<') {
                for at in (0..read).filter(|at| content[*at] == b'<' && content[*at..].starts_with(marker)) {
                    memory.write_all_at(b"=", page + at as u64)?;
                }
            }
        }
    }
    master.resume()
}

/// Runs a command line as the manual writes it, against the first master.
pub(super) fn run(cluster: &Cluster, line: &str, succeeds: bool, message: &str) -> Result<()> {
    let line = line.replace("/var/lib/mesoraft", &cluster.master_folder(0).to_string_lossy());
    let output = Command::new(binary()?)
        .args(line.split_whitespace().skip(1))
        .env("MESOS_RAFT", format!("127.0.0.1:{}", cluster.raft_port(0)))
        .current_dir(cluster.folder())
        .output()?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.success() == succeeds && printed.contains(message),
        "{line}: {}: {printed}",
        output.status
    );
    Ok(())
}

fn exits_with(cluster: &mut Cluster, index: usize, message: &str) -> Result<()> {
    let master = &mut cluster.masters[index];
    ensure!(
        !master.wait_for_exit(PATIENCE)?.success() && master.log_text().contains(message),
        "no '{message}'"
    );
    Ok(())
}

/// Starts all masters with empty directories and the file `last.snapshot`.
pub(super) fn restore(cluster: &mut Cluster) -> Result<()> {
    let file = cluster.folder().join("last.snapshot");
    for index in 0..cluster.masters.len() {
        fs::remove_dir_all(data(cluster, index))?;
        cluster.masters[index].set_flag("initial_state", &file.to_string_lossy());
    }
    cluster.start()
}

#[test]
fn two_damaged_masters_repair_each_other_without_the_third() -> Result<()> {
    let mut cluster = filled(3, &[])?;
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    for (index, number) in [(0, 10), (1, 11), (0, VALUES - 3)] {
        flip(&cluster, index, "log", number)?;
    }
    // A script may start the others only when this one has started.
    let (socket, mut message) = (cluster.folder().join("notify"), [0; 7]);
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_read_timeout(Some(PATIENCE))?;
    cluster.masters[0].set_env("NOTIFY_SOCKET", &socket.to_string_lossy());
    cluster.masters[0].start()?;
    systemd.recv(&mut message)?;
    ensure!(message == *b"READY=1");
    shows(
        &cluster,
        0,
        "/health",
        &["needs repair: file '", "waiting for a leader"],
    )?;
    cluster.masters[1].start()?;
    (0..2).try_for_each(|index| serves(&cluster, index, VALUES))?;
    cluster.masters[2].start()?;
    status_becomes(
        &cluster,
        ALL,
        0,
        &["was repaired within the last day", "#data-was-repaired"],
    )?;
    shows(&cluster, 0, "/metrics", &["\nmesoraft_raft_recent_repairs 1\n"])?;
    cluster.passed()
}

#[test]
fn a_master_recovers_from_a_missing_volume_and_from_its_return() -> Result<()> {
    let mut cluster = filled(3, &["--snapshot_every=30"])?;
    let (directory, volume) = (data(&cluster, 0), cluster.folder().join("volume"));
    cluster.masters[..2].iter_mut().try_for_each(|master| master.kill9())?;
    fs::rename(&directory, &volume)?;
    cluster.masters[0].start()?;
    // It does not make a quorum with the only other master that runs.
    let waits = "needs repair: its data directory is empty; waiting for a leader";
    status_becomes(&cluster, ALL, 2, &[waits, "#data-is-damaged"])?;
    shows(&cluster, 2, "/ui/masters", &[waits])?;
    shows(
        &cluster,
        2,
        "/metrics",
        &["mesoraft_raft_health_findings{kind=\"damaged\"} 1\n"],
    )?;
    ensure!(cluster.masters[0].terminate(PATIENCE)?.success());
    cluster.masters[..2].iter_mut().try_for_each(|master| master.start())?;
    serves(&cluster, 0, VALUES)?;
    write(&cluster, 0, VALUES..VALUES + 5)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    // The volume is mounted over the directory of the running master.
    cluster.masters[0].pause()?;
    fs::rename(&directory, cluster.folder().join("hidden"))?;
    fs::rename(&volume, &directory)?;
    cluster.masters[0].resume()?;
    exits_with(&mut cluster, 0, "was replaced while in use")?;
    cluster.masters[0].start()?;
    status_becomes(&cluster, ALL, 0, &["is an older copy"])?;
    cluster.masters[1].kill9()?;
    serves(&cluster, 0, VALUES + 5)?;
    cluster.passed()
}

#[test]
fn a_master_restarts_its_own_release_after_a_package_has_replaced_the_binary() -> Result<()> {
    let mut cluster = filled(3, &[])?;
    let (installed, next) = (cluster.folder().join("mesoraft"), cluster.folder().join("next"));
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    fs::remove_dir_all(data(&cluster, 0))?;
    // Another process copies it: a child that another test forks could inherit the open file, and make it busy.
    ensure!(Command::new("cp").arg(binary()?).arg(&installed).status()?.success());
    cluster.masters[0].set_program(&installed);
    cluster.masters[0].start()?;
    wait_for("it responds, and no other master does", PATIENCE, || {
        let warning = "only node 1 has stored the hold";
        run(&cluster, "mesoraft members hold-version", true, warning).map(Some)
    })?;
    fs::write(&next, "another release")?;
    fs::rename(&next, &installed)?;

    cluster.masters[1..].iter_mut().try_for_each(|master| master.start())?;
    serves(&cluster, 0, VALUES)?;
    ensure!(cluster.masters[0].log_text().contains("restarting to repair"));
    let pid = cluster.masters[0].pid().context("it has exited")?;
    ensure!(fs::read_to_string(format!("/proc/{pid}/comm"))? == "mesoraft\n");
    cluster.passed()
}

#[test]
fn a_scrub_rewrites_the_files_of_a_single_master_three_times_a_day() -> Result<()> {
    let mut cluster = filled(1, &["--snapshot_every=60"])?;
    let [running, stopped] = section("damage.md", "Scrub")?.commands(0)?;
    run(&cluster, &running, true, "node 1: no damage")?;
    for (directory, number) in [("snapshots", 3), ("log", VALUES - 2), ("log", 5)] {
        flip(&cluster, 0, directory, number)?;
        run(&cluster, &running, true, "node 1: repaired")?;
    }
    write(&cluster, 0, VALUES..VALUES + 1)?;
    flip(&cluster, 0, "log", 6)?;
    run(&cluster, &running, false, "paused after 3 repairs")?;
    status_becomes(&cluster, &[0], 1, &["paused after 3 repairs"])?;

    // The snapshot covers that entry.
    cluster.masters[0].kill9()?;
    run(&cluster, &stopped, false, "checksum")?;
    run(
        &cluster,
        "mesoraft snapshot save all --work_dir=/var/lib/mesoraft",
        true,
        "all its entries are saved",
    )?;
    cluster.masters[0].start()?;
    shows(&cluster, 0, "/health", &["paused after 3 repairs"])?;
    fs::remove_dir_all(data(&cluster, 0).join("damaged"))?;
    serves(&cluster, 0, VALUES + 1)?;
    cluster.masters[0].kill9()?;
    run(&cluster, &stopped, true, "no damage")?;
    cluster.passed()
}

#[test]
fn a_scrub_finds_a_flipped_bit_in_memory_and_even_a_single_master_recovers() -> Result<()> {
    let mut cluster = filled(1, &["--snapshot_every=60"])?;
    flip_in_memory(&mut cluster, &value(3)[..11])?;
    ensure!(session(&cluster, 0)?.get("/3")? != value(3));
    run(&cluster, "mesoraft members scrub", false, "node 1: failed")?;
    serves(&cluster, 0, VALUES)?;
    status_becomes(&cluster, &[0], 0, &["its state is damaged in memory"])?;
    run(&cluster, "mesoraft members scrub", true, "node 1: no damage")?;
    cluster.passed()
}

#[test]
fn damage_in_memory_restarts_a_master_also_after_three_repairs() -> Result<()> {
    let mut cluster = filled(1, &["--snapshot_every=60"])?;
    for number in 5..8 {
        flip(&cluster, 0, "log", number)?;
        run(&cluster, "mesoraft members scrub", true, "node 1: repaired")?;
    }
    flip_in_memory(&mut cluster, &value(3)[..11])?;
    run(&cluster, "mesoraft members scrub", false, "node 1: failed")?;
    serves(&cluster, 0, VALUES)?;
    ensure!(cluster.masters[0].log_text().contains("restarting to repair"));
    write(&cluster, 0, VALUES..VALUES + 1)?;
    serves(&cluster, 0, VALUES + 1)?;
    status_becomes(&cluster, &[0], 0, &[])?;
    run(&cluster, "mesoraft members scrub", true, "node 1: no damage")?;
    cluster.passed()
}

#[test]
fn a_scrub_ends_a_dispute_that_a_flipped_bit_has_caused() -> Result<()> {
    let builder = zookeeper::store().own_timers().master_flag("--snapshot_every=60");
    let mut cluster = builder.master_flag("--entries_kept=10").start()?;
    let (weight, master) = (*b"<weigh\xf0\x3f", cluster.port(0));
    let set = |weight: f64| format!("mesoraft weights set web={weight} --master=127.0.0.1:{master}");
    run(&cluster, &set(f64::from_le_bytes(weight)), true, "")?;
    // The log's copy of the weight has a checksum, so it has to be purged first.
    write(&cluster, 0, 0..VALUES)?;
    shows(&cluster, 0, "/raft/status", &["\"purged\":{"])?;
    cluster.masters[2].kill9()?;
    flip_in_memory(&mut cluster, &weight)?;
    // The hash notices the bit once the weight is taken out of it.
    run(&cluster, &set(2.0), true, "")?;
    status_becomes(&cluster, &[0, 1], 1, &["none has a majority", "#the-masters-disagree"])?;
    let scrub = section("troubleshooting.md", "The masters disagree")?.block(0)?;
    run(&cluster, &scrub, false, "node 1: failed")?;
    status_becomes(&cluster, &[0, 1], 1, &["its state is damaged in memory"])?;
    cluster.masters[2].start()?;
    status_becomes(&cluster, ALL, 0, &[])?;
    serves(&cluster, 0, VALUES)?;
    cluster.passed()
}

#[test]
fn the_readable_part_of_the_last_copy_is_salvaged_on_request() -> Result<()> {
    let mut cluster = filled(1, &[])?;
    cluster.masters[0].kill9()?;
    for name in ["log/journal", "log/reached"] {
        let path = data(&cluster, 0).join(name);
        fs::write(&path, vec![0; fs::read(&path)?.len()])?;
    }
    cluster.masters[0].start()?;
    exits_with(&mut cluster, 0, "file 'reached': it is empty or zeroed")?;
    flip(&cluster, 0, "log", 20)?;
    let salvage = section("damage.md", "A majority is damaged")?.block(0)?;
    run(&cluster, &edit(&salvage, "--salvage", "")?, false, "With --salvage")?;
    run(&cluster, &salvage, true, "and any later ones")?;
    restore(&mut cluster)?;
    serves(&cluster, 0, 20)?;
    ensure!(session(&cluster, 0)?.stat("/20")?.is_none());
    cluster.passed()
}

#[test]
fn a_spare_replaces_a_dead_voter_which_returns_as_the_spare() -> Result<()> {
    let mut cluster = relay::lay_out(
        zookeeper::store()
            .own_timers()
            .master_flag("--replace_voter_after=5secs"),
    )?;
    cluster.masters[LEARNER].remove_flag("learner");
    cluster.masters[LEARNER].set_flag("spare", "true");
    relay::start(&mut cluster)?;
    for (dead, spare) in [(1, LEARNER), (2, 1)] {
        for index in [spare, dead] {
            let row = format!("{}  spare", cluster.raft_port(index));
            wait_for(&row, PATIENCE, || {
                run(&cluster, "mesoraft members list", true, &row).map(Some)
            })?;
            cluster.masters[dead].kill9()?;
        }
        cluster.masters[dead].start()?;
        status_becomes(&cluster, &[0, 1, 2, LEARNER], 0, &[])?;
    }
    cluster.passed()
}

#[test]
fn a_master_whose_state_differs_stops_serving_once_a_majority_says_so() -> Result<()> {
    let mut cluster = zookeeper::store().own_timers().lay_out()?;
    cluster.masters[0].set_env(BUG, "zk-sequence-reused");
    cluster.start()?;
    cluster.masters[2].kill9()?;
    let mut writer = session(&cluster, 1)?;
    let path = writer.create("/a", b"", SEQUENTIAL)?;
    writer.must(&Request::Delete(path, -1))?;
    let path = writer.create("/a", b"", SEQUENTIAL)?;
    status_becomes(&cluster, ALL, 1, &["none has a majority"])?;
    shows(
        &cluster,
        1,
        "/metrics",
        &["mesoraft_raft_health_findings{kind=\"state_disputed\"} 2\n"],
    )?;
    ensure!(ALL.iter().all(|index| !data(&cluster, *index).join("damaged").exists()));

    // It makes the same mistake after each repair.
    cluster.masters[2].start()?;
    status_becomes(
        &cluster,
        ALL,
        1,
        &["differs from that of the majority [2, 3]", "paused after 3 repairs"],
    )?;
    cluster.masters[0].kill9()?;
    cluster.masters[0].set_env(BUG, "");
    fs::remove_dir_all(data(&cluster, 0).join("damaged"))?;
    cluster.masters[0].start()?;
    status_becomes(&cluster, ALL, 0, &[])?;
    ensure!(session(&cluster, 0)?.stat(&path)?.is_some());
    cluster.passed()
}

#[test]
fn the_state_before_an_entry_that_crashes_the_masters_is_restored() -> Result<()> {
    let mut cluster = zookeeper::store().masters(1).own_timers().lay_out()?;
    cluster.masters[0].set_env(BUG, "repair-apply-panics");
    cluster.start()?;
    let mut writer = session(&cluster, 0)?;
    let fatal = (0..VALUES).find(|it| writer.create(&format!("/{it}"), &value(*it), 0).is_err());
    let fatal = fatal.context("no write has crashed the master")?;
    for is_restart in [false, true] {
        if is_restart {
            cluster.masters[0].start()?;
        }
        exits_with(&mut cluster, 0, "--before_index=30`")?;
        fs::write(cluster.masters[0].log(), "")?;
    }
    let save = section("damage.md", "An entry crashes every master")?.block(0)?;
    run(&cluster, &edit(&save, "4711", "30")?, true, "lacks log entries 30 to")?;
    cluster.masters[0].set_env(BUG, "");
    restore(&mut cluster)?;
    serves(&cluster, 0, fatal)?;
    ensure!(session(&cluster, 0)?.stat(&format!("/{fatal}"))?.is_none());
    cluster.passed()
}

#[test]
fn a_zeroed_block_in_another_entry_on_each_master_loses_nothing() -> Result<()> {
    let mut cluster = filled(3, &[])?;
    // The damage then lies before the last term.
    let leader = cluster.wait_for_leader()?;
    cluster.masters[leader].kill9()?;
    write(&cluster, (leader + 1) % 3, VALUES..VALUES + 1)?;
    cluster.masters[leader].start()?;
    serves(&cluster, leader, VALUES + 1)?;
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    for (index, number) in [5, 25, 45].into_iter().enumerate() {
        zero_blocks(&cluster, index, number)?;
    }
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    (0..3).try_for_each(|index| serves(&cluster, index, VALUES + 1))?;
    cluster.passed()
}

#[test]
fn the_purge_of_a_damaged_entry_does_not_stop_the_master() -> Result<()> {
    let mut cluster = filled(1, &[])?;
    let (pid, mut session) = (cluster.masters[0].pid(), session(&cluster, 0)?);
    // More than sled's cache. The state grows with the log, so nothing is purged yet.
    for node in 0..120 {
        session.create(&format!("/large-{node}"), &[7; 100_000], 0)?;
    }
    zero_blocks(&cluster, 0, 5)?;
    (0..200).try_for_each(|_| session.set("/79", &[7; 100_000]))?;
    serves(&cluster, 0, VALUES - 1)?;
    wait_until("the log is rewritten", PATIENCE, || {
        Ok(cluster.masters[0].log_text().contains("repaired=1"))
    })?;
    ensure!(cluster.masters[0].is_running() && cluster.masters[0].pid() == pid);
    run(&cluster, "mesoraft members scrub", true, "node 1: no damage")?;
    cluster.passed()
}
