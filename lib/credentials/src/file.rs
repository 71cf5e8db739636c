//! Credential files in the two forms Mesos reads: JSON, and lines of two words. In both, a line that begins with `#` is a comment.
//!
//! Errors name the file and the line and never quote the content: what is wrong in a credentials file may be a secret.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use secrecy::{ExposeSecret, SecretString};
use serde::Deserialize;
use user_text::Kind;

use crate::credential::Credential;

/// Permissions of everybody who is neither the owner nor in the group.
const OTHERS: u32 = 0o007;

const EXPECTED: &str =
    "expected {\"credentials\":[{\"principal\":\"…\",\"secret\":\"…\"}]} or {\"principal\":\"…\",\"secret\":\"…\"}";
const NO_PRINCIPAL: &str = "a credential has an empty principal";
const NO_SECRET: &str = "a credential has an empty secret";

/// How the texts of the JSON decoder begin that quote nothing of the file.
const HARMLESS: [&str; 4] = ["missing field", "duplicate field", NO_PRINCIPAL, NO_SECRET];

/// Why a credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file cannot be read.
    #[error("cannot read the credentials file {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The file holds something else.
    #[error("{}:{line}: {problem}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line with the problem, from 1.
        line: usize,
        /// What is wrong; quotes nothing of the file.
        problem: String,
    },
}

/// What is wrong and where.
type Problem = (usize, String);

#[derive(Deserialize)]
struct Document {
    #[serde(default, deserialize_with = "entries")]
    credentials: Option<Vec<Entry>>,
    principal: Option<String>,
    secret: Option<SecretString>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(deserialize_with = "principal")]
    principal: String,
    #[serde(deserialize_with = "secret")]
    secret: SecretString,
}

fn entries<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Entry>>, D::Error> {
    user_text::json::list(deserializer).map(Some)
}

fn principal<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let principal = String::deserialize(deserializer)?;
    if principal.is_empty() {
        return Err(serde::de::Error::custom(NO_PRINCIPAL));
    }
    Ok(principal)
}

fn secret<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<SecretString, D::Error> {
    let secret = SecretString::deserialize(deserializer)?;
    if secret.expose_secret().is_empty() {
        return Err(serde::de::Error::custom(NO_SECRET));
    }
    Ok(secret)
}

pub(crate) fn read_all(path: &Path) -> Result<Vec<Credential>, CredentialsError> {
    let path = without_scheme(path);
    let text = read(path)?;
    for line in commented_credentials(text.expose_secret()) {
        tracing::warn!(
            "{}:{line}: this line is a comment; a principal that begins with # needs a file in JSON",
            path.display()
        );
    }
    parse(text.expose_secret()).map_err(|problem| malformed(path, problem))
}

pub(crate) fn read_one(path: &Path) -> Result<Credential, CredentialsError> {
    let mut credentials = read_all(path)?;
    match (credentials.pop(), credentials.len()) {
        (Some(credential), 0) => Ok(credential),
        (_, others) => Err(malformed(
            without_scheme(path),
            (1, format!("expected one credential, found {}", others + 1)),
        )),
    }
}

/// Mesos takes `file:///etc/x` for `/etc/x`.
fn without_scheme(path: &Path) -> &Path {
    path.to_str()
        .and_then(|text| text.strip_prefix("file://"))
        .map_or(path, Path::new)
}

fn read(path: &Path) -> Result<SecretString, CredentialsError> {
    let unreadable = |source| CredentialsError::Unreadable {
        path: path.to_owned(),
        source,
    };
    let text = user_text::read(path, Kind::Credentials).map_err(unreadable)?;
    let mode = path.metadata().map_err(unreadable)?.permissions().mode();
    if mode & OTHERS != 0 {
        tracing::warn!(
            path = %path.display(), mode = format!("{:o}", mode & 0o777),
            "the credentials file is accessible to other users; run chmod o-rwx"
        );
    }
    Ok(text.into())
}

