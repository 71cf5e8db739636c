//! What the tests need from the operating system, and how a Debian machine gets it.
//!
//! Installs only when something is missing, and only where that is possible without asking (as root or with a
//! `sudo` that needs no password); otherwise says which command installs it.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use crate::shell;

/// One thing the machine must have.
pub(crate) struct Need {
    /// What it is, for people.
    pub(crate) what: &'static str,
    /// The Debian packages that bring it. None for a toolchain: Debian's are too old.
    pub(crate) packages: &'static [&'static str],
    /// Whether the machine has it already.
    pub(crate) present: fn() -> bool,
}

/// What the Python clients need: an interpreter that can make environments, its headers and a C compiler (for
/// pymesos's parser).
pub(crate) const PYTHON: &[Need] = &[
    Need {
        what: "Python 3.15 with its venv module and C headers",
        packages: &[],
        present: || {
            has_version("python3", "--version", [3, 15])
                && shell::quietly(Command::new("python3").args(["-c", "import ensurepip, venv"]))
                && has_python_headers()
        },
    },
    Need {
        what: "a C compiler",
        packages: &["gcc", "libc6-dev"],
        present: || has("cc") || has("gcc"),
    },
];

/// What the clients from npm need.
pub(crate) const NODE: &[Need] = &[Need {
    what: "Node.js 26 with npm",
    packages: &[],
    present: || has_version("node", "--version", [26, 0]) && has("npm"),
}];

/// The tools that download, compile and run Java programs.
pub(crate) const JAVA: &[Need] = &[
    Need {
        what: "JDK 25",
        packages: &[],
        present: || has_version("javac", "--version", [25, 0]),
    },
    Need {
        what: "Maven 3.10",
        packages: &[],
        present: || has_version("mvn", "--version", [3, 10]),
    },
];

/// What puts the processes of a chaos run into network name spaces.
pub(crate) const NETWORK: &[Need] = &[Need {
    what: "ip",
    packages: &["iproute2"],
    present: || shell::quietly(Command::new("ip").arg("-V")),
}];

/// What agents fetch files with.
pub(crate) const CURL: &[Need] = &[Need {
    what: "curl",
    packages: &["curl"],
    present: || has("curl"),
}];

/// The commands of the manual read JSON with it.
pub(crate) const JQ: &[Need] = &[Need {
    what: "jq",
    packages: &["jq"],
    present: || has("jq"),
}];

/// The load balancer in front of the masters.
pub(crate) const HAPROXY: &[Need] = &[Need {
    what: "HAProxy",
    packages: &["haproxy"],
    present: || shell::quietly(Command::new("haproxy").arg("-v")),
}];

/// Counts the system calls of a write.
pub(crate) const STRACE: &[Need] = &[Need {
    what: "strace",
    packages: &["strace"],
    present: || shell::quietly(Command::new("strace").arg("-V")),
}];

/// What the program is built against, and the command with which tests look at its TLS.
pub(crate) const OPENSSL: &[Need] = &[
    Need {
        what: "OpenSSL's headers",
        packages: &["libssl-dev", "pkg-config"],
        present: || shell::quietly(Command::new("pkg-config").args(["--exists", "openssl"])),
    },
    Need {
        what: "openssl",
        packages: &["openssl"],
        present: || shell::quietly(Command::new("openssl").arg("version")),
    },
];

/// What the tests of the web UI drive, and the font of their pictures.
pub(crate) const BROWSER: &[Need] = &[
    Need {
        what: "Chromium and its driver",
        packages: &["chromium", "chromium-driver", "fonts-inter"],
        present: || has("chromedriver"),
    },
    Need {
        what: "nginx",
        packages: &["nginx"],
        present: || shell::quietly(Command::new("/usr/sbin/nginx").arg("-v")),
    },
    Need {
        what: "certutil",
        packages: &["libnss3-tools"],
        present: || std::path::Path::new("/usr/bin/certutil").exists(),
    },
];

/// What builds the packages.
pub(crate) const PACKAGING: &[Need] = &[
    Need {
        what: "objcopy",
        packages: &["binutils"],
        present: || has("objcopy"),
    },
    Need {
        what: "dpkg-shlibdeps",
        packages: &["dpkg-dev"],
        present: || has("dpkg-shlibdeps"),
    },
    Need {
        what: "umoci",
        packages: &["umoci"],
        present: || has("umoci"),
    },
];

