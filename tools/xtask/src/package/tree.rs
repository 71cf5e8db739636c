//! The files of a package, in a folder that is then archived.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::Release;
use crate::shell;

/// The files in `/etc/mesoraft`.
pub(super) const SETTINGS: [&str; 5] = ["master", "agent", "kubernetes", "kubernetes-manager", "acls.json"];
/// Each has a unit.
const ROLES: [&str; 4] = ["master", "agent", "kubernetes", "kubernetes-manager"];

/// A file in `tools/packaging/`.
pub(super) fn source(name: &str) -> PathBuf {
    shell::root().join("tools/packaging").join(name)
}

pub(super) struct Tree {
    pub(super) root: PathBuf,
}

impl Tree {
    pub(super) fn at(root: PathBuf) -> Self {
        Tree { root }
    }

    /// Where a file of the tree lies; creates its folder.
    fn place(&self, name: &str) -> Result<PathBuf> {
        let path = self.root.join(name.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
        Ok(path)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.place(name)?, text).with_context(|| format!("cannot write {name}"))
    }

    pub(super) fn copy(&self, from: &Path, name: &str) -> Result<()> {
        fs::copy(from, self.place(name)?).with_context(|| format!("cannot copy {}", from.display()))?;
        Ok(())
    }

    /// Adds `bin`, `lib` and `share`, to be installed below `prefix`.
    pub(super) fn add_product(&self, release: &Release, prefix: &str) -> Result<()> {
        self.copy(&release.program, "bin/mesoraft")?;
        for role in ROLES {
            let unit = fs::read_to_string(source(&format!("systemd/mesoraft-{role}.service")))?;
            let unit = unit.replace("/usr/bin/", &format!("{prefix}/bin/"));
            self.write(&format!("lib/systemd/system/mesoraft-{role}.service"), &unit)?;
        }
        self.copy(&source("systemd/sysusers.conf"), "lib/sysusers.d/mesoraft.conf")?;
        let zsh = if prefix == "/usr" {
            "vendor-completions"
        } else {
            "site-functions"
        };
        for (name, file) in [
            ("bash", "share/bash-completion/completions/mesoraft"),
            ("fish", "share/fish/vendor_completions.d/mesoraft.fish"),
            ("zsh", &format!("share/zsh/{zsh}/_mesoraft")),
        ] {
            let script = shell::output(Command::new(&release.program).args(["completions", name]))?;
            self.write(file, &(script + "\n"))?;
        }
        let man = self.root.join("share/man/man1");
        shell::must(Command::new(&release.program).arg("man").arg(&man))?;
        shell::must(Command::new("gzip").arg("-rn9").arg(&man))?;
        self.copy(&shell::root().join("LICENSE"), "share/doc/mesoraft/copyright")?;
        let manual = [
            "README.md",
            "ARCHITECTURE.md",
            "CONTRIBUTING.md",
            "CHANGELOG.md",
            "SECURITY.md",
            "docs",
        ]
        .map(|name| shell::root().join(name));
        shell::must(
            Command::new("cp")
                .arg("-r")
                .args(manual)
                .arg(self.root.join("share/doc/mesoraft")),
        )
    }

    /// Adds `etc/mesoraft`.
    pub(super) fn add_settings(&self) -> Result<()> {
        SETTINGS
            .iter()
            .try_for_each(|name| self.copy(&source(&format!("etc/{name}")), &format!("etc/mesoraft/{name}")))
    }

    /// Keeps the umask of whoever builds out of the package.
    pub(super) fn normalize_modes(&self) -> Result<()> {
        shell::must(Command::new("chmod").args(["-R", "u=rwX,go=rX,g-s"]).arg(&self.root))
    }
}
