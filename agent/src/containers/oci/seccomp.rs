//! Seccomp filters. The default allows the same system calls as those of Docker and containerd 2.2, which apply theirs
//! in the client, so that the API does not offer it.

use std::collections::BTreeSet;
use std::env::consts::ARCH;

use nix::libc;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::kernel_is_at_least;
use crate::containers::{cannot, read_text};
use crate::spec::container::{Confinement, Seccomp};

/// Allowed without conditions. runc skips names that the architecture or its libseccomp does not have.
const ALWAYS: &str = include_str!("syscalls.txt");

const WITH_CAPABILITY: [(&str, &str); 16] = [
    ("BPF", "bpf"),
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    ("PERFMON", "perf_event_open"),
    ("SYSLOG", "syslog"),
    ("SYS_ADMIN", "clone clone3 setns unshare setdomainname sethostname"),
    (
        "SYS_ADMIN",
        "fsconfig fsmount fsopen fspick mount mount_setattr move_mount open_tree umount umount2",
    ),
    (
        "SYS_ADMIN",
        "bpf fanotify_init lookup_dcookie perf_event_open quotactl quotactl_fd syslog",
    ),
    ("SYS_BOOT", "reboot"),
    ("SYS_CHROOT", "chroot"),
    ("SYS_MODULE", "delete_module finit_module init_module"),
    ("SYS_NICE", "get_mempolicy mbind set_mempolicy set_mempolicy_home_node"),
    ("SYS_PACCT", "acct"),
    ("SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("SYS_RAWIO", "ioperm iopl"),
    ("SYS_TIME", "clock_settime clock_settime64 settimeofday stime"),
    ("SYS_TTY_CONFIG", "vhangup"),
];

/// Linux and Linux32, each with and without UNAME26, and the query.
const PERSONALITIES: [u32; 5] = [0, 8, 0x20000, 0x20008, u32::MAX];
/// The address families above `AF_ALG`, except `AF_VSOCK`.
const LATER_FAMILIES: [u32; 6] = [39, 41, 42, 43, 44, 45];
/// All `CLONE_NEW*` flags of clone(2).
const NEW_NAMESPACES: u32 = 0x7e02_0000;

/// `linux.seccomp` of the OCI runtime specification.
pub(super) fn filter(confinement: &Confinement) -> Result<Value, String> {
    match &confinement.seccomp {
        _ if confinement.is_privileged => Ok(Value::Null),
        Seccomp::Unconfined => Ok(Value::Null),
        Seccomp::Default => Ok(default_filter(&confinement.bounding)),
        Seccomp::Profile(path) => {
            let text = std::fs::File::open(path)
                .and_then(read_text)
                .map_err(cannot("read the seccomp profile", path))?;
            let profile: Profile = serde_json::from_str(&text).map_err(cannot("decode the seccomp profile", path))?;
            Ok(profile.filter(&confinement.bounding))
        }
    }
}

/// Docker's name of this architecture, and the ABIs that it runs.
fn architecture() -> (&'static str, &'static [&'static str]) {
    match ARCH {
        "x86_64" => ("amd64", &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]),
        "aarch64" => ("arm64", &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]),
        other => (other, &[]),
    }
}

fn default_filter(capabilities: &BTreeSet<String>) -> Value {
    let granted = WITH_CAPABILITY
        .iter()
        .filter(|(capability, _)| capabilities.contains(*capability));
    let names: BTreeSet<&str> = granted
        .map(|(_, names)| *names)
        .chain([ALWAYS])
        .flat_map(str::split_whitespace)
        .collect();
    let allow_if = |name: &str, operator: &str, value: u32| json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [{"index": 0, "op": operator, "value": value}]});
    let mut rules = vec![
        json!({"names": names, "action": "SCMP_ACT_ALLOW"}),
        allow_if("socket", "SCMP_CMP_LT", libc::AF_ALG.unsigned_abs()),
    ];
    rules.extend(LATER_FAMILIES.map(|family| allow_if("socket", "SCMP_CMP_EQ", family)));
    rules.extend(PERSONALITIES.map(|value| allow_if("personality", "SCMP_CMP_EQ", value)));
    if !capabilities.contains("SYS_ADMIN") {
        rules.push(allow_if("clone", "SCMP_CMP_MASKED_EQ", NEW_NAMESPACES));
        // A filter cannot read its flags. ENOSYS makes the C library fall back to clone.
        rules.push(json!({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS}));
    }
    json!({"defaultAction": "SCMP_ACT_ERRNO", "architectures": architecture().1, "syscalls": rules})
}

/// Docker's format: that of the OCI, with conditions.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    architectures: Option<Value>,
    #[serde(default)]
    syscalls: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    name: Option<String>,
    #[serde(default)]
    includes: Conditions,
    #[serde(default)]
    excludes: Conditions,
    #[serde(flatten)]
    fields: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Conditions {
    caps: Vec<String>,
    arches: Vec<String>,
    min_kernel: Option<String>,
}

impl Conditions {
    fn outcomes(&self, capabilities: &BTreeSet<String>) -> Vec<bool> {
        let held = self
            .caps
            .iter()
            .map(|name| capabilities.contains(name.trim_start_matches("CAP_")));
        let is_native = (!self.arches.is_empty()).then(|| self.arches.iter().any(|name| name == architecture().0));
        held.chain(is_native)
            .chain(self.min_kernel.as_deref().map(kernel_is_at_least))
            .collect()
    }
}

impl Profile {
    fn filter(self, capabilities: &BTreeSet<String>) -> Value {
        let mut rules = Vec::new();
        for mut rule in self.syscalls {
            if !rule.includes.outcomes(capabilities).contains(&false)
                && !rule.excludes.outcomes(capabilities).contains(&true)
            {
                rule.fields
                    .extend(rule.name.map(|name| ("names".into(), json!([name]))));
                rules.push(rule.fields);
            }
        }
        json!({
            "defaultAction": self.default_action, "defaultErrnoRet": self.default_errno_ret, "syscalls": rules,
            "architectures": self.architectures.unwrap_or_else(|| architecture().1.into()),
        })
    }
}
