//! Hosts with a broken address, and addresses with many hosts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use dolomedes_fetch::{AddressLimit, Deadlines, Fetcher, FetcherConfig, Request, TransportOptions};
use futures_util::future::try_join_all;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::Barrier,
};

use crate::{
    http3::server::trusting,
    support::{Authority, config, get, page, patient, raw, read_head, response, serve_on, url, web},
};

#[tokio::test]
async fn any_failure_before_a_response_moves_on_to_the_next_address() {
    // A request that the broken address has received is left to the caller's retry.
    for (scheme, answer, failures) in [
        ("https", None, 0),
        ("https", Some(""), 0),
        ("https", Some("HTTP/1.1 400 Bad Request\r\n\r\n"), 0),
        ("http", None, 1),
        ("http", Some(""), 1),
        ("http", Some("SSH-2.0\r\n\r\n"), 1),
    ] {
        let authority = Authority::new(&["h2"]);
        let sound = web((scheme == "https").then_some(&authority), |_| page("ok")).await;
        let listener = TcpListener::bind(("127.0.0.2", sound.addr.port())).await.unwrap();
        let broken = serve_on(listener, move |mut stream| async move {
            let _ = stream.read(&mut [0; 4096]).await;
            match answer {
                Some(answer) => stream.write_all(answer.as_bytes()).await.unwrap(),
                None => std::future::pending().await,
            }
        });
        let static_names = crate::support::static_names(&["a.test=127.0.0.2", "a.test=127.0.0.1"]);
        let fetcher =
            Fetcher::new(FetcherConfig { static_names, ..trusting(&authority) }, &Default::default())
                .unwrap();
        let short = Duration::from_secs(2);
        let deadlines = Deadlines { tls: short, first_byte: short, ..patient() };
        for attempt in 0..3 {
            let result =
                fetcher.fetch(Request { deadlines, ..get(&sound.named(scheme, "a.test", "/")) }).await;
            assert_eq!(result.is_err(), attempt < failures, "{scheme}, {answer:?}: {result:?}");
        }
        assert_eq!(broken.connections(), 1);
    }
}

#[tokio::test]
async fn the_hosts_of_one_address_or_proxy_share_its_limit() {
    const LIMIT: usize = 4;
    for is_proxy in [false, true] {
        let shared = Arc::new((Barrier::new(LIMIT), AtomicUsize::new(0), AtomicUsize::new(0)));
        let counts = Arc::clone(&shared);
        let server = raw(move |mut stream| {
            let shared = Arc::clone(&shared);
            async move {
                let (full, in_flight, most) = &*shared;
                while read_head(&mut stream).await.is_some() {
                    most.fetch_max(in_flight.fetch_add(1, SeqCst) + 1, SeqCst);
                    full.wait().await;
                    // Lets any request beyond the limit arrive.
                    for _ in 0..20 {
                        tokio::task::yield_now().await;
                    }
                    in_flight.fetch_sub(1, SeqCst);
                    stream.write_all(&response("", b"ok")).await.unwrap();
                }
            }
        })
        .await;
        let options =
            TransportOptions { address_limit: Some(AddressLimit::new(LIMIT)), ..TransportOptions::default() };
        let proxy = is_proxy.then(|| url(&server.named("http", "proxy.test", "/")));
        let fetcher = Fetcher::new(FetcherConfig { proxy, ..config() }, &options).unwrap();
        let hosts: Vec<String> = (1..40).map(|n| format!("h{n}.test")).chain(["127.0.0.1".into()]).collect();
        // The second round has open connections, and so needs no lookups.
        for _ in 0..2 {
            try_join_all(hosts.iter().map(|host| fetcher.fetch(get(&server.named("http", host, "/")))))
                .await
                .unwrap();
        }
        assert_eq!(counts.2.load(SeqCst), LIMIT);
    }
}
