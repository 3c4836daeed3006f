//! Serves a [`Web`] over HTTP/1.1, with one loopback address for each host.

use std::{
    convert::Infallible,
    future::ready,
    io,
    net::{IpAddr, Ipv4Addr},
};

use http::{HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpSocket};

use crate::web::{FIRST_HOST, Web, page_of};

/// Listens on a free port at every address of the loopback device, and on no other device.
pub(crate) fn listen() -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.bind_device(Some(b"lo"))?;
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
    socket.listen(4_096)
}

pub(crate) async fn serve(listener: TcpListener, web: Web) -> io::Result<Infallible> {
    loop {
        let (stream, _) = listener.accept().await?;
        let local = stream.local_addr()?;
        let IpAddr::V4(address) = local.ip() else { continue };
        let host = address.to_bits().wrapping_sub(FIRST_HOST.to_bits());
        let service = service_fn(move |request: Request<Incoming>| {
            let mut response = Response::new(String::new());
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
            match page_of(request.uri().path()) {
                Some(page) => *response.body_mut() = web.render(host, page, local.port()),
                None => *response.status_mut() = StatusCode::NOT_FOUND,
            }
            ready(Ok::<_, Infallible>(response))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}
