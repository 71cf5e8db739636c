//! Settings that people bring along from Mesos, on the command line and in the environment.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command as Process;

use clap::Command;
use user_text::Kind;

use super::mesos::{Daemon, Fate, Flag, Group};
use super::{Unread, spelling, table};

/// Before the names of flags in the environment.
pub(super) const PREFIX: &str = "MESOS_";
/// Variables that Mesos heeds where a flag says nothing, with that flag and what holds here.
const LIBPROCESS: [(&str, &str, &str); 4] = [
    ("LIBPROCESS_IP", "ip", "set the listen address with `--ip`"),
    (
        "LIBPROCESS_ADVERTISE_IP",
        "advertise_ip",
        "set the advertised address with `--advertise_ip`",
    ),
    (
        "LIBPROCESS_ADVERTISE_PORT",
        "advertise_port",
        "set the advertised port with `--advertise_port`",
    ),
    (
        "LIBPROCESS_METRICS_SNAPSHOT_ENDPOINT_RATE_LIMIT",
        "",
        "metrics requests are not rate-limited",
    ),
];
/// Before the path of a file that holds the value of a flag.
const FILE: &str = "file://";
/// Flags that take a file by name and read it themselves.
const NAME_FILES: [&str; 6] = [
    "acls",
    "master",
    "credential",
    "credentials",
    "http_credentials",
    "whitelist",
];

/// What a master or an agent is started with.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// Whose settings they are; `None` for other commands, for which clap looks into the environment.
    pub(super) daemon: Option<Daemon>,
    /// For clap.
    pub(super) arguments: Vec<OsString>,
    /// What is not heeded, for the log.
    pub(super) notes: Vec<String>,
    /// What may not do what its author meant.
    pub(super) warnings: Vec<String>,
    /// Flags whose value comes from the environment, with the variable.
    pub(super) variables: BTreeMap<String, String>,
    /// Flags whose value comes from a file.
    pub(super) from_files: BTreeSet<String>,
}

/// Reads what stands behind `mesoraft master` or `mesoraft agent`, and the environment. `command` is that subcommand, built.
///
/// Errors: what cannot be heeded and must not be passed over.
pub(super) fn understand(
    daemon: Daemon,
    command: &Command,
    words: Vec<OsString>,
    environment: &BTreeMap<String, String>,
) -> Result<Settings, Unread> {
    let mut reader = Reader {
        daemon,
        command,
        settings: Settings {
            daemon: Some(daemon),
            ..Settings::default()
        },
        typed: BTreeSet::new(),
        discovery: None,
        ignored: BTreeMap::new(),
        refused: BTreeMap::new(),
    };
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        match word.into_string() {
            Ok(word) => {
                let value =
                    words.next_if(|next| reader.is_foreign(&word) && !next.as_encoded_bytes().starts_with(b"-"));
                let value = value.map(|value| format!("={}", value.to_string_lossy()));
                reader.typed(&(word + &value.unwrap_or_default()))?;
            }
            Err(word) => reader.settings.arguments.push(word),
        }
    }
    for (variable, value) in environment {
        reader.variable(variable, value)?;
    }
    reader.finish(environment)
}

/// What has been read so far.
struct Reader<'a> {
    daemon: Daemon,
    command: &'a Command,
    settings: Settings,
    /// Names of flags on the command line, which win over the environment.
    typed: BTreeSet<String>,
    /// The program that prints the address to listen on.
    discovery: Option<String>,
    /// By the reason, as the person wrote them.
    ignored: BTreeMap<&'static str, Vec<String>>,
    refused: BTreeMap<&'static str, Vec<String>>,
}

