//! `init --import`: what the first master takes over from the masters of an Apache Mesos fleet.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use authorization::Acls;
use enrollment::{Migration, Role};
use master_server::InitialState;
use sha2::{Digest, Sha256};
use tls::Requirement;

use super::machine::Machine;
use super::service::Service;
use crate::commands::import;

#[derive(Debug, clap::Args)]
pub(super) struct FleetFlags {
    /// Take over an Apache Mesos cluster from this file of `mesoraft import`. Its agents and frameworks connect as they are,
    /// until `mesoraft migration finish`
    #[arg(long = "import", value_name = "FILE", conflicts_with = "restore")]
    pub(super) import: Option<PathBuf>,
    /// The --credentials of the former masters, which is copied to /etc/mesoraft
    #[arg(long = "credentials", value_name = "FILE", requires = "import")]
    credentials: Option<PathBuf>,
    /// The --acls of the former masters, whose rules are copied to /etc/mesoraft
    #[arg(long = "acls", value_name = "FILE", requires = "import")]
    acls: Option<PathBuf>,
    /// The CA certificates with which the former masters verified their peers, which are copied to /etc/mesoraft
    #[arg(long = "former_ca_file", value_name = "FILE", requires = "import")]
    former_ca_file: Option<PathBuf>,
    /// Flags of the former masters whose restrictions the new ones are to do without
    #[arg(long = "without", value_name = "FLAGS", value_delimiter = ',', requires = "import")]
    without: Vec<String>,
}

pub(super) struct Fleet {
    /// Differs if a repeated command has other files.
    pub(super) description: String,
    pub(super) migration: Migration,
    cluster: Option<String>,
    credentials: Option<String>,
    acls: Option<Acls>,
    former_ca: Option<String>,
    /// The new masters' values, by flag.
    restrictions: BTreeMap<String, String>,
}

impl FleetFlags {
    pub(super) fn read(&self, machine: &Machine) -> Result<Option<Fleet>> {
        let Some(file) = &self.import else { return Ok(None) };
        let (state, mut flags) = read_state(file).with_context(|| format!("--import={}", file.display()))?;
        // An Apache agent exits if the masters reject its credential.
        for (flag, given) in [("credentials", &self.credentials), ("acls", &self.acls)] {
            ensure!(
                given.is_some() || !flags.contains_key(flag),
                "the former masters have --{flag}; pass that file as --{flag}"
            );
        }
        let named = |flag: &str, file: &Path| format!("--{flag}={}", file.display());
        let credentials = (self.credentials.as_deref())
            .map(|file| read_credentials(file).with_context(|| named("credentials", file)))
            .transpose()?;
        let acls = (self.acls.as_deref())
            .map(|file| read_acls(file).with_context(|| named("acls", file)))
            .transpose()?;
        let former_ca = (self.former_ca_file.as_deref())
            .map(|file| {
                user_text::read(file, user_text::Kind::Certificate).with_context(|| named("former_ca_file", file))
            })
            .transpose()?;
        let restrictions = self.restrictions(&flags, &machine.service(Role::Master)?)?;
        let mut migration = Migration::default();
        let waived = import::AUTHENTICATION_FLAGS
            .iter()
            .filter(|it| flags.get(**it).is_none_or(|it| it != "true"));
        migration.waived_flags = waived.map(|it| (*it).to_owned()).collect();
        migration.is_permissive = acls.as_ref().is_none_or(|it| *it == it.with_permissive(true));
        Ok(Some(Fleet {
            description: format!(
                "{state}\n{:?}\n{:?}\n{:?}\n",
                migration.waived_flags,
                acls.as_ref().map(Acls::checksum),
                credentials.as_ref().map(|it| hex::encode(Sha256::digest(it)))
            ),
            migration,
            cluster: flags
                .remove("cluster")
                .filter(|it| super::init::cluster_name(it).is_ok()),
            credentials,
            acls,
            former_ca,
            restrictions,
        }))
    }

