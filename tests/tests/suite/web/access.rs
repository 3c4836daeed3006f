//! Authentication, transport rules and limits of the HTTP endpoint.

use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Job;
use dolomedes_tests::site::Site;
use dolomedes_tests::wait::eventually;

use super::{Endpoint, LOCAL, SCRIPTED, cluster, dashboard::submit, exchange, token};

#[test]
fn the_api_checks_origin_transport_token_and_role() {
    let (mut cluster, site) = (cluster(1), Site::start());
    submit(&cluster, &[site.url("shop.test", "/")], &[]);
    let http = Endpoint::of(cluster.process(0));
    let [read, write] =
        ["read", "write"].map(|role| format!("Authorization: Bearer {}", token(&cluster, role)));
    for (request, as_reader) in [
        ("GET /api/overview", 200),
        ("GET /api/jobs/shop", 200),
        ("POST /api/jobs/shop/pause", 403),
        ("POST /api/jobs/shop/resume", 403),
        ("POST /api/jobs/shop/redrive", 403),
    ] {
        for (headers, status) in [
            (&[LOCAL, SCRIPTED, &write][..], 200),
            (&[LOCAL, SCRIPTED, &read], as_reader),
            (&[LOCAL, SCRIPTED], 401),
            (&[LOCAL, SCRIPTED, "Authorization: Bearer é"], 401),
            (&[LOCAL, SCRIPTED, "dolomedes-node: 1"], 401),
            (&[LOCAL, &write], 403),
            (&[LOCAL, SCRIPTED, &write, "Sec-Fetch-Site: cross-site"], 403),
            (&["Host: node.test", SCRIPTED, &write], 403),
            (&["Host: node.test", SCRIPTED, &write, "X-Forwarded-Proto: https"], 200),
        ] {
            let response = http.send(request, headers);
            let shown = headers.join(", ").replace(&read, "read token").replace(&write, "write token");
            assert_eq!(response.status, status, "{request} {shown}: {}", response.body);
        }
    }
    assert_eq!(http.send("GET /api/jobs/shop/pause", &[LOCAL, SCRIPTED, &write]).status, 405);
    assert_eq!(http.send("GET /api/jobs/other", &[LOCAL, SCRIPTED, &write]).status, 404);
    assert_eq!(http.send("GET /readyz", &["Host: other.test"]).status, 403);
    assert!(http.send("GET /", &[LOCAL]).head.contains("content-security-policy: default-src 'none'"));
}

#[test]
fn idle_connections_make_room_for_a_health_check() {
    let mut cluster = cluster(1);
    let http = Endpoint::of(cluster.process(0));
    let mut idle: Vec<_> = (0..256).map(|_| http.connect()).collect();
    assert_eq!(http.send("GET /healthz", &[LOCAL]).status, 200);
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0);
    // The second is still open, so the first was not closed by the idle timeout.
    assert_eq!(exchange(&idle[1], "GET /healthz", &[LOCAL]).unwrap().status, 200);
}

/// Writes a new certificate for node.test and its key, and returns a client that trusts only it.
fn issue(cert: &Path, key: &Path) -> Arc<rustls::ClientConfig> {
    let issued = rcgen::generate_simple_self_signed(["node.test".to_owned()]).unwrap();
    std::fs::write(cert, format!("\u{feff}{}", issued.cert.pem().replace('\n', " \r\n"))).unwrap();
    std::fs::write(key, issued.signing_key.serialize_pem()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(config.with_root_certificates(roots).with_no_client_auth())
}

#[test]
fn https_accepts_a_token_under_any_name_and_follows_a_renewal() {
    let mut cluster = Cluster::empty(false);
    let [cert, key] = ["crt", "key"].map(|extension| cluster.next_dir().with_extension(extension));
    let first = issue(&cert, &key);
    cluster.prepare = |command, dir| {
        command.args(["--http-listen", "127.0.0.1:0", "--http-cert"]).arg(dir.with_extension("crt"));
        command.arg("--http-key").arg(dir.with_extension("key"));
    };
    cluster.join();
    cluster.wait_for_voters(1);
    let http = Endpoint::of(cluster.process(0));
    let token = format!("Authorization: Bearer {}", cluster.token().unwrap());
    let get = |client| {
        let tls = rustls::ClientConnection::new(client, "node.test".try_into().unwrap()).unwrap();
        let stream = rustls::StreamOwned::new(tls, http.connect());
        exchange(stream, "GET /api/overview", &["Host: node.test", SCRIPTED, &token])
    };
    assert_eq!(get(first).unwrap().status, 200);
    let renewed = issue(&cert, &key);
    assert_eq!(eventually("the new certificate", TIMEOUT, || get(renewed.clone())).status, 200);
}

#[test]
fn bad_options_are_refused_before_anything_is_written() {
    let (site, occupied) = (Site::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut job = Job::new(&site);
    job.seed(site.url("shop.test", "/"));
    let dir = job.dir().to_owned();
    issue(&dir.join("a.crt"), &dir.join("a.key"));
    issue(&dir.join("b.crt"), &dir.join("b.key"));
    for (listen, cert, key, code, text) in [
        ("9100", "a.crt", "a.key", 2, "HOST:PORT"),
        (&occupied.local_addr().unwrap().to_string(), "a.crt", "a.key", 1, "choose a free port"),
        ("127.0.0.1:0", "missing", "a.key", 2, "cannot read"),
        ("127.0.0.1:0", "a.key", "a.crt", 2, "expected PEM certificates"),
        ("127.0.0.1:0", "a.crt", "a.crt", 2, "private key"),
        ("127.0.0.1:0", "a.crt", "b.key", 2, "must be the key of"),
    ] {
        let [cert, key] = [cert, key].map(|name| dir.join(name).display().to_string());
        job.set("--http-listen", listen).set("--http-cert", cert).set("--http-key", key);
        job.run(TIMEOUT).expect_code(code).says(&[text]);
        assert!(!job.data().exists());
    }
}
