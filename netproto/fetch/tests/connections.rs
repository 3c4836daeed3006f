//! The descriptor budget, failover between addresses, and connections that must not be reused.

use std::time::Duration;

use dolomedes_fetch::{
    Deadlines, DnsConfig, Fetcher, FetcherConfig, HttpVersions, Request, Resolve, Resolving,
};
use futures_util::future::join_all;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpSocket},
};

use crate::{
    deadlines::deaf,
    http3::server::{Quic, forced, ok, request, trusting},
    support::{
        Authority, config, fetcher, get, kind, page, patient, raw, read_head, response, serve_on, url, web,
    },
};

/// Runs `test` again in a child process that may open 128 files, against a server in this one.
/// Returns the server's port in the child, and `None` in the parent once the child has passed.
async fn under_a_low_limit(test: &str) -> Option<String> {
    const PORT: &str = "DOLOMEDES_TEST_PORT";
    if let Ok(port) = std::env::var(PORT) {
        return Some(port);
    }
    let server = web(None, |_| page("ok")).await;
    let mut child = tokio::process::Command::new("sh");
    child.args(["-c", "ulimit -n 128 && exec \"$0\" --exact \"connections::$1\""]);
    child.arg(std::env::current_exe().unwrap()).arg(test).env(PORT, server.addr.port().to_string());
    let output = child.output().await.unwrap();
    assert!(
        output.status.success() && server.connections() > 0,
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetchers_share_one_budget() {
    let Some(port) = under_a_low_limit("fetchers_share_one_budget").await else { return };
    let fetchers = [HttpVersions::Auto, HttpVersions::Http1, HttpVersions::Http2]
        .map(|http| Fetcher::new(FetcherConfig { http, ..config() }, &Default::default()).unwrap());
    let tasks = (0..1500).map(|n| {
        let (fetcher, request) = (fetchers[n % 3].clone(), get(&format!("http://h{n}.test:{port}/")));
        tokio::spawn(async move { fetcher.fetch(request).await })
    });
    for fetched in join_all(tasks).await {
        assert_eq!(fetched.unwrap().unwrap().body, "ok");
    }
    for n in 0..200 {
        fetchers[1].fetch(get(&format!("http://once{n}.test:{port}/"))).await.unwrap();
        let busy = fetchers[2].fetch(get(&format!("http://busy.test:{port}/"))).await.unwrap();
        assert_eq!(busy.timings.reused, n > 0);
    }
}

#[tokio::test]
async fn tcp_and_quic_share_one_budget() {
    let Some(port) = under_a_low_limit("tcp_and_quic_share_one_budget").await else { return };
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |_| vec![ok()]);
    let fetcher = forced(FetcherConfig { idle_timeout: Duration::from_secs(600), ..trusting(&authority) });
    fetcher.fetch(request(server.port)).await.unwrap();
    for (hosts, kept) in [(10, true), (100, false)] {
        for n in 0..hosts {
            fetcher.fetch(get(&format!("http://h{n}.test:{port}/"))).await.unwrap();
        }
        assert_eq!(fetcher.fetch(request(server.port)).await.unwrap().timings.reused, kept);
    }
    server.connections()[0].closed().await;
}

/// Never answers for `stuck.example`.
struct Stuck;

impl Resolve for Stuck {
    fn resolve(&self, name: &str) -> Resolving {
        match name {
            "stuck.example" => Box::pin(std::future::pending()),
            _ => Box::pin(async { Ok(vec![[127, 0, 0, 1].into()]) }),
        }
    }
}

#[tokio::test]
async fn queueing_is_not_a_timeout() {
    let Some(port) = under_a_low_limit("queueing_is_not_a_timeout").await else { return };
    let short = Duration::from_secs(2);
    // First all pool slots are taken, then all lookups.
    for (blockers, concurrency) in [(42, 256), (1, 1)] {
        let dns = DnsConfig { concurrency, ..DnsConfig::default() };
        let fetcher = Fetcher::new(
            FetcherConfig { resolver: Some(std::sync::Arc::new(Stuck)), dns, ..config() },
            &Default::default(),
        )
        .unwrap();
        let request = |host: &str, limit| Request {
            deadlines: Deadlines { dns: limit, total: limit * 9 / 8, ..patient() },
            ..get(&format!("http://{host}.example:{port}/"))
        };
        for _ in 0..blockers {
            let (fetcher, request) = (fetcher.clone(), request("stuck", short * 3 / 2));
            tokio::spawn(async move { fetcher.fetch(request).await });
        }
        let started = std::time::Instant::now();
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        let fetched = fetcher.fetch(request("fine", short)).await.unwrap();
        assert!(started.elapsed() > fetched.timings.total + short, "the request did not queue");
    }
}

fn two_addresses() -> FetcherConfig {
    let static_names = crate::support::static_names(&["*.test=127.0.0.1", "*.test=127.0.0.2"]);
    FetcherConfig { static_names, ..config() }
}

#[tokio::test]
async fn the_next_address_is_tried_when_one_hangs_or_refuses() {
    let (hanging, _held, _listener) = deaf().await;
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    for port in [hanging.port(), refusing.local_addr().unwrap().port()] {
        let server =
            serve_on(TcpListener::bind(("127.0.0.2", port)).await.unwrap(), |mut stream| async move {
                read_head(&mut stream).await;
                stream.write_all(&response("", b"ok")).await.unwrap();
            });
        let fetched = Fetcher::new(two_addresses(), &Default::default())
            .unwrap()
            .fetch(get(&server.named("http", "a.test", "/")))
            .await
            .unwrap();
        assert_eq!((fetched.remote_addr, server.connections()), (Some(server.addr), 1));
    }
}

#[tokio::test]
async fn failover_ends_at_the_connect_deadline() {
    let (hanging, _held, _listener) = deaf().await;
    let static_names = crate::support::static_names(&["a.test=127.0.0.1"; 3]);
    let fetcher = Fetcher::new(FetcherConfig { static_names, ..config() }, &Default::default()).unwrap();
    let deadlines = Deadlines { connect: Duration::from_millis(300), ..patient() };
    let request = Request { deadlines, ..get(&format!("http://a.test:{}/", hanging.port())) };
    assert_eq!(kind(fetcher.fetch(request).await), "connect_timeout");
}

#[tokio::test]
async fn the_address_of_a_host_is_its_lowest_permitted_one() {
    let narrow = FetcherConfig { allow_nets: vec!["127.0.0.2/32".parse().unwrap()], ..two_addresses() };
    let proxied = FetcherConfig { proxy: Some(url("http://proxy.test")), ..config() };
    let stuck = FetcherConfig { resolver: Some(std::sync::Arc::new(Stuck)), ..config() };
    for (config, host, last) in [
        (two_addresses(), "a.test", Some(1)),
        (narrow.clone(), "a.test", Some(2)),
        (narrow, "127.0.0.1", None),
        (proxied.clone(), "a.test", None),
        (proxied, "[::ffff:127.0.0.9]", Some(9)),
        (stuck.clone(), "fine.example", Some(1)),
        (stuck, "stuck.example", None),
    ] {
        let target = url(&format!("http://{host}/"));
        let found = Fetcher::new(config, &Default::default())
            .unwrap()
            .address_of(&target, Duration::from_millis(10))
            .await;
        assert_eq!(found, last.map(|last| [127, 0, 0, last].into()), "{host}");
    }
}

#[tokio::test]
async fn a_stray_body_is_not_the_next_response() {
    for (status, headers) in [(304, ""), (304, "Content-Length: 43\r\n"), (204, "Content-Length: 43\r\n")] {
        let server = raw(move |mut stream| async move {
            if read_head(&mut stream).await.is_some_and(|head| head.starts_with("GET /next")) {
                return stream.write_all(&response("", b"next")).await.unwrap();
            }
            stream.write_all(format!("HTTP/1.1 {status} Empty\r\n{headers}\r\n").as_bytes()).await.unwrap();
            read_head(&mut stream).await;
            let _ = stream.write_all(&response("", b"stray")).await;
        })
        .await;
        let fetcher = fetcher();
        assert_eq!(fetcher.fetch(get(&server.url("/"))).await.unwrap().status, status);
        assert_eq!(fetcher.fetch(get(&server.url("/next"))).await.unwrap().body, "next");
    }
}

#[tokio::test]
async fn a_304_keeps_the_connection_unless_it_announces_a_body() {
    for (headers, connections) in [("", 1), ("Content-Length: 0\r\n", 1), ("Content-Length: 43\r\n", 3)] {
        let server = raw(move |mut stream| async move {
            while read_head(&mut stream).await.is_some() {
                stream
                    .write_all(format!("HTTP/1.1 304 Not Modified\r\n{headers}\r\n").as_bytes())
                    .await
                    .unwrap();
            }
        })
        .await;
        let (fetcher, mut request) = (fetcher(), get(&server.url("/")));
        request.headers.insert("if-none-match", "\"1\"".parse().unwrap());
        for _ in 0..3 {
            assert_eq!(fetcher.fetch(request.clone()).await.unwrap().status, 304);
        }
        assert_eq!(server.connections(), connections, "{headers}");
    }
}
