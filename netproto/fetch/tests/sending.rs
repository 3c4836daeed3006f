//! A request is reported as sent when it is written to a connection, not when it is submitted.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use dolomedes_fetch::{Fetcher, FetcherConfig, HttpVersions, Resolve, Resolving};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::Notify;

use crate::support::{config, fetcher, get, kind, raw, read_head};

/// A resolver that records how many requests were sent before the lookup finished.
struct Late {
    sent: Arc<AtomicUsize>,
    seen: Arc<AtomicUsize>,
}

impl Resolve for Late {
    fn resolve(&self, _: &str) -> Resolving {
        let (sent, seen) = (self.sent.clone(), self.seen.clone());
        Box::pin(async move {
            // Let the task that waits for the notification run.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            seen.fetch_add(sent.load(Ordering::SeqCst), Ordering::SeqCst);
            Ok(vec!["127.0.0.1".parse().unwrap()])
        })
    }
}

#[tokio::test]
async fn a_request_is_reported_sent_once_connected() {
    let (sent, seen) = <(Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
    let resolver = Late { sent: sent.clone(), seen: seen.clone() };
    let fetcher =
        Fetcher::new(FetcherConfig { resolver: Some(Arc::new(resolver)), ..config() }, &Default::default())
            .unwrap();
    let server = raw(|mut stream| async move {
        use tokio::io::AsyncWriteExt as _;
        while read_head(&mut stream).await.is_some() {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        }
    })
    .await;
    let tell = || _ = sent.fetch_add(1, Ordering::SeqCst);
    for nth in 1..=3 {
        let request = get(&server.named("http", "a.example", "/"));
        fetcher.send(request, Default::default(), None, &tell).await.unwrap();
        assert_eq!(sent.load(Ordering::SeqCst), nth);
    }
    // Only the first needed a name, and had not gone out by then.
    assert_eq!((seen.load(Ordering::SeqCst), server.connections()), (0, 1));
}

#[tokio::test]
async fn a_request_is_not_reported_sent_without_a_connection() {
    let sent = AtomicUsize::new(0);
    let tell = || _ = sent.fetch_add(1, Ordering::SeqCst);
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let free = refusing.local_addr().unwrap();
    let request = get(&format!("http://{free}/"));
    assert_eq!(kind(fetcher().send(request, Default::default(), None, &tell).await), "connect");
    assert_eq!(sent.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_request_is_reported_sent_once_a_stream_is_available() {
    let (arrived, answer) = <(Arc<Notify>, Arc<Notify>)>::default();
    let (seen, may) = (arrived.clone(), answer.clone());
    let server = raw(move |stream| {
        let (seen, may) = (seen.clone(), may.clone());
        let serve = service_fn(move |request: hyper::Request<Incoming>| {
            let (seen, may) = (seen.clone(), may.clone());
            async move {
                if request.uri().path() == "/slow" {
                    seen.notify_one();
                    may.notified().await;
                }
                Ok::<_, Infallible>(hyper::Response::new(String::new()))
            }
        });
        async move {
            let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            let _ = http.max_concurrent_streams(1).serve_connection(TokioIo::new(stream), serve).await;
        }
    })
    .await;
    let fetcher =
        Fetcher::new(FetcherConfig { http: HttpVersions::Http2, ..config() }, &Default::default()).unwrap();
    // Learn the server's limit on concurrent streams.
    fetcher.fetch(get(&server.url("/"))).await.unwrap();
    let (slow, slow_url) = (fetcher.clone(), get(&server.url("/slow")));
    let slow = tokio::spawn(async move { slow.fetch(slow_url).await });
    arrived.notified().await;

    let sent = Arc::new(AtomicUsize::new(0));
    let (tell, next_url) = (sent.clone(), get(&server.url("/next")));
    let next = tokio::spawn(async move {
        fetcher.send(next_url, Default::default(), None, &|| _ = tell.fetch_add(1, Ordering::SeqCst)).await
    });
    // Let any pending notification run.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sent.load(Ordering::SeqCst), 0);
    answer.notify_one();
    slow.await.unwrap().unwrap();
    next.await.unwrap().unwrap();
    assert_eq!((sent.load(Ordering::SeqCst), server.connections()), (1, 1));
}
