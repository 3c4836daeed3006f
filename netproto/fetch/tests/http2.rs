//! GOAWAY and flow control.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_fetch::{Deadlines, Fetcher, FetcherConfig, HttpVersions, Request, TransportOptions};
use futures_util::future::join_all;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::support::{Server, config, get, kind, page, patient, raw, web};

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

fn fetcher(per_host: u32) -> Fetcher {
    let options = TransportOptions { per_host: Some(per_host), ..TransportOptions::default() };
    Fetcher::new(FetcherConfig { http: HttpVersions::Http2, ..config() }, &options).unwrap()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Reads up to the next request, and returns its stream.
async fn next_request(socket: &mut TcpStream) -> Option<u32> {
    loop {
        let length_and_kind = socket.read_u32().await.ok()?;
        let _flags = socket.read_u8().await.ok()?;
        let stream = socket.read_u32().await.ok()?;
        socket.read_exact(&mut vec![0; (length_and_kind >> 8) as usize]).await.ok()?;
        if length_and_kind as u8 == HEADERS {
            return Some(stream);
        }
    }
}

/// Meets the first request of each connection with a GOAWAY that names `last_stream`, and then perhaps with status 200.
async fn going_away(last_stream: u32, answers: bool) -> Server {
    raw(move |mut socket| async move {
        socket.read_exact(&mut [0; 24]).await.unwrap();
        let Some(stream) = next_request(&mut socket).await else { return };
        let mut reply = frame(SETTINGS, 0, 0, &[]);
        reply.extend(frame(GOAWAY, 0, 0, &[last_stream.to_be_bytes(), [0; 4]].concat()));
        if answers {
            reply.extend(frame(HEADERS, 5, stream, &[0x88]));
        }
        socket.write_all(&reply).await.unwrap();
        socket.shutdown().await.unwrap();
        while next_request(&mut socket).await.is_some() {}
    })
    .await
}

#[tokio::test]
async fn a_server_that_takes_one_request_per_connection_serves_all() {
    let server = going_away(1, true).await;
    let fetcher = fetcher(32);
    for result in join_all((0..32).map(|_| fetcher.fetch(get(&server.url("/"))))).await {
        assert_eq!(result.unwrap().status, 200);
    }
}

#[tokio::test]
async fn only_unprocessed_requests_are_sent_again_and_not_forever() {
    for (last_stream, tries) in [(0, 4), (1, 1)] {
        let server = going_away(last_stream, false).await;
        assert_eq!(kind(fetcher(1).fetch(get(&server.url("/"))).await), "reset");
        assert_eq!(server.connections(), tries);
    }
}

#[tokio::test]
async fn a_host_with_large_bodies_gets_a_wide_window_although_others_came_first() {
    const BODY: usize = 2 << 20;
    let credits = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&credits);
    let files = raw(move |socket| {
        let seen = Arc::clone(&seen);
        async move {
            let mut connection =
                h2::server::Builder::new().max_send_buffer_size(BODY).handshake(socket).await.unwrap();
            while let Some(Ok((_, mut respond))) = connection.accept().await {
                let mut body = respond.send_response(http::Response::new(()), false).unwrap();
                body.reserve_capacity(BODY);
                seen.lock().unwrap().push(body.capacity());
                body.send_data(Bytes::from(vec![0; BODY]), true).unwrap();
            }
        }
    })
    .await;
    let pages = web(None, |_| page("small")).await;
    let fetcher = fetcher(1);
    for n in 0..20 {
        fetcher.fetch(get(&pages.named("http", &format!("h{n}.test"), "/"))).await.unwrap();
    }
    for _ in 0..3 {
        assert_eq!(fetcher.fetch(get(&files.url("/"))).await.unwrap().body.len(), BODY);
    }
    let credits = credits.lock().unwrap();
    assert!(credits[0] <= 256 << 10 && credits[2] == BODY, "{credits:?}");
    assert_eq!(files.connections(), 2);
}

#[tokio::test]
async fn bodies_that_wait_for_memory_do_not_block_their_connection() {
    let body = Bytes::from(vec![0; 4 << 20]);
    let server = web(None, move |_| page(body.clone())).await;
    let fetcher = fetcher(24);
    let deadlines = Deadlines { idle: Duration::from_secs(20), ..patient() };
    let download =
        async |_| fetcher.fetch(Request { deadlines, ..get(&server.url("/")) }).await.unwrap().body.len();
    assert_eq!(join_all((0..24).map(download)).await, [4 << 20; 24]);
}
