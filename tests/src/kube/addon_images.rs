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
    // This Traefik needs the dynamic loader, which `ldd` lists only for a program with libraries.
    let traefik = program()?.with_file_name("traefik");
    let programs = [("traefik", traefik.as_path()), ("true", Path::new("/usr/bin/true"))];
    Layer::of_programs(&programs)?.push(port, "library/traefik:v3.7.1", &["traefik"], &[])?;
    Layer::of_busybox()?.push(port, "library/busybox:1.37.0", &[], &["sh"])?;
    with_firewall_tools("bin", "kube-router")?.push(
        port,
        "cloudnativelabs/kube-router:v2.10.0",
        &["kube-router"],
        &[],
    )?;
    with_firewall_tools("opt/bin", "flanneld")?.push(port, "flannel-io/flannel:v0.27.4", &["/opt/bin/flanneld"], &[])
}

/// Like the published images, it has a shell and the tools that its program calls.
fn with_firewall_tools(directory: &str, name: &str) -> Result<Layer> {
    let folder = tempfile::tempdir()?;
    let root = folder.path();
    fs::set_permissions(root, Permissions::from_mode(0o755))?;
    let tools = [
        ("sh", "/bin/busybox"),
        ("iptables", "/usr/sbin/iptables"),
        ("nft", "/usr/sbin/nft"),
        ("ipset", "/sbin/ipset"),
    ];
    let mut files = with_libraries(&tools.map(|(name, path)| (name, Path::new(path))))?;
    files.insert(format!("{directory}/{name}"), program()?.with_file_name(name));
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
        ("iptables-save", "iptables"),
    ] {
        symlink(target, root.join("bin").join(name))?;
    }
    Layer::of(root)
}
