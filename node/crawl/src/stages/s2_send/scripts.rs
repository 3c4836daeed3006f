//! What the scripts of rendered pages leave for later pages: cookies and local storage.

use dolomedes_browser::Storage;
use http::{HeaderMap, header};
use lru::LruCache;
use parking_lot::Mutex;
use url::{Origin, Url};

use super::request::Requester;
use crate::middleware::{SITE_COOKIES, pins::Pins};

/// The origins whose storage is kept, and the bytes of each.
const MAX_ORIGINS: usize = 256;
const MAX_BYTES: usize = 128 << 10;

/// By origin and round, since applications also cache data there.
pub(crate) struct LocalStorage(Mutex<LruCache<(Origin, u64), Storage>>);

impl Default for LocalStorage {
    fn default() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }
}

impl LocalStorage {
    pub(crate) fn get(&self, url: &Url, round: u64) -> Storage {
        self.0.lock().get(&(url.origin(), round)).cloned().unwrap_or_default()
    }

    /// Applies only what one page has changed, because others run at the same time.
    pub(crate) fn update(&self, url: &Url, round: u64, before: &Storage, after: Storage) {
        if *before == after {
            return;
        }
        let mut origins = self.0.lock();
        let kept = origins.get_or_insert_mut((url.origin(), round), Storage::new);
        kept.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
        kept.extend(after.into_iter().filter(|(key, value)| before.get(key) != Some(value)));
        // Tokens and choices are short, and caches are long.
        let mut entries = Vec::from_iter(std::mem::take(kept));
        entries.sort_by_key(|(key, value)| key.len() + value.len());
        let mut bytes = 0;
        for (key, value) in entries {
            bytes += key.len() + value.len();
            if bytes <= MAX_BYTES {
                kept.insert(key, value);
            }
        }
        if origins.len() > MAX_ORIGINS {
            origins.pop_lru();
        }
    }
}

impl Requester {
    /// Stores the cookies that the scripts of the page at `url` have set, except those that are out of a script's reach: pinned
    /// ones, those of the user's `Cookie` header, and those that are `HttpOnly`.
    pub(crate) fn keep_script_cookies(&self, url: &Url, mut lines: HeaderMap) {
        let readable = self.cookies.for_scripts(SITE_COOKIES, url);
        let mut protected = Vec::new();
        if let Some(stored) = self.cookies.header(SITE_COOKIES, url) {
            protected = names(stored.as_bytes());
            protected.retain(|name| readable.iter().all(|(own, _)| own != name));
        }
        for given in self.credentials.headers(url).get_all(header::COOKIE) {
            protected.extend(names(given.as_bytes()));
        }
        Pins::Named(protected.into()).apply(&mut lines);
        for pins in self.chain.pins_for(url) {
            pins.apply(&mut lines);
        }
        self.cookies.store(SITE_COOKIES, url, &lines);
    }
}

/// The names in a `Cookie` header.
fn names(header: &[u8]) -> Vec<String> {
    let header = String::from_utf8_lossy(header);
    header.split(';').filter_map(|pair| Some(pair.split_once('=')?.0.trim().to_owned())).collect()
}
