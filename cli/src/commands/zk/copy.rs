//! `import` and `export`: read both sides, write the difference, then read both again and compare.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use client::{Encoding, Operator};
use credentials::{Credential, SecretString};
use pages::text::{bytes, count};
use seams::Seams;
use zookeeper_protocol::client::Node;

use super::ensemble::Ensemble;
use super::plan::{Plan, Scope, Tree, is_within};
use super::{node_path, rehearsal, replay, store};
use crate::commands::has_port;
use crate::credential::MasterFlags;
use crate::output::{complain, say};

/// The server's own configuration and quotas.
const SYSTEM_NODES: &str = "/zookeeper";
/// ZooKeeper's default `jute.maxbuffer`, less room for the rest of a request.
const ENSEMBLE_NODE_BYTES: usize = (1 << 20) - (1 << 10);

#[derive(Debug, clap::Args)]
pub(super) struct CopyFlags {
    /// The ensemble and the subtree to copy: zk://host:port[,host:port…][/path]. The path is the same on both sides
    #[arg(value_name = "URL")]
    url: String,

    /// File with digest credentials for the ensemble, as one line "user password"; may be repeated
    #[arg(long = "zk_credential", value_name = "FILE")]
    zk_credentials: Vec<PathBuf>,

    /// Connect to the ensemble with the same TLS settings as to the masters
    #[arg(long = "zk_tls")]
    zk_tls: bool,

    /// Delete subtrees at the destination that differ from the source, and copy them again
    #[arg(long = "replace")]
    replace: bool,

    /// Compare both sides, check the limits of the masters and print what would change, without writing
    #[arg(long = "dry_run")]
    dry_run: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Import,
    Export,
}

enum Side {
    Ensemble(Ensemble),
    Masters(Box<Operator>),
}

impl Side {
    async fn read(&self, scope: &Scope, wanted: &dyn Fn(&str) -> bool) -> Result<Tree> {
        let wanted = |path: &str| !is_within(path, SYSTEM_NODES) && wanted(path);
        match self {
            Side::Ensemble(ensemble) => ensemble.read(scope, &wanted).await,
            Side::Masters(operator) => store::read(operator, scope, &wanted).await,
        }
    }

    /// Errors: a write of the plan would be rejected.
    async fn check(&self, plan: &Plan, zxid: i64, current: &Tree, scope: &Scope) -> Result<()> {
        let Side::Masters(operator) = self else {
            let is_large = |node: &&Node| node.data.as_ref().is_some_and(|data| data.len() > ENSEMBLE_NODE_BYTES);
            if let Some(Node { path, .. }) = plan.create.iter().find(is_large) {
                complain(&format!(
                    "warning: {path} needs an ensemble with a jute.maxbuffer above 1 MB"
                ));
            }
            return Ok(());
        };
        let room = store::nodes(operator, "/", &[("depth", "0")])
            .await?
            .room
            .context("the response lacks the limits of the store")?;
        rehearsal::check(plan, zxid, current, scope, &room).context("nothing was copied")
    }

    async fn write(&self, plan: &Plan, zxid: i64) -> Result<()> {
        match self {
            Side::Ensemble(ensemble) => replay::write(ensemble, plan).await,
            Side::Masters(operator) => store::write(operator, plan, zxid).await,
        }
    }
}

