//! libmesos of Apache Mesos 1.11.0, from the Python package that contains it. See `tests/apache/README.md`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::pip;
use crate::{packages, shell};

const PACKAGE: &str = "mesos.scheduler===1.11.0.linux-x86_64";
const ARCHIVE_SHA256: &str = "1d376f20bca6d05ee8b90c1c123a452b28753497ccc2f1c80ea3ac94c12e8f6e";
const LIBRARY_SHA256: &str = "84d7ee9af27e912636b139de40257df1ee4f56c201de6bba834278aa1e8fd64c";
/// pip 24.1 and later reject the package's version, which is not a standard one.
const PIP: &str = "pip==23.2.1";
/// The library was built for this series.
const OPENSSL: &str = "openssl=1.0.2u";

/// As [`install`], with the OpenSSL that its TLS needs. Only this needs micromamba.
pub(crate) fn install_with_tls() -> Result<PathBuf> {
    let library = install()?;
    let prefix = library.with_file_name("openssl");
    if !prefix.join("lib/libssl.so.1.0.0").exists() {
        shell::must(shell::conda_forge(OPENSSL).arg(&prefix)).with_context(|| {
            format!(
                "the TLS of libmesos needs OpenSSL 1.0.2: put micromamba on the PATH, or libssl.so.1.0.0 and \
                 libcrypto.so.1.0.0 into {}/lib",
                prefix.display()
            )
        })?;
    }
    Ok(library)
}

/// Returns the path of the library.
pub(crate) fn install() -> Result<PathBuf> {
    packages::ensure(packages::PYTHON)?;
    packages::ensure(packages::SASL)?;
    let folder = shell::target().join("clients/apache");
    let (library, download) = (folder.join("libmesos.so"), folder.join("download"));
    if library.exists() {
        return Ok(library);
    }
    shell::must(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&download))?;
    let (python, list) = (download.join("bin/python"), download.join("requirements.txt"));
    shell::must(pip(&python).args(["install", "--quiet", PIP]))?;
    fs::write(&list, format!("{PACKAGE} --hash=sha256:{ARCHIVE_SHA256}"))?;
    // pip verifies and unpacks the archive, and then always fails, because there is no `setup.py`.
    let mut fetch = pip(&python);
    fetch.args(["download", "--no-deps", "--no-clean", "--requirement"]);
    let errors = fetch.arg(list).env("TMPDIR", &download).output()?.stderr;
    let found = shell::output(Command::new("find").arg(&download).args(["-name", "_scheduler.so"]))?;
    ensure!(
        !found.is_empty(),
        "cannot download {PACKAGE}: {}",
        String::from_utf8_lossy(&errors)
    );
    let checksum = shell::output(Command::new("sha256sum").arg(&found))?;
    ensure!(
        checksum.starts_with(LIBRARY_SHA256),
        "expected the SHA-256 {LIBRARY_SHA256}, found {checksum}"
    );
    fs::rename(found, &library)?;
    fs::remove_dir_all(download)?;
    Ok(library)
}
