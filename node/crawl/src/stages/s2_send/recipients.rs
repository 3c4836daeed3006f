//! Keeps the user's own headers and client certificate from sites that are only linked to, embedded or redirected to.
//!
//! [Credentials](crate::credentials) have the narrower rule that the user must name their origins.

use std::num::NonZeroUsize;

use http::{HeaderMap, HeaderName};
use lru::LruCache;
use parking_lot::Mutex;
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_128;

/// Far more than a node leases at once. A site is added again before each of its pages.
const MAX_SITES: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

/// The sites that the user has asked for, and what only they get.
pub(crate) struct Recipients {
    pub(super) headers: HeaderMap,
    /// The headers that middleware sets without naming their hosts.
    pub(super) unbound: Vec<HeaderName>,
    has_certificate: bool,
    sites: Mutex<LruCache<u128, ()>>,
}

impl Recipients {
    pub(super) fn new(headers: HeaderMap, unbound: Vec<HeaderName>, has_certificate: bool) -> Self {
        Self { headers, unbound, has_certificate, sites: Mutex::new(LruCache::sparse(MAX_SITES)) }
    }

    /// The same headers and certificate, for other sites.
    pub(super) fn without_sites(&self) -> Self {
        Self::new(self.headers.clone(), self.unbound.clone(), self.has_certificate)
    }

    /// Whether there is anything to keep from other sites.
    pub(crate) fn matter(&self) -> bool {
        self.has_certificate || !self.headers.is_empty() || !self.unbound.is_empty()
    }

    pub(crate) fn add(&self, url: &Url) {
        if self.matter() {
            self.sites.lock().put(site(url), ());
        }
    }

    pub(super) fn contains(&self, url: &Url) -> bool {
        self.sites.lock().contains(&site(url))
    }
}

fn site(url: &Url) -> u128 {
    xxh3_128(url[Position::BeforeHost..Position::AfterPort].trim_prefix("www.").as_bytes())
}
