//! The masters a client is started with, as given to `--master`: a list of them, or where their leader is found; and the credential it
//! shows them.

use std::io;
use std::net::SocketAddrV4;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use credentials::Credential;
use seams::{Network, Peek, PeekAndUpdate, Seams};
use zookeeper_protocol::{InvalidUrl, ZkUrl};

use crate::cluster::Cluster;
use crate::membership::Membership;

/// Port of a master whose port is not given.
const DEFAULT_PORT: u16 = 5050;
/// Long round trips with TLS, and a lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// One or more masters, each a `host:port` text, in the order given and without repetition; or the URL of a directory in ZooKeeper. Any
/// member of the cluster will do; the others are learnt from it, and clones of the list share them.
///
/// Everything made from a list with a credential shows it to masters (HTTP basic). Lists are equal when they name the same
/// masters.
#[derive(Clone, Debug)]
pub struct MasterList {
    source: Source,
    credential: Option<Credential>,
    asks_for_tls: bool,
    network: Option<Arc<dyn Network>>,
    pub(crate) cluster: Arc<Cluster>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Addresses(Vec<String>),
    Directory(ZkUrl),
}

impl From<Source> for MasterList {
    fn from(source: Source) -> Self {
        MasterList {
            source,
            credential: None,
            asks_for_tls: false,
            network: None,
            cluster: Arc::default(),
        }
    }
}

impl PartialEq for MasterList {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for MasterList {}

/// Why a text names no masters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MasterListError {
    /// Nothing is named.
    #[error("the list of masters '{0}' is empty: expected host:port[,host:port…], zk://host:port/path or file:///path")]
    Empty(String),
    /// A ZooKeeper URL that is none.
    #[error(transparent)]
    Url(#[from] InvalidUrl),
    /// A file that cannot be read.
    #[error("cannot read the masters from {path}: {reason}")]
    File {
        /// The file.
        path: String,
        /// Why not.
        reason: String,
    },
    /// What a file holds names no masters.
    #[error("{path}: {problem}")]
    InFile {
        /// The file.
        path: String,
        /// What is wrong with it.
        problem: Box<MasterListError>,
    },
    /// One entry is not `host:port`.
    #[error("master '{entry}' in '{list}' is not host:port")]
    BadEntry {
        /// The entry that does not parse.
        entry: String,
        /// The whole text.
        list: String,
    },
}

impl MasterList {
    /// The `host:port` texts; none if the leader is found in a directory.
    pub fn addresses(&self) -> &[String] {
        match &self.source {
            Source::Addresses(addresses) => addresses,
            Source::Directory(_) => &[],
        }
    }

    /// The same masters, to whom `credential` is shown.
    #[must_use]
    pub fn with_credential(mut self, credential: Option<Credential>) -> Self {
        self.credential = credential;
        self
    }

    /// The same masters, for a client whose identity says which cluster it belongs to; see [`enrollment::Trust::lineage`].
    ///
    /// It follows a restore of that cluster once no leader has responded for `restore_delay`, by default for 10 s.
    #[must_use]
    pub fn with_lineage(mut self, lineage: &[String], restore_delay: Option<Duration>) -> Self {
        self.cluster = Arc::new(Cluster::of(lineage, restore_delay));
        self
    }

    /// Whether the voters are known, and none has this address in its pid.
    pub fn is_stranger(&self, address: SocketAddrV4) -> bool {
        let membership = self.cluster.membership.peek();
        membership.voters().next().is_some() && membership.voters().all(|it| it.address != address)
    }

    /// What is shown to the masters.
    pub fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// Whether the credential comes from `mesoraft join`, and not from a credentials file.
    pub fn has_issued_credential(&self) -> bool {
        self.credential()
            .is_some_and(|it| it.has_secret_prefix(enrollment::Secrets::PREFIX))
    }

    /// Whether a master was named with `https://`. The caller then has to use a network that speaks TLS.
    pub fn asks_for_tls(&self) -> bool {
        self.asks_for_tls
    }

    /// The same masters, reached over `network` by whoever uses [`Self::seams`].
    #[must_use]
    pub fn with_network(mut self, network: Arc<dyn Network>) -> Self {
        self.network = Some(network);
        self
    }

