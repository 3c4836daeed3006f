//! The address of a proxy, as a URL or as sellers list it.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

/// What [`parse`] takes, for an error message.
pub const FORMS: &str = "an http, https or socks5h URL, or HOST:PORT:USER:PASSWORD";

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
