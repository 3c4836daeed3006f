//! TLS profiles and client certificates, as a server sees them.

use std::sync::{Arc, Mutex};

use dolomedes_fetch::{ClientIdentity, Fetcher, IdentityError, TlsProfile, TransportOptions};
use rustls::{
    server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier},
    sign::CertifiedKey,
};

use crate::{
    http3::server::{Quic, force, ok, request, trusting},
    support::{Authority, page, web},
};

/// Notes the suites, groups and ALPN ids of the latest ClientHello.
#[derive(Debug)]
struct Observer(Arc<dyn ResolvesServerCert>, Mutex<[String; 3]>);

impl ResolvesServerCert for Observer {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let lists: [Vec<String>; 3] = [
            hello.cipher_suites().iter().map(|it| format!("{:x}", u16::from(*it))).collect(),
            hello.named_groups()?.iter().map(|it| format!("{:x}", u16::from(*it))).collect(),
            hello.alpn()?.map(|id| String::from_utf8_lossy(id).into_owned()).collect(),
        ];
        *self.1.lock().unwrap() = lists.map(|list| list.join(" "));
        self.0.resolve(hello)
    }
}

#[tokio::test]
async fn each_profile_shapes_the_client_hello() {
    // IANA code points. `ff` signals secure renegotiation, and comes with TLS 1.2.
    let cases = [
        ("default", "1302 1301 1303 c02c c02b cca9 c030 c02f cca8 ff", "1d 17 18 11ec", "h2 http/1.1"),
        ("modern", "1302 1301 1303", "11ec 1d 17 18", "h2 http/1.1"),
        ("aes128", "1301 1302 1303 c02b c02f c02c c030 cca9 cca8 ff", "11ec 1d 17 18", "h2 http/1.1"),
        ("nist", "1302 1301 c02c c02b c030 c02f ff", "17 18", "h2 http/1.1"),
        ("legacy", "c02c c02b cca9 c030 c02f cca8 ff", "17 18 1d", "http/1.1"),
    ];
    assert!(TlsProfile::names().eq(cases.map(|case| case.0)));
    let mut authority = Authority::new(&["h2", "http/1.1"]);
    let observer = Arc::new(Observer(Arc::clone(&authority.config.cert_resolver), Mutex::default()));
    authority.config.cert_resolver = observer.clone();
    let tcp = web(Some(&authority), |_| page("tcp")).await.addr.port();
    let udp = Quic::start(&authority, |_| vec![ok()]).port;
    for (name, suites, groups, alpn) in cases {
        let fetcher = |mut options: TransportOptions| {
            options.tls_profile = TlsProfile::named(name).unwrap();
            Fetcher::new(trusting(&authority), &options)
        };
        let tls13 = suites.split(' ').filter(|id| id.starts_with("13")).collect::<Vec<_>>().join(" ");
        let fetched = fetcher(TransportOptions::default()).unwrap().fetch(request(tcp)).await.unwrap();
        assert_eq!(*observer.1.lock().unwrap(), [suites, groups, alpn]);
        assert_eq!(fetched.tls.unwrap().version, Some(if tls13.is_empty() { "TLSv1.2" } else { "TLSv1.3" }));
        assert!(fetched.timings.tls.is_some(), "{name}");
        if tls13.is_empty() {
            assert!(fetcher(force()).is_err());
        } else {
            fetcher(force()).unwrap().fetch(request(udp)).await.unwrap();
            assert_eq!(*observer.1.lock().unwrap(), [tls13.as_str(), groups, "h3"]);
        }
    }
}

fn client() -> (rcgen::Certificate, String) {
    let made = rcgen::generate_simple_self_signed(["client.test".to_owned()]).unwrap();
    (made.cert, made.signing_key.serialize_pem())
}

#[tokio::test]
async fn a_client_certificate_is_presented_over_both_transports() {
    let (mut authority, (certificate, key)) = (Authority::new(&[]), client());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    authority.config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_cert_resolver(Arc::clone(&authority.config.cert_resolver));
    let tcp = web(Some(&authority), |_| page("tcp")).await.addr.port();
    let udp = Quic::start(&authority, |_| vec![ok()]).port;
    for (mut options, port) in [(TransportOptions::default(), tcp), (force(), udp)] {
        let anonymous = Fetcher::new(trusting(&authority), &options).unwrap();
        let failure = anonymous.fetch(request(port)).await.unwrap_err();
        assert!(
            failure.to_string().starts_with("tls: the server requires a client certificate"),
            "{failure}"
        );
        options.identity = Some(ClientIdentity::from_pem(&(certificate.pem() + &key)).unwrap());
        let known = Fetcher::new(trusting(&authority), &options).unwrap();
        assert_eq!(known.fetch(request(port)).await.unwrap().status, 200);
    }
}

#[test]
fn identities_are_read_as_people_save_them() {
    let [(cert, key), (other, other_key)] = [client(), client()].map(|(cert, key)| (cert.pem(), key));
    for (text, expected) in [
        (format!("Bag Attributes\n{key}{other}{cert}"), None),
        (format!("\u{feff}{}\u{feff}{key}", cert.trim()).replace('\n', " \r\n  "), None),
        (cert.clone(), Some(IdentityError::NoKey)),
        (key.clone(), Some(IdentityError::NoCertificate)),
        (format!("{cert}{other_key}"), Some(IdentityError::Mismatch)),
        (format!("{cert}{}", &key[..100]), Some(IdentityError::Damaged)),
        (format!("{cert}{key}").replace("PRIVATE", "ENCRYPTED PRIVATE"), Some(IdentityError::Encrypted)),
    ] {
        assert_eq!(ClientIdentity::from_pem(&text).err(), expected);
    }
}
