//! What each page says. Serialized, a view is the page's JSON: fields may be added, never renamed or removed.
//!
//! Names, ids and messages are exactly as frameworks and agents gave them. Whoever shows them to people passes them through
//! [`user_text::printable`].
#![expect(
    missing_docs,
    reason = "fields are documented where their name and type do not say it all"
)]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An enum that is one word in JSON, in queries and on the screen.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)*
        }

        impl $crate::view::Word for $name {
            const ALL: &'static [Self] = &[$(Self::$variant,)*];

            fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad($crate::view::Word::word(*self))
            }
        }
    };
}

mod action;
mod agents;
mod allocation;
mod cluster;
mod frameworks;
mod pods;
mod tasks;
mod workload;
mod zookeeper;

pub use action::*;
pub use agents::*;
pub use allocation::*;
pub use cluster::*;
pub use frameworks::*;
pub use pods::*;
pub use tasks::*;
pub use workload::*;
pub use zookeeper::*;

/// Microseconds since the Unix epoch.
pub type Time = u64;

/// Scalar resources by name; `mem` and `disk` in megabytes.
pub type Amounts = BTreeMap<String, f64>;

/// Numbers of tasks by state, such as `TASK_RUNNING`.
pub type TaskCounts = BTreeMap<String, u64>;

/// One of a few words.
pub trait Word: Copy + 'static {
    const ALL: &'static [Self];

    fn word(self) -> &'static str;
}

/// A part of a longer list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct List<T> {
    /// How many match, on all pages.
    pub total: usize,
    pub offset: usize,
    pub limit: usize,
    pub items: Vec<T>,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        List {
            total: 0,
            offset: 0,
            limit: 0,
            items: Vec::new(),
        }
    }
}

impl<T> List<T> {
    /// The same part, with each item converted.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> List<U> {
        List {
            total: self.total,
            offset: self.offset,
            limit: self.limit,
            items: self.items.into_iter().map(convert).collect(),
        }
    }
}

/// A reference to a framework, a task or an agent, whose name is its hostname. The name is empty if it is no longer known.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Named {
    pub id: String,
    pub name: String,
}

impl Named {
    /// The name, or the id if there is none.
    pub fn label(&self) -> &str {
        if self.name.trim().is_empty() {
            &self.id
        } else {
            &self.name
        }
    }
}

/// One scalar resource. As in Mesos, `used` is the allocated amount; actual usage is a [`Measurement`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    pub name: String,
    pub total: f64,
    pub used: f64,
    pub offered: f64,
}

impl Usage {
    pub fn free(&self) -> f64 {
        (self.total - self.used - self.offered).max(0.0)
    }
}
