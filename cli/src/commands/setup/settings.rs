//! A service's settings file, in the format of systemd's `EnvironmentFile=`. Edits keep the operator's lines.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, Result};

use crate::settings_file::{self, Line};

#[derive(Clone, Debug)]
pub(super) struct Settings(Vec<Line>);

fn variable(flag: &str) -> String {
    format!("MESOS_{}", flag.to_uppercase())
}

impl PartialEq for Settings {
    fn eq(&self, other: &Settings) -> bool {
        self.to_text() == other.to_text()
    }
}

impl Settings {
    /// As systemd reads it.
    pub(super) fn parse(text: &str) -> Settings {
        Settings(settings_file::parse(text).into_iter().map(Line::closed).collect())
    }

    /// Reads a file as its author meant it; once it is saved, systemd does too. A file with which the service has run is read
    /// as systemd has read it, because a line that suddenly took effect could keep the service from starting.
    pub(super) fn read(file: &Path) -> Result<Settings> {
        let read = || {
            let bytes = match std::fs::read(file) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Settings::parse("")),
                bytes => bytes?,
            };
            let literal = str::from_utf8(&bytes).ok().map(Settings::parse);
            // `init` and `join` write this setting, and a cluster that they can adopt has it too.
            if let Some(settings) = literal.filter(|it| it.get("tls_dir").is_some()) {
                return Ok(settings);
            }
            let lines = settings_file::parse(&user_file::read(file, user_file::Kind::FlagValue)?);
            let repaired: Result<Vec<_>, _> = lines.into_iter().map(Line::repaired).collect();
            anyhow::Ok(Settings(repaired.map_err(anyhow::Error::msg)?.concat()))
        };
        read().with_context(|| format!("cannot read {}", file.display()))
    }

    /// The lines that may not do what their author meant.
    pub(super) fn mistakes(&self) -> Vec<String> {
        self.0.iter().filter_map(Line::mistake).collect()
    }

    pub(super) fn to_text(&self) -> String {
        self.0.iter().flat_map(|line| [&line.text, "\n"]).collect()
    }

    /// The last line that sets a variable wins.
    pub(super) fn variables(&self) -> BTreeMap<&str, &str> {
        let assignments = self.0.iter().filter_map(|line| line.given.as_ref());
        assignments.map(|(name, value)| (&**name, &**value)).collect()
    }

    /// Like [`Settings::get`], but a flag in `OPTIONS` wins, as it does for the service.
    pub(super) fn effective(&self, flag: &str) -> Option<&str> {
        let options = self.variables().remove("OPTIONS").unwrap_or_default();
        let mut words = options.split_whitespace();
        while let Some(word) = words.next() {
            let (name, value) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
            if name.strip_prefix("--").is_some_and(|it| it.replace('-', "_") == flag) {
                return value.or_else(|| words.next()).filter(|it| !it.is_empty());
            }
        }
        self.get(flag)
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

    pub(super) fn set(&mut self, flag: &str, value: impl Display) {
        if self.get(flag) != Some(&value.to_string()) {
            self.unset(flag);
            self.0.push(Line::assigning(&variable(flag), &value.to_string()));
        }
    }

    pub(super) fn set_default(&mut self, flag: &str, value: impl Display) {
        if self.get(flag).is_none() {
            self.set(flag, value);
        }
    }

    /// A default that the operator can also decline, with an empty value.
    pub(super) fn suggest(&mut self, flag: &str, value: impl Display) {
        if !self
            .variables()
            .keys()
            .any(|it| it.eq_ignore_ascii_case(&variable(flag)))
        {
            self.set(flag, value);
        }
    }

    /// The former lines stay as comments.
    pub(super) fn unset(&mut self, flag: &str) {
        let lines = self
            .0
            .iter_mut()
            .filter(|line| line.given.as_ref().is_some_and(|(name, _)| *name == variable(flag)));
        lines.for_each(Line::comment_out);
    }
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
            settings.to_text(),
            "#MESOS_PORT=1\n#MESOS_IP=a\n# MESOS_IP = \"b\" \nMESOS_CLUSTER='my own'\nMESOS_IP=c\n"
        );
    }

    #[test]
    fn a_replaced_setting_leaves_none_of_its_lines_in_effect() {
        let mut settings = Settings::parse("MESOS_JOIN=a,\\\nB=1\nMESOS_ISOLATION=\nOPTIONS=--backup-dir /b");
        settings.unset("join");
        settings.suggest("isolation", "cgroups/mem");
        settings.suggest("backup_dir", "/a");
        let saved = Settings::parse(&settings.to_text());
        assert_eq!(saved.variables().len(), 3);
        assert_eq!(
            (saved.effective("isolation"), saved.effective("backup_dir")),
            (None, Some("/b"))
        );
    }
}
