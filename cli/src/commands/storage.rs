//! `mesoraft storage`: the volumes and unpacked images of the agent on this host.

use std::path::PathBuf;
use std::process::ExitCode;

use agent::storage::{self, Item, Kind};
use anyhow::{Context, Result, bail, ensure};
use clap::Subcommand;
use pages::text::{bytes, count};
use serde::Serialize;

use crate::flags::Declaration;
use crate::output::{Form, columns, say, say_json};
use crate::question::is_agreed;

const ORPHANED: &str = "orphaned-volume";

/// Flags of `storage`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Work directory of the agent, which may be running
    #[arg(long, setting = "DIR", global = true, default_value = "/var/lib/mesoraft-agent")]
    work_dir: PathBuf,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List Docker's named volumes, the images unpacked from --image_dir, and the persistent volumes of earlier agent ids
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Remove the unpacked images that no task uses, or only those images and volumes that are named
    Prune {
        /// Volumes or images to remove
        #[arg(value_name = "NAME", conflicts_with = "volumes")]
        names: Vec<String>,
        /// Also remove all named volumes that no task uses. Their data is lost
        #[arg(long)]
        volumes: bool,
        /// Skip the confirmation prompt, which only appears in a terminal
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Serialize)]
struct Row {
    kind: &'static str,
    name: String,
    in_use: bool,
    bytes: u64,
    path: String,
}

pub(crate) fn main(Args { work_dir, action }: Args) -> Result<ExitCode> {
    let context = || format!("--work_dir={}", work_dir.display());
    let mut items = storage::list(&work_dir).with_context(context)?;
    items.extend(storage::orphaned_volumes(&work_dir).with_context(context)?);
    match action {
        Action::List { output } => super::run_command(print(items, output))?,
        Action::Prune { names, volumes, yes } => {
            let selected = select(items, &names, volumes, yes)?;
            let removed = storage::prune(&work_dir, |item| selected.iter().any(|it| it.path == item.path));
            let removed = removed.with_context(context)?;
            for item in &removed {
                say(&format!("removed the {} {}", kind(item), item.name));
            }
            ensure!(
                names.is_empty() || removed.len() == selected.len(),
                "a task has begun to use the others"
            );
            if removed.is_empty() {
                say("nothing to remove");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn kind(item: &Item) -> &'static str {
    match item.kind {
        Kind::Volume => "volume",
        Kind::OrphanedVolume => ORPHANED,
        _ => "image",
    }
}

async fn print(items: Vec<Item>, form: Form) -> Result<()> {
    let mut rows = Vec::new();
    for item in items {
        rows.push(Row {
            kind: kind(&item),
            in_use: item.is_in_use,
            bytes: item.bytes().await.context("cannot run du")?,
            path: item.path.display().to_string(),
            name: item.name,
        });
    }
    if let Form::Json = form {
        return say_json(&rows);
    }
    let cells = rows.iter().map(|row| {
        let state = if row.in_use { "in use" } else { "unused" };
        [
            row.kind.to_owned(),
            row.name.clone(),
            state.to_owned(),
            bytes(row.bytes as f64),
        ]
    });
    columns(["kind", "name", "state", "size"], cells)
        .iter()
        .for_each(|line| say(line));
    for row in rows.iter().filter(|row| row.kind == ORPHANED) {
        say(&format!(
            "{} belongs to an earlier agent id; its data is in {}",
            row.name, row.path
        ));
    }
    Ok(())
}

fn select(mut items: Vec<Item>, names: &[String], all_volumes: bool, yes: bool) -> Result<Vec<Item>> {
    for orphan in items.extract_if(.., |item| item.kind == Kind::OrphanedVolume) {
        ensure!(
            !names.contains(&orphan.name),
            "persistent volumes are never pruned: delete {} yourself; nothing was removed",
            orphan.path.display()
        );
    }
    for name in names {
        let mut named = items.iter().filter(|item| item.name == *name).peekable();
        ensure!(
            named.peek().is_some(),
            "there is no volume or image '{name}'; nothing was removed"
        );
        ensure!(
            named.any(|item| !item.is_in_use),
            "'{name}' is in use; nothing was removed"
        );
    }
    items.retain(|item| {
        let is_default = names.is_empty() && (all_volumes || item.kind == Kind::Image);
        !item.is_in_use && (is_default || names.contains(&item.name))
    });
    let volumes = items.iter().filter(|item| item.kind == Kind::Volume).count() as u64;
    let question = format!("The data of {} is lost for good. Remove it?", count(volumes, "volume"));
    if volumes > 0 && !yes && !is_agreed(&question) {
        bail!("nothing was removed");
    }
    Ok(items)
}
