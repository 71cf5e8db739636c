//! `/etc/mesoraft/ROLE.installed`: what `init` and `join` have decided for a service. It is apart from the operator's file,
//! which configuration management may rewrite.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use enrollment::{Bundle, Role};
use nix::unistd::geteuid;

use super::machine::{Machine, is_local};
use super::removal::MEMBERSHIP;
use super::service::Service;
use super::settings::{Settings, value_in};
use crate::commands::import::AUTHENTICATION_FLAGS;
use crate::private;

const HEADING: &str = "# `mesoraft init` and `mesoraft join` write this file. To change a setting, put it into the file without\n\
                       # \".installed\" in its name, which wins.\n";
/// With [`MEMBERSHIP`] and the authentication flags, what `init` and `join` decide.
const DECIDED: [&str; 21] = [
    "work_dir",
    "ip",
    "advertise_ip",
    "acls",
    "audit_log",
    "backup_dir",
    "authenticate_http_executors",
    "isolation",
    "containerizers",
    "room_for_master",
    "zk_port",
    "zk_path",
    "zk_store",
    "zk_tls",
    "zk_tls_port",
    "zk_tls_only",
    "zk_require_client_cert",
    "follower_mode",
    "relay_local",
    "relay_credential",
    "relay_zk_port",
];

pub(super) fn file(machine: &Machine, role: &Role) -> PathBuf {
    machine.etc(&format!("{}.installed", role.name()))
}

impl<'a> Service<'a> {
    /// With the operator's `own` settings, and the text of the file if it exists.
    pub(super) fn new(machine: &'a Machine, role: Role, own: Settings, installed: Option<&str>) -> Result<Service<'a>> {
        let mut service = Service {
            machine,
            identity: machine.identity(&role),
            role,
            settings: own.over(installed.unwrap_or_default()),
        };
        if installed.is_none() && service.identity.has_identity() {
            service.migrate()?;
        }
        Ok(service)
    }

    /// Up to 0.7.0, the decisions were in the operator's file.
    fn migrate(&mut self) -> Result<()> {
        if self.settings.get("tls_dir") != self.identity.path().to_str() {
            let Some(bundle) = self.identity_in_service()? else {
                return Ok(());
            };
            self.derive_decisions(&bundle)?;
        }
        self.keep_decisions();
        if self.role != Role::Agent {
            self.settings.suggest("backup_dir", self.default_backup_dir().display());
        }
        Ok(())
    }

    /// Records those that are in the operator's file.
    pub(super) fn keep_decisions(&mut self) {
        let flags = DECIDED.iter().chain(&MEMBERSHIP).chain(&AUTHENTICATION_FLAGS);
        flags.for_each(|flag| self.settings.keep(flag));
        // Passwords from a file of the operator's end with the line that names it.
        if self.settings.get("credentials") == self.machine.etc("credentials").to_str() {
            self.settings.keep("credentials");
        }
    }

    /// The files that it cannot run without, by flag.
    fn provided_files(&self) -> &'static [(&'static str, &'static str)] {
        match self.role {
            Role::Master => &[("secrets_key", "secrets.key"), ("acls", "master.acls.json")],
            Role::Agent => &[("acls", "agent.acls.json")],
            _ => &[("secrets_key", "manager.key")],
        }
    }

    /// Its identity if it has been configured with that, and not just enrolled.
    fn identity_in_service(&self) -> Result<Option<Bundle>> {
        let has_file = |(flag, name): &(&str, &str)| {
            self.settings
                .get(flag)
                .map_or(self.machine.etc(name), PathBuf::from)
                .exists()
        };
        if !self.provided_files().iter().all(has_file) {
            return Ok(None);
        }
        let (bundle, owner) = (self.identity.require_bundle()?, self.owner_of_data()?);
        let has_data = owner.is_some_and(|it| !it.has_left && it.bundle.cluster_uid == bundle.cluster_uid);
        Ok((has_data || self.role == Role::Manager).then_some(bundle))
    }

    /// For a file that has lost them. The result is at least as closed as the lost settings were.
    fn derive_decisions(&mut self, bundle: &Bundle) -> Result<()> {
        let mut decided = vec![
            ("tls_dir", self.identity.path().display().to_string()),
            ("work_dir", self.work_dir().display().to_string()),
        ];
        let path = |name: &str| self.machine.etc(name).display().to_string();
        decided.extend(self.provided_files().iter().map(|(flag, name)| (*flag, path(name))));
        match bundle.identity.address {
            Some(address) if is_local(address) => decided.push(("ip", address.to_string())),
            Some(address) => decided.extend([("ip", "0.0.0.0".to_owned()), ("advertise_ip", address.to_string())]),
            None => {}
        }
        let owner = self.owner_of_data()?.unwrap_or_default();
        decided.extend(owner.settings.iter().map(|(flag, value)| (&**flag, value.clone())));
        let switches: &[&str] = match self.role {
            Role::Master => &AUTHENTICATION_FLAGS,
            Role::Agent => &["authenticate_http_readonly", "authenticate_http_readwrite"],
            _ => &["zk_tls"],
        };
        decided.extend(switches.iter().map(|flag| (*flag, "true".to_owned())));
        if self.role == Role::Master {
            let voters = Vec::from_iter(bundle.voters.values().cloned()).join(",");
            let node_id = bundle.identity.node_id.unwrap_or(1).to_string();
            decided.extend([("join", voters), ("node_id", node_id)]);
            let credentials = self.machine.etc("credentials").exists();
            decided.extend(credentials.then(|| ("credentials", path("credentials"))));
            if self.machine.identity(&Role::Manager).path().exists() {
                decided.extend(super::configure::STORE.map(|(flag, value)| (flag, value.to_owned())));
            }
        } else {
            decided.push(("master", format!("file://{}", self.identity.file("masters").display())));
            decided.push(("credential", self.identity.file("credential").display().to_string()));
        }
        decided
            .iter()
            .for_each(|(flag, value)| self.settings.suggest(flag, value));
        if let Some(file) = self.default_audit_log() {
            self.settings.suggest("audit_log", file.display());
        }
        if self.role == Role::Agent {
            self.suggest_agent_defaults();
        }
        Ok(())
    }

