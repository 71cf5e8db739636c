//! `mesoraft kubernetes kubeconfig`: prints one, or adds its entries to the user's file.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use kubernetes_api::User;
use kubernetes_manager::Client;
use serde_json::{Value, json};
use user_text::Kind;

use crate::commands::snapshot::target::Target;
use crate::duration::MesosDuration;
use crate::output::{complain, say, shown, write_lines};

const LISTS: [&str; 3] = ["clusters", "contexts", "users"];

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Name of the cluster
    name: String,

    /// Add it to this file and make it the current context, instead of printing it [default: the first file of
    /// $KUBECONFIG, or ~/.kube/config]
    #[arg(long = "merge", value_name = "FILE", num_args = 0..=1, require_equals = true)]
    merge: Option<Option<PathBuf>>,

    /// Name of the context [default: the cluster's name, or USER@CLUSTER]
    #[arg(long = "context", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    context: Option<String>,

    /// Issue it to this user, who has only the permissions that RBAC grants [default: you, as an administrator]
    #[arg(long = "user", value_name = "NAME")]
    user: Option<String>,

    /// Comma-separated groups of --user
    #[arg(long = "groups", value_name = "GROUPS", value_delimiter = ',', requires = "user")]
    groups: Vec<String>,

    /// Validity of its certificate; only `rotate` ends it earlier
    #[arg(long = "valid_for", value_name = "DURATION", default_value = "30days")]
    valid_for: MesosDuration,
}

pub(super) async fn run(args: Args, client: &Client) -> Result<()> {
    let (name, valid_for) = (&args.name, args.valid_for.0);
    ensure!(valid_for.as_secs() > 0, "--valid_for: expected at least 1secs");
    let text = match args.user {
        Some(user) => {
            client
                .kubeconfig_for(name, &User::new(user, args.groups), valid_for)
                .await?
        }
        None => client.kubeconfig(name, valid_for).await?,
    };
    let mut issued: Value = serde_json::from_str(&text).context("invalid response from the manager")?;
    if let [current, _, ..] = entries(&issued, "clusters") {
        let (server, managers) = (
            current["cluster"]["server"].as_str().unwrap_or_default(),
            client.overview().await?.managers,
        );
        if let Some(own) = managers
            .iter()
            .find(|it| server.starts_with(&format!("https://{}:", it.host)))
        {
            complain(&format!(
                "warning: while {} is down, switch to another of its contexts. To avoid that, give the servers one DNS name with \
                 `mesoraft init --names`, or the managers --api_host, and repeat this command",
                own.host
            ));
        }
    }
    if let Some(context) = &args.context {
        rename(&mut issued, context);
    }
    let Some(path) = args.merge else {
        return write_lines(format!("{issued:#}").lines()).map(drop);
    };
    let path = path.map_or_else(default_path, Ok)?;
    merge_into(&path, &issued).with_context(|| format!("cannot merge into {}", path.display()))?;
    let context = issued["current-context"].as_str().unwrap_or_default();
    say(&shown(&format!(
        "the current context of {} is now {context}",
        path.display()
    )));
    Ok(())
}

fn default_path() -> Result<PathBuf> {
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let first = std::env::split_paths(&listed).find(|path| !path.as_os_str().is_empty());
    let in_home = || Some(std::env::home_dir()?.join(".kube/config"));
    first
        .or_else(in_home)
        .context("there is no home directory; use --merge=FILE")
}

/// All names in a manager's kubeconfig begin with that of its current context.
fn rename(issued: &mut Value, context: &str) {
    let old = issued["current-context"].as_str().unwrap_or_default().to_owned();
    let renamed = |name: &Value| json!(name.as_str().unwrap_or_default().replacen(&old, context, 1));
    for list in LISTS {
        for entry in issued[list].as_array_mut().into_iter().flatten() {
            entry["name"] = renamed(&entry["name"]);
            if let Some(Value::Object(references)) = entry.get_mut("context") {
                references.values_mut().for_each(|name| *name = renamed(name));
            }
        }
    }
    issued["current-context"] = json!(context);
}

fn merge_into(path: &Path, issued: &Value) -> Result<()> {
    let (text, path) = match user_text::read(path, Kind::Kubeconfig) {
        Err(error) if error.kind() == ErrorKind::NotFound => (String::new(), path.to_owned()),
        // A symbolic link stays one.
        read => (read?, path.canonicalize()?),
    };
    let merged = serde_saphyr::to_string(&merge(&text, issued)?)?;
    if let Some(directory) = path.parent() {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
    }
    let mut target = Target::new(&path, true)?;
    target.file().write_all(merged.as_bytes())?;
    target.keep()
}

