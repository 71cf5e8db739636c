//! The commands that operate clusters through the managers.

use std::io::Seek;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kubernetes_api::{Overview, RotatedKeys, Status, Version};
use kubernetes_manager::Client;
use pages::text;

use super::changes::ChangeFlags;
use super::progress::{FollowFlags, Goal};
use super::spec::SpecFlags;
use super::{kubeconfig, report};
use crate::commands::snapshot::target::Target;
use crate::credential::MasterFlags;
use crate::output::{self, Form, complain, say, say_json, write_lines};
use crate::question::is_confirmed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
enum Key {
    /// The certificate authorities; replaces each node twice
    Authorities,
    /// The key that signs service account tokens; replaces each node
    ServiceAccount,
    /// The key that encrypts Secrets in etcd
    Secrets,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create a highly available cluster, and wait until its nodes are ready
    #[command(disable_version_flag = true)]
    Create {
        /// Kubernetes version
        #[arg(long = "version", value_name = "VERSION", default_value_t = Version::DEFAULT)]
        version: Version,
        #[command(flatten)]
        spec: Box<SpecFlags>,
        #[command(flatten)]
        follow: FollowFlags,
    },
    /// List the clusters and managers
    List {
        /// Output format
        #[arg(long = "output", short = 'o', value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Show a cluster's members and nodes, and what it is waiting for
    Status {
        /// Name of the cluster
        name: String,
        /// Output format
        #[arg(long = "output", short = 'o', value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Print a kubeconfig, or merge it into yours
    Kubeconfig(kubeconfig::Args),
    /// Change a cluster's settings, one member or node at a time; a change that breaks the first is rolled back
    Update {
        /// Name of the cluster
        name: String,
        #[command(flatten)]
        changes: Box<ChangeFlags>,
        /// Only check the change and say what it would do; without a change, show the settings
        #[arg(long = "dry_run")]
        dry_run: bool,
        #[command(flatten)]
        follow: FollowFlags,
    },
    /// Replace a cluster's keys without downtime; new authorities end all earlier kubeconfigs
    Rotate(RotateArgs),
    /// Rebuild a cluster that has lost most of its members from the data of a survivor
    Rebuild {
        /// Name of the cluster
        name: String,
        /// Hostname or agent id of the survivor [default: the only one]
        #[arg(long = "member", value_name = "HOST")]
        member: Option<String>,
        /// Do not ask for confirmation
        #[arg(long = "yes", short = 'y')]
        yes: bool,
        #[command(flatten)]
        follow: FollowFlags,
    },
    /// Upgrade the control plane and then the nodes, by at most one minor version
    #[command(disable_version_flag = true)]
    Upgrade {
        /// Name of the cluster
        name: String,
        /// New Kubernetes version
        #[arg(long = "version", value_name = "VERSION")]
        version: Version,
        #[command(flatten)]
        follow: FollowFlags,
    },
    /// Save a cluster's settings, keys and etcd data, encrypted with the managers' secrets key
    Backup {
        /// Name of the cluster
        name: String,
        /// File to write, or - for standard output
        file: PathBuf,
        /// Replace the file if it exists
        #[arg(long = "overwrite")]
        overwrite: bool,
    },
    /// Replace a cluster's data with a backup, or recreate a deleted cluster
    Restore {
        /// Name of the cluster
        name: String,
        /// File written by `backup`
        file: PathBuf,
        /// Do not ask for confirmation
        #[arg(long = "yes", short = 'y')]
        yes: bool,
        #[command(flatten)]
        follow: FollowFlags,
    },
    /// Stop a cluster's pods and control plane, and destroy its etcd volumes and reservations
    Delete {
        /// Name of the cluster
        name: String,
        /// Do not ask for confirmation
        #[arg(long = "yes", short = 'y')]
        yes: bool,
        #[command(flatten)]
        follow: FollowFlags,
    },
}

impl Command {
    pub(super) async fn run(self, masters: MasterFlags) -> Result<()> {
        let client = &Client::new(masters.checked().await?, complain);
        match self {
            Command::Create { version, spec, follow } => {
                let spec = spec.spec()?;
                follow
                    .run(client, &spec.name, Goal::Ready(None), client.create(&spec, version))
                    .await?;
                complain(&format!(
                    "keep a kubeconfig, because none can be issued while the masters are down: mesoraft kubernetes \
                     kubeconfig {} --merge",
                    spec.name
                ));
                Ok(())
            }
            Command::List { output } => match (output, overview(client).await?) {
                (Form::Json, overview) => say_json(&overview),
                (Form::Table, overview) => write_lines(report::list(&overview)).map(drop),
            },
            Command::Status { name, output } => {
                let overview = overview(client).await?;
                match (output, find(&overview, &name)?) {
                    (Form::Json, status) => say_json(&status),
                    (Form::Table, status) => write_lines(report::status(status)).map(drop),
                }
            }
            Command::Kubeconfig(args) => kubeconfig::run(args, client).await,
            Command::Update {
                name,
                changes,
                dry_run,
                follow,
            } => {
                let changes = changes.changes()?;
                let start = async {
                    let description = client.update(&name, &changes, dry_run).await?;
                    description.iter().for_each(|line| say(&output::shown(line)));
                    Ok(())
                };
                match dry_run {
                    true => Ok(start.await?),
                    false => follow.run(client, &name, Goal::Updated, start).await,
                }
            }
            Command::Rotate(args) => args.run(client).await,
            Command::Rebuild {
                name,
                member,
                yes,
                follow,
            } => {
                find(&client.overview().await?, &name)?;
                let question = format!("Writes that only the lost members of {name} had will be lost. Rebuild it?");
                confirm(yes, &question, &name, "rebuilt")?;
                follow
                    .run(client, &name, Goal::Serving, client.rebuild(&name, member.as_deref()))
                    .await
            }
            Command::Upgrade { name, version, follow } => {
                follow
                    .run(
                        client,
                        &name,
                        Goal::Ready(Some(version)),
                        client.upgrade(&name, version),
                    )
                    .await
            }
            Command::Backup { name, file, overwrite } => backup(client, &name, &file, overwrite).await,
            Command::Restore {
                name,
                file,
                yes,
                follow,
            } => {
                let metadata = file
                    .metadata()
                    .with_context(|| format!("cannot read {}", file.display()))?;
                // A retry reads it again.
                ensure!(metadata.is_file(), "{} is not a regular file", file.display());
                let question = format!("All changes to the cluster {name} since this backup will be lost. Restore it?");
                let is_harmless = yes || client.overview().await?.cluster(&name).is_none();
                confirm(is_harmless, &question, &name, "restored")?;
                follow
                    .run(client, &name, Goal::Ready(None), client.restore(&name, &file))
                    .await
            }
            Command::Delete { name, yes, follow } => {
                find(&client.overview().await?, &name)?;
                let question =
                    format!("This stops all pods of the cluster {name} and destroys its etcd data. Delete it?");
                confirm(yes, &question, &name, "deleted")?;
                follow.run(client, &name, Goal::Deleted, client.delete(&name)).await
            }
        }
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct RotateArgs {
    /// Name of the cluster
    name: String,
    /// Comma-separated keys to replace
    #[arg(
        long = "keys",
        value_name = "KEYS",
        value_delimiter = ',',
        default_value = "authorities,service_account,secrets"
    )]
    keys: Vec<Key>,
    /// Pause while the old keys are still accepted, so that users can get new kubeconfigs; run it again to finish
    #[arg(long = "keep_old")]
    keep_old: bool,
    /// Do not ask for confirmation
    #[arg(long = "yes", short = 'y')]
    yes: bool,
    #[command(flatten)]
    follow: FollowFlags,
}

impl RotateArgs {
    async fn run(self, client: &Client) -> Result<()> {
        let RotateArgs {
            name,
            keys,
            keep_old,
            yes,
            follow,
        } = self;
        find(&client.overview().await?, &name)?;
        let mut rotated = RotatedKeys::default();
        [rotated.authorities, rotated.service_account, rotated.secrets] =
            [Key::Authorities, Key::ServiceAccount, Key::Secrets].map(|key| keys.contains(&key));
        let question = format!("This evicts each pod of {name}, and ends its earlier credentials. Rotate the keys?");
        confirm(yes || keys == [Key::Secrets], &question, &name, "changed")?;
        follow
            .run(
                client,
                &name,
                Goal::Ready(None),
                client.rotate(&name, rotated, keep_old),
            )
            .await
    }
}

fn confirm(is_settled: bool, question: &str, name: &str, done: &str) -> Result<()> {
    ensure!(
        is_settled || is_confirmed(question),
        "{name} was not {done}; --yes skips the question"
    );
    Ok(())
}

async fn overview(client: &Client) -> Result<Overview> {
    let overview = client.overview().await?;
    if overview.active.is_none() && !overview.clusters.is_empty() {
        complain("warning: no manager is active, so this may be stale and failed members are not replaced");
    }
    Ok(overview)
}

fn find<'a>(overview: &'a Overview, name: &str) -> Result<&'a Status> {
    overview
        .cluster(name)
        .with_context(|| format!("there is no cluster {name:?}; see `mesoraft kubernetes list`"))
}

async fn backup(client: &Client, name: &str, file: &Path, overwrite: bool) -> Result<()> {
    let mut target = Target::new(file, overwrite)?;
    client.backup(name, target.file()).await?;
    let size = text::bytes(target.file().metadata()?.len() as f64);
    target.file().rewind()?;
    let key = match kubernetes_manager::opens_with_masters_key(target.file())? {
        true => "the masters' /etc/mesoraft/secrets.key",
        false => "the managers' --secrets_key",
    };
    target.keep()?;
    // Standard output may be the backup.
    complain(&format!(
        "saved {} ({size}); a restore needs {key}",
        output::shown(name)
    ));
    Ok(())
}
