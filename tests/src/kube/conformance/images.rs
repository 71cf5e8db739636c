//! The images of the specifications. They are made here, since the cluster reaches no registry but its own.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::program;
use crate::image::{Layer, with_libraries};
use crate::kube::fleet::{REGISTRY_PORT, output};

const PAGES: &str = "usr/share/nginx/html";
/// Stands in for nginx.
const WEB_SERVER: &[&str] = &["sh", "-c", "trap exit TERM; httpd -f -h /usr/share/nginx/html & wait"];
/// Name below registry.k8s.io, entrypoint and command.
const IMAGES: &[(&str, &[&str], &[&str])] = &[
    ("e2e-test-images/agnhost:2.66.1", &["/agnhost"], &["pause"]),
    ("e2e-test-images/agnhost:2.55", &["/agnhost"], &["pause"]),
    ("e2e-test-images/busybox:1.37.0-1", &[], &["sh"]),
    ("e2e-test-images/glibc-dns-testing:2.0.0", &[], &["sh"]),
    ("e2e-test-images/nautilus:1.8", &["/agnhost"], &["test-webserver"]),
    ("e2e-test-images/nginx:1.15-4", &[], WEB_SERVER),
    ("e2e-test-images/nginx:1.27-0", &[], WEB_SERVER),
    ("pause:3.10.2", &["/pause"], &[]),
];
const PROGRAMS: [(&str, &str); 6] = [
    ("bash", "/bin/bash-static"),
    ("curl", "/usr/bin/curl"),
    ("dig", "/usr/bin/dig"),
    ("getent", "/usr/bin/getent"),
    ("nc", "/bin/nc.openbsd"),
    ("nslookup", "/usr/bin/nslookup"),
];
/// Below `test/images` of Kubernetes's sources.
const FILES: [(&str, &str); 3] = [
    ("agnhost/porter", "localhost.crt"),
    ("agnhost/porter", "localhost.key"),
    ("nautilus/html", "data.json"),
];

/// The files of all images.
pub fn root() -> Result<tempfile::TempDir> {
    let root = tempfile::tempdir()?;
    for directory in [
        "bin", "etc", "tmp", "usr", "var", "run", "proc", "sys", "dev", "root", "home",
    ] {
        fs::create_dir(root.path().join(directory))?;
    }
    fs::copy(program("agnhost")?, root.path().join("agnhost"))?;
    symlink("agnhost", root.path().join("agnhost-2"))?;
    let busybox = Command::new("busybox")
        .arg("--list")
        .output()
        .context("cannot start busybox")?;
    fs::copy("/bin/busybox", root.path().join("bin/busybox"))?;
    for applet in String::from_utf8(busybox.stdout)?
        .lines()
        .filter(|applet| *applet != "busybox")
    {
        symlink("busybox", root.path().join("bin").join(applet))?;
    }
    // Unlike the shell of busybox it passes variables on whose names it does not understand, which Kubernetes allows.
    fs::remove_file(root.path().join("bin/sh"))?;
    fs::copy("/bin/bash-static", root.path().join("bin/sh")).context("missing: Debian's bash-static")?;
    symlink("../bin", root.path().join("usr/bin"))?;
    fs::write(
        root.path().join("etc/passwd"),
        "root:x:0:0:root:/root:/bin/sh\ndefault-user:x:1000:1000::/home:/bin/sh\n",
    )?;
    fs::write(root.path().join("etc/group"), "root:x:0:\n")?;
    Ok(root)
}

fn layer() -> Result<Layer> {
    let folder = root()?;
    let root = folder.path();
    let mut files = with_libraries(&PROGRAMS.map(|(name, path)| (name, Path::new(path))))?;
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/kube");
    let sources = output(Command::new("go").args(["list", "-C", module, "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes"]))?;
    files.extend(FILES.map(|(folder, name)| {
        (
            name.to_owned(),
            format!("{}/test/images/{folder}/{name}", sources.trim()).into(),
        )
    }));
    for (name, source) in files {
        let target = root.join(name);
        fs::create_dir_all(target.parent().unwrap_or(root))?;
        if target.is_symlink() {
            fs::remove_file(&target)?;
        }
        fs::copy(&source, target).with_context(|| format!("cannot copy {}", source.display()))?;
    }
    let pause = format!("{}/build/pause/linux/pause.c", sources.trim());
    output(
        Command::new("cc")
            .args(["-static", &pause, "-o"])
            .arg(root.join("pause")),
    )?;
    fs::create_dir_all(root.join(PAGES))?;
    fs::write(root.join(PAGES).join("index.html"), "It works.\n")?;
    symlink("/agnhost", root.join("bin/agnhost"))?;
    fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777))?;
    Layer::of(root)
}

/// Gives the registry of this thread's fleet the images that most specifications use.
pub fn push_common() -> Result<()> {
    let layer = layer()?;
    IMAGES
        .iter()
        .try_for_each(|(name, entrypoint, command)| layer.push(REGISTRY_PORT, name, entrypoint, command))
}

/// The others, each of one program for one specification.
pub fn push_rare() -> Result<()> {
    for (image, name, mode, command) in [
        ("etcd:3.6.8-0", "etcd", 0o755, &[][..]),
        (
            "e2e-test-images/sample-apiserver:1.29.2",
            "sample-apiserver",
            0o755,
            &[],
        ),
        // Without the setuid bit there would be no privilege to withhold.
        ("e2e-test-images/nonewprivs:1.4", "agnhost", 0o4755, &["nonewprivs"]),
    ] {
        let root = tempfile::tempdir()?;
        let folder = root.path().join("usr/local/bin");
        fs::create_dir_all(&folder)?;
        fs::copy(program(name)?, folder.join(name))?;
        fs::set_permissions(folder.join(name), Permissions::from_mode(mode))?;
        Layer::of(root.path())?.push(REGISTRY_PORT, image, &[&format!("/usr/local/bin/{name}")], command)?;
    }
    Ok(())
}
