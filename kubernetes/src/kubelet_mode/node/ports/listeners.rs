//! The sockets of this host that listen on the agent's ports, from `/proc/net`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use super::super::at;
use super::{Port, Protocol, Ranges};

/// These programs map a port to a container by address translation, and also hold a socket on it.
const PORT_MAPPERS: [&str; 4] = ["docker-proxy", "dockerd", "crio", "conmon"];
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

#[derive(Clone, Default)]
pub(super) struct Listeners {
    /// By inode.
    sockets: BTreeMap<u64, Port>,
    /// The ports that one of the [`PORT_MAPPERS`] holds.
    pub(super) mapped: BTreeSet<Port>,
}

impl Listeners {
    pub(super) fn ports(&self) -> BTreeSet<Port> {
        self.sockets.values().copied().collect()
    }

    /// Looks through the processes only if the sockets have changed.
    pub(super) fn rescan(self, ranges: &Ranges) -> io::Result<Self> {
        let mut sockets = BTreeMap::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            for family in ["", "6"] {
                let path = Path::new("/proc/net").join(format!("{}{family}", protocol.name()));
                match File::open(&path).and_then(|file| read_table(file, protocol)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound && family == "6" => {}
                    table => sockets.extend(table.map_err(at(&path))?),
                }
            }
        }
        sockets.retain(|_, port| ranges.contains(*port));
        if sockets == self.sockets {
            return Ok(self);
        }
        let mapped = sockets_of_mappers()?
            .filter_map(|inode| sockets.get(&inode).copied())
            .collect();
        Ok(Listeners { sockets, mapped })
    }
}

fn read_table(file: File, protocol: Protocol) -> io::Result<Vec<(u64, Port)>> {
    let mut sockets = Vec::new();
    for line in BufReader::new(file).lines().skip(1) {
        let line = line?;
        let (number, state, inode) =
            parse(&line).ok_or_else(|| io::Error::other(format!("unexpected line '{line}'")))?;
        match (protocol, state) {
            (Protocol::Tcp, TCP_LISTEN) | (Protocol::Udp, UDP_UNCONNECTED) => {
                sockets.push((inode, Port { number, protocol }))
            }
            // The kernel lists listeners before connections, of which there can be millions.
            (Protocol::Tcp, _) => break,
            (Protocol::Udp, _) => {}
        }
    }
    Ok(sockets)
}

/// Local port, state and inode.
fn parse(line: &str) -> Option<(u16, &str, u64)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let port = u16::from_str_radix(fields.get(1)?.split_once(':')?.1, 16).ok()?;
    Some((port, fields.get(3)?, fields.get(9)?.parse().ok()?))
}

/// Skips the processes and descriptors that vanish meanwhile.
fn sockets_of_mappers() -> io::Result<impl Iterator<Item = u64>> {
    let processes = fs::read_dir("/proc")?.flatten().map(|entry| entry.path());
    let mappers = processes
        .filter(|it| fs::read_to_string(it.join("comm")).is_ok_and(|name| PORT_MAPPERS.contains(&name.trim())));
    let descriptors = mappers.filter_map(|it| fs::read_dir(it.join("fd")).ok()).flatten();
    Ok(descriptors.filter_map(|entry| {
        let target = fs::read_link(entry.ok()?.path()).ok()?;
        target
            .to_str()?
            .strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()
    }))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn servers_within_the_ranges_are_found_and_clients_are_not() {
        let scan = |first: u16, last| {
            Listeners::default()
                .rescan(&Ranges::new(&[(first.into(), last)]))
                .unwrap()
                .ports()
        };
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let [udp, client] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        client.connect(udp.local_addr().unwrap()).unwrap();
        let ports = [
            (tcp.local_addr(), Protocol::Tcp),
            (udp.local_addr(), Protocol::Udp),
            (client.local_addr(), Protocol::Udp),
        ];
        let ports = ports.map(|(address, protocol)| Port {
            number: address.unwrap().port(),
            protocol,
        });
        assert_eq!(
            ports.map(|port| scan(port.number, u64::MAX).contains(&port)),
            [true, true, false]
        );
        assert!(!scan(0, u64::from(ports[0].number) - 1).contains(&ports[0]));
    }
}
