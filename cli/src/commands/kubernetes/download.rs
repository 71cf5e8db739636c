//! `mesoraft kubernetes download`: fills a directory for managers without internet access.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use kubernetes_api::Version;
use kubernetes_manager::{fill_mirror, mirror_definitions};

use crate::flags::Declaration;
use crate::output::{complain, say};
use crate::shutdown::StopSignals;

#[derive(Debug, clap::Args)]
#[command(disable_version_flag = true)]
pub(super) struct Args {
    /// Directory to add the files to
    dir: PathBuf,

    /// Kubernetes version
    #[arg(long = "version", value_name = "VERSION", default_value_t = Version::DEFAULT)]
    version: Version,

    /// CPU architecture of the managers and agents [default: that of this machine]
    #[arg(long = "architecture", value_name = "NAME", value_parser = ["amd64", "arm64", "ppc64le", "s390x"])]
    architecture: Option<String>,

    /// URL or directory that replaces the official downloads
    #[arg(long, setting = "URL|DIR", hide_env_values = true)]
    mirror: Option<String>,
}

pub(super) async fn run(
    Args {
        dir,
        version,
        architecture,
        mirror,
    }: Args,
) -> Result<ExitCode> {
    // Caught so that the unfinished file is removed.
    let mut stop = StopSignals::catch()?;
    let progress = |step: String| complain(&step);
    let fill = async {
        let files = fill_mirror(&dir, mirror.as_deref(), version, architecture.as_deref(), &progress).await?;
        mirror_definitions(&dir, mirror.as_deref(), &progress)
            .await
            .map(|()| files)
    };
    let files = tokio::select! {
        files = fill => files?,
        signal = stop.next() => bail!("stopped by {signal}; run the command again to resume"),
    };
    say(&format!(
        "Kubernetes {version} is in {}; use it as the managers' --mirror",
        dir.display()
    ));
    say(&format!("kubectl is {}", files.programs.join("kubectl").display()));
    Ok(ExitCode::SUCCESS)
}
