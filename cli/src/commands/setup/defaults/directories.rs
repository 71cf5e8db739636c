//! Lets a master or a manager write to the directories that its settings name, although its unit confines it.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use enrollment::Role;
use nix::unistd::{Gid, User};

use super::super::machine::create_public;
use super::super::service::{Service, systemctl};
use crate::private;

/// The directories that a property of a unit hides, or replaces with one that is deleted when the service stops.
const HIDDEN: [(&str, &[&str]); 2] = [
    ("ProtectHome", &["/home", "/root", "/run/user"]),
    ("PrivateTmp", &["/tmp", "/var/tmp"]),
];

impl Service<'_> {
    /// Outside the work directory, which operators delete to start over.
    pub(in crate::commands::setup) fn default_backup_dir(&self) -> PathBuf {
        self.machine.path(match self.role {
            Role::Master => "var/backups/mesoraft",
            _ => "var/backups/mesoraft-kubernetes-manager",
        })
    }

    /// A service's current directory is the root.
    pub(in crate::commands::setup) fn backup_dir(&self) -> Option<PathBuf> {
        Some(Path::new("/").join(self.settings.effective("backup_dir")?))
    }

    pub(in crate::commands::setup) fn prepare_directories(&self) -> Result<()> {
        let confinement = self.machine.has_systemd().then(|| Confinement::of(&self.unit()));
        let (confinement, file) = (confinement.transpose()?, self.machine.etc(self.role.name()));
        let mut directories = Vec::new();
        for (variable, directory) in [("WORK_DIR", Some(self.work_dir())), ("BACKUP_DIR", self.backup_dir())] {
            let Some(directory) = directory else { continue };
            let prepare = || {
                confinement.iter().try_for_each(|it| it.check_visible(&directory))?;
                self.make_writable(&directory)?;
                anyhow::Ok(directory.canonicalize()?)
            };
            let setting = || format!("MESOS_{variable}={} in {}", directory.display(), file.display());
            directories.push(prepare().with_context(setting)?);
        }
        confinement.map_or(Ok(()), |it| self.write_drop_in(&it, &directories))
    }

    /// Takes over only a directory that it creates, and the default one: others may be shared.
    fn make_writable(&self, directory: &Path) -> Result<()> {
        if !directory.exists() {
            return self.create_directory(directory);
        }
        ensure!(directory.is_dir(), "it is not a directory");
        if directory == self.default_backup_dir() {
            // A disk that outlives a reinstallation may have another user id.
            self.own(directory)?;
        }
        let (owner, mut test) = (self.identity.path().metadata()?.uid(), Command::new("test"));
        let user = User::from_uid(owner.into())?;
        if let Some(user) = user.as_ref().filter(|it| it.uid != nix::unistd::geteuid()) {
            // systemd gives the service all groups of its user, and only one of them can matter here.
            let groups = nix::unistd::getgrouplist(&CString::new(user.name.clone())?, user.gid)?;
            let group = Some(Gid::from(directory.metadata()?.gid())).filter(|it| groups.contains(it));
            test.uid(owner).gid(group.unwrap_or(user.gid).as_raw());
        }
        let status = test.arg("-w").arg(directory).status().context("cannot run `test`")?;
        ensure!(
            status.success(),
            "the user {} cannot write to it; allow that, or name a new directory below it",
            user.map_or_else(|| owner.to_string(), |it| it.name)
        );
        Ok(())
    }

    fn write_drop_in(&self, confinement: &Confinement, directories: &[PathBuf]) -> Result<()> {
        let parent = self
            .machine
            .path(&format!("etc/systemd/system/{}.service.d", self.unit()));
        let file = parent.join("mesoraft-directories.conf");
        let directories = Vec::from_iter(directories.iter().filter(|it| !confinement.is_state(it)));
        let (former, text) = (private::read(&file)?, drop_in(&directories));
        let is_writable = directories.iter().all(|it| confinement.allows(it));
        // Without this file, the operator's own drop-in may allow them.
        if is_writable && former.as_ref().is_none_or(|it| *it == text) {
            return Ok(());
        }
        if former.as_ref() != Some(&text) {
            self.request_restart()?;
        }
        create_public(&parent)?;
        private::replace(&file, &text)?;
        fs::set_permissions(&file, Permissions::from_mode(0o644))?;
        systemctl(&["daemon-reload"]).map(drop)
    }
}

/// With the `-`, a missing backup disk does not keep the service from starting.
fn drop_in(directories: &[&PathBuf]) -> String {
    let mut text =
        "# `mesoraft init` and `mesoraft join` write this file from the service's settings.\n[Service]\n".to_owned();
    for directory in directories {
        let path = directory.to_string_lossy();
        let path = path.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
        text += &format!("ReadWritePaths=\"-{path}\"\n");
    }
    text
}

/// The properties of a unit, with all its drop-ins.
struct Confinement(BTreeMap<String, String>);

impl Confinement {
    fn of(unit: &str) -> Result<Confinement> {
        let names = "--property=ProtectHome,PrivateTmp,BindPaths,ReadWritePaths,StateDirectory";
        let shown = systemctl(&["show", names, unit])?;
        let properties = shown.lines().filter_map(|line| line.split_once('='));
        Ok(Confinement(
            properties.map(|(name, value)| (name.into(), value.into())).collect(),
        ))
    }

    fn words(&self, property: &str) -> impl Iterator<Item = &str> {
        self.0.get(property).into_iter().flat_map(|it| it.split_whitespace())
    }

    fn is_state(&self, directory: &Path) -> bool {
        self.words("StateDirectory")
            .any(|name| directory.starts_with(Path::new("/var/lib").join(name)))
    }

    fn allows(&self, directory: &Path) -> bool {
        self.words("ReadWritePaths")
            .any(|path| directory.starts_with(path.trim_start_matches(['-', '+'])))
    }

    fn check_visible(&self, directory: &Path) -> Result<()> {
        // The operator has arranged what the service sees.
        if self.words("BindPaths").next().is_some() {
            return Ok(());
        }
        for (property, parents) in HIDDEN {
            let is_set = self.words(property).any(|it| it == "yes");
            ensure!(
                !is_set || !parents.iter().any(|it| directory.starts_with(it)),
                "systemd hides {} from the service; choose another directory",
                parents.join(", ")
            );
        }
        Ok(())
    }
}
