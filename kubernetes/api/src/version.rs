//! Kubernetes versions, and the upgrades between them.

use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const SUPPORTED_MINORS: RangeInclusive<u32> = 33..=36;

/// A release `1.MINOR.PATCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[expect(missing_docs, reason = "the parts of a version")]
pub struct Version {
    pub minor: u32,
    pub patch: u32,
}

impl Version {
    /// The version that the conformance tests run with.
    pub const DEFAULT: Version = Version { minor: 36, patch: 8 };

    /// Rejects a version whose flags and APIs the manager does not know.
    pub fn check_supported(self) -> Result<(), String> {
        let (first, last) = SUPPORTED_MINORS.into_inner();
        match SUPPORTED_MINORS.contains(&self.minor) {
            true => Ok(()),
            false => Err(format!("Kubernetes {self} is not supported: use 1.{first} to 1.{last}")),
        }
    }

    /// Enforces the version skew policy. Patch releases are interchangeable.
    pub fn check_upgrade(self, to: Version) -> Result<(), String> {
        to.check_supported()?;
        match to.minor.checked_sub(self.minor) {
            Some(0 | 1) => Ok(()),
            Some(_) => Err(format!(
                "cannot skip a minor version: upgrade from {self} to 1.{} first",
                self.minor + 1
            )),
            None => Err(format!(
                "cannot downgrade from {self} to {to}: restore a backup instead"
            )),
        }
    }
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.strip_prefix('v').unwrap_or(text).split('.').map(str::parse);
        match numbers.collect::<Vec<_>>()[..] {
            [Ok(1), Ok(minor), Ok(patch)] => Ok(Version { minor, patch }),
            _ => Err(format!(
                "expected a full Kubernetes version, such as {}",
                Version::DEFAULT
            )),
        }
    }
}

impl Display for Version {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "1.{}.{}", self.minor, self.patch)
    }
}

impl TryFrom<String> for Version {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Version> for String {
    fn from(version: Version) -> String {
        version.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_moves_by_at_most_one_minor_version() {
        let check = |to: &str| "v1.34.3".parse::<Version>()?.check_upgrade(to.parse()?);
        assert_eq!((check("1.35.0"), check("v1.34.1")), (Ok(()), Ok(())));
        for (to, cause) in [
            ("1.36.0", "to 1.35 first"),
            ("1.33.9", "downgrade"),
            ("1.99.0", "not supported"),
            ("1.35", "full"),
        ] {
            assert!(check(to).unwrap_err().contains(cause), "{to}");
        }
    }
}
