//! The images of a managed cluster's add-ons: their real programs, built from source, under the published names.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use anyhow::{Context, Result};

use super::program;
use crate::image::{Layer, with_libraries};

/// Uploads them to the registry at a port of this machine.
pub fn push(port: u16) -> Result<()> {
    for (name, image) in [
        ("coredns", "coredns/coredns:v1.14.2"),
        ("metrics-server", "metrics-server/metrics-server:v0.8.1"),
        ("local-path-provisioner", "rancher/local-path-provisioner:v0.0.37"),
    ] {
        Layer::of_programs(&[(name, &program()?.with_file_name(name))])?.push(port, image, &[name], &[])?;
    }
    Layer::of_busybox()?.push(port, "library/busybox:1.37.0", &[], &["sh"])?;
    flannel()?.push(port, "flannel-io/flannel:v0.27.4", &["/opt/bin/flanneld"], &[])
}

/// Like the published image, it has a shell, iptables and nft.
fn flannel() -> Result<Layer> {
    let folder = tempfile::tempdir()?;
    let root = folder.path();
    fs::set_permissions(root, Permissions::from_mode(0o755))?;
    let tools = [
        ("sh", "/bin/busybox"),
        ("iptables", "/usr/sbin/iptables"),
        ("nft", "/usr/sbin/nft"),
    ];
    let mut files = with_libraries(&tools.map(|(name, path)| (name, Path::new(path))))?;
    files.insert("opt/bin/flanneld".to_owned(), program()?.with_file_name("flanneld"));
    let extensions = format!("usr/lib/{}-linux-gnu/xtables", std::env::consts::ARCH);
    for entry in fs::read_dir(Path::new("/").join(&extensions))? {
        let entry = entry?;
        files.insert(format!("{extensions}/{}", entry.file_name().display()), entry.path());
    }
    for (name, source) in files {
        let target = root.join(name);
        fs::create_dir_all(target.parent().unwrap_or(root))?;
        fs::copy(&source, target).with_context(|| format!("cannot copy {}", source.display()))?;
    }
    for (name, target) in [
        ("cat", "sh"),
        ("mv", "sh"),
        ("sleep", "sh"),
        ("iptables-restore", "iptables"),
    ] {
        symlink(target, root.join("bin").join(name))?;
    }
    Layer::of(root)
}
