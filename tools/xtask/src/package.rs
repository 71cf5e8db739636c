//! What people install: a Debian package, a tarball and a container image, with the debug symbols apart.
//!
//! Units, settings and scripts come from `tools/packaging/`; completions and man pages are written by the program itself.

mod deb;
mod image;
mod tree;

use std::fs;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use self::tree::Tree;
use crate::{packages, shell};

const SUMMARY: &str = "highly available Mesos master, with agent and command line";

/// What all formats are made from.
struct Release {
    /// Without debug symbols.
    program: PathBuf,
    symbols: PathBuf,
    version: String,
    /// In Debian's words, such as `amd64`.
    architecture: String,
    /// Where the packages go.
    out: PathBuf,
    /// Where they are put together.
    staging: PathBuf,
    /// Whether to compress as little as possible.
    is_quick: bool,
}

/// Builds every format and prints the files.
pub(crate) fn package(arguments: &[String]) -> Result<bool> {
    let (mut program, mut out, mut is_quick) = (None, shell::target().join("dist"), false);
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--program" => program = Some(absolute(words.next().context("--program needs a file")?)?),
            "--out" => out = absolute(words.next().context("--out needs a directory")?)?,
            "--quick" => is_quick = true,
            _ => bail!("expected [--program FILE] [--out DIR] [--quick], not '{word}'"),
        }
    }
    packages::ensure(packages::PACKAGING)?;
    let program = match program {
        Some(program) => program,
        None => {
            packages::ensure(packages::OPENSSL)?;
            let mut build = shell::cargo(["build", "--release", "--locked", "--package", "mesoraft"]);
            shell::must(build.env("CARGO_PROFILE_RELEASE_DEBUG", "line-tables-only"))?;
            shell::target().join("release/mesoraft")
        }
    };
    let release = Release::prepare(&program, out, is_quick)?;
    let files = [
        deb::program(&release)?,
        deb::symbols(&release)?,
        tarball(&release)?,
        image::archive(&release)?,
        release.symbols.clone(),
    ];
    let names = files.iter().filter_map(|file| file.file_name());
    let sums = shell::output(Command::new("sha256sum").args(names).current_dir(&release.out))?;
    fs::write(release.out.join("SHA256SUMS"), sums + "\n")?;
    fs::remove_dir_all(&release.staging)?;
    for file in files {
        println!("{:6.1} MB  {}", fs::metadata(&file)?.len() as f64 / 1e6, file.display());
    }
    Ok(true)
}

impl Release {
    /// Splits the program from its debug symbols.
    fn prepare(built: &Path, out: PathBuf, is_quick: bool) -> Result<Self> {
        ensure!(built.is_file(), "there is no program at {}", built.display());
        let said = shell::output(Command::new(built).arg("--version"))?;
        let Some(version) = said.strip_prefix("mesoraft ") else {
            bail!("{} is not mesoraft: its version is '{said}'", built.display());
        };
        let architecture = shell::output(Command::new("dpkg").arg("--print-architecture"))?;
        let staging = out.join(".mesoraft-staging");
        if staging.exists() {
            fs::remove_dir_all(&staging)?;
        }
        fs::create_dir_all(&staging).with_context(|| format!("cannot create {}", staging.display()))?;
        let program = staging.join("mesoraft");
        let symbols = out.join(format!("mesoraft-{version}-linux-{architecture}.debug"));
        let compress = (!is_quick).then_some("--compress-debug-sections");
        shell::must(
            Command::new("objcopy")
                .arg("--only-keep-debug")
                .args(compress)
                .arg(built)
                .arg(&symbols),
        )?;
        shell::must(
            Command::new("objcopy")
                .args(["--strip-all", "--add-gnu-debuglink"])
                .args([&symbols, built, &program]),
        )?;
        Ok(Release {
            program,
            symbols,
            version: version.to_owned(),
            architecture,
            out,
            staging,
            is_quick,
        })
    }

    /// The name of the archives, without extension.
    fn name(&self) -> String {
        format!("mesoraft-{}-linux-{}", self.version, self.architecture)
    }
}

fn tarball(release: &Release) -> Result<PathBuf> {
    let name = release.name();
    let tree = Tree::at(release.staging.join(&name));
    tree.add_product(release, "/usr/local")?;
    tree.add_settings()?;
    tree.copy(&tree::source("install.sh"), "install.sh")?;
    tree.normalize_modes()?;
    let file = release.out.join(format!("{name}.tar.gz"));
    let gzip = if release.is_quick { "gzip -n1" } else { "gzip -n9" };
    shell::must(tar(&file, &release.staging).args(["--use-compress-program", gzip, &name]))?;
    Ok(file)
}

/// Archives what is named next, from `folder`, as files of root.
fn tar(file: &Path, folder: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--file"])
        .arg(file)
        .current_dir(folder);
    tar
}

/// Searched first, because the host's loader may prefer a compiler's own `libgcc_s`, which is in no package.
fn debian_libraries() -> String {
    format!("/lib/{}-linux-gnu", std::env::consts::ARCH)
}
