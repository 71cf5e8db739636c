//! Keeps secrets out of the process list, in which every user of the host can read the arguments.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// How join tokens and issued passwords begin.
const PREFIXES: [&str; 2] = [enrollment::JoinToken::PREFIX, enrollment::Secrets::PREFIX];
/// Their values can hold passwords.
const FLAGS: [&str; 5] = [
    "--docker_config",
    "--executor_environment_variables",
    "--zk_super_digest",
    "--env",
    "-e",
];
/// Of the address of the arguments, among the fields behind the name in `/proc/self/stat`.
const ARG_START: usize = 45;

static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// As they were given, the program's name first. Those of `std::env` are concealed too.
pub(crate) fn arguments() -> impl Iterator<Item = OsString> {
    ARGUMENTS.iter().cloned()
}

/// Overwrites the secrets in this process's arguments with `*`.
pub(crate) fn conceal() -> io::Result<()> {
    let original = Vec::from_iter(ARGUMENTS.iter().map(|it| it.as_encoded_bytes())).join(&0);
    let concealed = concealed(&original);
    if concealed == original {
        return Ok(());
    }
    let stat = fs::read_to_string("/proc/self/stat")?;
    let field = stat
        .rsplit(')')
        .next()
        .and_then(|it| it.split_whitespace().nth(ARG_START));
    let address = field.and_then(|it| it.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    let (memory, mut present) = (
        File::options().read(true).write(true).open("/proc/self/mem")?,
        original.clone(),
    );
    memory.read_exact_at(&mut present, address)?;
    // A loader or an emulator has other arguments there.
    if present != original {
        return Err(io::ErrorKind::Unsupported.into());
    }
    memory.write_all_at(&concealed, address)
}

/// Of arguments that are separated by zero bytes.
fn concealed(arguments: &[u8]) -> Vec<u8> {
    let (mut arguments, mut previous) = (arguments.to_vec(), String::new());
    for word in arguments.split_mut(|byte| *byte == 0) {
        // It has the same offsets.
        let text = String::from_iter(
            word.iter()
                .map(|byte| if byte.is_ascii() { char::from(*byte) } else { '_' }),
        );
        secret_parts(&previous, &text).for_each(|part| word[part].fill(b'*'));
        previous = text;
    }
    arguments
}

fn secret_parts(previous: &str, word: &str) -> impl Iterator<Item = Range<usize>> {
    let is_secret = |flag: &str| FLAGS.iter().any(|it| it.replace('_', "-") == flag.replace('_', "-"));
    let value = match word.split_once('=') {
        _ if is_secret(previous) => Some(0),
        Some((flag, _)) if is_secret(flag) => Some(flag.len() + 1),
        Some(_) if word.starts_with("-e") => Some(2),
        _ => None,
    };
    // Paths and host names can contain such a prefix too.
    let start = word.find('=').filter(|_| word.starts_with('-')).map_or(0, |it| it + 1);
    let prefix = PREFIXES.iter().find(|it| word[start..].trim_start().starts_with(*it));
    let password = word.find("://").and_then(|scheme| {
        let end = word.rfind('@').filter(|at| *at > scheme)?;
        // Without a colon, the user name is a token.
        Some(scheme + 3 + word[scheme + 3..end].find(':').map_or(0, |it| it + 1)..end)
    });
    let rests = value.into_iter().chain(prefix.map(|it| start + it.len()));
    rests.map(|start| start..word.len()).chain(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_overwritten_and_everything_else_stays() {
        for (given, expected) in [
            (
                "join mesoraft1-agent-AbC --ip=10.0.0.1",
                "join mesoraft1-********* --ip=10.0.0.1",
            ),
            ("--master=zk://me:p@ss@z:2181/m", "--master=zk://me:****@z:2181/m"),
            ("--mirror https://token@host/ä", "--mirror https://*****@host/ä"),
            (
                "--zk-super-digest a:b --docker_config={} x",
                "--zk-super-digest *** --docker_config=** x",
            ),
            (
                "run -e A=b -eC=d --env=E=f --name=g",
                "run -e *** -e*** --env=*** --name=g",
            ),
            (
                "--work_dir=/srv/mesoraft1-a a@b http://h:1/",
                "--work_dir=/srv/mesoraft1-a a@b http://h:1/",
            ),
        ] {
            let found = concealed(given.replace(' ', "\0").as_bytes());
            assert_eq!(String::from_utf8(found).unwrap().replace('\0', " "), expected);
        }
    }
}
