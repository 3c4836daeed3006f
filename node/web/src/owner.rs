//! Asks Linux which user has opened the other end of a connection over loopback. See sock_diag(7).

use std::{
    io::{self, Read as _},
    net::{IpAddr, SocketAddr},
};

use socket2::{Domain, Socket, Type};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_BYTES: u32 = 72;
/// Offsets in the reply, which is a `nlmsghdr` and an `inet_diag_msg`.
const KIND: usize = 4;
const STATE: usize = 17;
const USER: usize = 80;
const INODE: usize = 84;
const TCP_LISTEN: u8 = 10;

/// Whether the client at `peer` runs as this process's user or as root, who can both read its files anyway.
pub(super) fn is_trusted(peer: SocketAddr, local: SocketAddr) -> bool {
    match user_of(peer, local) {
        Ok(user) => user.is_some_and(|user| user == 0 || user == rustix::process::geteuid().as_raw()),
        Err(error) => {
            tracing::warn!(%error, "cannot tell which user has connected, so the request needs a token");
            false
        }
    }
}

/// `None` if the client has closed its socket.
fn user_of(peer: SocketAddr, local: SocketAddr) -> io::Result<Option<u32>> {
    let mut kernel =
        Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(libc::NETLINK_SOCK_DIAG.into()))?;
    // The reply is ready when `send` returns.
    kernel.set_nonblocking(true)?;
    kernel.send(&request(peer, local))?;
    let mut reply = [0; 512];
    let length = kernel.read(&mut reply)?;

    let is_found = length >= INODE + 4 && reply[KIND..KIND + 2] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let number = |at: usize| u32::from_ne_bytes([reply[at], reply[at + 1], reply[at + 2], reply[at + 3]]);
    // A closed socket is reported as root's, and without any the kernel answers with a listener on its port.
    Ok((is_found && number(INODE) != 0 && reply[STATE] != TCP_LISTEN).then(|| number(USER)))
}

/// A `nlmsghdr` and an `inet_diag_req_v2` for the socket that is bound to `from` and connected to `to`.
fn request(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let address = |end: SocketAddr| match end.ip().to_canonical() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let family = if from.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let (sequence_and_port, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_port,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &address(from),
        &address(to),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_has_a_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let client = TcpStream::connect(local).unwrap();
        let (_server, peer) = listener.accept().unwrap();
        assert_eq!(user_of(peer, local).unwrap(), Some(rustix::process::geteuid().as_raw()));

        drop(client);
        assert_eq!(user_of(peer, local).unwrap(), None);
        assert_eq!(user_of(local, "127.0.0.1:1".parse().unwrap()).unwrap(), None, "a listener");
    }
}