    /// The seams with which a real process reaches these masters and their agents.
    pub fn seams(&self) -> Seams {
        match &self.network {
            Some(network) => Seams::real().with_network(network.clone()),
            None => Seams::real(),
        }
    }

    /// Where the leader is found, if not by asking the masters.
    pub(crate) fn directory(&self) -> Option<&ZkUrl> {
        match &self.source {
            Source::Addresses(_) => None,
            Source::Directory(url) => Some(url),
        }
    }

    /// Texts that, joined by commas, are read as this list again. They hold the credentials of a URL.
    pub fn texts(&self) -> Vec<String> {
        match &self.source {
            Source::Addresses(addresses) => addresses.clone(),
            Source::Directory(url) => vec![url.with_credentials()],
        }
    }

    /// Whether the masters have turned out to be reachable only through a load balancer or a tunnel.
    pub fn is_behind_gateway(&self) -> bool {
        self.cluster.has_gateway()
    }

    /// Checks the path to a `peer` to which a gateway cannot forward, so that its caller does not retry in vain.
    pub async fn require_direct(&self, address: &str, peer: &str) -> io::Result<()> {
        if !self.is_behind_gateway() {
            return Ok(());
        }
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, self.seams().network.connect(address)).await;
        connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map(drop).map_err(|error| {
            let text = format!("this needs a direct connection to {peer} at {address}, not only to the masters' load balancer or tunnel: {error}");
            io::Error::new(error.kind(), text)
        })
    }

    /// Updates `servers`, the addresses of another port of the masters: the present voters take the place of those that have left.
    pub fn relocate(&self, servers: &[String]) -> Vec<String> {
        let membership = self.cluster.membership.peek();
        match servers.first().and_then(|server| server.rsplit_once(':')) {
            // `join` has listed the masters of that moment, which is no choice of the operator's.
            Some((_, port)) if self.has_issued_credential() && membership.voters().count() > servers.len() => {
                membership
                    .voters()
                    .map(|it| format!("{}:{port}", it.hostname()))
                    .collect()
            }
            _ => membership.relocate(servers),
        }
    }

    /// What has been learnt about the cluster, for [`Self::recall`] in another process. It holds no secret.
    pub fn memory(&self) -> String {
        format!("{}{}", self.heading(), *self.cluster.membership.peek())
    }

    /// Waits until something has been learnt that is not `saved` yet, and returns the new [`Self::memory`].
    pub async fn next_memory(&self, saved: &str) -> String {
        let mut changes = self.cluster.membership.subscribe();
        loop {
            let is_known = changes.peek_and_update().is_known();
            if is_known && self.memory() != saved {
                return self.memory();
            }
            // `self` holds the sender.
            changes.changed().await.ok();
        }
    }

    /// Continues with a [`Self::memory`], unless it is empty or that of another list.
    ///
    /// Errors: it is damaged, and is ignored.
    pub fn recall(&self, memory: &str) -> io::Result<()> {
        match Membership::parse(memory) {
            None if !memory.is_empty() => return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid content")),
            Some(known) if memory.starts_with(&self.heading()) => drop(self.cluster.membership.send_replace(known)),
            _ => {}
        }
        Ok(())
    }

    fn heading(&self) -> String {
        let mut addresses = self.directory().map_or(self.addresses(), ZkUrl::servers).to_vec();
        addresses.sort();
        format!(
            "master: {}{}\n",
            addresses.join(","),
            self.directory().map(|url| url.path().to_string()).unwrap_or_default()
        )
    }

    fn parse(list: &str) -> Result<Self, MasterListError> {
        if list.trim_start().starts_with("zk://") {
            return Ok(MasterList::from(Source::Directory(list.parse()?)));
        }
        let mut addresses: Vec<String> = Vec::new();
        for entry in list.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty()) {
            let address = parse_entry(entry).ok_or_else(|| MasterListError::BadEntry {
                entry: entry.to_owned(),
                list: list.to_owned(),
            })?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if addresses.is_empty() {
            return Err(MasterListError::Empty(list.to_owned()));
        }
        Ok(MasterList {
            asks_for_tls: list.contains("https://"),
            ..MasterList::from(Source::Addresses(addresses))
        })
    }
}

impl FromStr for MasterList {
    type Err = MasterListError;

