//! Boots the image of `cargo xtask hosts` under software emulation, on the network of a fleet.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::cluster::binary;
use cluster_tests::kube::fleet::{Fleet, eventually, output};
use cluster_tests::kube::program;
use cluster_tests::node::Node;

/// As in `boot.sh`.
const SHELL: &str = "10.213.0.11:2323";
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);

fn given(variable: &str) -> Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set: run cargo xtask hosts"))
}

/// Runs a script in the machine, which has to succeed. Returns its output.
pub(super) fn shell(script: &str) -> Result<String> {
    let mut stream = TcpStream::connect(SHELL)?;
    stream.set_read_timeout(Some(SCRIPT_TIMEOUT))?;
    stream.write_all(format!("(set -e\n{script}\n) </dev/null 2>&1; echo status $?; exit\n").as_bytes())?;
    let mut printed = String::new();
    stream.read_to_string(&mut printed)?;
    let succeeded = printed.strip_suffix("status 0\n").map(str::to_owned);
    succeeded.with_context(|| format!("{script}: {printed}"))
}

/// The machine runs until the result is dropped. Its journal is in `machine.log`.
pub(super) fn boot(fleet: &Fleet) -> Result<Node> {
    let (image, disk) = (given("MESORAFT_VM")?, second_disk(fleet)?);
    // CoreDNS runs in the network namespace of the switch.
    let switch = eventually("the switch runs", || fleet.pid("coredns"))?;
    let at_switch = |words: &str| {
        let mut command = Command::new("nsenter");
        command
            .args(["--net", &format!("--target={switch}")])
            .args(words.split(' '));
        command
    };
    output(&mut at_switch("ip tuntap add tap0 mode tap"))?;
    output(&mut at_switch("ip link set tap0 master br0 up"))?;
    output(&mut at_switch("ip route add 10.214.1.0/24 via 10.213.0.11"))?;
    // A CPU without AVX and fast string instructions, which are slow to emulate.
    let mut qemu = at_switch(
        "setpriv --pdeathsig=KILL qemu-system-x86_64 -accel tcg -cpu Westmere -m 3072 -nodefaults -display none \
         -serial stdio -no-reboot -device virtio-rng-pci -netdev tap,id=net,ifname=tap0,script=no,downscript=no \
         -device virtio-net-pci,netdev=net,romfile=",
    );
    qemu.arg("-kernel").arg(image.join("root/vmlinuz"));
    qemu.arg("-initrd").arg(image.join("root/boot/virtio.img"));
    qemu.arg("-append").arg(
        "root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off no_timer_check panic=-1 \
         systemd.journald.forward_to_console=1 systemd.mask=serial-getty@ttyS0.service systemd.mask=timers.target",
    );
    for file in [image.join("root.img"), disk] {
        qemu.args([
            "-drive",
            &format!("file={},format=raw,if=virtio,snapshot=on", file.display()),
        ]);
    }
    let machine = fleet.spawn("machine", &qemu)?;
    eventually("the machine has booted", || shell("systemctl is-active containerd"))?;
    // The emulator translates a program when it first runs. For the kubelet, that can take longer than
    // `kubernetes check` allows a real machine.
    shell("kubelet --version")?;
    // The framework names the programs by their paths on the test's host.
    let (own, bin) = (binary()?.canonicalize()?, fleet.folder.join("kubernetes/bin"));
    shell(&format!(
        "mkdir -p {bin:?} \"$(dirname {own:?})\"; ln -s /mnt/mesoraft {own:?}; cp -P /usr/bin/kube* {bin:?}
         systemctl restart systemd-resolved
         for image in pause busybox; do ctr --namespace k8s.io images import /mnt/images/$image.tar; done
         ctr --namespace k8s.io images tag docker.io/library/busybox:local docker.io/library/busybox:1"
    ))?;
    Ok(machine)
}

fn second_disk(fleet: &Fleet) -> Result<PathBuf> {
    let (files, disk) = (tempfile::tempdir()?, fleet.folder.join("disk.img"));
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/packaging");
    for (name, source) in [
        ("mesoraft", binary()?),
        ("kube", program()?),
        ("containerd-2", given("MESORAFT_CONTAINERD_2")?),
        ("images", fleet.folder.join("kubernetes/images")),
        ("agent", packaging.join("etc/agent")),
        (
            "mesoraft-agent.service",
            packaging.join("systemd/mesoraft-agent.service"),
        ),
    ] {
        output(Command::new("cp").arg("-rL").arg(source).arg(files.path().join(name)))?;
    }
    fs::write(files.path().join("boot.sh"), include_str!("boot.sh"))?;
    output(
        Command::new("mkfs.ext4")
            .args(["-q", "-d"])
            .args([files.path(), &disk])
            .arg("2G"),
    )?;
    Ok(disk)
}
