//! Singularity from Maven Central.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{packages, shell};

/// The goal that downloads one artifact, from wherever Maven's settings say.
const COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy";

/// Coordinates, file name and SHA-256 of each jar. The ZooKeeper client inside Singularity's jar, 3.4.14, cannot connect
/// on Java 14 and later (ZOOKEEPER-3779); the tests put 3.4.12 before it on the class path.
const JARS: [(&str, &str, &str); 2] = [
    (
        "com.hubspot:SingularityService:1.5.0:jar:shaded",
        "SingularityService-1.5.0-shaded.jar",
        "2575301034d722928960323d1f8b8b861372ee2bb92a5512b4f2a52687bb6bef",
    ),
    (
        "org.apache.zookeeper:zookeeper:3.4.12",
        "zookeeper-3.4.12.jar",
        "f8a7e8cb7073603036cec7166aef7df9c9fcc471c2ef58b4776a895313e4e1e9",
    ),
];

/// Makes sure that the jars are in `target/clients/singularity`; returns that folder.
pub(crate) fn install() -> Result<PathBuf> {
    packages::ensure(packages::JAVA)?;
    let folder = shell::target().join("clients/singularity");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    for (artifact, name, sha256) in JARS {
        let jar = folder.join(name);
        if has_checksum(&jar, sha256)? {
            continue;
        }
        println!("downloading {artifact} to {}", folder.display());
        shell::must(
            Command::new("mvn")
                .args(["--quiet", "--batch-mode", COPY, "-Dmdep.overWriteReleases=true"])
                .args([&format!("-Dartifact={artifact}"), "-DoutputDirectory=."])
                .current_dir(&folder),
        )?;
        ensure!(
            has_checksum(&jar, sha256)?,
            "{} does not have the SHA-256 {sha256}",
            jar.display()
        );
    }
    Ok(folder)
}

fn has_checksum(file: &Path, sha256: &str) -> Result<bool> {
    Ok(file.exists() && shell::output(Command::new("sha256sum").arg(file))?.starts_with(sha256))
}
