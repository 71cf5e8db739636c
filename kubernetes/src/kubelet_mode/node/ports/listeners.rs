//! The listening sockets of this host, from `/proc/net`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;
use std::path::Path;

use super::super::at;
use super::{Port, Protocol, Ranges};

/// These programs map a port to a container by address translation, and also hold a socket on it.
const PORT_MAPPERS: [&str; 4] = ["docker-proxy", "dockerd", "crio", "conmon"];
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

#[derive(Clone, Default)]
pub(super) struct Listeners {
    /// Those that take precedence over Services, by inode.
    sockets: BTreeMap<u64, Port>,
    /// The ports that one of the [`PORT_MAPPERS`] holds.
    pub(super) mapped: BTreeSet<Port>,
    /// All ports with a listener at the node's address; `None` before the first scan.
    exposed: Option<BTreeSet<Port>>,
    /// Those that the previous scan has found too. A client's UDP socket looks like a listener for a moment.
    pub(super) lasting: Option<BTreeSet<Port>>,
}

struct Socket {
    address: IpAddr,
    port: Port,
    inode: u64,
}

impl Listeners {
    pub(super) fn ports(&self) -> BTreeSet<Port> {
        self.sockets.values().copied().collect()
    }

    /// Looks through the processes only if the sockets have changed.
    pub(super) fn rescan(self, ranges: &Ranges, node_ip: &str, claimed: &BTreeSet<Port>) -> io::Result<Self> {
        let mut found = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            for family in ["", "6"] {
                let path = Path::new("/proc/net").join(format!("{}{family}", protocol.name()));
                match File::open(&path).and_then(|file| read_table(file, protocol)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound && family == "6" => {}
                    table => found.extend(table.map_err(at(&path))?),
                }
            }
        }
        let own = node_ip.parse().ok();
        let is_exposed = |it: &Socket| it.address.is_unspecified() || Some(it.address) == own;
        let exposed: BTreeSet<_> = found.iter().filter(|it| is_exposed(it)).map(|it| it.port).collect();
        found.retain(|it| ranges.contains(it.port) || (claimed.contains(&it.port) && is_exposed(it)));
        let sockets: BTreeMap<_, _> = found.iter().map(|it| (it.inode, it.port)).collect();
        let mapped = match sockets == self.sockets {
            true => self.mapped,
            false => sockets_of_mappers()?
                .filter_map(|inode| sockets.get(&inode).copied())
                .collect(),
        };
        Ok(Listeners {
            sockets,
            mapped,
            lasting: Some(&exposed & self.exposed.as_ref().unwrap_or(&exposed)),
            exposed: Some(exposed),
        })
    }
}

fn read_table(file: File, protocol: Protocol) -> io::Result<Vec<Socket>> {
    let mut sockets = Vec::new();
    for line in BufReader::new(file).lines().skip(1) {
        let line = line?;
        let (socket, state) =
            parse(&line, protocol).ok_or_else(|| io::Error::other(format!("unexpected line '{line}'")))?;
        match (protocol, state) {
            (Protocol::Tcp, TCP_LISTEN) | (Protocol::Udp, UDP_UNCONNECTED) => sockets.push(socket),
            // The kernel lists listeners before connections, of which there can be millions.
            (Protocol::Tcp, _) => break,
            (Protocol::Udp, _) => {}
        }
    }
    Ok(sockets)
}

/// A socket and its state.
fn parse(line: &str, protocol: Protocol) -> Option<(Socket, &str)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (address, number) = fields.get(1)?.split_once(':')?;
    // The kernel prints each 32 bits of an address as a number in the host's byte order.
    let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let address = match address.len() {
        8 => IpAddr::from(word(0)?),
        _ => IpAddr::from(<[u8; 16]>::try_from([word(0)?, word(8)?, word(16)?, word(24)?].concat()).ok()?),
    };
    let number = u16::from_str_radix(number, 16).ok()?;
    let socket = Socket {
        address: address.to_canonical(),
        port: Port { number, protocol },
        inode: fields.get(9)?.parse().ok()?,
    };
    Some((socket, fields.get(3)?))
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
                .rescan(&Ranges::new(&[(first.into(), last)]), "10.0.0.1", &BTreeSet::new())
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

    #[test]
    fn outside_the_ranges_only_listeners_at_the_nodes_address_count() {
        let listeners = ["0.0.0.0:0", "127.0.0.2:0", "127.0.0.3:0"].map(|it| TcpListener::bind(it).unwrap());
        let ports = listeners.each_ref().map(|it| Port {
            number: it.local_addr().unwrap().port(),
            protocol: Protocol::Tcp,
        });
        let claimed = BTreeSet::from([ports[1], ports[2]]);
        let found = Listeners::default()
            .rescan(&Ranges::default(), "127.0.0.2", &claimed)
            .unwrap();
        assert_eq!(found.ports(), BTreeSet::from([ports[1]]));
        let lasting = found.lasting.unwrap();
        assert_eq!(ports.map(|port| lasting.contains(&port)), [true, true, false]);
    }
}
