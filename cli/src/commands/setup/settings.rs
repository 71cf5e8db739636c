//! A service's settings: the operator's file, laid over what `init` and `join` have decided. Both are in the format of
//! systemd's `EnvironmentFile=`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, Result};

use crate::settings_file::{self, Line};

/// An empty value does not lift these, because a template yields one for every variable that it does not know.
const INDISPENSABLE: [&str; 11] = [
    "ACLS",
    "AUTHENTICATE_",
    "CLUSTER",
    "JOIN",
    "MASTER",
    "NODE_ID",
    "SECRETS_KEY",
    "WORK_DIR",
    "ZK_REQUIRE_CLIENT_CERT",
    "ZK_TLS_ONLY",
    "FORMER_",
];
/// `MESOS_MASTER` in the files of the package.
const PACKAGED_MASTER: &str = "127.0.0.1:5050";

#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    own: Vec<Line>,
    is_own_edited: bool,
    installed: BTreeMap<String, String>,
}

fn variable(flag: &str) -> String {
    format!("MESOS_{}", flag.to_uppercase())
}

/// Whether the operator's value wins over one that `init` or `join` has decided.
fn overrides(name: &str, value: &str) -> bool {
    match name.trim_start_matches("MESOS_") {
        "TLS_DIR" => false,
        "MASTER" if value == PACKAGED_MASTER => false,
        name => !value.is_empty() || !(name == "CREDENTIAL" || INDISPENSABLE.iter().any(|it| name.starts_with(it))),
    }
}

impl Settings {
    /// The operator's, as systemd reads them.
    pub(super) fn parse(text: &str) -> Settings {
        Settings {
            own: settings_file::parse(text).into_iter().map(Line::closed).collect(),
            ..Settings::default()
        }
    }

    /// The operator's, as they have reached a service.
    pub(super) fn of_environment(environment: &BTreeMap<String, String>) -> Settings {
        let given = environment.iter().filter(|(name, _)| name.starts_with("MESOS_"));
        Settings {
            own: given.map(|(name, value)| Line::assigning(name, value)).collect(),
            ..Settings::default()
        }
    }

    /// Reads the operator's file as its author meant it; once it is saved, systemd does too. A file with which the service
    /// has run is read as systemd has read it, because a line that suddenly took effect could keep the service from starting.
    pub(super) fn read(file: &Path, is_installed: bool) -> Result<Settings> {
        let read = || {
            let bytes = match std::fs::read(file) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Settings::default()),
                bytes => bytes?,
            };
            let literal = str::from_utf8(&bytes).ok().map(Settings::parse);
            // A cluster that `init` and `join` can adopt has this setting.
            if let Some(settings) = literal.filter(|it| is_installed || it.get("tls_dir").is_some()) {
                return Ok(settings);
            }
            let lines = settings_file::parse(&user_text::read(file, user_text::Kind::FlagValue)?);
            let repaired: Result<Vec<_>, _> = lines.into_iter().map(Line::repaired).collect();
            let mut settings = Settings {
                own: repaired.map_err(anyhow::Error::msg)?.concat(),
                ..Settings::default()
            };
            settings.is_own_edited = settings.own_text().as_bytes() != bytes;
            anyhow::Ok(settings)
        };
        read().with_context(|| format!("cannot read {}", file.display()))
    }

    /// `text` is that of [`Settings::installed_text`].
    pub(super) fn over(mut self, text: &str) -> Settings {
        self.installed = settings_file::parse(text)
            .into_iter()
            .filter_map(|it| it.given)
            .collect();
        self
    }

    /// The lines that may not do what their author meant.
    pub(super) fn mistakes(&self) -> Vec<String> {
        self.own.iter().filter_map(Line::mistake).collect()
    }

    fn own_text(&self) -> String {
        self.own.iter().flat_map(|line| [&line.text, "\n"]).collect()
    }

    /// `None` if the operator's file can stay as it is.
    pub(super) fn edited_text(&self) -> Option<String> {
        self.is_own_edited.then(|| self.own_text())
    }

    pub(super) fn installed_text(&self) -> String {
        let lines = self.installed.iter().map(|(name, value)| Line::assigning(name, value));
        lines.map(|it| it.text + "\n").collect()
    }

    /// The last line that sets a variable wins.
    fn own_variables(&self) -> BTreeMap<&str, &str> {
        let assignments = self.own.iter().filter_map(|line| line.given.as_ref());
        assignments.map(|(name, value)| (&**name, &**value)).collect()
    }

    /// Those with which the service runs.
    pub(super) fn variables(&self) -> BTreeMap<&str, &str> {
        let mut variables = self.own_variables();
        for (name, value) in &self.installed {
            // Masters and agents also read small letters.
            let own = variables.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
            if !own.is_some_and(|(_, own)| overrides(name, own)) {
                variables.retain(|own, _| !own.eq_ignore_ascii_case(name));
                variables.insert(name, value);
            }
        }
        variables
    }

    /// Like [`Settings::get`], but a flag in `OPTIONS` wins, as it does for the service.
    pub(super) fn effective(&self, flag: &str) -> Option<&str> {
        let options = self.variables().remove("OPTIONS").unwrap_or_default();
        match value_in(options.split_whitespace(), flag) {
            Some(value) => Some(value).filter(|it| !it.is_empty()),
            None => self.get(flag),
        }
    }

    pub(super) fn get(&self, flag: &str) -> Option<&str> {
        self.variables()
            .remove(&*variable(flag))
            .filter(|value| !value.is_empty())
    }

    pub(super) fn parsed<T: FromStr>(&self, flag: &str) -> Result<Option<T>> {
        self.get(flag)
            .map(|text| {
                text.parse()
                    .ok()
                    .with_context(|| format!("invalid setting {}={text}", variable(flag)))
            })
            .transpose()
    }

    /// The operator's lines that say otherwise become comments.
    pub(super) fn set(&mut self, flag: &str, value: impl Display) {
        let (name, value) = (variable(flag), value.to_string());
        if self.own_variables().get(&*name).is_some_and(|own| *own != value) && self.get(flag) != Some(&value) {
            self.unset(flag);
        }
        self.installed.insert(name, value);
    }

    /// Records the value in effect, so that it outlasts the operator's file.
    pub(super) fn keep(&mut self, flag: &str) {
        if let Some(value) = self.get(flag).map(str::to_owned) {
            self.installed.insert(variable(flag), value);
        }
    }

    pub(super) fn set_default(&mut self, flag: &str, value: impl Display) {
        match self.get(flag) {
            Some(_) => self.keep(flag),
            None => self.set(flag, value),
        }
    }

    /// A default that the operator can also decline, with an empty value.
    pub(super) fn suggest(&mut self, flag: &str, value: impl Display) {
        self.installed
            .entry(variable(flag))
            .or_insert_with(|| value.to_string());
    }

    /// The operator's lines stay as comments.
    pub(super) fn unset(&mut self, flag: &str) {
        let name = variable(flag);
        self.installed.remove(&name);
        for line in &mut self.own {
            if line.given.as_ref().is_some_and(|(given, _)| *given == name) {
                line.comment_out();
                self.is_own_edited = true;
            }
        }
    }

    /// Adds the value in effect to the operator's file.
    pub(super) fn repeat_in_own(&mut self, flag: &str) {
        let name = variable(flag);
        if let Some(value) = self.get(flag).filter(|it| self.own_variables().get(&*name) != Some(it)) {
            self.own.push(Line::assigning(&name, value));
            self.is_own_edited = true;
        }
    }
}

