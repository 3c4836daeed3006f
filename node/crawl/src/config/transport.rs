//! The options for HTTP/3, TLS profiles and client certificates.

use std::{fs::File, io::Read as _, path::Path};

use anyhow::{Context as _, ensure};
use dolomedes_fetch::{ClientIdentity, Http3Mode, TlsProfile, TransportOptions};
use dolomedes_options::{HttpChoice, NetworkOptions, SecretPem, redact};

/// Largest certificate or key file, in bytes.
const MAX_PEM: u64 = 64 << 10;

/// Checks the options and loads the client certificate.
pub(super) fn resolve(options: &NetworkOptions) -> anyhow::Result<TransportOptions> {
    let mut transport = TransportOptions { early_data: options.early_data, ..TransportOptions::default() };
    if let Some(name) = &options.tls_profile {
        transport.tls_profile = TlsProfile::named(name).with_context(|| {
            let names = TlsProfile::names().collect::<Vec<_>>().join(", ");
            format!("--tls-profile `{}` is unknown; the profiles are: {names}", redact::excerpt(name))
        })?;
    }
    transport.http3 = match options.http {
        None | Some(HttpChoice::Auto) => Http3Mode::Discover,
        Some(HttpChoice::Http3) => Http3Mode::Force,
        Some(HttpChoice::Http1 | HttpChoice::Http2 | HttpChoice::Tcp) => Http3Mode::Off,
    };
    if transport.http3 == Http3Mode::Force {
        let pool = crate::middleware::spec::has_proxies(&options.middleware);
        ensure!(options.proxy.is_none() && !pool, "--http 3 cannot go through a proxy; use --http auto");
        ensure!(transport.tls_profile.allows_http3(), "--http 3 needs TLS 1.3; choose another --tls-profile");
    }
    transport.identity = identity(options)?.map(|(identity, _)| identity);
    Ok(transport)
}

/// Replaces the paths of the client certificate and key by their text, so that they travel with a job.
pub fn embed_identity(options: &mut NetworkOptions) -> anyhow::Result<()> {
    options.client_pem = identity(options)?.map(|(_, pem)| pem);
    (options.client_cert, options.client_key) = (None, None);
    Ok(())
}

fn identity(options: &NetworkOptions) -> anyhow::Result<Option<(ClientIdentity, SecretPem)>> {
    let (text, source) = match (&options.client_cert, &options.client_key, &options.client_pem) {
        (None, None, None) => return Ok(None),
        (None, Some(_), _) => anyhow::bail!("--client-key needs --client-cert"),
        (None, None, Some(pem)) => {
            let text = pem.expose();
            ensure!(text.len() as u64 <= 2 * MAX_PEM, "--client-pem is larger than {} bytes", 2 * MAX_PEM);
            (text.to_owned(), "--client-pem".to_owned())
        }
        (Some(cert), None, _) => {
            (read("--client-cert", cert)?, format!("--client-cert `{}` without --client-key", cert.display()))
        }
        (Some(cert), Some(key), _) => (
            read("--client-key", key)? + &read("--client-cert", cert)?,
            format!("--client-cert `{}` with --client-key `{}`", cert.display(), key.display()),
        ),
    };
    Ok(Some((ClientIdentity::from_pem(&text).context(source)?, text.into())))
}

fn read(flag: &str, path: &Path) -> anyhow::Result<String> {
    // A key that is given in place of its path must not be quoted.
    ensure!(!path.to_string_lossy().contains("-----"), "{flag} takes a path; pass PEM text as `client-pem`");
    let (place, mut bytes) = (path.display(), Vec::new());
    File::open(path)
        .and_then(|file| file.take(MAX_PEM + 1).read_to_end(&mut bytes))
        .with_context(|| format!("{flag}: cannot read `{place}`"))?;
    ensure!(
        bytes.len() as u64 <= MAX_PEM,
        "{flag}: `{place}` is too large for a certificate or key; the limit is {MAX_PEM} bytes"
    );
    // A byte order mark selects UTF-16. Text outside the PEM sections may be in any encoding.
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}
