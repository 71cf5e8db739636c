//! Asks a container's shim for an exit status, over ttrpc.
//!
//! containerd cannot be relied on for it: when it starts, it deletes the tasks that have exited while it was down.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use prost::Message;
use serde::Deserialize;

use super::messages::{ProcessId, ShimRequest, ShimResponse};
use crate::containers::process::status_field;

/// The end of a frame header: stream 1, type "request", no flags.
const FIRST_REQUEST: [u8; 6] = [0, 0, 0, 1, 1, 0];

/// The content of `bootstrap.json`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Shim {
    version: u32,
    address: String,
}

impl Shim {
    /// The shim is the parent of a container's first process, and runs in its bundle.
    pub(crate) fn of(pid: i32) -> Option<Shim> {
        let bundle = PathBuf::from(format!("/proc/{}/cwd", status_field(&pid.to_string(), "PPid")?));
        let read = |name| std::fs::read_to_string(bundle.join(name)).ok();
        match read("bootstrap.json") {
            Some(text) => serde_json::from_str(&text).ok(),
            None => read("address").map(|address| Shim { version: 2, address }),
        }
    }

    pub(crate) fn wait(&self, process: &ProcessId) -> io::Result<u32> {
        let mut stream = UnixStream::connect(self.address.trim().trim_start_matches("unix://"))?;
        let request = ShimRequest {
            service: format!("containerd.task.v{}.Task", self.version),
            method: "Wait".into(),
            payload: process.clone(),
        };
        let body = request.encode_to_vec();
        stream.write_all(&[&(body.len() as u32).to_be_bytes()[..], &FIRST_REQUEST, &body].concat())?;
        let mut header = [0; 10];
        stream.read_exact(&mut header)?;
        // The first byte of the length is reserved.
        let mut body = vec![0; u32::from_be_bytes([0, header[1], header[2], header[3]]) as usize];
        stream.read_exact(&mut body)?;
        let response = ShimResponse::decode(&body[..])?;
        match response.status.code {
            0 => Ok(u32::decode(&response.payload[..])?),
            _ => Err(io::Error::other(response.status.message)),
        }
    }
}

/// Kills the shims of a container for which containerd has no task. It loses track of a shim whose start is cancelled,
/// as when the caller dies, and that shim would never exit.
pub(crate) fn kill_orphans(id: &str) -> io::Result<()> {
    let mut killed = BTreeSet::new();
    // Repeated, because a shim that is starting forks once.
    loop {
        let names = std::fs::read_dir("/proc")?.flatten();
        let pids = names.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let found: Vec<i32> = pids.filter(|pid| is_shim_of(*pid, id) && killed.insert(*pid)).collect();
        if found.is_empty() {
            return Ok(());
        }
        for pid in found {
            match kill(Pid::from_raw(pid), Signal::SIGKILL) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn is_shim_of(pid: i32, id: &str) -> bool {
    // A process that has exited has neither.
    let read = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    read("comm").starts_with("containerd-shim") && read("cmdline").contains(&format!("\0-id\0{id}\0"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn only_the_shim_of_that_container_is_killed() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("containerd-shim-runc-v2");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let id = format!("test-{}", std::process::id());
        let [mut orphan, mut other] = [id.clone(), format!("{id}0")].map(|id| {
            let mut command = Command::new(&program);
            command.args(["-c", "echo; read line; exit 0", "sh", "-id", &id]);
            let mut shim = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            shim.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
            shim
        });
        kill_orphans(&id).unwrap();
        // Waiting closes the input, on which a survivor exits.
        assert_eq!(orphan.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));
        assert!(other.wait().unwrap().success());
    }
}
