//! A service's settings file, in the format of systemd's `EnvironmentFile=`. Edits keep the operator's lines.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use anyhow::{Context, Result};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Settings(Vec<String>);

fn variable(flag: &str) -> String {
    format!("MESOS_{}", flag.to_uppercase())
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line
        .trim()
        .split_once('=')
        .filter(|(name, _)| !name.starts_with(['#', ';']))?;
    let unquoted = ['"', '\'']
        .iter()
        .find_map(|quote| value.trim().strip_prefix(*quote)?.strip_suffix(*quote));
    Some((name.trim(), unquoted.unwrap_or(value.trim())))
}

impl Settings {
    pub(super) fn parse(text: &str) -> Settings {
        Settings(text.lines().map(str::to_owned).collect())
    }

    pub(super) fn to_text(&self) -> String {
        self.0.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// The last line that sets a variable wins.
    pub(super) fn variables(&self) -> BTreeMap<&str, &str> {
        self.0.iter().filter_map(|line| assignment(line)).collect()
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
            self.0.push(format!("{}={value}", variable(flag)));
        }
    }

    pub(super) fn set_default(&mut self, flag: &str, value: impl Display) {
        if self.get(flag).is_none() {
            self.set(flag, value);
        }
    }

    /// The former lines stay as comments.
    pub(super) fn unset(&mut self, flag: &str) {
        let lines = self
            .0
            .iter_mut()
            .filter(|line| assignment(line).is_some_and(|(name, _)| name == variable(flag)));
        lines.for_each(|line| line.insert(0, '#'));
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
}
