//! The commands that operate clusters through the managers.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kubernetes_api::{Overview, Status, Version};
use kubernetes_manager::Client;
use pages::text;

use super::progress::{FollowFlags, Goal};
use super::report;
use super::spec::SpecFlags;
use crate::commands::snapshot::target::Target;
use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::output::{self, Form, complain, say_json, write_lines};
use crate::question::is_confirmed;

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
    /// Print an administrator's kubeconfig
    Kubeconfig {
        /// Name of the cluster
        name: String,
        /// Validity of its certificate, which cannot be revoked
        #[arg(long = "valid_for", value_name = "DURATION", default_value = "30days")]
        valid_for: MesosDuration,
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
                    .await
            }
            Command::List { output } => match (output, overview(client).await?) {
                (Form::Json, overview) => say_json(&overview),
                (Form::Table, overview) => write_lines(report::list(&overview)).map(drop),
            },
            Command::Status { name, output } => match (output, find(&overview(client).await?, &name)?) {
                (Form::Json, status) => say_json(status),
                (Form::Table, status) => write_lines(report::status(status)).map(drop),
            },
            Command::Kubeconfig { name, valid_for } => {
                ensure!(valid_for.0.as_secs() > 0, "--valid_for: expected at least 1secs");
                write_lines(client.kubeconfig(&name, valid_for.0).await?.lines()).map(drop)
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
                ensure!(
                    yes || client.overview().await?.cluster(&name).is_none() || is_confirmed(&question),
                    "{name} was not restored; --yes skips the question"
                );
                follow
                    .run(client, &name, Goal::Ready(None), client.restore(&name, &file))
                    .await
            }
            Command::Delete { name, yes, follow } => {
                find(&client.overview().await?, &name)?;
                let question =
                    format!("This stops all pods of the cluster {name} and destroys its etcd data. Delete it?");
                ensure!(
                    yes || is_confirmed(&question),
                    "{name} was not deleted; --yes skips the question"
                );
                follow.run(client, &name, Goal::Deleted, client.delete(&name)).await
            }
        }
    }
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
    target.keep()?;
    // Standard output may be the backup.
    complain(&format!(
        "saved {} ({size}); a restore needs the managers' --secrets_key",
        output::shown(name)
    ));
    Ok(())
}
