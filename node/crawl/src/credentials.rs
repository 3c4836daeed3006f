//! Which credentials go to which origin: credential headers, and `user:password@` in seeds. A core.

use std::collections::{HashMap, HashSet};

use dolomedes_document::url::{CanonicalRules, canonicalize, host_key, registrable_domain};
use dolomedes_options::{
    host_pattern::{is_plain_http, matches},
    redact,
};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::config::{CrawlConfig, NetworkConfig};

/// Whether the user has given a login, a token, cookies or a client certificate, in any way.
pub(crate) fn are_in_crawl(config: &CrawlConfig) -> bool {
    let mut seeds = config.job.seeds.iter().flat_map(|seed| Url::parse(seed));
    are_in_options(&config.network)
        || seeds.any(|seed| redact::has_credentials(&seed))
        || config.extract.rules.as_deref().is_some_and(dolomedes_rules::secrets::are_in_rules)
}

/// Whether a header has only cookies that choose how a site is shown. Any other cookie may be a login.
fn are_preferences(header: &str, value: &str) -> bool {
    const WORDS: [&str; 10] = [
        "currency", "lang", "language", "locale", "country", "region", "timezone", "theme", "units",
        "consent",
    ];
    let is_preference = |cookie: &str| {
        let name = cookie.split('=').next().unwrap_or_default().trim().to_ascii_lowercase();
        WORDS.contains(&name.rsplit(['_', '-', '.']).next().unwrap_or_default())
    };
    header.eq_ignore_ascii_case("cookie")
        && value.split(';').filter(|it| !it.trim().is_empty()).all(is_preference)
}

fn are_in_options(network: &NetworkConfig) -> bool {
    let is_for_site =
        |name: &str| redact::is_credential(name) && !name.eq_ignore_ascii_case("proxy-authorization");
    network.headers.iter().any(|(name, value)| is_for_site(name) && !are_preferences(name, value))
        || network.middleware.has_credentials
        || network.transport.identity.is_some()
}

/// The user's credentials and their recipients.
#[derive(Default, Clone)]
pub(crate) struct Credentials {
    headers: HeaderMap,
    /// Origins of the seeds.
    origins: HashSet<String>,
    /// Values of `--credentials-host`.
    named: Vec<String>,
    /// Basic authorization by origin.
    logins: HashMap<String, HeaderValue>,
    /// Plain HTTP requests go to a proxy, which consumes `Proxy-Authorization`.
    http_proxy: bool,
    /// The host patterns that name an `http://` address.
    plain_hosts: Vec<String>,
    /// The sites of the seeds, and whether one of their seeds has https.
    sites: HashMap<String, bool>,
    /// Whether there are credentials that this does not hold.
    pub has_others: bool,
}

impl Credentials {
    pub(crate) fn new(config: &NetworkConfig) -> Self {
        let named = config.credentials_hosts.clone();
        let hosts = named.iter().chain(&config.middleware.named_hosts);
        Self {
            plain_hosts: hosts.filter(|pattern| is_plain_http(pattern)).cloned().collect(),
            named,
            http_proxy: config.proxy.as_ref().is_some_and(|proxy| proxy.scheme().starts_with("http")),
            has_others: are_in_options(config),
            ..Self::default()
        }
    }

    /// Whether any site gets credentials.
    pub(crate) fn exist(&self) -> bool {
        self.has_others
            || !self.logins.is_empty()
            || self.headers.keys().any(|name| name != header::PROXY_AUTHORIZATION)
    }

    /// Whether credentials would travel unencrypted to an address that the user has not named with `http://`.
    pub(crate) fn would_leak(&self, url: &Url) -> bool {
        if url.scheme() != "http" || !self.exist() {
            return false;
        }
        let origin = host_key(url);
        !(self.origins.contains(origin.as_ref())
            || self.logins.contains_key(origin.as_ref())
            || self.plain_hosts.iter().any(|pattern| matches(pattern, url)))
    }

    /// The same for cookies. They belong to a whole site, so it is enough that all its seeds have `http://`.
    pub(crate) fn would_leak_cookies(&self, url: &Url) -> bool {
        self.would_leak(url) && self.sites.get(site(url)) != Some(&false)
    }

    pub(crate) fn add_header(&mut self, name: HeaderName, mut value: HeaderValue) {
        value.set_sensitive(true);
        self.headers.append(name, value);
    }

    /// Sends the credential headers, and the seed's own login if it has one, to the seed's origin.
    pub(crate) fn add_seed(&mut self, seed: &Url) {
        self.origins.extend(origins(seed));
        *self.sites.entry(site(seed).to_owned()).or_default() |= seed.scheme() == "https";
        self.add_login(seed);
    }

    /// Sends only the seed's own login to its origin.
    pub(crate) fn add_login(&mut self, seed: &Url) {
        if seed.username().is_empty() && seed.password().is_none() {
            return;
        }
        let login = format!("{}:{}", seed.username(), seed.password().unwrap_or_default());
        let login = data_encoding::BASE64.encode(&percent_decode_str(&login).collect::<Vec<u8>>());
        if let Ok(mut value) = HeaderValue::try_from(format!("Basic {login}")) {
            value.set_sensitive(true);
            self.logins.extend(origins(seed).into_iter().map(|origin| (origin, value.clone())));
        }
    }

