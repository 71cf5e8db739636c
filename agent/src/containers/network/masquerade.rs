//! Removes the NAT rules that a plugin with `ipMasq` has left behind.
//!
//! The `bridge` and `ptp` plugins find their rules by the addresses of the container's interface, which they delete first.
//! If DEL fails or is killed after that, its retry reports success and the rules stay.

use std::io::{self, ErrorKind};
use std::process::{Output, Stdio};

use sha2::{Digest, Sha512};
use tokio::process::Command;

use super::cni::run;
use crate::spec::PROCESS_PATH;

/// The exit codes of iptables for a missing chain and a missing table.
const ABSENT: [i32; 2] = [1, 3];

pub(super) fn remove(network: &str, container_id: &str) -> Result<(), String> {
    let chain = chain_name(network, container_id);
    ["iptables", "ip6tables"].into_iter().try_for_each(|program| {
        remove_chain(program, &chain).map_err(|error| format!("{program} cannot remove the chain {chain}: {error}"))
    })
}

/// As the plugins' `FormatChainName` computes it.
fn chain_name(network: &str, container_id: &str) -> String {
    let hash = hex::encode(Sha512::digest(format!("{network}{container_id}")));
    format!("CNI-{hash:.24}")
}

fn remove_chain(program: &str, chain: &str) -> io::Result<()> {
    let list = |chain| call(program, &["--table=nat", "--list-rules", chain], "");
    match list(chain) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Ok(output) if output.status.code().is_some_and(|code| ABSENT.contains(&code)) => return Ok(()),
        listed => stdout(listed?)?,
    };
    let deletions: String = stdout(list("POSTROUTING")?)?
        .lines()
        .filter(|rule| rule.ends_with(chain))
        .filter_map(|rule| Some(format!("-D {}\n", rule.strip_prefix("-A ")?)))
        .collect();
    let script = format!("*nat\n{deletions}-F {chain}\n-X {chain}\nCOMMIT\n");
    stdout(call(&format!("{program}-restore"), &["--noflush"], &script)?).map(drop)
}

fn call(program: &str, arguments: &[&str], input: &str) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.arg("--wait").args(arguments);
    command.env_clear().env("PATH", PROCESS_PATH).stderr(Stdio::piped());
    run(command, input)
}

fn stdout(output: Output) -> io::Result<String> {
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{}: {}", output.status, message.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
