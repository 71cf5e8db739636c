//! From what people type, and have in their environment, to the flags of a subcommand.
//!
//! clap decides what a flag means. Before it, what is written as for Mesos becomes what clap knows: booleans and names
//! ([`spelling`]), and the settings of an old installation ([`daemon`], by the [`table`] of all of Mesos's flags).

pub(crate) mod config_file;
mod daemon;
mod declaration;
mod mesos;
mod misspelt;
mod mistakes;
mod reported;
mod spelling;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory, FromArgMatches};

use self::daemon::Settings;
pub(crate) use self::declaration::Declaration;
pub(crate) use self::mesos::Daemon;
pub(crate) use self::misspelt::restricts;
pub(crate) use self::reported::{Translator, Treatment};

/// Flags whose parsers read a file.
const READ_BY_PARSERS: [&str; 2] = ["master", "rate_limits"];

/// The command line, understood.
#[derive(Debug)]
pub(crate) struct Read<C> {
    pub(crate) command: C,
    /// Settings that are taken and not heeded, for the log.
    pub(crate) notes: Vec<String>,
    /// Settings that may not do what their author meant, for the log and the status.
    pub(crate) warnings: Vec<String>,
}

/// Why there is nothing to run.
#[derive(Debug)]
pub(crate) enum Unread {
    /// clap has something to print: help, or what is wrong with a flag; the second is where its value comes from.
    Clap(clap::Error, Option<String>),
    /// Settings that must not be passed over.
    Refused(String),
    /// A file or a program that supplies a setting of a service has failed. That may pass, for example later in the boot.
    Unavailable(String),
}

impl Unread {
    fn of_command(self, name: &str) -> Self {
        match self {
            Unread::Refused(problem) => Unread::Refused(format!("mesoraft {name}: {problem}")),
            Unread::Unavailable(problem) => Unread::Unavailable(format!("mesoraft {name}: {problem}")),
            clap => clap,
        }
    }
}

/// Reads the arguments of this program, without its name.
///
/// Errors: see [`Unread`].
pub(crate) fn read<C: CommandFactory + FromArgMatches>(
    arguments: Vec<OsString>,
    environment: &BTreeMap<String, String>,
) -> Result<Read<C>, Unread> {
    let mut command = C::command();
    command.build();
    let mut settings = understand(&command, arguments, environment)?;
    let service = service(&command, &settings.arguments);
    if let Some(service) = service {
        // First, because `status` shows one warning of each agent.
        let given = environment.keys().map(String::as_str).collect();
        let refused = |mistake| Unread::Refused(mistake).of_command(service.get_name());
        let misspelt = misspelt::variables(&command, service, &given).map_err(refused)?;
        settings.warnings.splice(0..0, misspelt);
        let in_file = crate::settings_file::warnings(environment).map_err(refused)?;
        settings.warnings.extend(in_file);
    }
    let mut command = C::command();
    if let Some(daemon) = settings.daemon {
        command = command.mut_subcommand(daemon.subcommand(), |command| {
            command.mut_args(|flag| flag.env(Resettable::Reset))
        });
    }
    if config_file::applies_to(&settings.arguments) {
        command = config_file::apply(command, environment).map_err(Unread::Refused)?;
    }
    let program = OsString::from(command.get_name().to_owned());
    let matches = command.try_get_matches_from(std::iter::once(program).chain(settings.arguments.iter().cloned()));
    match matches.and_then(|matches| C::from_arg_matches(&matches)) {
        Ok(command) => Ok(Read {
            command,
            notes: settings.notes,
            warnings: settings.warnings,
        }),
        Err(error) if service.is_some() && is_about_a_file(&error, &settings) => {
            Err(Unread::Unavailable(error.to_string().trim_end().to_owned()))
        }
        Err(error) => {
            let variable = flag_of(&error).and_then(|name| settings.variables.get(name).cloned());
            Err(Unread::Clap(error, variable))
        }
    }
}

/// Makes of what the person wrote what clap reads. `root` is the whole command line, built.
///
/// Errors: settings that must not be passed over.
fn understand(
    root: &Command,
    arguments: Vec<OsString>,
    environment: &BTreeMap<String, String>,
) -> Result<Settings, Unread> {
    let mut words = spelling::spelled_out(root, arguments);
    let asks_for_help = words.iter().any(|word| word == "--help" || word == "-h");
    let daemon = words.first().and_then(|word| Daemon::of_subcommand(word.to_str()?));
    let daemon = daemon.filter(|_| !asks_for_help);
    let Some((daemon, command)) = daemon.and_then(|daemon| Some((daemon, root.find_subcommand(daemon.subcommand())?)))
    else {
        return Ok(Settings {
            arguments: words,
            ..Settings::default()
        });
    };
    let behind = words.split_off(1);
    let mut settings = daemon::understand(daemon, command, behind, environment)
        .map_err(|unread| unread.of_command(daemon.subcommand()))?;
    let mistakes =
        mistakes::find(&settings.arguments).map_err(|it| Unread::Refused(it).of_command(daemon.subcommand()));
    settings.warnings.extend(mistakes?);
    words.append(&mut settings.arguments);
    Ok(Settings {
        arguments: words,
        ..settings
    })
}

/// The subcommand that `arguments` name, if it runs as a service.
fn service<'a>(root: &'a Command, arguments: &[OsString]) -> Option<&'a Command> {
    let first = root.find_subcommand(arguments.first()?)?;
    let command = arguments
        .get(1)
        .and_then(|word| first.find_subcommand(word))
        .unwrap_or(first);
    matches!(
        (first.get_name(), command.get_name()),
        ("master" | "agent", _) | ("kubernetes", "kubernetes" | "manager")
    )
    .then_some(command)
}

/// Whether the value that clap complains of comes from a file, which may be missing or incomplete for now.
fn is_about_a_file(error: &clap::Error, settings: &Settings) -> bool {
    let value = error.get(ContextKind::InvalidValue).map(ToString::to_string);
    let is_path = value.is_some_and(|value| value.trim_start_matches("file://").starts_with('/'));
    flag_of(error)
        .is_some_and(|name| settings.from_files.contains(name) || (is_path && READ_BY_PARSERS.contains(&name)))
}

/// The flag that clap complains of.
fn flag_of(error: &clap::Error) -> Option<&str> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    flag.trim_start_matches('-').split([' ', '=', '[']).next()
}