impl CopyFlags {
    /// The ensemble and the path. Errors do not quote the URL, which may hold a password.
    fn ensemble(&self, seams: Seams) -> Result<(Ensemble, String)> {
        let rest = self.url.strip_prefix("zk://").unwrap_or(&self.url);
        let (digest, rest) = rest
            .rsplit_once('@')
            .map_or((None, rest), |(digest, rest)| (Some(digest), rest));
        let (servers, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let with_port = |server: &str| {
            if server.contains(':') {
                server.to_owned()
            } else {
                format!("{server}:2181")
            }
        };
        let servers = Vec::from_iter(servers.split(',').map(with_port));
        ensure!(
            servers.iter().all(|server| has_port(server)),
            "invalid URL: expected zk://host:port[,host:port…][/path]"
        );
        ensure!(
            !is_within(path, SYSTEM_NODES),
            "{SYSTEM_NODES} belongs to the server and cannot be copied"
        );
        let mut digests = Vec::from_iter(digest.map(SecretString::from));
        for file in &self.zk_credentials {
            digests.push(Credential::read(file).context("--zk_credential")?.user_and_password());
        }
        ensure!(
            !self.zk_tls || seams.network.unencrypted().is_some(),
            "--zk_tls needs --tls_dir or --ssl_ca_file"
        );
        let seams = if self.zk_tls { seams } else { seams.unencrypted() };
        Ok((
            Ensemble {
                servers,
                digests,
                seams,
            },
            node_path(path)?,
        ))
    }
}

pub(super) async fn run(direction: Direction, flags: &CopyFlags, masters: MasterFlags) -> Result<()> {
    let masters = masters.checked().await?;
    let (ensemble, path) = flags.ensemble(masters.seams())?;
    let operator = Operator::new(&masters, Encoding::Json, masters.seams());
    let scope = Scope {
        path,
        leader_directory: store::nodes(&operator, "/", &[("depth", "0")]).await?.leader_directory,
        keeps_times: direction == Direction::Import,
    };
    let (ensemble, masters) = (Side::Ensemble(ensemble), Side::Masters(Box::new(operator)));
    match direction {
        Direction::Import => copy(&ensemble, &masters, &scope, flags).await,
        Direction::Export => copy(&masters, &ensemble, &scope, flags).await,
    }
}

async fn copy(from: &Side, to: &Side, scope: &Scope, flags: &CopyFlags) -> Result<()> {
    let source = from.read(scope, &|_| true).await?;
    ensure!(
        source.nodes.contains_key(&scope.path),
        "the source has no persistent node {}",
        scope.path
    );
    let total = describe(&source, scope);
    let is_copied = |path: &str| scope.unit(path).is_none_or(|unit| source.nodes.contains_key(unit));
    let current = to.read(scope, &is_copied).await?;
    let plan = checked_plan(&source, &current, scope, flags.replace)?;
    to.check(&plan, source.zxid, &current, scope).await?;
    drop(current);
    let (removed, created) = (plan.remove.len(), count(plan.create.len() as u64, "node"));
    if flags.dry_run {
        say(&format!("would delete {removed} and create {created}"));
        return Ok(());
    }
    to.write(&plan, source.zxid)
        .await
        .context("the copy is incomplete (fix the cause and repeat with --replace)")?;
    say(&format!("deleted {removed} and created {created}"));
    drop(plan);

    let unverified = "the copy could not be verified";
    let difference = |one: &Tree, other: &Tree| scope.plan(one, other).difference();
    if let Some(difference) = difference(&source, &to.read(scope, &is_copied).await.context(unverified)?) {
        bail!(
            "the copy differs from the source: {difference}. Stop the destination's clients and repeat with --replace"
        );
    }
    let again = from.read(scope, &|_| true).await.context(unverified)?;
    if let Some(difference) = difference(&again, &source).or_else(|| difference(&source, &again)) {
        bail!("the source changed during the copy: {difference}. Stop its clients and repeat with --replace");
    }
    say(&format!(
        "verified {total}: data, ACLs, versions and sequence counters match"
    ));
    Ok(())
}

/// Prints the size of the source and what is not copied. Returns the number of nodes, in words.
fn describe(source: &Tree, scope: &Scope) -> String {
    let nodes = source.nodes.values().filter(|node| scope.unit(&node.path).is_some());
    let total = count(nodes.clone().count() as u64, "node");
    let size: u64 = nodes
        .clone()
        .flat_map(|node| &node.data)
        .map(|data| data.len() as u64)
        .sum();
    say(&format!(
        "read {total} with {} of data in {}",
        bytes(size as f64),
        scope.path
    ));
    let mut ephemerals = source
        .ephemerals
        .iter()
        .filter(|path| !is_within(path, &scope.leader_directory));
    if let Some(first) = ephemerals.next() {
        let skipped = count(1 + ephemerals.count() as u64, "ephemeral node");
        complain(&format!(
            "warning: skipping {skipped}, such as {first}: clients still have sessions at the source"
        ));
    }
    let mut entries = nodes.flat_map(|node| node.acl.iter().map(|acl| (&node.path, acl.scheme.as_str())));
    if let Some((path, scheme)) = entries.find(|(_, scheme)| !["world", "digest", "ip"].contains(scheme)) {
        complain(&format!(
            "warning: {path} has an ACL of the scheme '{scheme}', which grants nothing on the masters"
        ));
    }
    total
}

fn checked_plan(source: &Tree, destination: &Tree, scope: &Scope, replace: bool) -> Result<Plan> {
    let plan = scope.plan(source, destination);
    if !plan.conflicts.is_empty() && !replace {
        let differences = Vec::from_iter(plan.conflicts.iter().map(|(unit, text)| format!("{unit}: {text}")));
        bail!(
            "nothing was copied: these exist at the destination and differ; --replace overwrites them\n{}",
            differences.join("\n")
        );
    }
    for path in &destination.ephemerals {
        let is_replaced = scope.unit(path).is_some_and(|unit| plan.conflicts.contains_key(unit));
        ensure!(
            !is_replaced && !source.nodes.contains_key(path),
            "nothing was copied: the destination has the ephemeral node {path}. Stop its client and let the session expire"
        );
    }
    Ok(plan)
}
