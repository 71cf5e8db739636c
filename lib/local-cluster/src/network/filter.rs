//! Drops packets by their headers, as a firewall does.

use std::fmt::{self, Debug, Formatter};
use std::net::{Ipv4Addr, SocketAddrV4};

const TCP: u8 = 6;
const SYN: u8 = 2;

/// The headers of a packet. The ports have a meaning only in TCP and UDP.
#[derive(Clone, Copy, Debug)]
pub struct Packet {
    /// The sender.
    pub from: SocketAddrV4,
    /// The receiver.
    pub to: SocketAddrV4,
    /// Its size, including the headers.
    pub bytes: usize,
    /// Whether it is the first of a TCP connection in its direction.
    pub is_syn: bool,
}

impl Packet {
    /// `None` unless it is IPv4; hosts also send IPv6, to look for routers. Sources: RFC 791, 3.1 and RFC 9293, 3.1.
    pub(super) fn parse(packet: &[u8]) -> Option<Packet> {
        let first = packet.first().filter(|first| *first >> 4 == 4)?;
        let payload = packet.get(4 * usize::from(first & 0xf)..)?;
        let end = |address: usize, port: usize| {
            let address = Ipv4Addr::from(*packet.get(address..)?.first_chunk::<4>()?);
            Some(SocketAddrV4::new(
                address,
                u16::from_be_bytes(*payload.get(port..)?.first_chunk()?),
            ))
        };
        Some(Packet {
            from: end(12, 0)?,
            to: end(16, 2)?,
            bytes: packet.len(),
            is_syn: packet[9] == TCP && payload.get(13)? & SYN != 0,
        })
    }
}

/// A firewall for all links.
pub struct Filter(pub(super) Box<dyn FnMut(&Packet) -> bool + Send>);

impl Filter {
    /// One that drops the packets for which `drops` returns true.
    pub fn new(drops: impl FnMut(&Packet) -> bool + Send + 'static) -> Filter {
        Filter(Box::new(drops))
    }
}

impl Debug for Filter {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str("Filter")
    }
}
