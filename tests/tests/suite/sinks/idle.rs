//! A ClickHouse service that holds connections while it wakes, as ClickHouse Cloud does.

use std::{fs, net::TcpListener, path::Path, sync::Arc};

use dolomedes_tests::{clickhouse::ClickHouse, cluster::TIMEOUT, shop::Shop};
use rustls::pki_types::PrivateKeyDer;
use tokio::{net::TcpStream, runtime::Runtime};
use tokio_util::sync::CancellationToken;

use super::{cluster::submit, crawl, until};
use crate::jobs::Lab;

/// Ends TLS at once, and relays to `port` when `awake` is cancelled. Returns its own port.
fn gateway(runtime: &Runtime, port: u16, ca: &Path, awake: CancellationToken) -> u16 {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(ca, identity.cert.pem()).unwrap();
    let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![identity.cert.der().clone()], key).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let own = listener.local_addr().unwrap().port();
    runtime.spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (accepting, awake) = (acceptor.accept(socket), awake.clone());
            tokio::spawn(async move {
                let mut client = accepting.await?;
                awake.cancelled().await;
                tokio::io::copy_bidirectional(
                    &mut client,
                    &mut TcpStream::connect(("127.0.0.1", port)).await?,
                )
                .await
            });
        }
    });
    own
}

#[test]
fn an_idle_service_is_awaited_and_a_silent_port_is_not_needs_servers() {
    let (server, lab, shop) = (ClickHouse::start(), Lab::new(1), Shop { pages: 12, items: 1 });
    let (runtime, awake, ca) =
        (Runtime::new().unwrap(), CancellationToken::new(), lab.dir.path().join("ca.pem"));
    let port = gateway(&runtime, server.port, &ca, awake.clone());
    let (sink, ca) = (|database| format!("clickhouses://127.0.0.1:{port}/{database}"), ca.to_str().unwrap());
    let mut job = crawl(&lab.site, shop, &[&sink("alone")]);
    let waiting = job.set("--ca-file", ca).start();

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let wrong = ["clickhouse", "clickhouses"]
        .map(|scheme| crawl(&lab.site, shop, &[&format!("{scheme}://{}", silent.local_addr().unwrap())]));
    let refused = wrong.each_ref().map(|job| job.start());

    // Checked one after the other, two sinks would outlast the deadline of the call.
    let options = ["--sink", &sink("first"), "--sink", &sink("second"), "--ca-file", ca, "--delay", "0"];
    submit(&lab, &shop.install(&lab.site), &options).expect_code(0);
    for process in refused {
        process.wait(TIMEOUT).expect_code(1).says(&["no answer in 5s", "native port"]);
    }
    until("the crawl says why it waits", || waiting.stderr().contains("waking"));
    awake.cancel();
    waiting.wait(TIMEOUT).expect_code(0);
    lab.job(&["wait", "shop"]).expect_code(0);
    for database in ["alone", "first", "second"] {
        assert_eq!(shop.differences(&server, database), [""; 0]);
    }
}