fn entries<'a>(file: &'a Value, list: &str) -> &'a [Value] {
    file[list].as_array().map_or(&[], Vec::as_slice)
}

fn merge(text: &str, issued: &Value) -> Result<Value> {
    // As in Go's YAML, `n` is a valid name of a namespace.
    let options = serde_saphyr::options! { strict_booleans: true };
    let mut file = match serde_saphyr::from_str_with_options(text, options) {
        _ if text.trim().is_empty() => return Ok(issued.clone()),
        Ok(Value::Null) => return Ok(issued.clone()),
        Ok(file @ Value::Object(_)) if file["kind"].is_null() || file["kind"] == "Config" => file,
        // The parser's message would quote the keys in the file.
        _ => bail!("it is not a valid kubeconfig; `kubectl config view` names the line"),
    };
    // The address stays through a rotation, and the authority when the managers move.
    let is_same = |old: &Value| {
        let has = |new: &Value, key: &str| old["cluster"][key] == new["cluster"][key];
        (entries(issued, "clusters").iter()).any(|new| has(new, "server") || has(new, "certificate-authority-data"))
    };
    let name = &issued["current-context"];
    let is_ours = entries(&file, "clusters")
        .iter()
        .any(|old| old["name"] == *name && is_same(old));
    for list in LISTS {
        let mut merged = entries(&file, list).to_vec();
        for new in entries(issued, list) {
            match merged.iter_mut().find(|old| old["name"] == new["name"]) {
                None => merged.push(new.clone()),
                Some(_) if !is_ours => bail!(
                    "{} in its {list} belongs to another cluster; choose a name with --context",
                    new["name"]
                ),
                // It may have the user's namespace, or proxy.
                Some(old) => match (old.get_mut("cluster"), &new["cluster"]) {
                    (Some(Value::Object(old)), Value::Object(new)) => old.extend(new.clone()),
                    _ if list == "contexts" => {}
                    _ => *old = new.clone(),
                },
            }
        }
        file[list] = merged.into();
    }
    file["current-context"] = name.clone();
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const OTHER: &str = "\u{feff}apiVersion: v1\r
kind: Config\r
clusters: [{name: cloud, cluster: {server: 'https://cloud'}}]
contexts: [{name: cloud, context: {cluster: cloud, user: cloud, namespace: n}}]
users: [{name: cloud, user: {token: '0123', exec: {args: ['1.10', 'true']}}}]
";

    fn issued(name: &str, key: &str) -> Value {
        let mut file = json!({
            "clusters": [{"name": "prod", "cluster": {"server": "https://a", "certificate-authority-data": key}}],
            "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "prod"}}],
            "users": [{"name": "prod", "user": {"client-key-data": key}}],
            "current-context": "prod",
        });
        rename(&mut file, name);
        file
    }

    #[test]
    fn merging_keeps_other_clusters_and_renews_only_its_own_entries() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("file"), folder.path().join("link"));
        std::fs::write(&file, OTHER).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let read = || serde_saphyr::from_str::<Value>(&std::fs::read_to_string(&file).unwrap()).unwrap();

        merge_into(&link, &issued("mine", "old")).unwrap();
        merge_into(&link, &issued("mine", "new")).unwrap();
        let merged = read();
        assert_eq!(
            merged["users"][0]["user"],
            json!({"token": "0123", "exec": {"args": ["1.10", "true"]}})
        );
        assert_eq!(merged["contexts"][0]["context"]["namespace"], "n");
        assert_eq!(
            merged["contexts"][1]["context"],
            json!({"cluster": "mine", "user": "mine"})
        );
        assert_eq!(
            entries(&merged, "users")[1..],
            [json!({"name": "mine", "user": {"client-key-data": "new"}})]
        );
        assert!(link.is_symlink() && file.metadata().unwrap().permissions().mode() & 0o077 == 0);

        let error = merge_into(&link, &issued("cloud", "new")).unwrap_err();
        assert!(error.to_string().contains("--context") && read() == merged);
        assert!(merge("[1, 2]", &merged).is_err() && merge("a: [", &merged).is_err());
        merge_into(&folder.path().join("new/config"), &merged).unwrap();
    }
}
