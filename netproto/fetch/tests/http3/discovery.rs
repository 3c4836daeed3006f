//! Moving to HTTP/3 and back to TCP.

use std::{sync::Arc, time::Duration};

use dolomedes_fetch::{
    Fetcher, FetcherConfig, Http3Lookup, Http3Record, HttpVersions, Resolve, Resolving, StaticNames,
    alt_svc::{self, AltSvc},
};
use tokio::io::AsyncWriteExt;

use super::server::{
    Quic,
    Step::{Close, Reset, Send, Stall},
    head, ok, request, trusting,
};
use crate::support::{Authority, page, raw, read_head, url, web};

/// The port of a TCP server whose responses are 100 seconds old and advertise `offer`, with `PORT` filled in.
async fn advertising(authority: &Authority, offer: &str, port: u16) -> u16 {
    let offer = offer.replace("PORT", &port.to_string());
    let server = web(Some(authority), move |_| {
        let mut response = page("tcp");
        response.headers_mut().insert("alt-svc", offer.parse().unwrap());
        response.headers_mut().insert("age", 100.into());
        response
    });
    server.await.addr.port()
}

const OFFER: &str = r#"h3=":PORT""#;

/// Fetches until HTTP/3 answers: on a busy machine the handshake can miss its head start.
async fn upgrade(fetcher: &Fetcher, port: u16) {
    let upgraded = async { while fetcher.fetch(request(port)).await.unwrap().protocol() != "h3" {} };
    tokio::time::timeout(Duration::from_secs(30), upgraded).await.unwrap();
}

async fn stays_on_tcp(fetcher: &Fetcher, port: u16) {
    for _ in 0..3 {
        assert_eq!(fetcher.fetch(request(port)).await.unwrap().body, "tcp");
    }
}

