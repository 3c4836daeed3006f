//! Moves one host's cookies between jars. Each cookie carries the time of its last change, and the later change wins, so
//! imports can be repeated and reordered. A deleted cookie travels as an expired one.

use std::cmp::Reverse;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use cookie_store::Cookie;
use url::Url;

use super::{CookieJar, line, parse_line, site};

/// Size limit of an export. The cookies that changed longest ago are left out first.
const MAX_EXPORT_BYTES: usize = 32 << 10;

/// Domain, path and name.
pub(super) type CookieId = (String, String, String);

pub(super) fn id(cookie: &Cookie<'_>) -> CookieId {
    (String::from(&cookie.domain), String::from(&cookie.path), cookie.name().to_owned())
}

pub(super) fn unix_ms(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}

/// A cookie from elsewhere. Its text form is a line for [`CookieJar::import`], so no field may have control characters.
#[derive(Clone)]
pub struct SavedCookie {
    /// Without a leading dot.
    pub domain: String,
    /// Whether subdomains get it too.
    pub subdomains: bool,
    /// Starts with a slash.
    pub path: String,
    /// Whether it is sent only over TLS.
    pub secure: bool,
    /// Unix time in seconds; `None` for a session cookie.
    pub expires: Option<u64>,
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
    /// When it was set.
    pub changed: SystemTime,
}

impl fmt::Display for SavedCookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { domain, path, name, value, .. } = self;
        let expires = self.expires.map_or_else(|| "-".to_owned(), |at| at.min(u32::MAX.into()).to_string());
        let (subdomains, secure) =
            (if self.subdomains { "d" } else { "" }, if self.secure { "s" } else { "" });
        write!(
            f,
            "{}\t{domain}\t{path}\t{expires}\t-{subdomains}{secure}\t{name}\t{value}",
            unix_ms(self.changed)
        )
    }
}

impl CookieJar {
    /// The cookies for the host of `url`, for any path, in at most 32 KiB.
    pub fn export(&self, partition: u64, url: &Url) -> Vec<u8> {
        if self.sites.load(Ordering::Relaxed) == 0 {
            return Vec::new();
        }
        let Some(key) = site(url).map(|site| (partition, site)) else { return Vec::new() };
        let shard = self.shard(&key);
        let Some(site) = shard.get(&key) else { return Vec::new() };
        let own = site.store.iter_any().filter(|cookie| cookie.domain.matches(url));
        let mut lines: Vec<_> = own
            .filter_map(|cookie| {
                let changed = *site.changed.get(&id(cookie))?;
                Some((Reverse(changed), line(changed, cookie)?))
            })
            .collect();
        lines.sort_unstable();
        let mut export = Vec::new();
        for (_, line) in lines {
            if export.len() + line.len() < MAX_EXPORT_BYTES {
                export.extend(line.bytes().chain(*b"\n"));
            }
        }
        export
    }

    /// Merges an export into this jar. Unreadable lines are skipped.
    pub fn import(&self, partition: u64, export: &[u8]) {
        for (changed, cookie, url) in String::from_utf8_lossy(export).lines().filter_map(parse_line) {
            if let Some(site) = site(&url) {
                self.insert((partition, site), &cookie, &url, Some(changed));
            }
        }
    }

    /// An export that deletes the cookies of `export` from every jar that imports it, unless they have changed since.
    pub fn deletions(export: &[u8]) -> Vec<u8> {
        let mut deletions = Vec::new();
        for (changed, mut raw, url) in String::from_utf8_lossy(export).lines().filter_map(parse_line) {
            raw.make_removal();
            if let Ok(cookie) = Cookie::try_from_raw_cookie(&raw, &url)
                && let Some(line) = line(changed.saturating_add(1), &cookie)
            {
                deletions.extend(line.bytes().chain(*b"\n"));
            }
        }
        deletions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_change_wins_in_any_order() {
        let url = Url::parse("http://www.a.test/").unwrap();
        let source = CookieJar::new(1);
        let exports = ["a=1; Domain=a.test", "b=1", "a=2; Domain=a.test", "b=; Max-Age=0"].map(|text| {
            source.store(0, &url, &[(http::header::SET_COOKIE, text.parse().unwrap())].into_iter().collect());
            source.export(0, &url)
        });
        for order in [[0, 1, 2, 3], [3, 2, 1, 0], [1, 3, 0, 2]] {
            let jar = CookieJar::new(1);
            order.into_iter().for_each(|index| jar.import(0, &exports[index]));
            assert_eq!(jar.header(0, &url).unwrap(), "a=2", "{order:?}");
        }
    }

    #[test]
    fn deletions_reach_every_jar_and_spare_later_changes() {
        let url = Url::parse("https://www.a.test/shop/list").unwrap();
        let set = |jar: &CookieJar, text: &str| {
            jar.store(0, &url, &[(http::header::SET_COOKIE, text.parse().unwrap())].into_iter().collect());
        };
        let (jar, other) = (CookieJar::new(1), CookieJar::new(1));
        for text in ["a=1", "b=1; Domain=a.test; Path=/; Max-Age=999", "c=1; Secure; HttpOnly"] {
            set(&jar, text);
        }
        let export = jar.export(0, &url);
        other.import(0, &export);

        jar.import(0, &CookieJar::deletions(&export));
        assert_eq!(jar.header(0, &url), None);

        set(&jar, "a=2");
        jar.import(0, &CookieJar::deletions(&export));
        other.import(0, &jar.export(0, &url));
        assert_eq!([jar, other].map(|jar| jar.header(0, &url).unwrap()), ["a=2", "a=2"]);
    }
}
