//! The kernel's table of mounts, as far as telling them apart and making some of them read-only takes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};

use super::NONE;

/// Options of a mount that a change of it has to repeat; without them they would be taken back.
const FLAGS: [(&str, MsFlags); 7] = [
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noexec", MsFlags::MS_NOEXEC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("nosymfollow", NO_SYMLINKS),
];

/// `MS_NOSYMFOLLOW`.
const NO_SYMLINKS: MsFlags = MsFlags::from_bits_retain(256);

/// The id of the mount through which something is open. Source: proc(5), `/proc/[pid]/fdinfo`.
pub(super) fn mount_id(handle: &OwnedFd) -> Result<u64, String> {
    let path = format!("/proc/self/fdinfo/{}", handle.as_raw_fd());
    let text = std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let id = text
        .lines()
        .find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| format!("{path} has no mount id"))
}

/// Forbids writing through the mount at `path` and everything mounted below it.
pub(super) fn make_read_only(path: &Path) -> Result<(), String> {
    remount(path, &[])
}

/// The same without the mounts that are covered or inaccessible. Only for trees in which a task cannot rename anything.
pub(super) fn make_reachable_read_only(path: &Path) -> Result<(), String> {
    remount(path, &[Errno::ENOENT, Errno::EINVAL, Errno::EACCES])
}

fn remount(path: &Path, tolerated_below: &[Errno]) -> Result<(), String> {
    // The table has real paths.
    let table = path
        .canonicalize()
        .and_then(|path| Ok((path, std::fs::read("/proc/thread-self/mountinfo")?)));
    let (path, text) = table.map_err(|error| format!("cannot read the mounts: {error}"))?;
    // Of several mounts at one path, the last is on top.
    let mounts: BTreeMap<_, _> = below(&text, &path).into_iter().collect();
    if mounts.is_empty() {
        return Err("cannot make it read-only: it is not in the mount table".into());
    }
    for (at, flags) in mounts {
        let flags = flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
        if let Err(error) = mount(NONE, &at, NONE, flags, NONE)
            && (at == path || !tolerated_below.contains(&error))
        {
            return Err(format!("cannot make it read-only: {error}"));
        }
    }
    Ok(())
}

/// Mounts at and below `path`, with the options they have. Source: proc(5), `/proc/[pid]/mountinfo`.
fn below(table: &[u8], path: &Path) -> Vec<(PathBuf, MsFlags)> {
    let line = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ').skip(4);
        let at = PathBuf::from(OsString::from_vec(unescaped(fields.next()?)));
        let options = std::str::from_utf8(fields.next()?).ok()?;
        let has = |name: &str| options.split(',').any(|option| option == name);
        let flags = FLAGS.iter().filter(|(name, _)| has(name)).map(|(_, flag)| *flag);
        at.starts_with(path).then(|| (at, flags.collect()))
    };
    table.split(|byte| *byte == b'\n').filter_map(line).collect()
}

/// Blanks and the like are written as a backslash and three octal digits.
fn unescaped(field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, tail)) = rest.split_first() {
        let code = tail.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match code
            .and_then(|digits| u8::from_str_radix(digits, 8).ok())
            .filter(|_| *first == b'\\')
        {
            Some(byte) => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            None => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_below_a_path_are_found_with_their_options_whatever_their_names() {
        let table = b"22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n\
                      40 22 0:30 / /a\\040b rw,nosuid,nodev - tmpfs tmpfs rw\n\
                      41 40 0:31 / /a\\040b/c ro,noexec,relatime master:2 - tmpfs tmpfs rw\n\
                      42 22 0:32 / /a\\040bc rw - tmpfs tmpfs rw\n";
        let found = below(table, Path::new("/a b"));
        assert_eq!(
            found,
            [
                (PathBuf::from("/a b"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV),
                (PathBuf::from("/a b/c"), MsFlags::MS_NOEXEC | MsFlags::MS_RELATIME),
            ]
        );
        assert_eq!(below(table, Path::new("/")).len(), 4);
    }
}
