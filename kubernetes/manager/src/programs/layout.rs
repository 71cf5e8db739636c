//! The locations of the official downloads, and the formats of their checksum files.

use anyhow::{Result, bail};
use kubernetes_api::Version;

/// The versions that Kubernetes 1.36 names in `build/dependencies.yaml`.
const ETCD_VERSION: &str = "3.6.8";
const CNI_VERSION: &str = "1.9.1";
/// The Kubernetes programs that run on agents.
pub(super) const SERVERS: [&str; 5] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
];

/// One published file.
pub(super) struct Artifact {
    /// Its folder's URL without the scheme, which is also the path in a mirror.
    pub(super) folder: String,
    pub(super) name: String,
    /// The file in the same folder that has its SHA-256.
    pub(super) checksums: String,
}

impl Artifact {
    pub(super) fn new(folder: String, name: String) -> Artifact {
        Artifact {
            checksums: format!("{name}.sha256"),
            folder,
            name,
        }
    }

    /// Kubernetes publishes a bare hash, and the others the output of `sha256sum`.
    pub(super) fn find_checksum(&self, checksums: &[u8]) -> Option<String> {
        String::from_utf8_lossy(checksums).lines().find_map(|line| {
            let mut words = line.split_whitespace();
            let hash = words.next()?.to_ascii_lowercase();
            let is_own = words
                .next()
                .is_none_or(|path| path.rsplit(['*', '/']).next() == Some(&self.name));
            (is_own && is_sha256(&hash)).then_some(hash)
        })
    }
}

pub(super) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Selects the files of a release.
pub(super) struct Layout<'a> {
    pub(super) kubernetes: Version,
    pub(super) etcd: &'a str,
    pub(super) cni: &'a str,
    pub(super) architecture: &'a str,
}

impl Layout<'_> {
    pub(super) fn for_this_machine(kubernetes: Version) -> Result<Self> {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "powerpc64" => "ppc64le",
            "s390x" => "s390x",
            other => bail!("Kubernetes is not released for the architecture {other}"),
        };
        Ok(Layout {
            kubernetes,
            etcd: ETCD_VERSION,
            cni: CNI_VERSION,
            architecture,
        })
    }

    pub(super) fn program(&self, name: &str) -> Artifact {
        Artifact::new(
            format!("dl.k8s.io/release/v{}/bin/linux/{}", self.kubernetes, self.architecture),
            name.to_owned(),
        )
    }

    pub(super) fn etcd_archive(&self) -> Artifact {
        Artifact {
            folder: format!("github.com/etcd-io/etcd/releases/download/v{}", self.etcd),
            name: format!("etcd-v{}-linux-{}.tar.gz", self.etcd, self.architecture),
            checksums: "SHA256SUMS".to_owned(),
        }
    }

    pub(super) fn cni_archive(&self) -> Artifact {
        Artifact::new(
            format!("github.com/containernetworking/plugins/releases/download/v{}", self.cni),
            format!("cni-plugins-linux-{}-v{}.tgz", self.architecture, self.cni),
        )
    }
}
