//! The address of a proxy, as a URL or as sellers list it.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

/// What [`parse`] takes, for an error message.
pub const FORMS: &str = "an http, https or socks5h URL, or HOST:PORT:USER:PASSWORD";

/// The environment variables that name a proxy.
pub const VARIABLES: [&str; 6] =
    ["https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];

/// The value of an environment variable, unless it is blank.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Parses the argument of `--proxy`. `env` is replaced here, so that a job gets the proxy of the shell that submits it.
pub fn argument(text: &str) -> Result<String, String> {
    if text == "env" { from_variables(variable) } else { Ok(text.to_owned()) }
}

fn from_variables(get: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut found = VARIABLES.into_iter().filter_map(|name| {
        let text = get(name)?;
        // As for curl, the scheme is optional.
        let url =
            parse(&text).or_else(|| (!text.contains("://")).then(|| parse(&format!("http://{text}")))?);
        Some(url.map(|url| (name, url)).ok_or_else(|| format!("{name} must be {FORMS}")))
    });
    let (name, url) = found.next().ok_or("none of HTTPS_PROXY, HTTP_PROXY and ALL_PROXY is set")??;
    for other in found {
        let (other, other_url) = other?;
        if other_url != url {
            return Err(format!(
                "{name} and {other} differ, but a crawl has one proxy; pass it as --proxy \"${name}\""
            ));
        }
    }
    Ok(url.into())
}

/// Splits `[SCHEME://]HOST:PORT:LOGIN` before the login's colon.
pub(crate) fn split_listed(text: &str) -> Option<(&str, &str)> {
    let start = text
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains(':'))
        .map_or(0, |(scheme, _)| scheme.len() + 3);
    let host_end = start
        + if text[start..].starts_with('[') {
            text[start..].find("]:")? + 1
        } else {
            text[start..].find(':')?
        };
    let (port, login) = text[host_end + 1..].split_once(':')?;
    let is_listed = port.parse::<u16>().is_ok() && !text[start..host_end].contains(['@', '/']);
    is_listed.then(|| (&text[..host_end + 1 + port.len()], login))
}

/// `None` if `text` has none of the [`FORMS`].
pub fn parse(text: &str) -> Option<Url> {
    let is_proxy = |url: &Url| matches!(url.scheme(), "http" | "https" | "socks5h") && url.has_host();
    if let Some(url) = Url::parse(text).ok().filter(is_proxy) {
        return Some(url);
    }
    let (address, login) = split_listed(text)?;
    let (user, password) = login.split_once(':')?;
    let mut url =
        Url::parse(&if address.contains("://") { address.to_owned() } else { format!("http://{address}") })
            .ok()?;
    url.set_username(&utf8_percent_encode(user, NON_ALPHANUMERIC).to_string()).ok()?;
    url.set_password(Some(&utf8_percent_encode(password, NON_ALPHANUMERIC).to_string())).ok()?;
    Some(url).filter(is_proxy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redact;

    #[test]
    fn the_environment_must_name_one_proxy() {
        let read = |set: &[(&str, &str)]| {
            from_variables(|name| set.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
        };
        assert_eq!(
            read(&[("HTTP_PROXY", "a.test:1"), ("https_proxy", "http://a.test:1/")]).unwrap(),
            "http://a.test:1/"
        );
        for (set, cause) in [
            (&[][..], "is set"),
            (&[("ALL_PROXY", "ftp://me:secret@a.test")], "ALL_PROXY must be"),
            (&[("HTTPS_PROXY", "me:secret@a.test:1"), ("http_proxy", "b.test:1")], "differ"),
        ] {
            let error = read(set).unwrap_err();
            assert!(error.contains(cause) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn every_form_is_read_and_none_shows_its_login() {
        for (text, url) in [
            ("http://me:secret@a.test:1", Some("http://me:secret@a.test:1/")),
            ("http://me:1:secret@a.test:1", Some("http://me:1%3Asecret@a.test:1/")),
            ("a.test:1:me:secret", Some("http://me:secret@a.test:1/")),
            ("socks5h://[::1]:1:me:s@x:secret%41", Some("socks5h://me:s%40x%3Asecret%2541@[::1]:1")),
            ("10.0.0.1:1:secret", None),
            ("ftp://a.test:1:me:secret", None),
        ] {
            assert_eq!(parse(text).as_ref().map(Url::as_str), url, "{text}");
            assert!(![redact::url(text), redact::excerpt(text)].concat().contains("secret"), "{text}");
        }
    }
}
