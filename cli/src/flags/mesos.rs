//! What a flag of Mesos is to us.

use super::table::{AGENT, MASTER};

/// What becomes of a flag of Mesos here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// There is a flag of that name, and it does the same.
    Works,
    /// There is a flag of that name; the note says in what it differs.
    Differs,
    /// It is taken, and the log says once what holds instead.
    Ignored,
    /// It stops the start, unless it asks for what is done here anyway.
    Refused,
}

/// A flag by its name without dashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    /// The name it once had, which Mesos still takes.
    pub(super) former: Option<&'static str>,
    /// Values, or items of a list, that ask for what is done here anyway.
    pub(super) same_as: &'static [&'static str],
    /// Whether an empty value says something. That of others counts as none.
    pub(super) means_something_empty: bool,
}

/// A flag without anything special.
pub(super) const fn flag(name: &'static str) -> Flag {
    Flag {
        name,
        former: None,
        same_as: &[],
        means_something_empty: false,
    }
}

impl Flag {
    pub(super) const fn once(self, former: &'static str) -> Self {
        Flag {
            former: Some(former),
            ..self
        }
    }

    pub(super) const fn same_as(self, values: &'static [&'static str]) -> Self {
        Flag {
            same_as: values,
            ..self
        }
    }

    pub(super) const fn means_something_empty(self) -> Self {
        Flag {
            means_something_empty: true,
            ..self
        }
    }

    /// The items of `value` that ask for something else than what is done here; `None` when there is none.
    pub(super) fn beyond(&self, value: &str) -> Option<String> {
        let is_boolean = self.same_as.iter().any(|same| ["true", "false"].contains(same));
        let value = match value {
            "" | "1" if is_boolean => "true",
            "0" if is_boolean => "false",
            value => value,
        };
        let others: Vec<&str> = value
            .split(',')
            .map(str::trim)
            .filter(|item| !self.same_as.contains(item))
            .collect();
        (!others.is_empty()).then(|| others.join(","))
    }
}

/// Flags with the same fate for the same reason, which is written as in the manual.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group(pub(super) Fate, pub(super) &'static str, pub(super) &'static [Flag]);

/// The programs of Mesos whose settings people bring along.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Daemon {
    Master,
    Agent,
}

impl Daemon {
    /// The subcommand of ours that takes its place.
    pub(crate) fn subcommand(self) -> &'static str {
        match self {
            Daemon::Master => "master",
            Daemon::Agent => "agent",
        }
    }

    pub(super) fn of_subcommand(name: &str) -> Option<Daemon> {
        [Daemon::Master, Daemon::Agent]
            .into_iter()
            .find(|daemon| daemon.subcommand() == name)
    }

    pub(super) fn groups(self) -> &'static [Group] {
        match self {
            Daemon::Master => MASTER,
            Daemon::Agent => AGENT,
        }
    }

    /// A flag by its name or former name.
    pub(super) fn find(self, name: &str) -> Option<(&'static Group, &'static Flag)> {
        self.groups().iter().find_map(|group| {
            let flag = group
                .2
                .iter()
                .find(|flag| flag.name == name || flag.former == Some(name))?;
            Some((group, flag))
        })
    }
}
