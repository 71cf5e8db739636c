//! URI schemes, and the command that reads each of them.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::spec::FetcherSpec;

/// `-q` comes first, or the user's own settings are read.
const CURL: &str = "curl -q --fail --silent --show-error --location --globoff --proto-redir =http,https,ftp,ftps \
                    --connect-timeout 30 --speed-limit 1 --speed-time";

/// Runs its arguments with the variable [`INPUT`] as their standard input.
const WITH_INPUT: &str = "exec \"$@\" <<END\n$FETCHER_INPUT\nEND";
const INPUT: &str = "FETCHER_INPUT";

/// A tool that reads a source.
pub(super) struct Download {
    pub(super) arguments: Vec<String>,
    /// For what may hold a password. Unlike the arguments, other users cannot read it.
    pub(super) variable: Option<(String, String)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    Local(String),
    Curl(String),
    /// As in Mesos, the Hadoop client gets every other scheme, such as `hdfs` and `s3a`.
    Hadoop {
        client: PathBuf,
        uri: String,
    },
}

impl Source {
    pub(super) fn parse(uri: &str, fetcher: &FetcherSpec) -> Result<Self, String> {
        let uri = uri.trim_start();
        let path = match uri.split_once("://") {
            Some(("file", rest)) => rest.strip_prefix("localhost").unwrap_or(rest).into(),
            Some(("http" | "https" | "ftp" | "ftps", _)) => return Ok(Source::Curl(uri.to_owned())),
            Some((scheme, _)) => {
                let client = hadoop_client(fetcher).ok_or_else(|| {
                    format!(
                        "without a Hadoop client, this agent supports paths, file, http, https, ftp and ftps, not {scheme}"
                    )
                })?;
                let uri = uri.to_owned();
                return Ok(Source::Hadoop { client, uri });
            }
            None => fetcher.frameworks_home.clone().unwrap_or_default().join(uri),
        };
        match path.is_absolute() {
            true => Ok(Source::Local(path.display().to_string())),
            false => Err("the path is not absolute".into()),
        }
    }

    /// The text after the last slash. As in Mesos, it includes a query.
    pub(super) fn file_name(&self) -> Option<&str> {
        let path = match self {
            Source::Local(path) => path,
            Source::Curl(uri) | Source::Hadoop { uri, .. } => uri.split_once("://")?.1,
        };
        Some(path.rsplit_once('/')?.1).filter(|name| !name.is_empty())
    }

    pub(super) fn is_executable(&self) -> bool {
        let Source::Local(path) = self else { return false };
        Path::new(path)
            .metadata()
            .is_ok_and(|it| it.permissions().mode() & 0o100 != 0)
    }

    /// The command that writes the content to `target`, or to its standard output.
    pub(super) fn command(&self, target: Option<&str>, fetcher: &FetcherSpec) -> Download {
        let owned = |words: &[&str]| Download {
            arguments: words.iter().map(|word| (*word).to_owned()).collect(),
            variable: None,
        };
        match (self, target) {
            (Source::Local(path), Some(target)) => owned(&["cp", "-L", path, target]),
            (Source::Local(path), None) => owned(&["cat", path]),
            (Source::Curl(uri), _) => {
                let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                // The file's name includes the query, which may be a signature.
                let config = format!(
                    "url = \"{}\"\noutput = \"{}\"",
                    quoted(uri),
                    quoted(target.unwrap_or("-"))
                );
                let stall = fetcher.stall_seconds.to_string();
                let words = ["sh", "-c", WITH_INPUT, "sh"].into_iter().chain(CURL.split(' '));
                Download {
                    variable: Some((INPUT.to_owned(), config)),
                    ..owned(&Vec::from_iter(words.chain([&stall, "--config", "-"])))
                }
            }
            (Source::Hadoop { client, uri }, Some(target)) => {
                owned(&[&client.to_string_lossy(), "fs", "-copyToLocal", uri, target])
            }
            (Source::Hadoop { client, uri }, None) => owned(&[&client.to_string_lossy(), "fs", "-cat", uri]),
        }
    }
}

fn hadoop_client(fetcher: &FetcherSpec) -> Option<PathBuf> {
    let home = fetcher.hadoop_home.clone();
    if let Some(home) = home.or_else(|| std::env::var_os("HADOOP_HOME").map(PathBuf::from)) {
        return Some(home.join("bin/hadoop"));
    }
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join("hadoop"))
        .find(|client| client.exists())
}

/// A URI without its user information and query, which may hold credentials.
pub(super) fn redacted(uri: &str) -> String {
    let Some((scheme, rest)) = uri.split_once("://") else {
        return uri.to_owned();
    };
    let rest = rest.split_once('?').map_or(rest, |(rest, _)| rest);
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_paths_need_frameworks_home() {
        let mut fetcher = FetcherSpec::default();
        let local = Ok(Source::Local("/etc/hosts".into()));
        for uri in ["file:///etc/hosts", "file://localhost/etc/hosts", " /etc/hosts"] {
            assert_eq!(Source::parse(uri, &fetcher), local);
        }
        assert!(Source::parse("hosts", &fetcher).unwrap_err().contains("not absolute"));
        fetcher.frameworks_home = Some("/etc".into());
        assert_eq!(Source::parse("hosts", &fetcher), local);
    }

    #[test]
    fn the_file_name_is_the_last_segment() {
        for (uri, name) in [
            ("http://h:1/a/x.tgz", Some("x.tgz")),
            ("https://h", None),
            ("https://h/a/", None),
        ] {
            assert_eq!(Source::Curl(uri.into()).file_name(), name);
        }
    }

    #[test]
    fn curl_gets_a_password_outside_its_arguments() {
        let folder = tempfile::tempdir().unwrap();
        let (source, target) = (folder.path().join("pa$$word`"), folder.path().join("a \"b\"\\\nEND\n"));
        std::fs::write(&source, "content").unwrap();
        let download =
            Source::Curl(format!("file://{}", source.display())).command(target.to_str(), &FetcherSpec::default());
        assert!(!download.arguments.concat().contains("word"));
        let mut command = std::process::Command::new(&download.arguments[0]);
        assert!(
            command
                .args(&download.arguments[1..])
                .envs(download.variable)
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(std::fs::read(target).unwrap(), b"content");
    }

    #[test]
    fn errors_omit_credentials() {
        assert_eq!(redacted("https://me:secret@h/a@1?token=x"), "https://h/a@1");
    }
}
