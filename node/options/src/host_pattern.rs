//! Host patterns, as in `--credentials-host` and the `hosts` of middleware.

use anyhow::Context as _;
use url::{Host, Url};

use super::redact;

/// Returns `host`, `*.domain`, `http://*.domain`, `host:port` or `scheme://host[:port]`, in lower case and punycode.
pub fn normalize(text: &str) -> anyhow::Result<String> {
    normalize_for("--credentials-host", text)
}

/// The same, with the name of another option in the error.
pub fn normalize_for(option: &str, text: &str) -> anyhow::Result<String> {
    parse(&text.trim().to_ascii_lowercase()).with_context(|| {
        format!(
            "{option} `{}` is not valid; use a form such as example.com, *.example.com, example.com:8443 or \
             http://example.com:8080",
            redact::excerpt(text)
        )
    })
}

fn parse(text: &str) -> Option<String> {
    let prefix =
        ["http://*.", "http://", "https://", "*."].into_iter().find(|it| text.starts_with(it)).unwrap_or("");
    let authority = text[prefix.len()..].trim_end_matches('/');
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, format!(":{}", port.parse::<u16>().ok()?)),
        _ => (authority, String::new()),
    };
    let host = Host::parse(host.trim_suffix('.')).ok()?;
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let valid = match &host {
        Host::Domain(name) => name.split('.').all(is_label) && (!prefix.ends_with("*.") || port.is_empty()),
        Host::Ipv4(_) | Host::Ipv6(_) => !prefix.ends_with("*."),
    };
    valid.then(|| format!("{prefix}{host}{port}"))
}

/// Whether `[scheme://][*.]host[:port]` covers `url`.
pub fn matches(pattern: &str, url: &Url) -> bool {
    if let Some(domain) = pattern.strip_prefix("http://").filter(|rest| rest.starts_with('*')) {
        return url.scheme() == "http" && matches(domain, url);
    }
    if pattern.contains("://") {
        return Url::parse(pattern).is_ok_and(|origin| origin.origin() == url.origin());
    }
    let host = url.host_str().unwrap_or_default();
    let with_port = format!("{host}:{}", url.port_or_known_default().unwrap_or_default());
    [host, &with_port].into_iter().any(|name| match pattern.strip_prefix('*') {
        Some(suffix) => suffix.starts_with('.') && name.ends_with(suffix),
        None => name == pattern,
    })
}

/// Whether a pattern names an unencrypted address.
pub fn is_plain_http(pattern: &str) -> bool {
    pattern.starts_with("http://") || pattern.ends_with(":80")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized_or_refused() {
        for (text, normal) in [
            ("Example.COM.", "example.com"),
            ("*.BÜCHER.test", "*.xn--bcher-kva.test"),
            ("a.test:443", "a.test:443"),
            ("HTTP://a.test:8080/", "http://a.test:8080"),
            ("[::1]", "[::1]"),
            ("[0::1]:80", "[::1]:80"),
        ] {
            assert_eq!(normalize(text).unwrap(), normal);
        }
        for text in ["", "*", "*.", "a.*.test", "a,b", "a/x", "ftp://a", "u:p@a", "a:99999", "*.10.0.0.1"] {
            assert!(normalize(text).is_err(), "{text}");
        }
    }
}
