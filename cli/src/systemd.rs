//! Readiness and watchdog notifications, as described in sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Once;
use std::time::Duration;

use seams::Recurring;
use tokio::time::{Instant, sleep};

const INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Reports that this service is ready, and feeds the watchdog while this runtime and every event loop make progress.
/// Only the first call counts.
pub(crate) fn notify_ready() {
    static STARTED: Once = Once::new();
    STARTED.call_once(start);
}

fn start() {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    let watchdog = number("WATCHDOG_USEC").filter(|micros| is_ours && *micros > 0);
    match open(&name) {
        Ok((socket, address)) => drop(seams::spawn(notify(
            socket,
            address,
            watchdog.map(Duration::from_micros),
        ))),
        Err(error) => tracing::error!(%error, socket = ?name, "cannot notify systemd"),
    }
}

/// The socket is kept, so that notifications need no free file descriptor, and not connected, so that systemd can restart.
fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

async fn notify(socket: UnixDatagram, address: SocketAddr, watchdog: Option<Duration>) {
    let (mut message, mut trouble) = ("READY=1", Recurring::default());
    loop {
        let sent = match seams::stalls::stuck_loop() {
            Some(name) => Err(io::Error::other(format!("{name} makes no progress"))),
            None => socket.send_to_addr(message.as_bytes(), &address),
        };
        match sent {
            Ok(_) if watchdog.is_none() => return,
            Ok(_) => (message, trouble) = ("WATCHDOG=1", Recurring::default()),
            Err(error) if trouble.is_due(Instant::now()) => tracing::error!(%error, "not notifying systemd"),
            Err(_) => {}
        }
        sleep(watchdog.map_or(INTERVAL_MAX, |timeout| INTERVAL_MAX.min(timeout / 4))).await;
    }
}
