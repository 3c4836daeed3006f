//! The connection lifecycle, with HTTP/3 forced.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use dolomedes_fetch::{Fetcher, FetcherConfig};
use futures_util::future::{join_all, try_join_all};
use tokio::sync::Barrier;

use super::server::{
    Quic,
    Step::{Close, Control, Meet, OnlyFirst, Reset, Send, Stall},
    force, forced, frame, head, ok, request, trusting,
};
use crate::support::{Authority, config, get, kind, url};

#[tokio::test]
async fn requests_share_one_connection_which_closes_with_the_fetcher() {
    let (authority, barrier) = (Authority::new(&[]), Arc::new(Barrier::new(20)));
    let server = Quic::start(&authority, move |_| vec![Meet(Arc::clone(&barrier)), ok()]);
    let fetcher = forced(trusting(&authority));
    // More than the server's limit of 100 streams.
    let all = try_join_all((0..200).map(|_| fetcher.fetch(request(server.port)))).await.unwrap();
    assert!(all.iter().all(|it| it.protocol() == "h3" && it.body == "quic"));
    let opened: Vec<_> = all.iter().filter(|it| !it.timings.reused).collect();
    assert_eq!((opened.len(), server.connections().len(), server.requests()), (1, 1, 200));
    let (timings, tls) = (opened[0].timings, opened[0].tls.clone().unwrap());
    assert!([timings.dns, timings.connect, timings.tls, timings.first_byte].iter().all(Option::is_some));
    assert_eq!((tls.version, tls.key_exchange.as_deref()), (Some("TLSv1.3"), Some("X25519MLKEM768")));
    drop(fetcher);
    std::assert_matches!(
        server.connections()[0].closed().await,
        quinn::ConnectionError::ApplicationClosed(_)
    );
}

#[tokio::test]
async fn a_connection_that_the_server_ends_is_replaced() {
    let goaway = |id| Control(frame(7, &[id]));
    for (second, requests) in [
        (vec![goaway(8), ok()], 3),
        (vec![goaway(4), Reset(0x10b)], 4),
        (vec![goaway(4), Stall], 4),
        (vec![Close(0x100)], 4),
    ] {
        let authority = Authority::new(&[]);
        let server = Quic::start(&authority, move |n| if n == 1 { second.clone() } else { vec![ok()] });
        let fetcher = forced(trusting(&authority));
        for _ in 0..3 {
            assert_eq!(fetcher.fetch(request(server.port)).await.unwrap().body, "quic");
            // Lets the connection's task read the control stream.
            tokio::task::yield_now().await;
        }
        assert_eq!((server.connections().len(), server.requests()), (2, requests));
    }
}

#[tokio::test]
async fn a_server_that_takes_one_request_per_connection_serves_all() {
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |_| vec![OnlyFirst, ok()]);
    let fetcher = forced(trusting(&authority));
    let all = try_join_all((0..32).map(|_| fetcher.fetch(request(server.port)))).await.unwrap();
    assert!(all.iter().all(|it| it.body == "quic"));
}

#[tokio::test]
async fn rejections_are_not_retried_forever() {
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |_| vec![Reset(0x10b)]);
    assert_eq!(kind(forced(trusting(&authority)).fetch(request(server.port)).await), "reset");
    assert_eq!(server.requests(), 4);
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_its_session_resumed() {
    // 0-RTT, whether the server forgets the session, its status; the final status, sends and arrivals.
    let cases = [
        (false, false, "425", (425, 1, 1)),
        (true, false, "200", (200, 1, 1)),
        (true, false, "425", (200, 2, 2)),
        (true, true, "200", (200, 2, 1)),
    ];
    join_all(cases.map(|(early_data, forgets, status, expected)| async move {
        let authority = Authority::new(&[]);
        let server =
            Quic::start(&authority, move |n| vec![if n == 1 { Send(head(status, &[])) } else { ok() }]);
        let mut options = force();
        options.early_data = early_data;
        let config = FetcherConfig { idle_timeout: Duration::from_secs(1), ..trusting(&authority) };
        let fetcher = Fetcher::new(config, &options).unwrap();
        assert!(fetcher.fetch(request(server.port)).await.unwrap().tls.unwrap().certificate.is_some());
        server.connections()[0].closed().await;
        if forgets {
            server.forget_sessions(&authority);
        }
        let sends = AtomicUsize::new(0);
        let sent = || {
            sends.fetch_add(1, Ordering::SeqCst);
        };
        let fetched = fetcher.send(request(server.port), Default::default(), None, &sent).await.unwrap();
        assert_eq!((fetched.status.as_u16(), sends.into_inner(), server.requests() - 1), expected);
        assert_eq!(fetched.tls.unwrap().certificate.is_some(), forgets);
    }))
    .await;
}

#[tokio::test]
async fn the_guard_the_trust_store_and_the_proxy_are_not_bypassed() {
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |_| vec![ok()]);
    let guarded = FetcherConfig { allow_nets: Vec::new(), ..trusting(&authority) };
    for (config, host, expected) in [
        (guarded.clone(), "a.test", "refused_address"),
        (guarded, "127.0.0.1", "refused_address"),
        (config(), "a.test", "tls: the certificate is self-signed or has an unknown issuer"),
        (trusting(&authority), "b.test", "tls: the certificate is not valid for b.test"),
    ] {
        let failure =
            forced(config).fetch(get(&format!("https://{host}:{}/", server.port))).await.unwrap_err();
        assert!(failure.to_string().starts_with(expected), "{failure}");
    }
    assert!(server.connections().is_empty());
    let proxied = FetcherConfig { proxy: Some(url("http://proxy.test")), ..config() };
    assert!(Fetcher::new(proxied, &force()).err().unwrap().to_string().contains("proxy"));
}

#[tokio::test]
async fn the_next_address_is_tried_when_one_is_silent() {
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |_| vec![ok()]);
    let _silent = std::net::UdpSocket::bind(("127.0.0.2", server.port)).unwrap();
    let static_names = crate::support::static_names(&["a.test=127.0.0.2", "a.test=127.0.0.1"]);
    let fetched =
        forced(FetcherConfig { static_names, ..trusting(&authority) }).fetch(request(server.port)).await;
    assert_eq!(fetched.unwrap().remote_addr, Some(([127, 0, 0, 1], server.port).into()));
}
