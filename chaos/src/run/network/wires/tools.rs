//! Name spaces, and the system's own tools for networks: `ip`, `nft`, `tc`, `ss`, `nsenter`.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use nix::sched::{CloneFlags, setns, unshare};

use super::rules;

/// Programs that are needed, with the Debian package of each.
const NEEDED: [(&str, &str); 5] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("ss", "iproute2"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
];
/// A connection that was ended says so at once.
const ENDED_LIMIT: Duration = Duration::from_secs(1);

/// Runs a tool to its end with this input; returns its output.
///
/// # Errors
/// It is not there, or did not do it: with what it said.
pub(super) fn run(program: &str, arguments: &[&str], input: &str) -> Result<String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start '{program}'"))?;
    let written = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child
        .wait_with_output()
        .with_context(|| format!("cannot wait for '{program}'"))?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        bail!("'{program} {}' failed: {}", arguments.join(" "), complaint.trim());
    }
    written
        .transpose()
        .with_context(|| format!("'{program}' did not read its input"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A network name space that nothing has a name for: it is gone with this and the last process in it.
#[derive(Debug)]
pub(super) struct NameSpace(File);

impl NameSpace {
    /// A new one; only its loopback device is there, and down.
    pub(super) fn new() -> Result<Self> {
        // A thread of its own, since a thread that has left its name space is of no other use.
        let made = std::thread::spawn(|| -> Result<File> {
            unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
            File::open("/proc/thread-self/ns/net").context("cannot open a network namespace")
        });
        Ok(NameSpace(made.join().map_err(|_| anyhow!("a thread panicked"))??))
    }

    /// Does something in it, tools that are started there included.
    pub(super) fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> Result<T> {
        std::thread::scope(|scope| {
            let entered = scope.spawn(|| -> Result<T> {
                setns(&self.0, CloneFlags::CLONE_NEWNET).context("cannot enter a network namespace")?;
                Ok(act())
            });
            entered.join().map_err(|_| anyhow!("a thread panicked"))?
        })
    }

    /// Where others find it while this process lives.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

/// What the kernel and its tools can do to packets beyond dropping them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Abilities {
    /// Drop some, by chance.
    pub(crate) loss: bool,
    /// Hold them back.
    pub(crate) delay: bool,
    /// End a connection of a process that lives.
    pub(crate) reset: bool,
}

/// Tries it out, in a name space that is gone afterwards.
///
/// # Errors
/// Why there can be no such network here.
pub(crate) fn look() -> Result<Abilities, String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("needs root".to_owned());
    }
    for (program, package) in NEEDED {
        let quiet = Command::new(program)
            .arg("-V")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        if quiet.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Err(format!("needs the program '{program}' (Debian package {package})"));
        }
    }
    let tried = NameSpace::new().and_then(|scratch| scratch.within(try_out)?);
    tried.map_err(|error| format!("does not work here: {error:#}"))
}

fn try_out() -> Result<Abilities> {
    let devices = "link set dev lo up\nlink add name bridge0 type bridge\nlink add name a type veth peer name b\n";
    run("ip", &["-batch", "-"], devices)?;
    run("nft", &["-f", "-"], rules::TABLE)?;
    let by_chance = "add rule bridge faults judge numgen random mod 2 0 drop\n";
    let late = rules::for_tc("a", Some(&(Duration::ZERO, Duration::from_millis(1))));
    Ok(Abilities {
        loss: run("nft", &["-f", "-"], by_chance).is_ok(),
        delay: run("tc", &["-batch", "-"], &late).is_ok(),
        reset: can_reset()?,
    })
}

/// Whether a connection can be ended from outside.
fn can_reset() -> Result<bool> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen in a namespace")?;
    let mut stream = TcpStream::connect(listener.local_addr()?).context("cannot connect in a namespace")?;
    if run("ss", &["-K", "-H", "-t", "-n", "dst 127.0.0.1"], "").is_err() {
        return Ok(false);
    }
    stream.set_read_timeout(Some(ENDED_LIMIT))?;
    let still_open = stream
        .read(&mut [0; 1])
        .is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut));
    Ok(!still_open)
}