/// What installs and boots the servers on which the packages are tested.
pub(crate) const SERVERS: &[Need] = &[
    Need {
        what: "mmdebstrap",
        packages: &["mmdebstrap"],
        present: || has("mmdebstrap"),
    },
    Need {
        what: "systemd-nspawn",
        packages: &["systemd-container"],
        present: || has("systemd-nspawn"),
    },
];

/// What writes and boots the disks of a virtual machine.
pub(crate) const VIRTUAL_MACHINE: &[Need] = &[
    Need {
        what: "QEMU",
        packages: &["qemu-system-x86"],
        present: || has("qemu-system-x86_64"),
    },
    Need {
        what: "mkfs.ext4",
        packages: &["e2fsprogs"],
        present: || shell::quietly(Command::new("mkfs.ext4").arg("-V")),
    },
];

/// The rival of the write benchmark.
pub(crate) const ETCD: &[Need] = &[Need {
    what: "etcd",
    packages: &["etcd-server"],
    present: || has("etcd") || Path::new("/usr/bin/etcd").exists(),
}];

/// Runs the dashboard's queries.
pub(crate) const PROMETHEUS: &[Need] = &[Need {
    what: "Prometheus",
    packages: &["prometheus"],
    present: || has("prometheus"),
}];

/// ZooKeeper's own command-line client. The package `zookeeperd` would start a server, this one does not.
pub(crate) const ZOOKEEPER_CLIENT: &[Need] = &[Need {
    what: "ZooKeeper's command-line client",
    packages: &["zookeeper"],
    present: || Path::new("/usr/share/zookeeper/bin/zkCli.sh").exists(),
}];

/// What builds libFuzzer.
pub(crate) const CPP: &[Need] = &[Need {
    what: "a C++ compiler",
    packages: &["g++"],
    present: || has("c++") || has("g++"),
}];

/// What builds Porcupine, the independent checker of histories.
pub(crate) const GO: &[Need] = &[Need {
    what: "Go 1.27",
    packages: &[],
    present: || has_version("go", "version", [1, 27]),
}];

/// What kubelets need, and the programs of the images that they run.
pub(crate) const NODES: &[Need] = &[
    Need {
        what: "containerd",
        packages: &["containerd", "runc"],
        present: || has("containerd") && has("runc"),
    },
    Need {
        what: "archive tools for the fetcher",
        packages: &["bzip2", "unzip", "xz-utils"],
        present: || exist(&["/bin/bzip2", "/usr/bin/unzip", "/usr/bin/xz"]),
    },
    Need {
        what: "a pod network",
        packages: &[
            "containernetworking-plugins",
            "iproute2",
            "ipset",
            "iptables",
            "nftables",
        ],
        present: || {
            exist(&[
                "/usr/lib/cni/bridge",
                "/sbin/ip",
                "/sbin/ipset",
                "/usr/sbin/iptables",
                "/usr/sbin/nft",
            ])
        },
    },
    Need {
        what: "a registry of images",
        packages: &["docker-registry"],
        present: || has("docker-registry"),
    },
    Need {
        what: "an init program for containers",
        packages: &["tini"],
        present: || has("tini-static"),
    },
    Need {
        what: "busybox, linked statically",
        packages: &["busybox-static"],
        present: || exist(&["/bin/busybox"]) && !shell::quietly(Command::new("ldd").arg("/bin/busybox")),
    },
    Need {
        what: "socat",
        packages: &["socat"],
        present: || exist(&["/usr/bin/socat"]),
    },
    Need {
        what: "faketime",
        packages: &["faketime"],
        present: || exist(&["/usr/bin/faketime"]),
    },
    Need {
        what: "Redis",
        packages: &["redis-tools"],
        present: || exist(&["/usr/bin/redis-check-rdb"]),
    },
];

/// Programs that the images of Kubernetes's specifications are made of.
pub(crate) const CONFORMANCE: &[Need] = &[
    Need {
        what: "curl, dig and OpenBSD's netcat",
        packages: &["curl", "bind9-dnsutils", "netcat-openbsd"],
        present: || exist(&["/usr/bin/curl", "/usr/bin/dig", "/bin/nc.openbsd"]),
    },
    Need {
        what: "bash, linked statically",
        packages: &["bash-static"],
        present: || std::path::Path::new("/bin/bash-static").exists(),
    },
];