    /// The credential headers of a request for `url`.
    pub(crate) fn headers(&self, url: &Url) -> HeaderMap {
        if self.headers.is_empty() && self.logins.is_empty() {
            return HeaderMap::new();
        }
        let origin = host_key(url);
        let named = self.named.iter().any(|pattern| matches(pattern, url));
        let mut headers = if named || self.origins.contains(origin.as_ref()) {
            self.headers.clone()
        } else {
            HeaderMap::new()
        };
        if let Some(login) = self.logins.get(origin.as_ref()) {
            headers.insert(header::AUTHORIZATION, login.clone());
        } else if let Some(login) = named.then(|| self.only_login()).flatten() {
            headers.entry(header::AUTHORIZATION).or_insert_with(|| login.clone());
        }
        headers.remove(header::PROXY_AUTHORIZATION);
        if self.http_proxy
            && url.scheme() == "http"
            && let Some(value) = self.headers.get(header::PROXY_AUTHORIZATION)
        {
            headers.insert(header::PROXY_AUTHORIZATION, value.clone());
        }
        headers
    }

    /// Whether the user has given the URL's origin as a seed or as a `--credentials-host`.
    pub(crate) fn covers(&self, url: &Url) -> bool {
        self.origins.contains(host_key(url).as_ref())
            || self.named.iter().any(|pattern| matches(pattern, url))
    }

    /// The seeds' login, unless they have different ones.
    fn only_login(&self) -> Option<&HeaderValue> {
        self.logins.values().next().filter(|first| self.logins.values().all(|login| login == *first))
    }
}

fn site(url: &Url) -> &str {
    registrable_domain(url).or(url.host_str()).unwrap_or_default()
}

/// The seed's origin and, on the default port, its upgrade to https.
fn origins(seed: &Url) -> Vec<String> {
    let Ok(seed) = canonicalize(seed.clone(), &CanonicalRules::default()) else { return Vec::new() };
    let upgraded = seed.host_str().filter(|_| seed.port().is_none()).map(|host| format!("https://{host}"));
    upgraded.into_iter().chain([host_key(&seed).into_owned()]).collect()
}

/// Adds the cookie jar's cookies to the user's. Of two with the same name, the one that the site has set wins.
pub(crate) fn merge_cookies(headers: &mut HeaderMap, jar: HeaderValue) {
    fn pairs(value: &HeaderValue) -> impl Iterator<Item = &[u8]> {
        value.as_bytes().split(|byte| *byte == b';').map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty())
    }
    fn name(pair: &[u8]) -> Option<&[u8]> {
        pair.split(|byte| *byte == b'=').next()
    }
    let own = headers.get_all(header::COOKIE).into_iter().flat_map(pairs);
    let own = own.filter(|own| !pairs(&jar).any(|set| name(set) == name(own)));
    let merged = own.chain([jar.as_bytes()]).collect::<Vec<_>>().join(b"; ".as_slice());
    headers.insert(header::COOKIE, HeaderValue::from_bytes(&merged).unwrap_or(jar));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_to_seed_origins_and_named_hosts() {
        let named = ["api.test", "*.cdn.test", "port.test:81", "https://tls.test"];
        let mut credentials = Credentials { named: named.map(String::from).into(), ..Credentials::default() };
        credentials.add_header(header::AUTHORIZATION, HeaderValue::from_static("token"));
        for seed in ["http://a.test/x", "https://b.test/", "http://me:p%40ss@c.test:8080/"] {
            credentials.add_seed(&seed.parse().unwrap());
        }
        let sent = |url: &str| credentials.headers(&url.parse().unwrap()).remove(header::AUTHORIZATION);
        for url in [
            "http://a.test/y",
            "https://a.test",
            "http://api.test:9",
            "http://x.cdn.test",
            "http://port.test:81",
            "https://tls.test",
        ] {
            assert_eq!(sent(url).unwrap(), "token", "{url}");
        }
        for url in [
            "http://a.test:81",
            "http://www.a.test",
            "http://b.test",
            "http://c.test",
            "http://xcdn.test",
            "http://port.test",
            "http://tls.test",
        ] {
            assert_eq!(sent(url), None, "{url}");
        }
        assert_eq!(sent("http://c.test:8080/").unwrap(), "Basic bWU6cEBzcw==");
    }

    #[test]
    fn the_proxy_password_never_reaches_a_site() {
        for (url, http_proxy, sent) in
            [("http://a.test", true, true), ("https://a.test", true, false), ("http://a.test", false, false)]
        {
            let (mut credentials, url) =
                (Credentials { http_proxy, ..Credentials::default() }, url.parse().unwrap());
            credentials.add_header(header::PROXY_AUTHORIZATION, HeaderValue::from_static("secret"));
            credentials.add_seed(&url);
            assert_eq!(!credentials.headers(&url).is_empty(), sent, "{url}");
        }
    }

    #[test]
    fn the_sites_cookies_join_the_users() {
        let mut headers =
            HeaderMap::from_iter([(header::COOKIE, HeaderValue::from_static("login=1; s=old"))]);
        merge_cookies(&mut headers, HeaderValue::from_static("s=new; t=2"));
        assert_eq!(headers[header::COOKIE], "login=1; s=new; t=2");
    }
}
