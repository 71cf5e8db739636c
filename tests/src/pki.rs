//! Certificates for a cluster on the loopback device, made by `mesoraft certs`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cluster::binary;

/// Two authorities, and a folder each for `master`, `agent` and `operator`.
#[derive(Clone, Debug)]
pub struct Pki(PathBuf);

impl Pki {
    /// Makes them in a new folder.
    pub fn new(folder: &Path) -> Result<Self> {
        Self::for_hosts(folder, "127.0.0.1,localhost")
    }

    /// The same for servers with other addresses.
    pub fn for_hosts(folder: &Path, hosts: &str) -> Result<Self> {
        let pki = Pki(folder.to_owned());
        pki.certs(&["init"])?;
        pki.certs(&["issue", "master", "master", "--hosts", hosts])?;
        pki.certs(&["issue", "agent", "agent", "--hosts", hosts])?;
        pki.certs(&["issue", "operator", "operator"])?;
        Ok(pki)
    }

    /// Runs `mesoraft certs` in its folder.
    pub fn certs(&self, words: &[&str]) -> Result<()> {
        let output = Command::new(binary()?)
            .arg("certs")
            .args(words)
            .arg("--dir")
            .arg(&self.0)
            .output()?;
        ensure!(output.status.success(), "certs {words:?}: {output:?}");
        Ok(())
    }

    /// The path of a folder or a file, such as `agent/key.pem`.
    pub fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// `--tls_dir` of a holder.
    pub fn flag(&self, holder: &str) -> String {
        format!("--tls_dir={}", self.path(holder))
    }
}
