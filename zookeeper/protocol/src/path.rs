//! Paths of nodes, such as `/mesos`.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Longest path accepted, in bytes.
const PATH_BYTES_MAX: usize = 1024;

/// The path of a directory below the root: begins with a slash, ends without one, and names something between any two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZnodePath(Arc<str>);

/// Why a text is not the path of a directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("path '{path}' {problem}")]
pub struct InvalidPath {
    path: String,
    problem: &'static str,
}

impl ZnodePath {
    /// The path.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ZnodePath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl FromStr for ZnodePath {
    type Err = InvalidPath;

    fn from_str(path: &str) -> Result<Self, InvalidPath> {
        let problem = match path.strip_prefix('/') {
            None => Some("does not begin with a slash"),
            Some("") => Some("is the root: name a directory below it, such as /mesos"),
            Some(_) if path.len() > PATH_BYTES_MAX => Some("is longer than 1024 bytes"),
            Some(rest) if rest.split('/').any(|name| matches!(name, "" | "." | "..")) => {
                Some("has an empty name, '.' or '..' in it")
            }
            Some(rest) if rest.contains(|c: char| c.is_control()) => Some("has a control character in it"),
            Some(_) => None,
        };
        match problem {
            None => Ok(ZnodePath(path.into())),
            Some(problem) => Err(InvalidPath {
                path: path.to_owned(),
                problem,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_directory_is_refused_in_words() {
        for (path, expected) in [
            ("mesos", "path 'mesos' does not begin with a slash"),
            ("/", "path '/' is the root: name a directory below it, such as /mesos"),
            ("/mesos/", "path '/mesos/' has an empty name, '.' or '..' in it"),
            ("/a/../b", "path '/a/../b' has an empty name, '.' or '..' in it"),
            ("/a\nb", "path '/a\nb' has a control character in it"),
        ] {
            assert_eq!(path.parse::<ZnodePath>().unwrap_err().to_string(), expected);
        }
    }
}
