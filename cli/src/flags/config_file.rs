//! `~/.config/mesoraft/config.toml`: how to reach the cluster. Flags and variables win over it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Command;

use crate::identity::IdentityDir;

/// The commands that read it. What a service does must not depend on a home directory.
const COMMANDS: [&str; 23] = [
    "agents",
    "api",
    "autopilot",
    "debug",
    "drill",
    "events",
    "explain",
    "frameworks",
    "identities",
    "maintenance",
    "members",
    "migration",
    "quota",
    "retire",
    "roles",
    "run",
    "snapshot",
    "status",
    "tasks",
    "tokens",
    "top",
    "weights",
    "zk",
];
/// Those that use the Raft port, which needs a current certificate.
const RAFT_COMMANDS: [&str; 4] = ["autopilot", "drill", "identities", "members"];
/// Written by `mesoraft init` and `mesoraft join` on a master's machine, for root.
const OF_MACHINE: &str = "/etc/mesoraft/identity/operator/config.toml";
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

pub(crate) fn user_directory(variable: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let path = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(
        path("XDG_CONFIG_HOME")
            .or_else(|| Some(path("HOME")?.join(".config")))?
            .join("mesoraft"),
    )
}

fn locate(environment: &BTreeMap<String, String>) -> Option<PathBuf> {
    let named = environment.get("MESORAFT_CONFIG").filter(|value| !value.is_empty());
    let own = user_directory(|name| environment.get(name).cloned()).map(|it| it.join("config.toml"));
    // After `su`, HOME may be a directory that this user cannot even look into.
    named
        .map(PathBuf::from)
        .or_else(|| own.into_iter().chain([OF_MACHINE.into()]).find(|file| file.exists()))
}

/// If the file belongs to an issued identity, updates both before the command reads them.
pub(crate) fn refresh(arguments: &[OsString], environment: &BTreeMap<String, String>) {
    let is_needed = applies_to(arguments) && !arguments.iter().any(|word| word == "--help" || word == "-h");
    let directory = is_needed
        .then(|| {
            Some(IdentityDir::new(
                std::path::absolute(locate(environment)?).ok()?.parent()?,
            ))
        })
        .flatten();
    let Some(directory) = directory.filter(IdentityDir::has_identity) else {
        return;
    };
    let directory = directory.with_masters(given_masters(arguments, environment));
    let needs_certificate = RAFT_COMMANDS.iter().any(|command| arguments[0] == *command);
    if let Err(error) = crate::commands::run_to_end(directory.refresh_for_command(needs_certificate)) {
        directory.warn_of_failed_refresh(&error);
    }
}

/// `--master`, from which an identity learns the masters if all that it knows have been replaced. The parser reports mistakes.
fn given_masters(arguments: &[OsString], environment: &BTreeMap<String, String>) -> Vec<String> {
    let words = Vec::from_iter(
        arguments
            .iter()
            .filter_map(|it| it.to_str())
            .take_while(|it| *it != "--"),
    );
    let joined = words.iter().find_map(|it| it.strip_prefix("--master="));
    let separate = words.windows(2).find(|pair| pair[0] == "--master").map(|pair| pair[1]);
    let text = joined
        .or(separate)
        .or(environment.get("MESOS_MASTER").map(String::as_str));
    let masters = text.and_then(|it| it.parse::<client::MasterList>().ok());
    masters.map(|it| it.addresses().to_vec()).unwrap_or_default()
}

/// Makes what the file says the defaults of `command`.
///
/// Errors: the file cannot be used.
pub(super) fn apply(command: Command, environment: &BTreeMap<String, String>) -> Result<Command, String> {
    let home = environment
        .get("HOME")
        .filter(|value| !value.is_empty())
        .map(PathBuf::from);
    let Some(file) = locate(environment) else {
        return Ok(command);
    };
    let settings = match user_text::read(&file, user_text::Kind::Config) {
        Ok(text) => parse(&text, file.parent().unwrap_or(Path::new("")), home.as_deref()),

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
