//! Copies the files a command asks for (`CommandInfo.uris`) into the sandbox.
//!
//! Every tool runs as the task's user, so that a task never reads or writes a file that its user may not.
//! Source: Mesos `src/launcher/fetcher.cpp`.

pub(crate) mod cache;
mod source;
mod tools;

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};
use std::process::Stdio;

use self::source::Source;
use self::tools::Tools;
use crate::TaskSettings;
use crate::spec::{Cache, Fetch, FetcherSpec, ProcessSpec};

/// The error of a fetch whose task was killed.
pub(super) const CANCELLED: &str = "killed while fetching";

const TAR_SUFFIXES: [&str; 7] = [".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"];

impl FetcherSpec {
    pub(crate) fn new(settings: &TaskSettings, work_dir: &Path) -> Self {
        FetcherSpec {
            cache: Cache::new(settings, work_dir),
            stall_seconds: settings.fetcher_stall_timeout.as_secs_f64().ceil() as u64,
            frameworks_home: settings.frameworks_home.clone(),
            hadoop_home: settings.hadoop_home.clone(),
        }
    }
}

/// Fetches all URIs of the process whose supervisor owns `directory`.
///
/// Errors: [`CANCELLED`], or a message for the task's status.
pub(super) fn fetch_all(
    spec: &ProcessSpec,
    identity: Option<&crate::user::Identity>,
    directory: &Path,
) -> Result<(), String> {
    let tools = Tools::new(spec, identity, directory);
    spec.fetch.iter().try_for_each(|item| {
        fetch(item, spec, &tools).map_err(|error| match error == CANCELLED {
            true => error,
            false => format!("cannot fetch URI '{}': {error}", source::redacted(&item.uri)),
        })
    })
}

/// Of one name in a path, on Linux.
const NAME_BYTES_MAX: usize = 255;

fn fetch(item: &Fetch, spec: &ProcessSpec, tools: &Tools<'_>) -> Result<(), String> {
    let source = Source::parse(&item.uri, &spec.fetcher)?;
    let name = item.output_file.as_deref().or(source.file_name());
    let name = name.ok_or("it does not name a file")?;
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    let base_name = name.rsplit('/').next().unwrap_or(name);
    if matches!(base_name, "" | ".") || !Path::new(name).components().all(is_inside) {
        return Err(format!("output file '{name}' is not inside the sandbox"));
    }
    if name.split('/').any(|part| part.len() > NAME_BYTES_MAX) {
        return Err(format!(
            "its file name is longer than {NAME_BYTES_MAX} bytes, a query included; set `output_file`"
        ));
    }
    // The prefix keeps tools from taking the name for an option or a remote file.
    let target = format!("./{name}");
    if let Some((parent, _)) = name.rsplit_once('/') {
        tools.run(&["mkdir", "-p", "--", parent], None)?;
    }
    let cached = match item.cache {
        true => from_cache(&source, &item.uri, spec, tools)?,
        false => None,
    };
    let is_cached = cached.is_some();
    let mut is_executable = item.executable;
    match cached {
        Some(file) => {
            is_executable |= file.metadata().is_ok_and(|it| it.permissions().mode() & 0o100 != 0);
            tools.run(&["sh", "-c", "exec cat > \"$0\"", &target], Some(&file))?;
        }
        None => tools.download(source.command(Some(&target), &spec.fetcher), Stdio::null())?,
    }
    if is_executable {
        tools.run(&["chmod", "755", &target], None)?;
    }
    if item.executable || !item.extract {
        return Ok(());
    }
    // Mesos recognizes a cached archive by its URI, and leaves only its contents in the sandbox.
    for name in [Some(base_name), source.file_name().filter(|_| item.cache)]
        .into_iter()
        .flatten()
    {
        if name
            .strip_suffix(".gz")
            .is_some_and(|plain| Path::new(&target) == Path::new(".").join(plain))
        {
            // `output_file` is the name of the decompressed file.
            return tools.run(
                &["sh", "-c", "exec < \"$0\" && rm \"$0\" && gzip -dc > \"$0\"", &target],
                None,
            );
        }
        if extract(&target, name, tools)? {
            if is_cached {
                tools.run(&["rm", "-f", &target], None)?;
            }
            break;
        }
    }
    Ok(())
}

fn from_cache(source: &Source, uri: &str, spec: &ProcessSpec, tools: &Tools<'_>) -> Result<Option<File>, String> {
    let download = |entry: &File| {
        let failed = |error| format!("cannot write to the fetcher cache: {error}");
        tools.download(
            source.command(None, &spec.fetcher),
            entry.try_clone().map_err(failed)?.into(),
        )?;
        if source.is_executable() {
            entry.set_permissions(Permissions::from_mode(0o700)).map_err(failed)?;
        }
        Ok(())
    };
    // A hit needs no credential, and a task can read a local file that others cannot see.
    let owner = format!(
        "{}\0{}",
        spec.setup.tenant.principal,
        spec.user.as_deref().unwrap_or_default()
    );
    spec.fetcher
        .cache
        .get(&owner, uri, download, || tools.check_cancelled())
}

/// Extracts `archive` into the sandbox if `name` is that of an archive; returns whether it is.
fn extract(archive: &str, name: &str, tools: &Tools<'_>) -> Result<bool, String> {
    // Without `-o`, root would restore the archive's owners.
    let tar = || tools.run(&["tar", "-xof", archive], None);
    // Exit status 1 is a warning.
    let unzip = || tools.run(&["sh", "-c", "unzip -oq \"$0\" || [ $? = 1 ]", archive], None);
    // In Mesos the content determines the format, whatever the suffix says.
    if TAR_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
        tar().or_else(|error| unzip().map_err(|_| error))?;
    } else if name.ends_with(".zip") {
        unzip().or_else(|error| tar().map_err(|_| error))?;
    } else if let Some(plain) = name.strip_suffix(".gz") {
        tools.run(&["sh", "-c", "gzip -dc < \"$0\" > \"$1\"", archive, plain], None)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}