    /// Errors: the new masters would allow something that the former ones with these `flags` have refused.
    fn restrictions(&self, flags: &BTreeMap<String, String>, master: &Service<'_>) -> Result<BTreeMap<String, String>> {
        let (mut kept, mut missing, file) = (BTreeMap::new(), Vec::new(), master.machine.etc("master"));
        let is_dropped = |flag: &str| self.without.iter().any(|it| it.trim_start_matches('-') == flag);
        for (flag, value) in flags.iter().filter(|(flag, _)| !is_dropped(flag)) {
            let own = master.settings.effective(flag);
            match flag.as_str() {
                "former_requirement" if value == "none" => {}
                "whitelist" if value == "*" => {}
                // Masters report these in a form that is not valid as a flag, or as the path of a file on their host.
                "firewall_rules" | "rate_limits" | "whitelist" => match own {
                    Some(own) => drop(kept.insert(flag.clone(), own.to_owned())),
                    None => missing.push(format!(
                        "--{flag}; set MESOS_{} in {}",
                        flag.to_uppercase(),
                        file.display()
                    )),
                },
                _ if import::MODULE_FLAGS.iter().any(|it| it.0 == flag) => {
                    missing.push(format!(
                        "--{flag}={value}, which mesoraft lacks; put its rules into --acls and --credentials"
                    ));
                }
                _ if enrollment::is_restriction(flag, value) => {
                    drop(kept.insert(flag.clone(), own.unwrap_or(value).to_owned()))
                }
                _ => {}
            }
        }
        let requirement = kept
            .get("former_requirement")
            .map_or(Ok(Requirement::None), |it| it.parse());
        if requirement.map_err(anyhow::Error::msg).context("former_requirement")? >= Requirement::Certificate {
            ensure!(
                self.former_ca_file.is_some(),
                "the former masters admit only clients with a certificate; pass their CA file as --former_ca_file"
            );
        }
        ensure!(
            missing.is_empty(),
            "the new masters would allow what the former ones refuse, because those have\n  {}\nTo do without such a flag, \
             name it in --without",
            missing.join("\n  ")
        );
        Ok(kept)
    }
}

fn read_state(file: &Path) -> Result<(InitialState, BTreeMap<String, String>)> {
    let state = import::read_file(file)?.context("there is no such file; write it with `mesoraft import --to`")?;
    let flags = import::flags_of(&state);
    // Without them, the new masters could admit what the former ones have rejected.
    ensure!(
        flags.contains_key("authenticate_http_readonly") && flags.contains_key("former_requirement"),
        "it does not say what the former masters require. Repeat `mesoraft import` with this release, and with a \
         --credential that may view flags"
    );
    Ok((InitialState::of(&state).map_err(anyhow::Error::msg)?, flags))
}

fn read_credentials(file: &Path) -> Result<String> {
    credentials::Credentials::read(file)?;
    Ok(user_text::read(file, user_text::Kind::Credentials)?)
}

fn read_acls(file: &Path) -> Result<Acls> {
    Ok(Acls::parse(user_text::read(file, user_text::Kind::Acls)?.as_bytes())?)
}

impl Fleet {
    /// The masters that join get all of this from the leader.
    pub(super) fn configure(&self, master: &mut Service<'_>) -> Result<()> {
        if let Some(text) = &self.credentials {
            master.settings.unset("credentials");
            master.provide("credentials", "credentials", text)?;
        }
        if let Some(acls) = &self.acls {
            let text = format!("{:#}\n", acls.with_permissive(false));
            master.settings.unset("acls");
            master.provide("acls", "master.acls.json", &text)?;
        }
        if let Some(text) = &self.former_ca {
            master.provide("former_ca_file", "former-ca.pem", text)?;
        }
        for (flag, value) in &self.restrictions {
            master.settings.set(flag, value);
        }
        if let Some(name) = &self.cluster {
            master.settings.set_default("cluster", name);
        }
        // Apache's agents and drivers follow a failover only through `zk://`.
        master.settings.suggest("zk_port", 2181);
        Ok(())
    }
}
