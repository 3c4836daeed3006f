//! HTTP/3 against a scripted QUIC server.

mod broken_peers;
mod connections;
mod discovery;
pub(crate) mod server;
