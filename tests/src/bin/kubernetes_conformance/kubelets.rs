//! The specifications on three kubelets. None is left out; the images are made here, since the cluster reaches no registry but its own.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use cluster_tests::image::{Layer, with_libraries};
use cluster_tests::kube::fleet::{Fleet, REGISTRY_PORT, output};

use crate::{image_root, specifications};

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
    ("e2e-test-images/nonewprivs:1.4", &["/agnhost"], &["nonewprivs"]),
    ("e2e-test-images/nginx:1.15-4", &[], WEB_SERVER),
    ("e2e-test-images/nginx:1.27-0", &[], WEB_SERVER),
    ("pause:3.10.2", &["/agnhost", "pause"], &[]),
];
const PROGRAMS: [(&str, &str); 5] = [
    ("bash", "/bin/bash-static"),
    ("curl", "/usr/bin/curl"),
    ("dig", "/usr/bin/dig"),
    ("getent", "/usr/bin/getent"),
    ("nc", "/bin/nc.openbsd"),
];
/// Below `test/images` of Kubernetes's sources.
const FILES: [(&str, &str); 3] = [
    ("agnhost/porter", "localhost.crt"),
    ("agnhost/porter", "localhost.key"),
    ("nautilus/html", "data.json"),
];

fn layer() -> Result<Layer> {
    let folder = image_root()?;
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
    fs::create_dir_all(root.join(PAGES))?;
    fs::write(root.join(PAGES).join("index.html"), "It works.\n")?;
    symlink("/agnhost", root.join("bin/agnhost"))?;
    fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777))?;
    Layer::of(root)
}

pub(crate) fn run(page: &str, focus: &str) -> Result<()> {
    let layer = layer()?;
    let fleet = Fleet::start(3)?;
    for (name, entrypoint, command) in IMAGES {
        layer.push(REGISTRY_PORT, name, entrypoint, command)?;
    }
    let about = "`cargo xtask conformance` runs them on three [kubelets](nodes.md).";
    fs::write(
        page,
        specifications(&fleet.api.kubeconfig(), focus, &[])?.page(about, &[]),
    )?;
    fleet.passed()
}
