//! The settings and files of each service.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::Result;
use enrollment::{Admission, Bundle, Role};

use super::machine::{create_public, is_local};
use super::service::{Service, systemctl};
use crate::output::say;
use crate::private;

/// A grant brings its caller's rules, and the masters have authorized each launch. So these apply only to `--http_credentials`.
const AGENT_ACLS: &str = r#"{
  "permissive": false,
  "run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "ANY"}}],
  "get_endpoints": [{"principals": {"type": "ANY"}, "paths": {"values": ["/metrics/snapshot"]}}]
}
"#;

/// The ZooKeeper store, with TLS only.
pub(super) const STORE: [(&str, &str); 5] = [
    ("zk_port", "2181"),
    ("zk_store", "true"),
    ("zk_tls_port", "2281"),
    ("zk_tls_only", "true"),
    ("zk_require_client_cert", "true"),
];

impl Service<'_> {
    /// Installs the identity, and saves the settings.
    pub(super) fn configure(&mut self, address: Ipv4Addr, bundle: &Bundle, admission: &Admission) -> Result<()> {
        let is_compatible =
            |own: Bundle| own.secret == bundle.secret && own.masters.iter().any(|it| bundle.masters.contains(it));
        // A master reads its secret for each use.
        if self.role != Role::Master && !self.identity.bundle()?.is_some_and(is_compatible) {
            self.request_restart()?;
        }
        self.identity.install(bundle)?;
        let is_first_time = self.settings.get("tls_dir") != self.identity.path().to_str();
        self.settings.set("tls_dir", self.identity.path().display());
        self.settings.set_default("work_dir", self.work_dir().display());
        self.readdress(address)?;
        if self.role != Role::Master && is_first_time {
            self.settings
                .set("master", format!("file://{}", self.identity.file("masters").display()));
            self.settings
                .set("credential", self.identity.file("credential").display());
        }
        match self.role {
            Role::Master => self.configure_master(bundle, admission, is_first_time)?,
            Role::Agent => self.configure_agent(is_first_time)?,
            _ => {
                self.create_directory(&self.work_dir())?;
                self.provide("secrets_key", "manager.key", &admission.manager_key)?;
                self.settings.set_default("zk_tls", true);
            }
        }
        self.apply_defaults(is_first_time && !self.has_run_by_hand()?)?;
        if self.role != Role::Manager {
            create_public(&self.work_dir())?;
            self.data().assign(bundle)?;
        }
        self.save()
    }

    /// Whether it has data that no installed service has written. One that was reinstalled is new, because its tasks have ended.
    fn has_run_by_hand(&self) -> Result<bool> {
        Ok(self.has_data() && self.data().owner()?.is_none())
    }

    /// The address at which it listens once the others reach it at `address`. That differs behind NAT.
    pub(super) fn listen_ip_at(&self, address: Ipv4Addr) -> Result<Ipv4Addr> {
        let (Some(ip), advertised) = (self.settings.parsed::<Ipv4Addr>("ip")?, self.advertised_ip()?) else {
            return Ok(address);
        };
        let stays =
            ip.is_unspecified() || advertised == Some(address) || (advertised != Some(ip) && !is_local(address));
        Ok(if stays { ip } else { address })
    }

    /// Replaces its former address wherever the settings have it.
    pub(super) fn readdress(&mut self, address: Ipv4Addr) -> Result<()> {
        let enrolled = self.identity.bundle()?.and_then(|it| it.identity.address);
        let (former, ip) = ([self.advertised_ip()?, enrolled], self.listen_ip_at(address)?);
        self.settings.set("ip", ip);
        if ip != address || self.settings.get("advertise_ip").is_some() {
            self.settings.set("advertise_ip", address);
        }
        for former in former.into_iter().flatten().filter(|it| *it != address) {
            for flag in [
                "hostname",
                "advertise_host",
                "raft_advertise",
                "initial_cluster",
                "join",
            ] {
                let edited = self.settings.get(flag).map(|it| with_address(it, former, address));
                if let Some(value) = edited.filter(|it| self.settings.get(flag) != Some(it)) {
                    self.settings.set(flag, value);
                }
            }
        }
        Ok(())
    }

    /// Writes the file of a flag, unless the settings name one that exists.
    pub(super) fn provide(&mut self, flag: &str, name: &str, text: &str) -> Result<()> {
        let path = self.machine.etc(name);
        let is_configured = self.settings.get(flag).is_some();
        self.settings.set_default(flag, path.display());
        if self.settings.get(flag) == path.to_str() {
            match private::read(&path)? {
                Some(_) if is_configured => return self.own(&path),
                // It may be the only key of some backups.
                Some(other) if other != text => private::replace(
                    &PathBuf::from(format!("{}.{}", path.display(), crate::identity::now())),
                    &other,
                )?,
                _ => {}
            }
            private::replace(&path, text)?;
            self.own(&path)?;
        }
        Ok(())
    }

    fn configure_master(&mut self, bundle: &Bundle, admission: &Admission, is_first_time: bool) -> Result<()> {
        self.create_directory(&self.work_dir())?;
        let node_id = bundle.identity.node_id.unwrap_or(1);
        let is_empty = !self.has_data() && !bundle.voters.is_empty();
        if is_empty || !self.has_cluster() || self.settings.parsed("node_id")?.unwrap_or(1) != node_id {
            self.settings.set("node_id", node_id);
            // The manual names a relay's ports, whatever those of the voters.
            let is_relay = self.is_relay();
            admission
                .flags
                .iter()
                .filter(|(flag, _)| !is_relay || *flag != "zk_port")
                .for_each(
                    |(flag, value)| match flag == "insecure" || enrollment::is_restriction(flag, value) {
                        true => self.settings.set_default(flag, value),
                        false => self.settings.set(flag, value),
                    },
                );
            if !bundle.voters.is_empty() {
                self.join_through(bundle);
            }
            for (flag, name) in [
                ("secrets_key", "secrets.key"),
                ("acls", "master.acls.json"),
                ("credentials", "credentials"),
                ("whitelist", "whitelist"),
                ("former_ca_file", "former-ca.pem"),
            ] {
                admission
                    .files
                    .get(flag)
                    .map(|text| self.provide(flag, name, text))
                    .transpose()?;
            }
        }
        let owner = self.owner_of_data()?.filter(|_| is_first_time);
        for (flag, value) in owner.map(|it| it.settings).unwrap_or_default() {
            self.settings.set_default(&flag, value);
        }
        if is_first_time && self.has_run_by_hand()? {
            self.keep_decisions();
        }
        if self.machine.spare {
            self.settings.unset("learner");
            self.settings.set("spare", true);
        }
        if self.machine.relay {
            self.configure_relay(bundle, is_first_time)?;
        }
        if self.machine.adds_store() {
            STORE
                .iter()
                .for_each(|(flag, value)| self.settings.set_default(flag, value));
        }
        Ok(())
    }

    /// With these settings, a master that has lost its data is repaired, and never bootstraps a second cluster.
    pub(super) fn join_through(&mut self, bundle: &Bundle) {
        self.settings.unset("initial_cluster");
        self.settings.unset("initial_state");
        self.settings
            .set("join", Vec::from_iter(bundle.voters.values().cloned()).join(","));
    }

    fn configure_agent(&mut self, is_first_time: bool) -> Result<()> {
        if is_first_time {
            // One that is prepared for a new agent is meant for monitoring.
            let is_adopted = self.has_run_by_hand()?;
            for flag in ["http_credentials", "acls"] {
                if let Some(file) = self.settings.get(flag).filter(|_| is_adopted) {
                    say(&format!(
                        "the agent no longer uses --{flag}={file}; the masters now authorize its callers"
                    ));
                    self.settings.unset(flag);
                }
            }
            self.provide("acls", "agent.acls.json", AGENT_ACLS)?;
            self.settings.set("authenticate_http_readonly", true);
            self.settings.set("authenticate_http_readwrite", true);
        }
        if self.machine.kubernetes {
            self.settings.set_default("isolation", "cgroups/cpu,cgroups/mem");
            let modules = self.machine.path("etc/modules-load.d");
            create_public(&modules)?;
            private::replace(&modules.join("mesoraft-kubernetes.conf"), "overlay\nbr_netfilter\n")?;
            if self.machine.has_systemd() {
                systemctl(&["restart", "systemd-modules-load"])?;
            }
        }
        Ok(())
    }
}

/// Edits a host, or a list of `host:port` or `id=host:port`.
fn with_address(value: &str, former: Ipv4Addr, address: Ipv4Addr) -> String {
    let replace = |piece: &str| match piece.trim_end_matches([',', '=', ':']).trim() == former.to_string() {
        true => piece.replace(&former.to_string(), &address.to_string()),
        false => piece.to_owned(),
    };
    value.split_inclusive([',', '=', ':']).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_former_address_is_replaced() {
        let edited = with_address(
            "1=10.0.0.1:5150,2=10.0.0.10:5150, 10.0.0.1:1",
            [10, 0, 0, 1].into(),
            [10, 0, 1, 7].into(),
        );
        assert_eq!(edited, "1=10.0.1.7:5150,2=10.0.0.10:5150, 10.0.1.7:1");
    }
}