    /// Reads `host[:port][,host[:port]…]`, `zk://…` ([`ZkUrl`]), or `file:///path` (also a path alone) of a file that holds one of the
    /// two. Tolerates `http://` or `https://` before an entry, `master@` and a trailing `/`. Any other `name@` is the name in
    /// the certificate of a master that is reached through a tunnel.
    fn from_str(list: &str) -> Result<Self, MasterListError> {
        let path = list.trim().strip_prefix("file://").unwrap_or(list.trim());
        if !path.starts_with('/') {
            return Self::parse(list);
        }
        let text = user_text::read(path, user_text::Kind::Masters).map_err(|error| MasterListError::File {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        Self::parse(text.trim()).map_err(|problem| MasterListError::InFile {
            path: path.to_owned(),
            problem: Box::new(problem),
        })
    }
}

fn parse_entry(entry: &str) -> Option<String> {
    let rest = entry.strip_prefix("http://").or_else(|| entry.strip_prefix("https://"));
    let rest = rest.unwrap_or(entry);
    let rest = rest.strip_prefix("master@").unwrap_or(rest);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().ok().filter(|port| *port != 0)?),
        None => (rest, DEFAULT_PORT),
    };
    let is_host = |it: &str| !it.is_empty() && !it.contains(|c: char| c.is_whitespace() || "/@:()".contains(c));
    host.splitn(2, '@').all(is_host).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_in_order_without_repetition() {
        let list: MasterList = "m1:5050, http://m2:5051/,master@10.0.0.3:5052,m1:5050,m4"
            .parse()
            .unwrap();
        assert_eq!(list.addresses(), ["m1:5050", "m2:5051", "10.0.0.3:5052", "m4:5050"]);
        assert_eq!(list.texts().join(",").parse(), Ok(list));
    }

    #[test]
    fn a_memory_counts_only_for_the_same_masters() {
        let memory = "master: m1:5050,m2:5050\ncluster: c\nvoters: 4 m4:5050 192.0.2.4:5050\nretired: \n";
        for (text, is_recalled) in [
            ("m2,m1", true),
            ("m1", false),
            ("m1,m2,m3", false),
            ("zk://m1:5050,m2:5050/m", false),
        ] {
            let list: MasterList = text.parse().unwrap();
            list.recall(&memory[..40]).unwrap_err();
            list.recall(memory).unwrap();
            assert_eq!(list.memory().contains("m4"), is_recalled, "{text}");
        }
    }

    #[test]
    fn a_directory_is_read_and_handed_on_with_its_credentials() {
        let text = "zk://user:secret@m1:2181,m2:2181/mesos";
        let list: MasterList = text.parse().unwrap();
        assert!(list.addresses().is_empty());
        assert_eq!(list.directory().unwrap().servers().len(), 2);
        assert_eq!(list.texts(), [text]);
        assert!(!format!("{list:?}").contains("secret"));
    }

    #[test]
    fn a_file_holds_any_form_but_another_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("masters");
        let path = file.display().to_string();
        for text in ["m1:5050,m2:5050\n", " zk://m1:2181/mesos\n"] {
            std::fs::write(&file, text).unwrap();
            let expected: MasterList = text.parse().unwrap();
            assert_eq!(path.parse(), Ok(expected.clone()));
            assert_eq!(format!("file://{path}").parse(), Ok(expected));
        }
        std::fs::write(&file, &path).unwrap();
        let error = path.parse::<MasterList>().unwrap_err().to_string();
        assert_eq!(error, format!("{path}: master '{path}' in '{path}' is not host:port"));
        let error = "file:///no/such/file".parse::<MasterList>().unwrap_err().to_string();
        assert!(
            error.starts_with("cannot read the masters from /no/such/file: No such file"),
            "{error}"
        );
    }

    #[test]
    fn what_names_no_masters_is_refused_with_the_entry_named() {
        assert_eq!("".parse::<MasterList>(), Err(MasterListError::Empty(String::new())));
        for (text, expected) in [
            (
                "m1:5050,m2:port",
                "master 'm2:port' in 'm1:5050,m2:port' is not host:port",
            ),
            (
                "zk://m1:2181",
                "zk://m1:2181 names no directory: expected zk://host:2181[,host:2181…]/mesos",
            ),
        ] {
            assert_eq!(text.parse::<MasterList>().unwrap_err().to_string(), expected);
        }
    }
}