/// The value of `--flag` in a command line.
pub(super) fn value_in<'a>(mut words: impl Iterator<Item = &'a str>, flag: &str) -> Option<&'a str> {
    while let Some(word) = words.next() {
        let (name, value) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
        if name.strip_prefix("--").is_some_and(|it| it.replace('-', "_") == flag) {
            return value.or_else(|| words.next());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_keep_the_operators_lines_and_change_nothing_when_repeated() {
        let mut settings = Settings::parse("#MESOS_PORT=1\r\nMESOS_IP=a\n MESOS_IP = \"b\" \nMESOS_CLUSTER='my own'");
        assert_eq!((settings.get("port"), settings.get("ip")), (None, Some("b")));
        for _ in 0..2 {
            settings.set("ip", "c");
            settings.set_default("cluster", "other");
        }
        assert_eq!(
            settings.edited_text().unwrap(),
            "#MESOS_PORT=1\n#MESOS_IP=a\n# MESOS_IP = \"b\" \nMESOS_CLUSTER='my own'\n"
        );
        assert_eq!(settings.installed_text(), "MESOS_CLUSTER='my own'\nMESOS_IP=c\n");
    }

    #[test]
    fn a_file_that_contradicts_nothing_is_not_edited() {
        let mut settings = Settings::parse("MESOS_IP=a\r\nMESOS_ISOLATION=");
        settings.set("ip", "a");
        settings.set("node_id", 2);
        settings.suggest("isolation", "cgroups/mem");
        assert_eq!(settings.edited_text(), None);
    }

    #[test]
    fn a_replaced_setting_leaves_none_of_its_lines_in_effect() {
        let mut settings = Settings::parse("MESOS_JOIN=a,\\\nB=1\nMESOS_ISOLATION=\nOPTIONS=--backup-dir /b");
        settings.unset("join");
        settings.suggest("isolation", "cgroups/mem");
        settings.suggest("backup_dir", "/a");
        let saved = Settings::parse(&settings.edited_text().unwrap()).over(&settings.installed_text());
        assert_eq!(saved.variables().len(), 3);
        assert_eq!(
            (saved.effective("isolation"), saved.effective("backup_dir")),
            (None, Some("/b"))
        );
    }

    #[test]
    fn a_template_lifts_no_protection_by_accident() {
        let installed = "MESOS_TLS_DIR=/i\nMESOS_ACLS=/a\nMESOS_AUTHENTICATE_AGENTS=true\nMESOS_MASTER=file:///m\n\
                         MESOS_CREDENTIAL=/c\nMESOS_CREDENTIALS=/old\nMESOS_BACKUP_DIR=/b\nMESOS_IP=a";
        let template = "MESOS_TLS_DIR=/by-hand\nMESOS_ACLS=\nMESOS_AUTHENTICATE_AGENTS=\nMESOS_MASTER=127.0.0.1:5050\n\
                        MESOS_CREDENTIAL=\nMESOS_CREDENTIALS=\nMESOS_BACKUP_DIR=\nMESOS_IP=b";
        let settings = Settings::parse(template).over(installed);
        for (flag, expected) in [
            ("tls_dir", Some("/i")),
            ("acls", Some("/a")),
            ("authenticate_agents", Some("true")),
            ("master", Some("file:///m")),
            ("credential", Some("/c")),
            ("credentials", None),
            ("backup_dir", None),
            ("ip", Some("b")),
        ] {
            assert_eq!(settings.get(flag), expected, "{flag}");
        }
    }
}
