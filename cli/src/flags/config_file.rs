//! `~/.config/mesoraft/config.toml`: how to reach the cluster. Flags and variables win over it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Command;

/// The commands that read it. What a service does must not depend on a home directory.
const COMMANDS: [&str; 18] = [
    "agents",
    "autopilot",
    "debug",
    "drill",
    "events",
    "explain",
    "frameworks",
    "maintenance",
    "members",
    "quota",
    "roles",
    "run",
    "snapshot",
    "status",
    "tasks",
    "top",
    "weights",
    "zk",
];
/// Its keys, which are the names of flags.
const ADDRESSES: [&str; 2] = ["master", "raft"];
const PATHS: [&str; 8] = [
    "credential",
    "tls_dir",
    "ssl_ca_file",
    "ssl_cert_file",
    "ssl_key_file",
    "raft_ca_file",
    "raft_cert_file",
    "raft_key_file",
];

/// Whether the command that `arguments` name reads the file.
pub(super) fn applies_to(arguments: &[OsString]) -> bool {
    let word = |index: usize| arguments.get(index).and_then(|word| word.to_str()).unwrap_or_default();
    #[cfg(feature = "kubernetes")]
    if word(0) == "kubernetes" && crate::commands::kubernetes::is_client(word(1)) {
        return true;
    }
    COMMANDS.contains(&word(0))
}

/// Makes what the file says the defaults of `command`.
///
/// Errors: the file cannot be used.
pub(super) fn apply(command: Command, environment: &BTreeMap<String, String>) -> Result<Command, String> {
    let variable = |name: &str| {
        environment
            .get(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let (named, home) = (variable("MESORAFT_CONFIG"), variable("HOME"));
    let folder = variable("XDG_CONFIG_HOME").or_else(|| Some(home.as_ref()?.join(".config")));
    let Some(file) = named.clone().or_else(|| Some(folder?.join("mesoraft/config.toml"))) else {
        return Ok(command);
    };
    let settings = match user_file::read(&file, user_file::Kind::Config) {
        Ok(text) => parse(&text, file.parent().unwrap_or(Path::new("")), home.as_deref()),
        // After `su`, HOME may be a directory that this user cannot even look into.
        Err(_) if named.is_none() && !file.exists() => return Ok(command),
        Err(error) => Err(error.to_string()),
    };
    let settings = settings.map_err(|problem| format!("mesoraft: {}: {}", file.display(), problem.trim_end()))?;
    Ok(with_defaults(command, &settings))
}

fn parse(text: &str, folder: &Path, home: Option<&Path>) -> Result<BTreeMap<String, String>, String> {
    let mut settings: BTreeMap<String, String> = toml::from_str(text).map_err(|error| error.to_string())?;
    for (key, value) in &mut settings {
        let checked = match key.as_str() {
            "master" => value
                .parse::<client::MasterList>()
                .map(drop)
                .map_err(|error| error.to_string()),
            "raft" => value
                .split(',')
                .try_for_each(|address| crate::commands::raft_address(address).map(drop)),
            key if PATHS.contains(&key) => {
                let (base, rest) = home.zip(value.strip_prefix("~/")).unwrap_or((folder, value));
                *value = base.join(rest).display().to_string();
                Ok(())
            }
            _ => Err(format!(
                "unknown setting; expected one of {}",
                [&ADDRESSES[..], &PATHS].concat().join(", ")
            )),
        };
        checked.map_err(|problem| format!("{key}: {problem}"))?;
    }
    Ok(settings)
}

fn with_defaults(command: Command, settings: &BTreeMap<String, String>) -> Command {
    command
        .mut_args(|flag| match flag.get_long().and_then(|name| settings.get(name)) {
            // clap keeps defaults for as long as the program runs. A zk:// URL may hold a password.
            Some(value) => flag.default_value(&*value.clone().leak()).hide_default_value(true),
            None => flag,
        })
        .mut_subcommands(|command| with_defaults(command, settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_relative_to_the_file_or_to_the_home_directory() {
        for (written, meant) in [("ops", "/etc/m/ops"), ("~/ops", "/home/a/ops"), ("/ops", "/ops")] {
            let settings = parse(
                &format!("tls_dir = '{written}'"),
                "/etc/m".as_ref(),
                Some("/home/a".as_ref()),
            );
            assert_eq!(settings.unwrap()["tls_dir"], meant);
        }
    }
}
