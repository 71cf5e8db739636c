//! The device nodes of a container, and its access to them. runc adds `null`, `zero`, `random`, `tty` and the like.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};
use serde_json::{Value, json};

use crate::containers::{cannot, entries};
use crate::spec::container::Device;

/// Each container has its own.
const PRIVATE: [&str; 5] = ["/dev/pts", "/dev/ptmx", "/dev/shm", "/dev/mqueue", "/dev/console"];

pub(super) struct Devices {
    pub(super) nodes: BTreeMap<PathBuf, Value>,
    pub(super) rules: Vec<Value>,
}

impl Devices {
    pub(super) fn find<'a>(
        requested: impl Iterator<Item = &'a Device>,
        is_privileged: bool,
    ) -> Result<Devices, String> {
        let mut devices = Devices {
            nodes: BTreeMap::new(),
            rules: vec![json!({"allow": is_privileged, "access": "rwm"})],
        };
        for device in requested {
            let host = device.host_path.as_ref().unwrap_or(&device.path);
            let file = host.metadata().map_err(cannot("find the device", host))?;
            let before = devices.rules.len();
            devices.add(
                host,
                &file,
                &device.path,
                device.permissions.as_deref().unwrap_or("rwm"),
            )?;
            if devices.rules.len() == before {
                return Err(format!("{} is not a device", host.display()));
            }
        }
        if is_privileged {
            let all = Path::new("/dev");
            devices.add(all, &all.metadata().map_err(cannot("stat", all))?, all, "rwm")?;
            devices.rules.truncate(1);
        }
        Ok(devices)
    }

    fn add(&mut self, host: &Path, file: &Metadata, path: &Path, access: &str) -> Result<(), String> {
        if file.is_dir() {
            for entry in entries(host)?
                .iter()
                .filter(|entry| !PRIVATE.iter().any(|own| entry.as_os_str() == *own))
            {
                // Devices come and go.
                if let (Ok(file), Some(name)) = (entry.symlink_metadata(), entry.file_name()) {
                    self.add(entry, &file, &path.join(name), access)?;
                }
            }
        }
        let kind = match file.file_type() {
            kind if kind.is_char_device() => "c",
            kind if kind.is_block_device() => "b",
            _ => return Ok(()),
        };
        let (major, minor) = (major(file.rdev()), minor(file.rdev()));
        let node = json!({
            "path": path.to_string_lossy(), "type": kind, "major": major, "minor": minor,
            "fileMode": file.mode() & 0o777, "uid": file.uid(), "gid": file.gid(),
        });
        self.nodes.insert(path.to_owned(), node);
        self.rules
            .push(json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access}));
        Ok(())
    }
}
