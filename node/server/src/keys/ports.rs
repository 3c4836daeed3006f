//! TLS for the ports whose clients verify a host name, which a node's own certificate lacks.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Loads the operator's files of `--PORT-cert` and `--PORT-key`, and keeps reloading them. An invalid pair, as in the middle of a
/// renewal, leaves the last one in use.
pub fn watch_files(
    port: &'static str,
    cert: PathBuf,
    key: PathBuf,
) -> anyhow::Result<watch::Receiver<TlsAcceptor>> {
    let (publish, current) = watch::channel(load(port, &cert, &key)?);
    let reload = move || {
        let mut failing = false;
        while !publish.is_closed() {
            std::thread::sleep(RELOAD_INTERVAL);
            let loaded = load(port, &cert, &key).map(|acceptor| publish.send_replace(acceptor));
            if !failing && let Err(error) = &loaded {
                tracing::warn!(error = format!("{error:#}"), "keeping the previous certificate");
            }
            failing = loaded.is_err();
        }
    };
    std::thread::Builder::new()
        .name(format!("{port}-cert"))
        .spawn(reload)
        .context("cannot start a thread")?;
    Ok(current)
}

/// The hosts of these addresses, this machine's name and loopback.
pub(crate) fn host_names(addresses: &[&str]) -> Vec<String> {
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let given =
        addresses.iter().filter_map(|address| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']'])));
    let hosts = given.chain([machine.trim(), "localhost", "127.0.0.1", "::1"]);
    hosts.filter(|host| !host.is_empty() && host.is_ascii()).map(str::to_owned).collect()
}

/// For a certificate and its key, both PEM.
pub(crate) fn issued(certificate: &str, key: &str) -> anyhow::Result<TlsAcceptor> {
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
    acceptor(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)
}

fn acceptor(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> anyhow::Result<TlsAcceptor> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}

fn load(port: &str, cert: &Path, key: &Path) -> anyhow::Result<TlsAcceptor> {
    let (cert_flag, key_flag) = (format!("--{port}-cert"), format!("--{port}-key"));
    // Parse errors are not passed on, because they can quote the key.
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(read(&cert_flag, cert)?.as_bytes()).collect();
    let chain = chain.unwrap_or_default();
    ensure!(!chain.is_empty(), "{cert_flag} `{}`: expected PEM certificates", cert.display());
    let private = PrivateKeyDer::from_pem_slice(read(&key_flag, key)?.as_bytes())
        .map_err(|_| anyhow!("{key_flag} `{}`: expected an unencrypted PEM private key", key.display()))?;
    acceptor(chain, private)
        .with_context(|| format!("{key_flag} must be the key of the first certificate in {cert_flag}"))
}

/// Reads a PEM file without its byte order mark and indentation.
fn read(flag: &str, path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .with_context(|| format!("{flag}: cannot read `{}`", path.display()))?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "{flag} `{}`: larger than 1 MiB", path.display());
    Ok(encoding_rs::UTF_8.decode(&bytes).0.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}