impl Reader<'_> {
    /// The flag of Mesos that we do not have and `name` means, and whether `no-` turns it round.
    fn foreign(&self, name: &str) -> Option<(&'static Group, &'static Flag, bool)> {
        if spelling::find(self.command, name).is_some() {
            return None;
        }
        let ((group, flag), is_negated) = spelling::look_up(name, |name| self.daemon.find(name))?;
        let is_passed_over = matches!(group.0, Fate::Ignored | Fate::Refused);
        (is_passed_over || flag.name == table::IP_DISCOVERY_COMMAND.name).then_some((group, flag, is_negated))
    }

    /// Whether a word is a flag of Mesos that we do not have, without its value.
    fn is_foreign(&self, word: &str) -> bool {
        let flag = spelling::flag_and_value(word);
        flag.is_some_and(|(name, value)| value.is_none() && self.foreign(name).is_some())
    }

    /// A word of the command line.
    fn typed(&mut self, word: &str) -> Result<(), Unread> {
        let Some((name, value)) = spelling::flag_and_value(word) else {
            self.settings.arguments.push(word.into());
            return Ok(());
        };
        if let Some((group, flag, is_negated)) = self.foreign(name) {
            self.typed.insert(flag.name.to_owned());
            self.pass_over(group, flag, &format!("--{name}"), value.unwrap_or_default(), is_negated);
            return Ok(());
        }
        // What is no flag at all is for clap to refuse.
        self.typed.insert(name.to_owned());
        if let Some(word) = self.own(name, value, &format!("--{name}"))? {
            self.settings.arguments.push(word.into());
        }
        Ok(())
    }

    /// A variable of the environment. What Mesos would not take for a flag is not looked at here either.
    fn variable(&mut self, variable: &str, value: &str) -> Result<(), Unread> {
        let of_flag = self
            .command
            .get_arguments()
            .find(|flag| flag.get_env().is_some_and(|name| name == variable));
        let name = match (of_flag.and_then(clap::Arg::get_long), variable.strip_prefix(PREFIX)) {
            (Some(name), _) => name.to_owned(),
            (None, Some(name)) => name.to_ascii_lowercase(),
            (None, None) => return Ok(()),
        };
        if let Some((group, flag, is_negated)) = self.foreign(&name) {
            if !self.typed.contains(flag.name) {
                self.pass_over(group, flag, variable, value, is_negated);
            }
            return Ok(());
        }
        let word = spelling::spelled_out(self.command, [OsString::from(format!("--{name}={value}"))]);
        let Some(word) = word.first().and_then(|word| word.to_str()) else {
            return Ok(());
        };
        let Some((name, value)) = spelling::flag_and_value(word) else {
            return Ok(());
        };
        if self.typed.contains(name) || spelling::find(self.command, name).is_none() {
            return Ok(());
        }
        let Some(word) = self.own(name, value, variable)? else {
            return Ok(());
        };
        let is_new = !self.settings.arguments.contains(&OsString::from(&word));
        match self.settings.variables.insert(name.to_owned(), variable.to_owned()) {
            Some(other) if is_new => Err(Unread::Refused(format!(
                "{other} and {variable} are the same setting but have different values"
            ))),
            Some(_) => Ok(()),
            None => {
                self.settings.arguments.push(word.into());
                Ok(())
            }
        }
    }

    /// A flag that we have, as clap reads it: with the text of the file that its value names. `None` if it says nothing.
    fn own(&mut self, name: &str, value: Option<&str>, origin: &str) -> Result<Option<String>, Unread> {
        let Some(value) = value else {
            return Ok(Some(format!("--{name}")));
        };
        let says_something = self
            .daemon
            .find(name)
            .is_some_and(|(_, flag)| flag.means_something_empty);
        let takes_path = spelling::find(self.command, name)
            .is_some_and(|(flag, _)| flag.get_value_parser().type_id() == TypeId::of::<PathBuf>());
        match value.strip_prefix(FILE) {
            // Flags of our own that name a file mean this one.
            Some(path) if takes_path && self.daemon.find(name).is_none() => Ok(Some(format!("--{name}={path}"))),
            Some(path) if !NAME_FILES.contains(&name) => {
                let kind = match name {
                    "resources" => Kind::Resources,
                    "attributes" => Kind::Attributes,
                    "rate_limits" => Kind::RateLimits,
                    _ => Kind::FlagValue,
                };
                match user_text::read(path, kind) {
                    Ok(text) => {
                        if name == "resources" && text.trim().is_empty() {
                            let warning = format!("{origin}: {path} is empty, so all detected resources are offered");
                            self.settings.warnings.push(warning);
                        }
                        self.settings.from_files.insert(name.to_owned());
                        Ok(Some(format!("--{name}={}", text.trim_end())))
                    }
                    Err(error) => Err(Unread::Unavailable(format!("{origin}: cannot read {path}: {error}"))),
                }
            }
            None if value.is_empty() && !says_something => Ok(None),
            _ => Ok(Some(format!("--{name}={value}"))),
        }
    }

    /// A flag that we do not have.
    fn pass_over(&mut self, group: &Group, flag: &Flag, origin: &str, value: &str, is_negated: bool) {
        if flag.name == table::IP_DISCOVERY_COMMAND.name {
            self.discovery = Some(value.to_owned());
            return;
        }
        let Some(beyond) = flag.beyond(if is_negated { "false" } else { value }) else {
            return;
        };
        let origin = match flag.same_as {
            // Other values may be long, or secret.
            [] | ["true" | "false"] => origin.to_owned(),
            _ => format!("{origin}={beyond}"),
        };
        let Group(fate, reason, _) = group;
        let list = match fate {
            Fate::Refused => &mut self.refused,
            _ => &mut self.ignored,
        };
        list.entry(reason).or_default().push(origin);
    }

    /// Whether a flag that we have is given, on the command line or in the environment.
    fn is_given(&self, name: &str) -> bool {
        self.typed.contains(name) || self.settings.variables.contains_key(name)
    }

    fn finish(mut self, environment: &BTreeMap<String, String>) -> Result<Settings, Unread> {
        for (variable, flag, reason) in LIBPROCESS {
            if environment.contains_key(variable) && !self.is_given(flag) {
                self.ignored.entry(reason).or_default().push(variable.to_owned());
            }
        }
        if !self.refused.is_empty() {
            let lines = sentences(&self.refused).map(|line| format!("\n{line}"));
            let lines: String = lines.collect();
            return Err(Unread::Refused(format!(
                "unsupported settings; remove them if you do not need them:{lines}"
            )));
        }
        self.settings.notes = sentences(&self.ignored).collect();
        let is_given_ip = self.is_given("ip");
        if let Some(program) = self.discovery {
            if is_given_ip {
                return Err(Unread::Refused(
                    "--ip and --ip_discovery_command cannot both be set".to_owned(),
                ));
            }
            self.settings
                .arguments
                .push(format!("--ip={}", printed_by(&program)?).into());
        }
        Ok(self.settings)
    }
}

fn sentences(settings: &BTreeMap<&'static str, Vec<String>>) -> impl Iterator<Item = String> {
    settings
        .iter()
        .map(|(reason, origins)| format!("{}: {}", origins.join(", "), reason.replace('`', "")))
}

/// The address that a command line of the shell prints, as Mesos runs it.
fn printed_by(program: &str) -> Result<Ipv4Addr, Unread> {
    let fail = |problem: String| Unread::Unavailable(format!("--ip_discovery_command: '{program}' {problem}"));
    let output = Process::new("/bin/sh").args(["-c", program]).output();
    let output = output.map_err(|error| fail(format!("cannot be run: {error}")))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(fail(format!("failed ({}): {said}", output.status)));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    printed
        .trim()
        .parse()
        .map_err(|_| fail(format!("printed {:?}, which is not an IPv4 address", printed.trim())))
}
