//! The address of a proxy, as a URL or as sellers list it.

use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::{Host, Url};

/// What [`parse`] takes, for an error message.
pub const FORMS: &str = "an http, https or socks5h URL, or HOST:PORT:USER:PASSWORD";

/// The environment variables that name a proxy.
const VARIABLES: [&str; 6] =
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
    let mut found = VARIABLES
        .into_iter()
        .filter_map(|name| Some(parse_variable(name, &get(name)?).map(|url| (name, url))));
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

fn parse_variable(name: &str, text: &str) -> Result<Url, String> {
    // As for curl, the scheme is optional. Names are always left to the proxy.
    let url = match text.split_once("://") {
        Some(("socks5", rest)) => parse(&format!("socks5h://{rest}")),
        Some(_) => parse(text),
        None => parse(text).or_else(|| parse(&format!("http://{text}"))),
    };
    url.ok_or_else(|| format!("{name} must be {FORMS}"))
}

/// The proxies that the environment names for requests without `--proxy`.
#[derive(Debug)]
pub struct ProxyVariables {
    http: Option<Url>,
    https: Option<Url>,
    /// Intercepts every URL that `NO_PROXY` does not exempt.
    proxied: Matcher,
}

impl ProxyVariables {
    /// `None` if `get` finds no proxy.
    pub fn read(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let first = |names: [&str; 4]| {
            names.into_iter().find_map(|name| Some(parse_variable(name, &get(name)?))).transpose()
        };
        let http = first(["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"])?;
        let https = first(["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"])?;
        if http.is_none() && https.is_none() {
            return Ok(None);
        }

        let exempt = get("no_proxy").or_else(|| get("NO_PROXY")).unwrap_or_default();
        let proxied = Matcher::builder().all("http://proxy.invalid").no(exempt).build_lossy();
        Ok(Some(Self { http, https, proxied }))
    }

    /// `None` for a direct request.
    pub fn proxy_for(&self, url: &Url) -> Option<&Url> {
        // A proxy would take these for itself.
        let is_this_machine = match url.host()? {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        };
        let origin = url.origin().ascii_serialization().parse();
        if is_this_machine || origin.is_ok_and(|origin| self.proxied.intercept(&origin).is_none()) {
            return None;
        }
        if url.scheme() == "https" { self.https.as_ref() } else { self.http.as_ref() }
    }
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

    #[test]
    fn variables_choose_a_proxy_for_each_url() {
        let set = [
            ("http_proxy", "plain.test:1"),
            ("HTTP_PROXY", "unused.test:1"),
            ("ALL_PROXY", "socks5://any.test:1"),
            ("NO_PROXY", "near.test, 10.0.0.0/8"),
        ];
        let get = |name: &str| set.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        let variables = ProxyVariables::read(get).unwrap().unwrap();
        for (url, expected) in [
            ("http://far.test/a b", Some("http://plain.test:1/")),
            ("https://far.test/", Some("socks5h://any.test:1")),
            ("https://notnear.test/", Some("socks5h://any.test:1")),
            ("https://www.near.test:8443/", None),
            ("http://10.1.2.3/", None),
            ("http://localhost:3000/", None),
            ("http://[::1]/", None),
        ] {
            assert_eq!(variables.proxy_for(&url.parse().unwrap()).map(Url::as_str), expected, "{url}");
        }
        assert!(ProxyVariables::read(|_| None).unwrap().is_none());
        assert!(ProxyVariables::read(|_| Some("ftp://a.test".into())).is_err());
    }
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