#[test]
fn alt_svc_values_are_parsed() {
    for (value, expected) in [
        (r#"h3=":443""#, "h3 :443 86400;"),
        (r#"h3-29=":1"; MA="60" ,, h2="B.test:2";persist=1;ma=0"#, "h3-29 :1 60;h2 b.test:2 0;"),
        (r#"quic=":1"; v="46,\",clear,;ma=1", h3="[::1]:\2""#, "quic :1 86400;h3 [::1]:2 86400;"),
        ("h3=:1; ma=99999999999999999999999", "h3 :1 4294967295;"),
        (r#"h3=":1", clear"#, "clear"),
        (r#"h3=":0", h3=":65536", h3="a", h3=":+1", =":1", h3=":1";ma=-1, h3="a b:1", h3=":1"#, "none"),
        ("", "none"),
        (&"h3=:1,".repeat(2000), "none"),
    ] {
        let show = |it: alt_svc::Alternative| {
            let host = it.host.map_or_default(|host| host.to_string());
            format!("{} {host}:{} {};", it.protocol, it.port, it.max_age.as_secs())
        };
        let parsed = match alt_svc::parse(value.as_bytes()) {
            None => "none".to_owned(),
            Some(AltSvc::Clear) => "clear".to_owned(),
            Some(AltSvc::Alternatives(all)) => all.into_iter().map(show).collect(),
        };
        assert_eq!(parsed, expected, "{value}");
    }
}

#[tokio::test]
async fn alt_svc_leads_to_another_port_until_it_is_cleared() {
    let authority = Authority::new(&["h2"]);
    let server = Quic::start(&authority, |_| vec![Send(head("200", &[("alt-svc", "clear")]))]);
    let port = advertising(&authority, r#"h3="b.test:PORT", h3="a.test:PORT"; ma=900"#, server.port).await;
    let fetcher = Fetcher::new(trusting(&authority), &Default::default()).unwrap();
    upgrade(&fetcher, port).await;
    for protocol in ["h2", "h3", "h2"] {
        assert_eq!(fetcher.fetch(request(port)).await.unwrap().protocol(), protocol);
    }
}

#[tokio::test]
async fn unusable_offers_cause_no_packet() {
    let authority = Authority::new(&["h2"]);
    let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    udp.set_nonblocking(true).unwrap();
    for (offer, http, proxied) in [
        (r#"h3=":PORT"; ma=100"#, HttpVersions::Auto, false),
        (r#"h3="127.0.0.1:PORT", h3-29=":PORT""#, HttpVersions::Auto, false),
        (OFFER, HttpVersions::Http2, false),
        (OFFER, HttpVersions::Auto, true),
    ] {
        let port = advertising(&authority, offer, udp.local_addr().unwrap().port()).await;
        let tunnel = raw(move |mut client| async move {
            read_head(&mut client).await;
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut host = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut client, &mut host).await;
        });
        let proxy = proxied.then_some(url(&tunnel.await.url("")));
        stays_on_tcp(
            &Fetcher::new(FetcherConfig { http, proxy, ..trusting(&authority) }, &Default::default())
                .unwrap(),
            port,
        )
        .await;
        assert!(udp.recv(&mut [0; 1]).is_err(), "{offer} {http:?} {proxied}");
    }
}

#[tokio::test]
async fn tcp_carries_requests_while_the_handshake_hangs() {
    let authority = Authority::new(&["h2"]);
    let server = Quic::start(&authority, |_| vec![ok()]);
    let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = advertising(&authority, OFFER, relay.local_addr().unwrap().port()).await;
    let fetcher = Fetcher::new(trusting(&authority), &Default::default()).unwrap();
    stays_on_tcp(&fetcher, port).await;

    let (client, target) = (relay.peek_sender().await.unwrap().port(), server.port);
    let relaying = tokio::spawn(async move {
        let mut packet = [0; 2000];
        while let Ok((length, from)) = relay.recv_from(&mut packet).await {
            let to = if from.port() == client { target } else { client };
            relay.send_to(&packet[..length], ("127.0.0.1", to)).await.unwrap();
        }
    });
    upgrade(&fetcher, port).await;
    assert_eq!((server.connections().len(), server.requests()), (1, 1));
    relaying.abort();
}

#[tokio::test]
async fn after_a_failure_the_origin_stays_on_tcp() {
    let authority = Authority::new(&["h2"]);
    for (step, expected) in [
        (Reset(0x110), "h2"),
        (Close(0x102), "h2"),
        (Send(head("421", &[])), "h2"),
        (Send(head("200", &[("content-length", "1")])), "incomplete"),
        (Stall, "first_byte_timeout"),
    ] {
        let server = Quic::start(&authority, move |n| vec![if n == 1 { step.clone() } else { ok() }]);
        let port = advertising(&authority, OFFER, server.port).await;
        let (fetcher, mut request) =
            (Fetcher::new(trusting(&authority), &Default::default()).unwrap(), request(port));
        upgrade(&fetcher, port).await;
        request.deadlines.first_byte = Duration::from_secs(2);
        let outcome = match fetcher.fetch(request).await {
            Ok(fetched) => fetched.truncated.map_or(fetched.protocol(), |cut| cut.as_str()),
            Err(failure) => failure.kind.as_str(),
        };
        stays_on_tcp(&fetcher, port).await;
        assert_eq!((outcome, server.requests()), (expected, 2));
    }
}

struct Zone(u16);

impl Resolve for Zone {
    fn resolve(&self, _: &str) -> Resolving {
        Box::pin(async { Ok(vec![[127, 0, 0, 1].into()]) })
    }

    fn http3_record(&self, _: &str, _: u16) -> Option<Http3Lookup> {
        Some(Box::pin(std::future::ready(Some(Http3Record { port: self.0, ttl: Duration::from_secs(60) }))))
    }
}

#[tokio::test]
async fn an_https_record_leads_to_http3_unless_the_name_is_static() {
    let authority = Authority::new(&["h2"]);
    let server = Quic::start(&authority, |_| vec![ok()]);
    let port = web(Some(&authority), |_| page("tcp")).await.addr.port();
    let config = FetcherConfig { resolver: Some(Arc::new(Zone(server.port))), ..trusting(&authority) };
    stays_on_tcp(&Fetcher::new(config.clone(), &Default::default()).unwrap(), port).await;
    upgrade(
        &Fetcher::new(FetcherConfig { static_names: StaticNames::default(), ..config }, &Default::default())
            .unwrap(),
        port,
    )
    .await;
}
