//! Self-signed certificates, the system's trust store, incomplete chains, and TLS error messages.

use std::sync::{Arc, Mutex};

use dolomedes_fetch::{Fetcher, FetcherConfig};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use tokio::{io::AsyncWriteExt, net::TcpListener};

use crate::{
    http3::server::{Quic, forced, ok, request},
    support::{Authority, Server, canned, config, fetcher, get, page, raw, response, serve_on, web},
};

fn params(common_name: &str, names: &[&str], ca: bool) -> CertificateParams {
    let mut params =
        CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    if ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params
}

async fn serve(certificate: &Certificate, key: &KeyPair) -> Server {
    web(Some(&Authority::serving(Vec::new(), certificate, key, &[])), |_| page("served")).await
}

fn trusting(certificate: &Certificate) -> FetcherConfig {
    FetcherConfig { ca_pem: Some(certificate.pem().into_bytes()), ..config() }
}

/// Asserts that the body, or the message of a TLS failure, contains `expected`.
async fn says(fetcher: &Fetcher, server: &Server, expected: &str) {
    let text = match fetcher.fetch(get(&server.named("https", "a.test", "/"))).await {
        Ok(fetched) => String::from_utf8_lossy(&fetched.body).into_owned(),
        Err(failure) => {
            assert_eq!(failure.kind.as_str(), "tls", "{failure}");
            failure.message
        }
    };
    assert!(text.contains(expected), "expected `{expected}`, got: {text}");
}

#[tokio::test]
async fn a_servers_own_certificate_is_trusted_for_its_name_and_dates() {
    for ca in [false, true] {
        for (common_name, names, years, expected) in [
            ("x", &["a.test"][..], (2000, 3000), "served"),
            ("a.test", &[], (2000, 3000), "served"),
            ("b.test", &[], (2000, 3000), "not valid for a.test"),
            ("a.test", &["b.test"], (2000, 3000), "not valid for a.test: it names b.test"),
            ("x", &["a.test"], (2000, 2001), "expired on 2001-01-01"),
            ("x", &["a.test"], (2999, 3000), "not valid before 2999-01-01"),
        ] {
            let (mut params, key) = (params(common_name, names, ca), KeyPair::generate().unwrap());
            params.not_before = date_time_ymd(years.0, 1, 1);
            params.not_after = date_time_ymd(years.1, 1, 1);
            let certificate = params.self_signed(&key).unwrap();
            let server = serve(&certificate, &key).await;
            says(&Fetcher::new(trusting(&certificate), &Default::default()).unwrap(), &server, expected)
                .await;
            if expected == "served" {
                says(&fetcher(), &server, "unknown issuer").await;
                let lookalike = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
                says(
                    &Fetcher::new(trusting(&lookalike), &Default::default()).unwrap(),
                    &server,
                    "the certificate is",
                )
                .await;
            }
        }
    }
}

/// The store is loaded once per process, so the client is this test again in a child process.
#[tokio::test]
async fn ssl_cert_file_is_trusted() {
    const URL: &str = "DOLOMEDES_TEST_URL";
    if let Ok(url) = std::env::var(URL) {
        return assert_eq!(fetcher().fetch(get(&url)).await.unwrap().body, "served");
    }
    let (authority, file) = (Authority::new(&[]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &authority.pem).unwrap();
    let server = web(Some(&authority), |_| page("served")).await;
    let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "certificates::ssl_cert_file_is_trusted"]);
    child.env("SSL_CERT_FILE", file.path()).env(URL, server.named("https", "a.test", "/"));
    let output = child.output().await.unwrap();
    assert!(output.status.success() && server.connections() == 1, "{output:?}");
}

/// A certificate authority.
struct Ca {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    fn root() -> Self {
        let (params, key) = (params("root", &[], true), KeyPair::generate().unwrap());
        Self { certificate: params.self_signed(&key).unwrap(), issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate which says that this authority's own can be downloaded from `published`.
    fn issue(&self, mut params: CertificateParams, published: &Server) -> Self {
        let tlv = |tag: u8, value: &[u8]| [&[tag, u8::try_from(value.len()).unwrap()], value].concat();
        let ca_issuers = tlv(6, &[0x2b, 6, 1, 5, 5, 7, 0x30, 2]);
        let access = tlv(0x30, &[ca_issuers, tlv(0x86, published.url("/ca").as_bytes())].concat());
        params
            .custom_extensions
            .push(CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 1], tlv(0x30, &access)));
        let key = KeyPair::generate().unwrap();
        Self { certificate: params.signed_by(&key, &self.issuer).unwrap(), issuer: Issuer::new(params, key) }
    }

