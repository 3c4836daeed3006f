//! The cookie jar: RFC 6265, plus the parts of 6265bis that isolate sites. Cookies are stored per partition
//! (a job) and site (registrable domain), so jobs share none and no site can exhaust memory. `cookie_store`
//! parses and matches; this module adds the public suffix rules, the limits and serialization.

mod syntax;
mod transfer;

use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use cookie_store::{Cookie, CookieDomain, CookieExpiration, CookieStore, RawCookie};
use dolomedes_url::AsWritten as _;
use http::header::{self, HeaderMap, HeaderValue};
use parking_lot::{Mutex, MutexGuard};
use url::{Host, Url};

pub use self::transfer::SavedCookie;
use self::transfer::{CookieId, id, unix_ms};

/// Cookies of one site at most; beyond that, one is evicted.
pub const MAX_PER_SITE: usize = 180;
/// Maximum size of a `Set-Cookie` header. Larger ones are ignored.
pub const MAX_COOKIE_BYTES: usize = 4096;
/// Maximum size of the `Cookie` header. Common servers reject a header line, or a whole request head, of 8
/// KiB.
const MAX_HEADER_BYTES: usize = 7 * 1024;
/// Maximum number of `Set-Cookie` headers processed per response.
const MAX_PER_RESPONSE: usize = MAX_PER_SITE;
/// Number of independently locked shards.
const SHARDS: usize = 32;

/// All cookies, shared by all fetches.
#[derive(Debug)]
pub struct CookieJar {
    shards: Vec<Mutex<HashMap<Key, Site>>>,
    /// Maximum sites per shard. The least recently used one is evicted.
    sites_per_shard: usize,
    clock: AtomicU64,
    sites: AtomicU64,
    /// The first site that lost a cookie to the limits, and whether that has been reported.
    first_eviction: OnceLock<Box<str>>,
    eviction_taken: AtomicBool,
}

type Key = (u64, Box<str>);

#[derive(Debug, Default)]
struct Site {
    /// When each stored cookie last changed, in Unix milliseconds.
    changed: HashMap<CookieId, u64>,
    store: CookieStore,
    used: u64,
}

impl CookieJar {
    /// An empty jar for about `max_sites` sites (at least one for each of its 32 locks).
    pub fn new(max_sites: usize) -> Self {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        let sites_per_shard = max_sites.div_ceil(SHARDS).max(1);
        Self {
            shards,
            sites_per_shard,
            clock: AtomicU64::new(0),
            sites: AtomicU64::new(0),
            first_eviction: OnceLock::new(),
            eviction_taken: AtomicBool::new(false),
        }
    }

    /// The first site that has lost a cookie to the limits. It is returned once.
    pub fn take_first_eviction(&self) -> Option<&str> {
        self.first_eviction
            .get()
            .filter(|_| !self.eviction_taken.swap(true, Ordering::Relaxed))
            .map(|site| &**site)
    }

    /// The `Cookie` header for a request; `None` if there is nothing to send. Longer paths first (RFC 6265 5.4), then by name.
    pub fn header(&self, partition: u64, url: &Url) -> Option<HeaderValue> {
        // Most crawls have no cookies, so skip the site lookup.
        if self.sites.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let key = (partition, site(url)?);
        let mut shard = self.shard(&key);
        let site = shard.get_mut(&key)?;
        site.used = self.tick();
        let mut cookies = site.store.matches(url);
        cookies.sort_by(|a, b| (b.path.len(), a.name()).cmp(&(a.path.len(), b.name())));
        let mut header = String::new();
        for cookie in cookies {
            // Cookies set for other paths or subdomains can add up to more than eviction has seen.
            if header.len() + sent_bytes(cookie) > MAX_HEADER_BYTES {
                continue;
            }
            let (name, value) = cookie.name_value();
            if !header.is_empty() {
                header.push_str("; ");
            }
            if !name.is_empty() {
                header.push_str(name);
                header.push('=');
            }
            header.push_str(value);
        }
        if header.is_empty() { None } else { HeaderValue::from_bytes(&syntax::to_bytes(&header)).ok() }
    }

    /// The names and values that a script on the page at `url` may read.
    pub fn for_scripts(&self, partition: u64, url: &Url) -> Vec<(String, String)> {
        let Some(key) = site(url).map(|site| (partition, site)) else { return Vec::new() };
        let mut shard = self.shard(&key);
        let cookies = shard.get_mut(&key).map_or_default(|site| site.store.matches(url));
        let readable = cookies.into_iter().filter(|cookie| cookie.http_only() != Some(true));
        readable.map(|cookie| (cookie.name().to_owned(), cookie.value().to_owned())).collect()
    }

