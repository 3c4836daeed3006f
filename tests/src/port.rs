//! Loopback ports for servers that stop and start again.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Returns a free address that the kernel gives to no other socket until this process ends.
///
/// A socket that is bound but does not listen holds it. A server can still listen there with `SO_REUSEADDR`, and connections
/// are refused while none does.
///
/// # Panics
/// If no port or file descriptor is left.
pub fn reserve() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}
