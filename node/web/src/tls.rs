//! The operator's HTTPS certificate. The cluster's own certificates name no host, so browsers would reject them.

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

/// Loads the pair, and keeps reloading it. An invalid pair, as in the middle of a renewal, leaves the last one in use.
pub(super) fn watch_files(cert: PathBuf, key: PathBuf) -> anyhow::Result<watch::Receiver<TlsAcceptor>> {
    let (publish, current) = watch::channel(load(&cert, &key)?);
    let reload = move || {
        let mut failing = false;
        while !publish.is_closed() {
            std::thread::sleep(RELOAD_INTERVAL);
            let loaded = load(&cert, &key).map(|acceptor| publish.send_replace(acceptor));
            if !failing && let Err(error) = &loaded {
                tracing::warn!(error = format!("{error:#}"), "keeping the previous HTTPS certificate");
            }
            failing = loaded.is_err();
        }
    };
    std::thread::Builder::new().name("http-cert".into()).spawn(reload).context("cannot start a thread")?;
    Ok(current)
}

fn load(cert: &Path, key: &Path) -> anyhow::Result<TlsAcceptor> {
    // Parse errors are not passed on, because they can quote the key.
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(read("--http-cert", cert)?.as_bytes()).collect();
    let chain = chain.unwrap_or_default();
    ensure!(!chain.is_empty(), "--http-cert `{}`: expected PEM certificates", cert.display());
    let private = PrivateKeyDer::from_pem_slice(read("--http-key", key)?.as_bytes())
        .map_err(|_| anyhow!("--http-key `{}`: expected an unencrypted PEM private key", key.display()))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .context("--http-key must be the key of the first certificate in --http-cert")?;
    Ok(Arc::new(config).into())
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
