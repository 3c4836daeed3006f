//! The built-in middleware against a scripted transport, in paused time.

use std::collections::HashMap;

use dolomedes_fetch::cookies::CookieJar;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;

/// Answers with the status and latency set for the proxy or host; status 0 is a connection failure.
#[derive(Default)]
struct Network {
    servers: Mutex<HashMap<String, (u16, u64)>>,
    asked: Mutex<Vec<String>>,
    events: Mutex<Vec<String>>,
}

impl Transport for Network {
    fn send<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Reply> {
        let server = call.proxy.as_ref().unwrap_or(&call.request.url).host_str().unwrap().to_owned();
        let (status, ms) = self.servers.lock().get(&server).copied().unwrap_or((200, 10));
        self.asked.lock().push(server);
        let jar = CookieJar::new(1);
        jar.import(0, &call.cookies);
        let mut headers = call.request.headers;
        headers.extend(jar.header(0, &call.request.url).map(|value| (http::header::COOKIE, value)));
        let reply = match StatusCode::from_u16(status) {
            Ok(status) => Reply::new(Ok(response(status, headers, ms))),
            Err(_) => Reply::unsent(FailureKind::Proxy, String::new()),
        };
        Box::pin(std::future::ready(reply))
    }

    fn announce(&self, text: String) {
        self.events.lock().push(text);
    }
}

fn response(status: StatusCode, headers: HeaderMap, ms: u64) -> Fetched {
    Fetched {
        status,
        version: http::Version::HTTP_11,
        headers,
        body: Default::default(),
        wire: None,
        wire_bytes: 0,
        decoded_bytes: 0,
        encodings: Vec::new(),
        truncated: None,
        timings: Timings { first_byte: Some(Duration::from_millis(ms)), ..Timings::default() },
        remote_addr: None,
        tls: None,
        request_head: None,
        response_head: None,
        room: None,
    }
}

impl Network {
    fn set(&self, server: &str, status: u16, ms: u64) {
        self.servers.lock().insert(server.into(), (status, ms));
    }

    /// The reply, whose headers are those of the request, and the servers asked.
    async fn get(&self, chain: &Chain, url: &str) -> (Reply, String) {
        let call = Call {
            referrer: Some("https://a/from?q"),
            is_robots: url.ends_with("robots.txt"),
            ..Call::new(Request::get(url.parse().unwrap()))
        };
        (chain.run(call, self).await, std::mem::take(&mut *self.asked.lock()).join(" "))
    }
}

fn chain(step: impl Into<Value>) -> Chain {
    spec::build(&[step.into()]).unwrap()
}

async fn header(chain: &Chain, url: &str, name: &str) -> String {
    let headers = Network::default().get(chain, url).await.0.result.unwrap().headers;
    headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned()
}

#[tokio::test]
async fn referer_policies() {
    let (full, origin) = ("https://a/from?q", "https://a/");
    for (policy, expected) in [
        ("no-referrer", ["", "", ""]),
        ("no-referrer-when-downgrade", [full, full, ""]),
        ("same-origin", [full, "", ""]),
        ("origin", [origin, origin, origin]),
        ("strict-origin", [origin, origin, ""]),
        ("origin-when-cross-origin", [full, origin, origin]),
        ("strict-origin-when-cross-origin", [full, origin, ""]),
        ("unsafe-url", [full, full, full]),
    ] {
        for (url, expected) in ["https://a/", "https://b/", "http://a/"].into_iter().zip(expected) {
            assert_eq!(
                header(&chain(json!({"referer": policy})), url, "referer").await,
                expected,
                "{policy} {url}"
            );
        }
    }
}

#[tokio::test]
async fn delays_follow_latency_and_vary_within_their_bounds() {
    let network = Network::default();
    for (latency, expected) in [(100, 250), (5_000, 2_000)] {
        network.set("a", 200, latency);
        let (reply, _) =
            network.get(&chain("{adaptive-delay: 2.5, adaptive-delay-max: 2s}"), "http://a/").await;
        assert_eq!(reply.extra_delay.as_millis(), expected);
    }
    fastrand::seed(1);
    let mut seconds = std::collections::BTreeSet::new();
    for _ in 0..100 {
        seconds.insert(network.get(&chain("random-delay: 3s"), "http://a/").await.0.extra_delay.as_secs());
    }
    assert_eq!(seconds, [0, 1, 2].into());
}

