//! Asks the kernel for the owner and the cgroup of a TCP socket. Source: `sock_diag(7)`, and Linux's `include/uapi/linux/inet_diag.h`.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use nix::libc::{
    AF_INET, AF_INET6, AF_NETLINK, ENOENT, IPPROTO_TCP, NETLINK_SOCK_DIAG, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE,
    NLMSG_ERROR,
};
use socket2::{Socket, Type};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u8 = 10;
/// `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// `nlmsghdr` and `inet_diag_msg`, which the attributes follow.
const RESPONSE_BYTES: usize = 88;
const INET_DIAG_CGROUP_ID: u16 = 21;

/// Of a socket on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOwner {
    /// The user that has created it.
    pub uid: u32,
    /// 0 once it is closed.
    pub inode: u32,
}

/// The owner of the socket that is connected from `client` to `server`, in the calling thread's network namespace.
pub fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<SocketOwner>> {
    let mut socket = ask(client, server, NLM_F_REQUEST)?;
    // `nlmsghdr`, and then `nlmsgerr` or `inet_diag_msg`. What follows those is cut off.
    let mut response = [[0; 4]; 22];
    let length = socket.read(response.as_flattened_mut())?;
    let [_, [kind @ .., _, _], _, _, first @ [_, state, ..], .., uid, inode] = response;
    if i32::from(u16::from_ne_bytes(kind)) == NLMSG_ERROR {
        return match -i32::from_ne_bytes(first) {
            ENOENT => Ok(None),
            number => Err(io::Error::from_raw_os_error(number)),
        };
    }
    if length < size_of_val(&response) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (uid, inode) = (u32::from_ne_bytes(uid), u32::from_ne_bytes(inode));
    // A closed socket has no inode, and may be reported with uid 0 regardless of its owner.
    Ok((state != TCP_LISTEN && (uid, inode) != (0, 0)).then_some(SocketOwner { uid, inode }))
}

/// The cgroup v2 id of each socket that is connected from `client` to `port` at any address. A closed socket has none, nor has
/// any before Linux 5.8.
pub fn socket_cgroups(client: SocketAddr, port: u16) -> io::Result<Vec<Option<u64>>> {
    let (mut found, mut buffer) = (Vec::new(), vec![0; 32 << 10]);
    // Java connects to IPv4 addresses with IPv6 sockets.
    for any in [IpAddr::from([0_u8; 4]), IpAddr::from([0_u8; 16])] {
        // A dump is filtered by the ports alone.
        let mut socket = ask(
            (any, client.port()).into(),
            (any, port).into(),
            NLM_F_REQUEST | NLM_F_DUMP,
        )?;
        'dump: loop {
            let length = socket.read(&mut buffer)?;
            let mut rest = &buffer[..length];
            while let Some(&[a, b, c, d, e, f]) = rest.first_chunk() {
                if [NLMSG_DONE, NLMSG_ERROR].contains(&u16::from_ne_bytes([e, f]).into()) {
                    break 'dump;
                }
                let parts = rest.split_at_checked(u32::from_ne_bytes([a, b, c, d]) as usize);
                let parts =
                    parts.and_then(|(message, rest)| Some((message.split_first_chunk::<RESPONSE_BYTES>()?, rest)));
                let ((head, attributes), next) = parts.ok_or(io::ErrorKind::UnexpectedEof)?;
                // `idiag_src` has room for an IPv6 address.
                let source = match any {
                    IpAddr::V4(_) => head[24..].first_chunk::<4>().copied().map(IpAddr::from),
                    IpAddr::V6(_) => head[24..].first_chunk::<16>().copied().map(IpAddr::from),
                };
                if source.map(|it| it.to_canonical()) == Some(client.ip().to_canonical()) {
                    found.push(cgroup_in(attributes));
                }
                rest = next;
            }
        }
    }
    Ok(found)
}

fn cgroup_in(mut attributes: &[u8]) -> Option<u64> {
    loop {
        let (&[a, b, c, d], value) = attributes.split_first_chunk()?;
        if u16::from_ne_bytes([c, d]) == INET_DIAG_CGROUP_ID {
            return value.first_chunk().copied().map(u64::from_ne_bytes);
        }
        attributes = attributes.get(usize::from(u16::from_ne_bytes([a, b])).max(1).next_multiple_of(4)..)?;
    }
}

/// The kernel has queued its response when this returns.
fn ask(client: SocketAddr, server: SocketAddr, flags: i32) -> io::Result<Socket> {
    let mut socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    socket.set_nonblocking(true)?;
    socket.write_all(&request(client, server, flags))?;
    Ok(socket)
}

fn request(client: SocketAddr, server: SocketAddr, flags: i32) -> Vec<u8> {
    let padded = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = match client.ip().to_canonical() {
        IpAddr::V4(_) => AF_INET,
        IpAddr::V6(_) => AF_INET6,
    };
    let (sequence_and_sender, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(flags as u16).to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &padded(client),
        &padded(server),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}
