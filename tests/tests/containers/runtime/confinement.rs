//! Capabilities, seccomp, kernel file systems, devices and GPUs.

use std::fs;

use cluster_tests::containers::resources;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use super::*;

#[test]
#[ignore = "needs root and containerd"]
fn confinement_is_dockers_unless_the_task_changes_it() -> Result<()> {
    let host = Host::enter()?;
    let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
        {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "excludes": {"caps": ["CAP_SYS_ADMIN"]}},
        {"names": ["write"], "action": "SCMP_ACT_ERRNO", "includes": {"caps": ["CAP_SYS_ADMIN"]}},
    ]});
    fs::write("/run/no-mkdir.json", profile.to_string())?;
    let (mut stage, image) = (Stage::on(&host, &["--seccomp_config_dir=/run"])?, host.busybox());
    let capabilities = "awk '/CapEff/ {print $2}' /proc/self/status";
    let probe = "awk '/Seccomp:/ {print $2}' /proc/self/status; unshare -U true; echo $?; test -e /dev/kmsg; echo $?; \
                 grep -cE ' (/sys|/proc/sys|/sys/firmware) ro,' /proc/self/mountinfo; echo $$";
    let mut privileged = docker_task("privileged", &image, probe);
    privileged["container"]["docker"]["privileged"] = json!(true);
    let mut granted = mesos_task("granted", &image, &format!("{capabilities}; ulimit -n; test $$ != 1"));
    granted["command"]["user"] = json!("nobody");
    granted["container"]["linux_info"] =
        json!({"effective_capabilities": {"capabilities": ["NET_RAW"]}, "share_pid_namespace": true});
    granted["container"]["rlimit_info"] = json!({"rlimits": [{"type": "RLMT_NOFILE", "soft": 90, "hard": 99}]});
    let mut profiled = mesos_task("profiled", &image, "mkdir /a; echo $?");
    profiled["container"]["linux_info"] = json!({"seccomp": {"profile_name": "no-mkdir.json"}});
    stage.launch(&[
        docker_task("default", &image, &format!("{capabilities}; {probe}")),
        with_parameters(
            docker_task("changed", &image, capabilities),
            "cap-drop=ALL cap-add=NET_ADMIN",
        ),
        with_parameters(docker_task("user", &image, capabilities), "user=70"),
        privileged,
        granted,
        profiled,
    ])?;
    expect_output(&mut stage, "default", "00000000a80425fb 2 1 1 3 1")?;
    expect_output(&mut stage, "privileged", "0 0 0 0 1")?;
    expect_output(&mut stage, "changed", "0000000000001000")?;
    expect_output(&mut stage, "user", "0000000000000000")?;
    expect_output(&mut stage, "granted", "0000000000002000 90")?;
    expect_output(&mut stage, "profiled", "1")?;
    passed(host, stage)
}

const GPUS: &str = "
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
  mounts: [{hostPath: /run/driver, containerPath: /usr/lib/driver, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /bin/touch, args: [touch, /run/hook-ran]}]
devices:
- name: '0'
  containerEdits: {env: [GPU=0], deviceNodes: [{path: /dev/gpu0, hostPath: /run/gpu0}]}
- name: '1'
  containerEdits: {env: [GPU=1], deviceNodes: [{path: /dev/gpu1, hostPath: /run/gpu1}]}
";

#[test]
#[ignore = "needs root and containerd"]
fn a_gpu_reaches_only_its_container() -> Result<()> {
    let host = Host::enter()?;
    // Major 60 is for experiments and has no driver: an open that is allowed fails with ENXIO, any other with EPERM.
    for minor in 0..2 {
        mknod(
            format!("/run/gpu{minor}").as_str(),
            SFlag::S_IFCHR,
            Mode::S_IRUSR,
            makedev(60, minor),
        )?;
    }
    fs::write("/run/gpus.yaml", GPUS)?;
    fs::write("/run/driver", "driver")?;
    let mut stage = Stage::on(&host, &["--resources=cpus:4;mem:4096;gpus:2", "--cdi_spec_dirs=/run"])?;
    let probe = "for n in 0 1; do mknod /dev/own$n c 60 $n; cat /dev/own$n 2>&1 | grep -c 'not permitted'; done; \
                 echo $GPU $(ls /dev/gpu*; cat /usr/lib/driver)";
    let with_gpu = |id, script: &str| {
        with_resource(
            docker_task(id, &host.busybox(), script),
            resources(&[("gpus", 1.0)]).remove(0),
        )
    };
    stage.launch(&[with_gpu(
        "first",
        &format!("trap exit TERM; {probe}; sleep 1000 & wait"),
    )])?;
    until_printed(&stage, "first", "0\n1\n0 /dev/gpu0 driver")?;
    stage.launch(&[
        with_gpu("second", probe),
        docker_task("none", &host.busybox(), probe),
        with_parameters(
            docker_task("device", &host.busybox(), probe),
            "device=/run/gpu1:/dev/gpu7:r",
        ),
    ])?;
    expect_output(&mut stage, "second", "1 0 1 /dev/gpu1 driver")?;
    expect_output(&mut stage, "none", "1 1")?;
    expect_output(&mut stage, "device", "1 0 /dev/gpu7")?;
    ensure!(Path::new("/run/hook-ran").exists());
    stop(&mut stage, "first")?;
    passed(host, stage)
}
