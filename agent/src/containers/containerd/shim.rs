//! Asks a container's shim for an exit status, over ttrpc.
//!
//! containerd cannot be relied on for it: when it starts, it deletes the tasks that have exited while it was down.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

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
