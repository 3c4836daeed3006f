//! HTTP Strict Transport Security (RFC 6797): the hosts whose `http` URLs stand for `https` ones. A core.

use http::{HeaderMap, header};
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

/// Hosts remembered; the least recently used are evicted.
const MAX_HOSTS: usize = 65_536;

#[derive(Clone, Copy, Debug)]
struct Policy {
    expires_ms: u64,
    subdomains: bool,
}

/// The policies that this process has seen.
#[derive(Debug)]
pub struct Hsts(Mutex<LruCache<String, Policy>>);

impl Default for Hsts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }
}

impl Hsts {
    /// Stores the policy of a response. Only named hosts can set one, and only over TLS.
    pub fn learn(&self, url: &Url, headers: &HeaderMap, now_ms: u64) {
        let Some(host) = url.domain().filter(|_| url.scheme() == "https") else { return };
        let value = headers.get(header::STRICT_TRANSPORT_SECURITY).and_then(|value| value.to_str().ok());
        let Some(policy) = value.and_then(|value| parse(value, now_ms)) else { return };
        let mut hosts = self.0.lock();
        hosts.put(host.to_owned(), policy);
        if hosts.len() > MAX_HOSTS {
            hosts.pop_lru();
        }
    }

    /// The URL with `https` if a policy covers its host.
    pub fn upgrade(&self, mut url: Url, now_ms: u64) -> Url {
        let Some(host) = url.domain().filter(|_| url.scheme() == "http") else { return url };
        let mut hosts = self.0.lock();
        let covered = std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1)).any(|name| {
            hosts
                .get(name)
                .is_some_and(|policy| now_ms < policy.expires_ms && (policy.subdomains || name == host))
        });
        if covered {
            // Cannot fail between http and https.
            let _ = url.set_scheme("https");
        }
        url
    }
}

fn parse(value: &str, now_ms: u64) -> Option<Policy> {
    let mut directives = value.split(';').map(str::trim);
    let (_, seconds) = directives
        .clone()
        .filter_map(|directive| directive.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("max-age"))?;
    let seconds: u64 = seconds.trim().trim_matches('"').parse().ok()?;
    Some(Policy {
        expires_ms: now_ms.saturating_add(seconds.saturating_mul(1_000)),
        subdomains: directives.any(|directive| directive.eq_ignore_ascii_case("includesubdomains")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_covers_its_host_until_it_expires() {
        for (from, value, link, expected) in [
            ("https://a.test", "max-age=9", "http://a.test/", "https://a.test/"),
            ("https://a.test", "Max-Age=\"9\"", "http://a.test:81/", "https://a.test:81/"),
            ("https://a.test", "includeSubDomains; max-age=9", "http://b.a.test/", "https://b.a.test/"),
            ("https://a.test", "max-age=9", "http://b.a.test/", "http://b.a.test/"),
            ("https://a.test", "max-age=1", "http://a.test/", "http://a.test/"),
            ("https://a.test", "max-age=soon", "http://a.test/", "http://a.test/"),
            ("http://a.test", "max-age=9", "http://a.test/", "http://a.test/"),
            ("https://127.0.0.1", "max-age=9", "http://127.0.0.1/", "http://127.0.0.1/"),
        ] {
            let hsts = Hsts::default();
            let headers = HeaderMap::from_iter([(header::STRICT_TRANSPORT_SECURITY, value.parse().unwrap())]);
            hsts.learn(&from.parse().unwrap(), &headers, 0);
            assert_eq!(hsts.upgrade(link.parse().unwrap(), 1_000).as_str(), expected, "{from}: {value}");
        }
    }
}