    /// A site that sends only its own certificate.
    async fn site(&self, published: &Server) -> Server {
        let leaf = self.issue(params("leaf", &["a.test"], false), published);
        serve(&leaf.certificate, leaf.issuer.key()).await
    }
}

#[tokio::test]
async fn missing_intermediates_are_downloaded_once_without_the_users_headers() {
    let root = Ca::root();
    let upper = root.issue(params("upper", &[], true), &canned(response("", root.certificate.der())).await);
    let as_pem = canned(response("", upper.certificate.pem().as_bytes())).await;
    let lower = upper.issue(params("lower", &[], true), &as_pem);
    let (seen, der) = (Arc::new(Mutex::new(Vec::new())), lower.certificate.der().to_vec());
    let log = Arc::clone(&seen);
    let as_der = web(None, move |request| {
        log.lock().unwrap().push(request.headers().contains_key("x-api-key"));
        page(der.clone())
    })
    .await;
    let mut config = trusting(&root.certificate);
    config.headers.insert("x-api-key", "secret".parse().unwrap());
    let (client, site) = (Fetcher::new(config, &Default::default()).unwrap(), lower.site(&as_der).await);
    tokio::join!(says(&client, &site, "served"), says(&client, &site, "served"));
    let other = lower.site(&as_der).await;
    says(&client, &other, "served").await;
    assert_eq!((seen.lock().unwrap().clone(), other.connections()), (vec![false], 1));
    // The root can be downloaded too, which does not make it trusted.
    says(&fetcher(), &site, "unknown issuer").await;
}

#[tokio::test]
async fn downloads_of_intermediates_are_guarded_and_bounded() {
    let forbidden = serve_on(TcpListener::bind("127.0.0.2:0").await.unwrap(), |_| async {});
    let moved =
        |to: &str| canned(format!("HTTP/1.1 302 Found\r\nConnection: close\r\nLocation: {to}\r\n\r\n"));
    let allow_nets = vec!["127.0.0.1/32".parse().unwrap()];
    let client = Fetcher::new(FetcherConfig { allow_nets, ..config() }, &Default::default()).unwrap();
    let refusal = "127.0.0.2 is a private address; pass `--allow-net 127.0.0.0/8` to crawl it";
    for (published, expected, connections) in [
        (&moved(&forbidden.url("/")).await, refusal, 1),
        (&forbidden, refusal, 0),
        (&moved("/again").await, "too many redirects", 3),
        (&canned(response("", &vec![0x30; 100_000])).await, "not a DER or PEM certificate", 1),
        (
            &canned(response(
                "",
                params("other", &[], true).self_signed(&KeyPair::generate().unwrap()).unwrap().der(),
            ))
            .await,
            "unknown issuer",
            1,
        ),
    ] {
        let site = Ca::root().site(published).await;
        says(&client, &site, expected).await;
        says(&client, &site, expected).await;
        assert_eq!(published.connections(), connections, "{expected}");
    }
}

#[tokio::test]
async fn failed_handshakes_name_the_cause() {
    for (answer, expected) in [
        (&b"\x15\x03\x03\x00\x02\x02\x28"[..], "no common cipher"),
        (b"\x15\x03\x01\x00\x02\x02\x46", "TLS version"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "not TLS"),
    ] {
        let server = raw(move |mut stream| async move {
            stream.write_all(answer).await.unwrap();
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        })
        .await;
        says(&fetcher(), &server, expected).await;
    }
}

#[tokio::test]
async fn a_missing_intermediate_is_downloaded_for_http3_too() {
    let root = Ca::root();
    let issuer = root.issue(params("issuer", &[], true), &canned(response("", root.certificate.der())).await);
    let leaf = issuer
        .issue(params("leaf", &["a.test"], false), &canned(response("", issuer.certificate.der())).await);
    let server =
        Quic::start(&Authority::serving(Vec::new(), &leaf.certificate, leaf.issuer.key(), &[]), |_| {
            vec![ok()]
        });
    assert_eq!(forced(trusting(&root.certificate)).fetch(request(server.port)).await.unwrap().body, "quic");
}
