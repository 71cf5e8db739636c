//! Finds the user of a client among the host and the machines of `mesoraft local --kubernetes`. A pod has none.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;

use nix::sched::{CloneFlags, setns};
use seams::{SocketOwner, socket_owner};

/// `directory` has a link to each network namespace besides this process's own.
pub(super) fn find_user(directory: &Path, client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let owner = match socket_owner(client, server)? {
        Some(owner) => Some(owner),
        // Entering a namespace changes the thread for good.
        None => std::thread::scope(|scope| scope.spawn(|| owner_in(directory, client, server)).join())
            .map_err(|_| io::Error::other("the lookup has panicked"))??,
    };
    Ok(match owner {
        Some(owner) if !is_of_pod(owner)? => Some(owner.uid),
        _ => None,
    })
}

fn owner_in(directory: &Path, client: SocketAddr, server: SocketAddr) -> io::Result<Option<SocketOwner>> {
    for link in fs::read_dir(directory)? {
        match File::open(link?.path()) {
            // That machine is off.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            namespace => setns(namespace?, CloneFlags::CLONE_NEWNET)?,
        }
        if let Some(owner) = socket_owner(client, server)? {
            return Ok(Some(owner));
        }
    }
    Ok(None)
}

/// A pod with `hostNetwork` has its sockets among those of its machine. Processes may end during the search.
fn is_of_pod(socket: SocketOwner) -> io::Result<bool> {
    let name = format!("socket:[{}]", socket.inode);
    let processes = fs::read_dir("/proc")?.flatten().map(|it| it.path());
    let pods = processes.filter(|it| fs::read_to_string(it.join("cgroup")).is_ok_and(|it| it.contains("kubepods")));
    let mut descriptors = pods.flat_map(|it| fs::read_dir(it.join("fd"))).flatten().flatten();
    Ok(descriptors.any(|it| fs::read_link(it.path()).is_ok_and(|target| target == Path::new(&name))))
}