    /// Its user can read the file, but only root can change it: root acts on the paths in it.
    pub(super) fn write_installed(&self) -> Result<()> {
        let path = file(self.machine, &self.role);
        private::replace(&path, &format!("{HEADING}{}", self.settings.installed_text()))?;
        let Some(user) = self.user()? else { return Ok(()) };
        std::os::unix::fs::lchown(&path, None, Some(user.gid.as_raw()))
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o640)))
            .with_context(|| format!("cannot let {} read {}", user.name, path.display()))
    }

    /// Writes the file of a service that a release up to 0.7.0 has installed.
    pub(super) fn persist_migration(&self) -> Result<()> {
        match self.settings.installed_text().is_empty() || file(self.machine, &self.role).exists() {
            true => Ok(()),
            false => self.write_installed(),
        }
    }
}

/// If this process is an installed service whose environment lacks a decision, replaces it with one that has them all.
pub(crate) fn complete_environment(arguments: &[OsString], environment: &BTreeMap<String, String>) -> Result<()> {
    let words = Vec::from_iter(arguments.iter().filter_map(|it| it.to_str()));
    let role = match words[..] {
        _ if words.iter().any(|it| matches!(*it, "--help" | "-h")) => return Ok(()),
        ["master", ..] => Role::Master,
        ["agent", ..] => Role::Agent,
        ["kubernetes", "manager", ..] => Role::Manager,
        _ => return Ok(()),
    };
    let own = Settings::of_environment(environment);
    let given = |flag| value_in(words.iter().copied(), flag).or(own.get(flag));
    let named_root = own.get("tls_dir").and_then(|it| root_of(Path::new(it), &role));
    let machine = Machine::at(named_root.unwrap_or(Path::new("/")).to_owned());
    let is_owned = |path: &Path| path.metadata().is_ok_and(|it| it.uid() == geteuid().as_raw());
    let identity = machine.identity(&role);
    if !identity.has_identity() {
        return Ok(());
    }
    if is_owned(&machine.etc("")) {
        // A service must start from a read-only /etc too, and then migrates at each start.
        if let Err(error) = machine.service(role.clone()).and_then(|it| it.persist_migration()) {
            crate::output::complain(&format!("warning: {error:#}"));
        }
    }
    let installed = private::read(&file(&machine, &role))?;
    let recorded = Service::new(
        &machine,
        role.clone(),
        Settings::default(),
        installed.as_deref().or(Some("")),
    )?;
    // Anybody may run another master or agent beside the installed one.
    let is_installed = named_root.is_some()
        || (is_owned(identity.path()) && !geteuid().is_root())
        || match given("work_dir") {
            Some(directory) => {
                Path::new(directory) == recorded.work_dir() || is_in_own_file(&machine, &role, directory)
            }
            None => is_owned(identity.path()),
        };
    if !is_installed {
        return Ok(());
    }
    let settings = Service::new(&machine, role, own.clone(), installed.as_deref())?.settings;
    let (present, wanted) = (own.variables(), settings.variables());
    if present == wanted {
        return Ok(());
    }
    let (mut original, mut command) = (crate::process_list::arguments(), Command::new(std::env::current_exe()?));
    command.arg0(original.next().unwrap_or_default()).args(original);
    for name in present.keys() {
        command.env_remove(name);
    }
    Err(command.envs(wanted).exec()).context("cannot start with the installed settings")
}

/// The keys of the master that is installed in the nearest root at or above `path`; none if this user cannot read them.
pub(crate) fn masters_keys(path: &Path) -> master_server::SecretsKeys {
    let keys = |root: &Path| {
        let machine = Machine::at(root.to_owned());
        let master = machine.service(Role::Master).ok()?;
        let file = master.key_file().map_or(machine.etc("secrets.key"), Path::to_owned);
        master_server::SecretsKeys::read(&file).ok()
    };
    let path = std::path::absolute(path).unwrap_or_default();
    path.ancestors().find_map(keys).unwrap_or_default()
}

/// Whether the operator has moved the work directory there. A file that cannot be read has not started this process.
fn is_in_own_file(machine: &Machine, role: &Role, directory: &str) -> bool {
    let own = Settings::read(&machine.etc(role.name()), true);
    own.is_ok_and(|it| it.effective("work_dir") == Some(directory))
}

/// The `--root` that has this identity.
fn root_of<'a>(identity: &'a Path, role: &Role) -> Option<&'a Path> {
    let is_installed = identity.ends_with(Path::new("etc/mesoraft/identity").join(role.name()));
    identity.ancestors().nth(4).filter(|_| is_installed)
}
