//! `zk://[user:password@]host:port[,host:port…]/path`, the form in which agents, drivers and tools are given an ensemble.

use std::fmt;
use std::str::FromStr;

use crate::path::{InvalidPath, ZnodePath};

/// Port of a server whose port is not given.
const DEFAULT_PORT: u16 = 2181;

/// An ensemble, or masters that answer like one, and the directory in it.
#[derive(Clone, PartialEq, Eq)]
pub struct ZkUrl {
    /// `user:password`, sent as `digest`.
    pub(crate) credentials: Option<String>,
    /// `host:port` texts, at least one.
    pub(crate) servers: Vec<String>,
    pub(crate) path: ZnodePath,
}

/// Why a text is not such a URL. Never shows the credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    /// It begins differently.
    #[error("'{0}' does not begin with zk://")]
    Scheme(String),
    /// Nothing follows the servers.
    #[error("zk://{0} names no directory: expected zk://host:2181[,host:2181…]/mesos")]
    NoPath(String),
    /// The directory cannot be one.
    #[error("zk://{servers}: {problem}")]
    Path {
        /// The servers before it.
        servers: String,
        /// What is wrong.
        problem: InvalidPath,
    },
    /// No server is named.
    #[error("zk://…{0} names no server: expected zk://host:2181[,host:2181…]/mesos")]
    NoServer(String),
    /// A server is not `host:port`.
    #[error("server '{server}' in zk://{servers} is not host:port")]
    Server {
        /// The one that is none.
        server: String,
        /// All of them.
        servers: String,
    },
    /// What stands before the `@` is not `user:password`.
    #[error("the credentials before '@{0}' are not user:password")]
    Credentials(String),
}

impl ZkUrl {
    /// The `host:port` texts of the servers, in the order given.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// The directory.
    pub fn path(&self) -> &ZnodePath {
        &self.path
    }

    /// The text it was read from, credentials included: to hand it on, not to show it.
    pub fn with_credentials(&self) -> String {
        let credentials = self.credentials.as_ref().map(|credentials| format!("{credentials}@"));
        format!(
            "zk://{}{}{}",
            credentials.unwrap_or_default(),
            self.servers.join(","),
            self.path
        )
    }
}

/// Without the credentials.
impl fmt::Display for ZkUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "zk://{}{}", self.servers.join(","), self.path)
    }
}

impl fmt::Debug for ZkUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ZkUrl({self})")
    }
}

impl FromStr for ZkUrl {
    type Err = InvalidUrl;

    fn from_str(url: &str) -> Result<Self, InvalidUrl> {
        let rest = url
            .trim()
            .strip_prefix("zk://")
            .ok_or_else(|| InvalidUrl::Scheme(url.to_owned()))?;
        // A password may contain a slash or an @, a server's name neither.
        let (credentials, rest) = match rest.rsplit_once('@') {
            Some((credentials, rest)) => (Some(credentials.to_owned()), rest),
            None => (None, rest),
        };
        let is_pair = |credentials: &String| credentials.split_once(':').is_some_and(|(user, _)| !user.is_empty());
        if credentials.as_ref().is_some_and(|credentials| !is_pair(credentials)) {
            return Err(InvalidUrl::Credentials(rest.to_owned()));
        }
        let (servers, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => return Err(InvalidUrl::NoPath(rest.to_owned())),
        };
        let parsed = parse_servers(servers)?;
        if parsed.is_empty() {
            return Err(InvalidUrl::NoServer(path.to_owned()));
        }
        let path = path.parse().map_err(|problem| InvalidUrl::Path {
            servers: servers.to_owned(),
            problem,
        })?;
        Ok(ZkUrl {
            credentials,
            servers: parsed,
            path,
        })
    }
}

fn parse_servers(servers: &str) -> Result<Vec<String>, InvalidUrl> {
    let mut parsed = Vec::new();
    for server in servers.split(',').map(str::trim).filter(|server| !server.is_empty()) {
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) => (host, port.parse::<u16>().ok()),
            None => (server, Some(DEFAULT_PORT)),
        };
        let is_host = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c == ':');
        let port = port.filter(|port| is_host && *port != 0);
        let port = port.ok_or_else(|| InvalidUrl::Server {
            server: server.to_owned(),
            servers: servers.to_owned(),
        })?;
        parsed.push(format!("{host}:{port}"));
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read() {
        let url: ZkUrl = "zk://m1:2181,m2, 10.0.0.3:2182/prod/mesos".parse().unwrap();
        assert_eq!(url.servers(), ["m1:2181", "m2:2181", "10.0.0.3:2182"]);
        assert_eq!(url.path().as_str(), "/prod/mesos");
        assert_eq!(url.credentials, None);
        let url: ZkUrl = "zk://user:p@ss/word@m1:2181/mesos".parse().unwrap();
        assert_eq!(url.credentials.as_deref(), Some("user:p@ss/word"));
        assert_eq!(url.with_credentials(), "zk://user:p@ss/word@m1:2181/mesos");
    }

    #[test]
    fn what_is_wrong_is_named_and_a_password_never_shown() {
        for (url, expected) in [
            ("m1:2181/mesos", "'m1:2181/mesos' does not begin with zk://"),
            (
                "zk://m1:2181",
                "zk://m1:2181 names no directory: expected zk://host:2181[,host:2181…]/mesos",
            ),
            (
                "zk://m1:2181/",
                "zk://m1:2181: path '/' is the root: name a directory below it, such as /mesos",
            ),
            (
                "zk:///mesos",
                "zk://…/mesos names no server: expected zk://host:2181[,host:2181…]/mesos",
            ),
            (
                "zk://m1:2181,m2:x/mesos",
                "server 'm2:x' in zk://m1:2181,m2:x is not host:port",
            ),
            ("zk://m1:0/mesos", "server 'm1:0' in zk://m1:0 is not host:port"),
            (
                "zk://secret@m1:2181/mesos",
                "the credentials before '@m1:2181/mesos' are not user:password",
            ),
        ] {
            assert_eq!(url.parse::<ZkUrl>().unwrap_err().to_string(), expected, "{url}");
        }
        let url: ZkUrl = "zk://user:secret@m1:2181/mesos".parse().unwrap();
        assert_eq!(format!("{url} {url:?}"), "zk://m1:2181/mesos ZkUrl(zk://m1:2181/mesos)");
    }
}
