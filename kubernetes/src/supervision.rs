//! Shared by the executors that supervise stock programs: those of the nodes, and the manager's for the control plane.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use serde_json::Value;
use sha2::{Digest, Sha256};

pub use crate::kubelet_mode::node::status::plain as task_status;

const QUOTE_CHARS_MAX: usize = 400;

/// A file's SHA-256 in hexadecimal. Blocking.
pub fn sha256(path: &Path) -> io::Result<String> {
    let (mut file, mut hasher) = (BufReader::with_capacity(1 << 18, File::open(path)?), Sha256::new());
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hex::encode(hasher.finalize()))
}

/// Moves the content of a large log to `LOG.1`. It copies and truncates, because the program keeps the file open.
pub fn rotate_log(log: &Path) -> io::Result<()> {
    log_file::rotate_by_copy(log)
}

/// The last message of a log, shortened for a status.
pub fn last_line(log: &Path) -> String {
    let line = log_file::last_line(log).unwrap_or_else(|error| format!("cannot read its log: {error}"));
    without_metadata(&line).chars().take(QUOTE_CHARS_MAX).collect()
}

/// Drops the time and the source line of etcd's and klog's formats, so that a repeated error does not change the status.
fn without_metadata(line: &str) -> String {
    if let Ok(entry @ Value::Object(_)) = serde_json::from_str(line) {
        return ["msg", "error"]
            .iter()
            .filter_map(|key| entry[key].as_str())
            .collect::<Vec<_>>()
            .join(": ");
    }
    line.split_once("] ")
        .filter(|(header, _)| header.contains(".go:"))
        .map_or(line, |(_, text)| text)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_log_line_keeps_only_its_message() {
        for line in [
            r#"{"level":"fatal","ts":"2026-01-01","msg":"failed","error":"[port] in use","stacktrace":"main"}"#,
            "E0101 04:50:15.223225     159 run.go:72] failed: [port] in use",
            "failed: [port] in use",
        ] {
            assert_eq!(without_metadata(line), "failed: [port] in use");
        }
    }
}