/// For Apache's libmesos.
pub(crate) const SASL: &[Need] = &[Need {
    what: "libsasl2 with CRAM-MD5",
    packages: &["libsasl2-2", "libsasl2-modules"],
    present: || exist(&["/usr/lib/x86_64-linux-gnu/sasl2/libcrammd5.so"]),
}];

fn exist(paths: &[&str]) -> bool {
    paths.iter().all(|path| Path::new(path).exists())
}

fn has(program: &str) -> bool {
    shell::quietly(Command::new(program).arg("--version"))
}

fn has_version(program: &str, argument: &str, minimum: [u32; 2]) -> bool {
    shell::output(Command::new(program).arg(argument)).is_ok_and(|text| first_version(&text) >= minimum)
}

/// The major and minor number of the first version in `text`. What is missing is 0.
fn first_version(text: &str) -> [u32; 2] {
    // Maven's escape sequence for bold text has a 1.
    let mut words = text.split(|it: char| !it.is_ascii_digit() && it != '.');
    let version = words.find(|word| word.len() > 1).unwrap_or_default();
    let mut numbers = version.split('.').map(|it| it.parse().unwrap_or(0));
    [numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)]
}

fn has_python_headers() -> bool {
    let script = "import os, sysconfig, sys; \
                  sys.exit(not os.path.exists(os.path.join(sysconfig.get_paths()['include'], 'Python.h')))";
    shell::quietly(Command::new("python3").args(["-c", script]))
}

/// Makes sure that everything in `needs` is there.
pub(crate) fn ensure(needs: &[Need]) -> Result<()> {
    let missing: Vec<&Need> = needs.iter().filter(|need| !(need.present)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    if let Some(toolchain) = missing.iter().find(|need| need.packages.is_empty()) {
        bail!("missing: {}, or a later version, on the PATH", toolchain.what);
    }
    let names: Vec<&str> = missing.iter().map(|need| need.what).collect();
    let packages: Vec<&str> = missing.iter().flat_map(|need| need.packages).copied().collect();
    let advice = format!(
        "missing: {}; install with: apt-get install {}",
        names.join(", "),
        packages.join(" ")
    );
    let Some(prefix) = administrator() else {
        bail!("{advice}")
    };
    println!("installing what is missing: {}", names.join(", "));
    let apt = |arguments: &[&str]| {
        let mut words: Vec<&str> = prefix.to_vec();
        words.push("apt-get");
        words.extend(arguments);
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).env("DEBIAN_FRONTEND", "noninteractive");
        command
    };
    shell::must(&mut apt(&["update", "-q"]))?;
    let mut arguments = vec!["install", "-q", "-y", "--no-install-recommends"];
    arguments.extend(&packages);
    shell::must(&mut apt(&arguments))?;
    let still: Vec<&str> = missing
        .iter()
        .filter(|need| !(need.present)())
        .map(|need| need.what)
        .collect();
    if !still.is_empty() {
        bail!(
            "still missing after installing {}: {}",
            packages.join(" "),
            still.join(", ")
        );
    }
    Ok(())
}

/// The words before `apt-get` that make it run as administrator without a question, or `None` if that is impossible.
fn administrator() -> Option<&'static [&'static str]> {
    if !shell::quietly(Command::new("apt-get").arg("--version")) {
        return None;
    }
    let uid = shell::output(Command::new("id").arg("-u")).ok()?;
    if uid == "0" {
        Some(&[])
    } else if shell::quietly(Command::new("sudo").args(["-n", "true"])) {
        Some(&["sudo", "-n"])
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_each_toolchain_is_found() {
        for (text, version) in [
            ("go version go1.27.5 linux/amd64", [1, 27]),
            ("Python 3.9.2", [3, 9]),
            ("v26.15.1", [26, 15]),
            ("javac 25", [25, 0]),
            ("\x1b[1mApache Maven 3.10.3\x1b[m\nJava version: 25.0.3", [3, 10]),
            ("", [0, 0]),
        ] {
            assert_eq!(first_version(text), version, "{text}");
        }
    }

    #[test]
    fn a_toolchain_that_is_too_old_is_named() {
        let need = Need {
            what: "Rust 99",
            packages: &[],
            present: || has_version("cargo", "--version", [99, 0]),
        };
        assert!(has_version("cargo", "--version", [1, 100]));
        assert!(ensure(&[need]).unwrap_err().to_string().starts_with("missing: Rust 99"));
    }
}