    /// Stores the `Set-Cookie` headers of a response from `url`. Returns whether the jar changed.
    pub fn store(&self, partition: u64, url: &Url, headers: &HeaderMap) -> bool {
        let mut values = headers.get_all(header::SET_COOKIE).iter().take(MAX_PER_RESPONSE).peekable();
        if values.peek().is_none() {
            return false;
        }
        let Some(site) = site(url) else { return false };
        let mut changed = false;
        for value in values {
            let text = syntax::to_text(value.as_bytes());
            if value.len() <= MAX_COOKIE_BYTES
                && !text.bytes().any(|b| b.is_ascii_control() && b != b'\t')
                && let Some(cookie) = acceptable(&text, url)
            {
                changed |= self.insert((partition, site.clone()), &cookie, url, None);
            }
        }
        changed
    }

    /// `imported` is the time at which another jar got the cookie.
    fn insert(&self, key: Key, raw: &RawCookie<'static>, url: &Url, imported: Option<u64>) -> bool {
        let Ok(cookie) = Cookie::try_from_raw_cookie(raw, url) else { return false };
        let cookie_id = id(&cookie);
        let mut shard = self.shard(&key);
        let known = shard.get(&key).and_then(|site| site.changed.get(&cookie_id)).copied();
        let changed = match imported {
            Some(at) if known >= Some(at) => return false,
            Some(at) => at,
            None if known.is_none() && cookie.is_expired() => return false,
            // Later than the change before it, even if that was timed by a faster clock.
            None => unix_ms(SystemTime::now()).max(known.map_or(0, |at| at.saturating_add(1))),
        };
        if !shard.contains_key(&key) {
            if shard.len() >= self.sites_per_shard {
                let oldest = shard.iter().min_by_key(|(_, site)| site.used).map(|(key, _)| key.clone());
                if oldest.and_then(|key| shard.remove(&key)).is_some() {
                    self.sites.fetch_sub(1, Ordering::Relaxed);
                }
            }
            self.sites.fetch_add(1, Ordering::Relaxed);
        }
        let Site { store, changed: times, used } = shard.entry(key.clone()).or_default();
        *used = self.tick();
        if imported.is_some() && cookie.is_expired() {
            // The store records a deletion only of a cookie that it has.
            let mut live = cookie.clone();
            live.expires = CookieExpiration::SessionEnd;
            let _ = store.insert(live, url);
        }
        if store.insert(cookie, url).is_err() {
            return false;
        }
        times.insert(cookie_id, changed);
        if bound(store, url, raw.name()) {
            self.first_eviction.get_or_init(|| key.1);
        }
        times.retain(|(domain, path, name), _| store.contains_any(domain, path, name));
        true
    }

    fn shard(&self, key: &Key) -> MutexGuard<'_, HashMap<Key, Site>> {
        // FNV-1a: the same shard on every machine, which SipHash with its random keys would not give.
        let mut hash = 0xcbf2_9ce4_8422_2325_u64 ^ key.0;
        for byte in key.1.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        let at = usize::try_from(hash % SHARDS as u64).unwrap_or(0);
        self.shards[at].lock()
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }
}

/// The registrable domain of a URL's host; the host itself if it is an address, a public suffix or a name of one label.
fn site(url: &Url) -> Option<Box<str>> {
    match url.host()? {
        Host::Domain(name) => {
            let name = name.trim_suffix('.');
            Some(psl::domain_str(name).unwrap_or(name).into())
        }
        address => Some(address.to_string().into()),
    }
}

/// Parses a `Set-Cookie` value and applies the rules that need to know about suffixes and schemes.
fn acceptable(text: &str, url: &Url) -> Option<RawCookie<'static>> {
    let mut cookie = RawCookie::parse(syntax::with_standard_dates(text)).ok()?;
    let secure = cookie.secure() == Some(true);
    // RFC 6265bis 5.7: a page without TLS cannot set secure cookies.
    if secure && url.scheme() != "https" {
        return None;
    }
    let (prefix_host, prefix_secure) =
        (cookie.name().starts_with("__Host-"), cookie.name().starts_with("__Secure-"));
    if (prefix_host || prefix_secure) && !secure {
        return None;
    }
    if prefix_host && (cookie.domain().is_some() || cookie.path() != Some("/")) {
        return None;
    }
    if let Some(domain) = cookie.domain() {
        let domain = domain.trim_start_matches('.').to_ascii_lowercase();
        let is_suffix = psl::suffix_str(&domain).is_some_and(|suffix| suffix.len() == domain.len());
        if is_suffix {
            // RFC 6265 5.3, step 5.
            if url.host_str() != Some(domain.as_str()) {
                return None;
            }
            cookie.unset_domain();
        }
    }
    Some(cookie)
}

