//! The validated network settings.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use dolomedes_document::usage::Purpose;
use dolomedes_options::{HttpChoice, NetworkOptions, host_pattern, proxy, redact};
use ipnet::IpNet;
use url::Url;

use super::{
    bounds::{deadline, positive},
    signing::Signer,
};
use crate::middleware::{self, Chain};

/// The default User-Agent. Its product token selects the group in robots.txt.
pub const USER_AGENT: &str = concat!("dolomedes/", env!("CARGO_PKG_VERSION"));

/// Network settings.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// User-Agent.
    pub user_agent: String,
    /// Private ranges that are allowed.
    pub allow_nets: Vec<IpNet>,
    /// Additional trusted certificates.
    pub ca_file: Option<PathBuf>,
    /// Proxy.
    pub proxy: Option<Url>,
    /// The proxies of the environment. Only a command sets them, because a node's must not apply to its callers' jobs.
    pub proxy_variables: Option<Arc<proxy::ProxyVariables>>,
    /// Static host mappings.
    pub resolve: Vec<(String, IpAddr)>,
    /// HTTP versions.
    pub http: HttpChoice,
    /// HTTP/3, TLS profile and client certificate.
    pub transport: dolomedes_fetch::TransportOptions,
    /// Headers sent with each request.
    pub headers: Vec<(String, String)>,
    /// Hosts besides the seeds' origins that get Authorization and Cookie headers: `host`, `*.domain`, `host:port` or
    /// `scheme://host[:port]`, in lower case and punycode.
    pub credentials_hosts: Vec<String>,
    /// Whether requests for pages carry the trace context.
    pub send_traceparent: bool,
    /// The middleware chain of every request.
    pub middleware: Chain,
    /// The key that signs each request.
    pub signer: Option<Arc<Signer>>,
    /// What the responses are collected for.
    pub purposes: Vec<Purpose>,
    /// DNS lookup timeout.
    pub dns_timeout: Duration,
    /// Connection timeout.
    pub connect_timeout: Duration,
    /// TLS handshake timeout.
    pub tls_timeout: Duration,
    /// Timeout for the response headers.
    pub first_byte_timeout: Duration,
    /// Timeout between two reads of the body.
    pub idle_timeout: Duration,
    /// Timeout for the whole request.
    pub total_timeout: Duration,
    /// Minimum transfer rate of a body, in bytes per second.
    pub min_rate: u64,
    /// Maximum decoded size of a body, in bytes.
    pub max_body: u64,
}

/// Resolves the network options.
pub fn network(options: &NetworkOptions) -> anyhow::Result<NetworkConfig> {
    let user_agent = options.user_agent.clone().unwrap_or_else(|| USER_AGENT.to_owned());
    ensure!(
        !user_agent.is_empty() && user_agent.bytes().all(|byte| (0x20..0x7f).contains(&byte)),
        "--user-agent must be printable ASCII"
    );
    let mut headers = Vec::new();
    // A malformed header is identified by its position, because any part of it may be a credential.
    for (line, number) in options.header.iter().zip(1..) {
        let Some((name, value)) = line.split_once(':') else {
            bail!("--header number {number} is not of the form `Name: value`");
        };
        http::HeaderName::try_from(name.trim())
            .with_context(|| format!("--header number {number} has no header name before its colon"))?;
        http::HeaderValue::from_bytes(value.trim().as_bytes())
            .with_context(|| format!("--header `{name}`: the value contains a control character"))?;
        headers.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    let parse_proxy = |text: &String| {
        proxy::parse(text).with_context(|| {
            format!(
                "--proxy `{}` must be {}; names are resolved by the proxy",
                redact::excerpt(text),
                proxy::FORMS
            )
        })
    };
    let proxy = options.proxy.as_ref().map(parse_proxy).transpose()?;
    if let Some(path) = &options.ca_file {
        std::fs::metadata(path).with_context(|| format!("--ca-file: cannot read `{}`", path.display()))?;
    }
    Ok(NetworkConfig {
        user_agent,
        allow_nets: options.allow_net.clone(),
        ca_file: options.ca_file.clone(),
        proxy,
        proxy_variables: None,
        resolve: options.resolve.iter().map(|name| (name.pattern.clone(), name.address)).collect(),
        http: options.http.unwrap_or(HttpChoice::Auto),
        transport: super::transport::resolve(options)?,
        headers,
        credentials_hosts: options
            .credentials_host
            .iter()
            .map(|host| host_pattern::normalize(host))
            .collect::<anyhow::Result<_>>()?,
        middleware: middleware::spec::build(&options.middleware)?,
        send_traceparent: options.send_traceparent,
        signer: options.signing_key.as_deref().map(Signer::load).transpose()?,
        purposes: Vec::new(),
        dns_timeout: deadline("--dns-timeout", options.dns_timeout, 5_000)?,
        connect_timeout: deadline("--connect-timeout", options.connect_timeout, 10_000)?,
        tls_timeout: deadline("--tls-timeout", options.tls_timeout, 10_000)?,
        first_byte_timeout: deadline("--first-byte-timeout", options.first_byte_timeout, 20_000)?,
        idle_timeout: deadline("--idle-timeout", options.idle_timeout, 20_000)?,
        total_timeout: deadline("--total-timeout", options.total_timeout, 120_000)?,
        min_rate: options.min_rate.unwrap_or(64),
        max_body: positive("--max-body", options.max_body)?.unwrap_or(16 << 20),
    })
}