fn malformed(path: &Path, (line, problem): Problem) -> CredentialsError {
    CredentialsError::Malformed {
        path: path.to_owned(),
        line,
        problem,
    }
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

/// The numbers of the comment lines that have the form of a credential.
fn commented_credentials(text: &str) -> impl Iterator<Item = usize> {
    let numbered = (1..).zip(text.lines());
    numbered
        .filter(|(_, line)| is_comment(line) && line.split_ascii_whitespace().count() == 2)
        .map(|(number, _)| number)
}

/// At least one credential.
fn parse(text: &str) -> Result<Vec<Credential>, Problem> {
    // Comments become empty lines, so that problems name the right one.
    let kept: Vec<&str> = text
        .lines()
        .map(|line| if is_comment(line) { "" } else { line })
        .collect();
    let text = SecretString::from(kept.join("\n"));
    let text = text.expose_secret();
    let credentials = if text.trim_start().starts_with('{') {
        parse_json(text)?
    } else {
        parse_lines(text)?
    };
    if credentials.is_empty() {
        return Err((1, "the file contains no credential".to_owned()));
    }
    Ok(credentials)
}

fn parse_json(text: &str) -> Result<Vec<Credential>, Problem> {
    let document: Document = serde_json::from_str(text).map_err(|error| json_problem(&error))?;
    match document {
        Document {
            credentials: Some(entries),
            principal: None,
            secret: None,
        } => Ok(entries
            .into_iter()
            .map(|entry| Credential::new(entry.principal, entry.secret))
            .collect()),
        Document {
            credentials: None,
            principal: Some(principal),
            secret: Some(secret),
        } => match (principal.is_empty(), secret.expose_secret().is_empty()) {
            (true, _) => Err((1, NO_PRINCIPAL.to_owned())),
            (_, true) => Err((1, NO_SECRET.to_owned())),
            _ => Ok(vec![Credential::new(principal, secret)]),
        },
        _ => Err((1, EXPECTED.to_owned())),
    }
}

/// The decoder's text where it is certain to quote nothing: complaints about a value quote the value.
fn json_problem(error: &serde_json::Error) -> Problem {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(text.as_str(), |(text, _)| text);
    let is_harmless = !error.is_data() || HARMLESS.iter().any(|start| text.starts_with(start));
    let problem = if is_harmless { text } else { EXPECTED };
    (error.line().max(1), problem.to_owned())
}

fn parse_lines(text: &str) -> Result<Vec<Credential>, Problem> {
    let lines = text.lines().enumerate();
    lines
        .map(|(index, line)| (index + 1, line.split_ascii_whitespace().collect::<Vec<_>>()))
        .filter(|(_, words)| !words.is_empty())
        .map(|(number, words)| match words[..] {
            [principal, secret] => Ok(Credential::new(principal, secret.into())),
            _ => Err((
                number,
                format!("expected a principal and a secret, found {} words", words.len()),
            )),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> Vec<(String, String)> {
        let credentials = parse(text).unwrap();
        credentials
            .into_iter()
            .map(|credential| (credential.principal, credential.secret.expose_secret().to_owned()))
            .collect()
    }

    #[test]
    fn both_forms_of_mesos_are_read() {
        let expected = [
            ("agent1".to_owned(), "s1".to_owned()),
            ("fw 1".to_owned(), "s 2".to_owned()),
        ];
        let json =
            r#"{"credentials": [{"principal": "agent1", "secret": "s1"}, {"principal": "fw 1", "secret": "s 2"}]}"#;
        assert_eq!(parts(json), expected);
        assert_eq!(
            parts("\n agent1  s1 \r\n\nops x"),
            [("agent1", "s1"), ("ops", "x")].map(|(a, b)| (a.into(), b.into()))
        );
        assert_eq!(parts(r#"{"principal":"agent1","secret":"s1"}"#), expected[..1]);
    }

    #[test]
    fn comment_lines_are_no_credentials_and_those_that_were_are_found() {
        let text = "#first pw\n# who may log in\nops #p#w\n\t#former pw2\r\n# operators\n#\n";
        assert_eq!(parts(text), [("ops".to_owned(), "#p#w".to_owned())]);
        assert_eq!(commented_credentials(text).collect::<Vec<_>>(), [1, 4, 5]);
        let json = r##"# the list
            {"credentials": [
              # {"principal": "former", "secret": "pw2"},
              {"principal": "#ops", "secret": "pw"}]}"##;
        assert_eq!(parts(json), [("#ops".to_owned(), "pw".to_owned())]);
    }

    #[test]
    fn a_single_credential_needs_no_list() {
        let text = r#"{"credentials": {"principal": "ops", "secret": "pw"}}"#;
        assert_eq!(parts(text), [("ops".to_owned(), "pw".to_owned())]);
    }

    #[test]
    fn problems_name_the_line_and_never_a_secret() {
        for (text, line, expected) in [
            ("", 1, "no credential"),
            ("#a hunter2\n", 1, "no credential"),
            ("#a s1\nb hunter2 # old\n", 2, "found 4 words"),
            ("{\"credentials\":[]}", 1, "no credential"),
            ("a s1\nb hunter2 x\n", 2, "found 3 words"),
            ("a s1\n\nhunter2\n", 3, "found 1 words"),
            (
                "{\"credentials\":[\n{\"principal\":\"a\"}]}",
                2,
                "missing field `secret`",
            ),
            (
                "{\"credentials\":[\n{\"principal\":\"a\",\"secret\":5551234}]}",
                2,
                "expected {",
            ),
            (
                "{\"credentials\":[\n{\"principal\":\"\",\"secret\":\"hunter2\"}]}",
                2,
                NO_PRINCIPAL,
            ),
            (
                "{\"credentials\":[{\"principal\":\"a\",\n\"secret\":\"\"}]}",
                2,
                NO_SECRET,
            ),
            ("{\"credentials\":\n\"hunter2\"}", 2, "expected {"),
            ("{\"principal\":\"a\",\"secret\":\"\"}", 1, NO_SECRET),
            ("{\"principal\":\"hunter2\"}", 1, "expected {"),
            (
                "{\"principal\":\"a\"\n\"secret\":\"hunter2\"}",
                2,
                "expected `,` or `}`",
            ),
        ] {
            let (at, problem) = parse(text).unwrap_err();
            assert_eq!(at, line, "{text}: {problem}");
            assert!(problem.contains(expected), "{text}: {problem}");
            assert!(
                !problem.contains("hunter2") && !problem.contains("5551234"),
                "{problem}"
            );
        }
    }

    #[test]
    fn files_are_named_in_errors() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("credential");
        let missing = Credential::read(&path).unwrap_err().to_string();
        assert!(missing.contains(path.to_str().unwrap()), "{missing}");
        std::fs::write(&path, "a s1\nb s2\n").unwrap();
        let two = Credential::read(&path).unwrap_err().to_string();
        assert_eq!(two, format!("{}:1: expected one credential, found 2", path.display()));
        let with_scheme = PathBuf::from(format!("file://{}", path.display()));
        assert_eq!(crate::Credentials::read(&with_scheme).unwrap().principals(), 2);
    }
}