/// What a cookie adds to the `Cookie` header.
fn sent_bytes(cookie: &Cookie<'_>) -> usize {
    cookie.name().len() + cookie.value().len() + "=; ".len()
}

/// The cookie to evict. Cookies that pile up have similar names (`viewed1`, `viewed2`), so it is taken from the largest
/// such family, which spares the login. Within the family it is the one that expires first, but not the `newest`.
fn victim<'a>(cookies: &[&'a Cookie<'static>], newest: &str) -> Option<&'a Cookie<'static>> {
    let family =
        |cookie: &'a Cookie<'static>| cookie.name().bytes().take_while(|b| !b.is_ascii_digit()).take(4);
    let mut families = HashMap::<Vec<u8>, usize>::new();
    cookies.iter().for_each(|cookie| *families.entry(family(cookie).collect()).or_default() += 1);
    cookies.iter().copied().min_by_key(|&cookie| {
        let relatives = families.get(&family(cookie).collect::<Vec<u8>>()).copied();
        let expires = match &cookie.expires {
            CookieExpiration::AtUtc(at) => at.unix_timestamp(),
            CookieExpiration::SessionEnd => i64::MAX,
        };
        // The store only marks expired cookies.
        (!cookie.is_expired(), cookie.name() == newest, Reverse(relatives), expires, cookie.name())
    })
}

/// Evicts cookies until the site has no more than allowed and those for `url` fit into one header. Returns whether any of them
/// was live.
fn bound(store: &mut CookieStore, url: &Url, newest: &str) -> bool {
    let mut evicted = false;
    loop {
        let mut candidates: Vec<_> = store.iter_any().collect();
        if candidates.len() <= MAX_PER_SITE {
            candidates = store.matches(url);
            if candidates.iter().map(|cookie| sent_bytes(cookie)).sum::<usize>() <= MAX_HEADER_BYTES {
                return evicted;
            }
        }
        let Some(first) = victim(&candidates, newest) else { return evicted };
        evicted |= !first.is_expired();
        let (domain, path, name) = id(first);
        if store.remove(&domain, &path, &name).is_none() {
            return evicted;
        }
    }
}

/// `number, host, path, expiry or -, flags, name, value`. The number is the partition, or in an export the time of change.
fn line(number: u64, cookie: &Cookie<'_>) -> Option<String> {
    let (host, suffix) = match &cookie.domain {
        CookieDomain::HostOnly(host) => (host, false),
        CookieDomain::Suffix(domain) => (domain, true),
        CookieDomain::NotPresent | CookieDomain::Empty => return None,
    };
    let expires = match &cookie.expires {
        CookieExpiration::AtUtc(at) => at.unix_timestamp().max(0).to_string(),
        CookieExpiration::SessionEnd => "-".to_owned(),
    };
    let flag = |on: bool, letter: &'static str| if on { letter } else { "" };
    let flags = [
        flag(suffix, "d"),
        flag(cookie.secure() == Some(true), "s"),
        flag(cookie.http_only() == Some(true), "h"),
    ]
    .concat();
    let path: &str = &cookie.path;
    let (name, value) = cookie.name_value();
    let fields = [&number.to_string(), host.as_str(), path, &expires, &format!("-{flags}"), name, value];
    if fields.iter().any(|field| field.contains(['\t', '\n', '\r'])) {
        return None;
    }
    Some(fields.join("\t"))
}

/// Parses a line into a cookie and a URL from which setting it restores the same scope.
fn parse_line(line: &str) -> Option<(u64, RawCookie<'static>, Url)> {
    let mut fields = line.splitn(7, '\t');
    let mut next = || fields.next();
    let (partition, host, path, expires) = (next()?.parse().ok()?, next()?, next()?, next()?);
    let (flags, name, value) = (next()?, next()?, next()?);
    let secure = flags.contains('s');
    let scheme = if secure { "https" } else { "http" };
    // The URL's directory supplies the cookie's path, which may contain a semicolon and so cannot be an
    // attribute.
    let url =
        Url::parse_as_written(&format!("{scheme}://{host}{path}{}x", if path == "/" { "" } else { "/" }))
            .ok()?;
    let mut text = format!("{name}={value}");
    if flags.contains('d') {
        text.push_str("; Domain=");
        text.push_str(host);
    }
    if expires != "-" {
        let at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(expires.parse().ok()?))?;
        text.push_str("; Expires=");
        text.push_str(&httpdate::fmt_http_date(at.min(latest())));
    }
    if secure {
        text.push_str("; Secure");
    }
    if flags.contains('h') {
        text.push_str("; HttpOnly");
    }
    Some((partition, RawCookie::parse(text).ok()?, url))
}

/// HTTP dates have four digits for the year.
fn latest() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(253_402_300_799)
}
