//! mesos-framework from npm, with everything it depends on, as the committed lock file has it.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::point_at;
use crate::{packages, shell};

/// What npm reads. `.npmrc` says how, and names no registry: that is everybody's own setting.
const FILES: [&str; 3] = ["package.json", "package-lock.json", ".npmrc"];

/// Makes sure that the packages are installed below `target/clients/node`; returns the folder `node_modules`.
pub(crate) fn install() -> Result<PathBuf> {
    packages::ensure(packages::NODE)?;
    let sources = shell::root().join("tests/clients");
    let mut hasher = DefaultHasher::new();
    let mut contents = Vec::new();
    for name in FILES {
        let path = sources.join(name);
        let content = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        content.hash(&mut hasher);
        contents.push((name, content));
    }
    let folder = shell::target().join("clients/node");
    let environment = folder.join(format!("{:016x}", hasher.finish()));
    let ready = environment.join("ready");
    if !ready.exists() {
        println!("setting up the clients from npm in {}", environment.display());
        fs::create_dir_all(&environment).with_context(|| format!("cannot create {}", environment.display()))?;
        for (name, content) in contents {
            fs::write(environment.join(name), content).with_context(|| format!("cannot copy {name}"))?;
        }
        // Throws away what a broken installation has left, and installs nothing but what the lock file names.
        shell::must(
            Command::new("npm")
                .args(["ci", "--no-audit", "--no-fund", "--loglevel=error"])
                .current_dir(&environment),
        )?;
        let library = environment.join("node_modules/mesos-framework");
        ensure!(library.exists(), "npm installed no {}", library.display());
        fs::write(&ready, "").with_context(|| format!("cannot write {}", ready.display()))?;
    }
    let current = folder.join("current");
    point_at(&current, &environment)?;
    Ok(current.join("node_modules"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_file_names_no_place_to_load_packages_from() {
        let lock = fs::read_to_string(shell::root().join("tests/clients/package-lock.json")).unwrap();
        assert!(lock.contains("\"integrity\""));
        assert!(
            !lock.contains("\"resolved\""),
            "made without tests/clients/.npmrc, which leaves such addresses out"
        );
    }
}
