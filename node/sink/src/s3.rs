//! The S3 client, configured from the `AWS_*` environment variables. `object_store` panics on a value that does not fit
//! into a URL or a header, so values are validated here first.

mod client;
mod credentials;

use std::{
    sync::{Arc, Once},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use dolomedes_options::Usage;
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Key},
};
use reqwest::Certificate;

pub use self::credentials::SOURCES;
use self::{
    client::{Connector, NotImplemented},
    credentials::InstanceRole,
};

/// How long a failing request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// Creates a client for `bucket`. Sends no request.
pub fn open(bucket: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    // Fails only if a provider is already installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let builder = configure(bucket).map_err(Usage)?;
    let store = builder.clone().build().and_then(|store| {
        if !credentials::need_instance_role(&builder) {
            return Ok(store);
        }
        builder.with_credentials(Arc::new(InstanceRole(store.credentials().clone()))).build()
    });
    Ok(Arc::new(
        store.with_context(|| format!("cannot use the bucket `{bucket}`; check the AWS_* variables"))?,
    ))
}

/// Whether the store does not implement the request, such as a conditional PUT.
pub fn is_unsupported(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotImplemented { .. } | object_store::Error::NotSupported { .. })
        || anyhow::Chain::new(error).any(|cause| cause.is::<NotImplemented>())
}

fn generic(error: anyhow::Error) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: format!("{error:#}").into() }
}

fn configure(bucket: &str) -> anyhow::Result<AmazonS3Builder> {
    ensure!(is_name(bucket), "`{bucket}` is not a bucket name; use letters, digits, dots and dashes");
    // The total time of a request is limited only if AWS_TIMEOUT asks for it.
    let mut builder =
        AmazonS3Builder::new().with_client_options(ClientOptions::new().with_timeout_disabled());
    let mut roots = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_")) else { continue };
        // Values read from secret files often end in a newline.
        let value = value.to_string_lossy();
        let value = value.trim();
        if value.is_empty() {
            continue;
        }
        if name == "AWS_CA_BUNDLE" {
            roots = certificates(value).with_context(|| format!("{name}: cannot use `{value}`"))?;
        } else if name == "AWS_PROFILE" {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| tracing::warn!("AWS_PROFILE is ignored: {SOURCES}"));
        } else if let Ok(key) = name.to_ascii_lowercase().parse() {
            check(key, value).with_context(|| name.to_owned())?;
            builder = builder.with_config(key, value);
        }
    }
    let endpoint = builder.get_config_value(&Key::S3Endpoint).or(builder.get_config_value(&Key::Endpoint));
    if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
        builder = builder.with_allow_http(true);
    }
    let backoff = BackoffConfig { max_backoff: MAX_BACKOFF, ..BackoffConfig::default() };
    // Enough attempts for the timeout to be the limit, even if every pause is the shortest one.
    let max_retries = RETRY_TIMEOUT.div_duration_f64(backoff.init_backoff) as usize;
    let retry = RetryConfig { backoff, max_retries, retry_timeout: RETRY_TIMEOUT };
    Ok(builder.with_bucket_name(bucket).with_retry(retry).with_http_connector(Connector { roots }))
}

/// Errors do not quote the value, which may be a secret.
fn check(key: Key, value: &str) -> anyhow::Result<()> {
    match key {
        Key::Endpoint | Key::S3Endpoint | Key::StsEndpoint | Key::MetadataEndpoint => ensure!(
            (value.starts_with("http://") || value.starts_with("https://"))
                && !value.contains(['@', '?', '#'])
                && value.is_ascii()
                && url::Url::parse(value).is_ok()
                && value.parse::<http::Uri>().is_ok(),
            "expected https://HOST[:PORT] or http://HOST[:PORT]"
        ),
        Key::Region | Key::DefaultRegion => ensure!(is_name(value), "expected a region such as us-east-1"),
        Key::AccessKeyId | Key::Token => ensure!(
            !value.contains(char::is_control),
            "the value contains a line break or control character; copy it again"
        ),
        _ => {}
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && !text.contains("xn--")
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn certificates(path: &str) -> anyhow::Result<Vec<Certificate>> {
    let roots = Certificate::from_pem_bundle(&std::fs::read(path)?)?;
    ensure!(!roots.is_empty(), "it contains no PEM certificate");
    Ok(roots)
}