#[tokio::test]
async fn cookie_files_keep_domain_path_secure_and_expiry() {
    let text = "# Netscape HTTP Cookie File\n\n#HttpOnly_.a.test\tTRUE\t/\tFALSE\t0\tall\t1\n\
                a.test:8080  FALSE  /in  TRUE  99999999999.5  tls  x y\na.test\tFALSE\t/\tFALSE\t5\told\t1\n\
                b.test\tfalse\t/\tfalse\t\tempty\t\n";
    let chain = chain(json!({"cookies-text": text}));
    for (url, expected) in [
        ("https://a.test/in/x", "tls=x y; all=1"),
        ("http://a.test/in/x", "all=1"),
        ("https://www.a.test/in", "all=1"),
        ("http://b.test/", "empty="),
        ("http://c.test/", ""),
    ] {
        assert_eq!(header(&chain, url, "cookie").await, expected, "{url}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_keeps_its_proxy_except_while_that_fails() {
    let (network, chain) = (Network::default(), chain("proxies: ['http://u:secret@p', 'http://u:secret@q']"));
    let own = network.get(&chain, "http://a/").await.1;
    let other = if own == "p" { "q" } else { "p" };
    network.set(&own, 0, 0);
    for _ in 0..3 {
        assert_eq!(network.get(&chain, "http://a/x").await.1, format!("{own} {other}"));
    }
    network.set(&own, 200, 0);
    assert_eq!(network.get(&chain, "http://a/").await.1, other);
    tokio::time::advance(Duration::from_secs(30)).await;
    assert_eq!(network.get(&chain, "http://a/").await.1, own);
    let events = network.events.lock().join("\n");
    assert!(events.contains("is failing") && events.contains("works again") && !events.contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn a_proxy_is_blamed_only_if_the_site_answers_through_another() {
    let (network, chain) =
        (Network::default(), chain("proxies: ['http://p', 'http://q', 'http://r', 'http://s']"));
    let own = network.get(&chain, "http://a/").await.1;
    ["p", "q", "r", "s"].iter().for_each(|proxy| network.set(proxy, 0, 0));
    for _ in 0..9 {
        network.get(&chain, "https://dead/").await;
    }
    ["p", "q", "r", "s"].iter().for_each(|proxy| network.set(proxy, 200, 0));
    assert_eq!(network.get(&chain, "http://a/").await.1, own);
    assert_eq!(*network.events.lock(), [""; 0]);

    // A 502 may have come from the site, so it is not repeated at once. The retry takes another proxy.
    network.set(&own, 502, 0);
    let mut is_own = Vec::new();
    for _ in 0..8 {
        is_own.push(network.get(&chain, "http://a/").await.1 == own);
    }
    assert_eq!(is_own, [true, false, true, false, true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn mirrors_take_over_and_hand_back() {
    let (network, chain) =
        (Network::default(), chain("{hosts: a, bearer-token: t, mirrors: 'http://m/copy'}"));
    for (wait, site, mirror, path, asked, mirrored) in [
        (0, (200, 800), (200, 10), "/at-the-limit", "a", false),
        (0, (200, 801), (200, 101), "/mirror-too-slow", "a m", false),
        (29, (200, 801), (200, 100), "/no-check-yet", "a", false),
        (1, (200, 801), (200, 100), "/switch", "a m", false),
        (0, (200, 801), (200, 500), "/stay?q", "m", true),
        (0, (200, 801), (404, 10), "/not-mirrored", "m a", false),
        (30, (200, 801), (200, 10), "/still-slow", "a", false),
        (0, (200, 10), (200, 10), "/until-the-check", "m", true),
        (30, (200, 10), (200, 10), "/recovered", "a", false),
        (0, (403, 10), (200, 10), "/forbidden", "a", false),
        (0, (0, 0), (404, 10), "/robots.txt", "a m", false),
        (0, (500, 10), (404, 10), "/to-be-retried", "a m", false),
        (0, (503, 10), (200, 10), "/failing", "a m", true),
        (0, (200, 10), (429, 10), "/mirror-refuses", "m a", false),
        (0, (200, 10), (200, 10), "/back", "a", false),
    ] {
        tokio::time::advance(Duration::from_secs(wait)).await;
        network.set("a", site.0, site.1);
        network.set("m", mirror.0, mirror.1);
        let (reply, servers) = network.get(&chain, &format!("http://a{path}")).await;
        assert_eq!(servers, asked, "{path}");
        assert_eq!(reply.source.map(String::from), mirrored.then(|| format!("http://m/copy{path}")));
        assert!(
            reply.result.iter().all(|response| response.headers.contains_key("authorization") != mirrored)
        );
    }
}

#[test]
fn mistakes_are_named_without_their_values() {
    for (step, expected) in [
        ("bearer-token:secret", "keys with values"),
        ("{bearer-token:secret}", "no value"),
        ("bearer-token: secret", "with `hosts`"),
        ("headers: {X-Api-Key: secret}", "with `hosts`"),
        ("headers: ['Cookie: secret']", "must map"),
        ("{hosts: a, basic-auth: secret}", "USER:PASSWORD"),
        ("{hosts: [], referer: origin}", "1 to 1000"),
        ("hosts: a", "does nothing"),
        ("user-agent: x", "did you mean `user-agents`"),
        ("referer: always", "same-origin"),
        ("proxies: ['u:secret@p']", "item 1 of `proxies`"),
        ("mirror-slow: 1s", "needs `mirrors`"),
        ("mirrors: 'http://m'", "needs `hosts`"),
        ("{hosts: a, mirrors: 'http://u:secret@m'}", "without a login"),
        ("adaptive-delay: NaN", "a factor"),
        ("random-delay: 9999d", "at most 24h"),
        ("cookies-text: a=secret", "line 1: expected seven fields"),
        ("cookies-text: a TRUE / TRUE 1.900.000.000 n secret", "Unix time"),
        ("cookies-text: '[secret]'", "Netscape format"),
    ] {
        let error = format!("{:#}", spec::build(&[step.into()]).unwrap_err());
        assert!(error.contains(expected) && !error.contains("secret"), "{step}: {error}");
    }
}

#[test]
fn jobs_hide_secrets_and_name_no_files() {
    let mut step = json!(
        "{basic-auth: 'u:secret', cookies-text: secret, proxies: 'http://secret@p', headers: {Cookie: secret, A: kept}}"
    );
    spec::redact(&mut step);
    assert!(!step.to_string().contains("secret") && step["headers"]["A"] == "kept", "{step}");
    assert!(spec::refuse_files(&["cookies-file: x".into()]).is_err());
}
