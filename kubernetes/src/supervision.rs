//! Shared by the executors that supervise stock programs: those of the nodes, and the manager's for the control plane.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use serde_json::Value;
use sha2::{Digest, Sha256};

pub use crate::kubelet_mode::node::status::plain as task_status;

const LOG_BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 16 << 10;
const QUOTE_CHARS_MAX: usize = 400;

/// A file's SHA-256 in hexadecimal. Blocking.
pub fn sha256(path: &Path) -> io::Result<String> {
    let mut hasher = Sha256::new();
    io::copy(&mut BufReader::with_capacity(1 << 18, File::open(path)?), &mut hasher)?;
    Ok(format!("{:x}", hasher.finalize()))
}

/// Moves the content of a large log to `LOG.1`. It copies and truncates, because the program keeps the file open.
pub fn rotate_log(log: &Path) -> io::Result<()> {
    if fs::metadata(log).is_ok_and(|file| file.len() > LOG_BYTES_MAX) {
        // Truncated even if the copy fails, which frees a full disk.
        let copied = fs::copy(log, log.with_added_extension("1"));
        File::create(log).and(copied)?;
    }
    Ok(())
}

/// The last message of a log, shortened for a status.
pub fn last_line(log: &Path) -> String {
    let read = || {
        let (mut file, mut tail) = (File::open(log)?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut tail)?;
        io::Result::Ok(String::from_utf8_lossy(&tail).into_owned())
    };
    let tail = read().unwrap_or_else(|error| format!("cannot read its log: {error}"));
    without_metadata(tail.trim_end().lines().last().unwrap_or_default())
        .chars()
        .take(QUOTE_CHARS_MAX)
        .collect()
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

    #[test]
    fn only_a_large_log_is_rotated() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("kubelet.log");
        fs::write(&log, "first\nsmall\n\n").unwrap();
        rotate_log(&log).unwrap();
        assert_eq!(last_line(&log), "small");
        fs::write(&log, "x".repeat(LOG_BYTES_MAX as usize) + "\nlarge\n").unwrap();
        rotate_log(&log).unwrap();
        assert_eq!(last_line(&log), "");
        assert_eq!(last_line(&folder.path().join("kubelet.log.1")), "large");
    }
}
