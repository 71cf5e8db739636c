//! Tools for testing the ZooKeeper store: a client that shares no code with the product, and a real ZooKeeper.

mod ensemble;
mod fault;
mod servers;
mod session;
pub mod wire;

use std::path::{Path, PathBuf};

use anyhow::Result;

pub use self::ensemble::Ensemble;
pub use self::fault::Fault;
pub(crate) use self::servers::wait_for_store;
pub use self::servers::{Servers, System, hosts, store};
pub use self::session::{Session, word};
pub use self::wire::{Acl, Body, Event, Reply, Request, Stat};
use crate::framework;
use crate::node::Node;

/// The `digest` credential of the superuser. kazoo's tests have it built in.
pub const SUPERUSER: &str = "super:test";

/// The identity of [`SUPERUSER`], as servers are configured with it.
pub const SUPERUSER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// JVM options for a quick start in little memory.
pub const SMALL_JVM: [&str; 3] = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// The installation of a directory of `tests/zookeeper`: in `MESORAFT_ZOOKEEPER`, or where `cargo xtask clients` puts it.
pub fn installed(name: &str) -> Result<PathBuf> {
    Ok(framework::client("MESORAFT_ZOOKEEPER", "zookeeper")?.join(name))
}

/// A directory of `tests/zookeeper`.
pub fn sources(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("zookeeper").join(name)
}

/// A JVM, not yet started, with the classes and jars of an installation. It logs to `name.log` in `folder`.
pub fn java(installation: &str, folder: &Path, name: &str, options: &[&str], arguments: &[&str]) -> Result<Node> {
    let class_path = format!("{0}/classes:{0}/lib/*", installed(installation)?.display());
    let temporary = format!("-Djava.io.tmpdir={}", folder.display());
    let logging = "-Dorg.slf4j.simpleLogger.showDateTime=true";
    let words = [options, &["-cp", &class_path, &temporary, logging], arguments].concat();
    let words = words.into_iter().map(str::to_owned).collect();
    Ok(Node::new(name, "java", words, folder.join(format!("{name}.log"))))
}
