//! A short stand-in for a response, which tells whether two URLs have given the same. A core.

use dolomedes_document::{outline, scan::ContentType, url::registrable_domain};
use dolomedes_fetch::{Fetched, redirect};
use memchr::{memchr, memchr_iter, memmem};
use url::{Position, Url};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A larger page is known by its title and its number of tags, which is far cheaper than reading its text.
const MAX_READ_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Answer {
    /// Equal for the copies of one notice. It may be equal for other pages too, so it can only raise a suspicion.
    #[prost(fixed64, tag = "1")]
    pub hash: u64,
    #[prost(fixed32, tag = "2")]
    title: u32,
    #[prost(uint64, tag = "3")]
    len: u64,
    #[prost(uint32, tag = "4")]
    status: u32,
    /// Whether it redirects to another site, as a portal does.
    #[prost(bool, tag = "5")]
    pub leaves_site: bool,
}

impl Answer {
    /// `None` unless the response is a text, a redirect, or a status that web filters use.
    pub(crate) fn of(url: &Url, response: &Fetched) -> Option<Self> {
        let status = response.status.as_u16().into();
        if let Ok(Some(target)) = redirect::location(url, response.status, &response.headers) {
            let leaves_site = site_of(url) != site_of(&target);
            return Some(Self { hash: target_hash(url, &target), status, leaves_site, ..Self::default() });
        }
        if matches!(status, 403 | 407 | 451 | 511) {
            return Some(Self { hash: status.into(), status, ..Self::default() });
        }
        let is_text = |it: ContentType| {
            it.essence.starts_with("text/")
                || it.essence.ends_with("json")
                || it.essence.ends_with("html+xml")
        };
        (status == 200 && ContentType::of(&response.headers).is_none_or(is_text))
            .then(|| Self::of_text(url.path(), &response.body))
    }

    pub(crate) fn of_text(path: &str, body: &[u8]) -> Self {
        let title = memmem::find(body, b"<title").and_then(|at| {
            let rest = &body[at + 1..];
            Some(xxh3_64(&rest[..memchr(b'<', rest)?]))
        });
        let hash = if body.len() <= MAX_READ_BYTES {
            // The lossy conversion is several times slower.
            let text = str::from_utf8(body).map_or_else(|_| String::from_utf8_lossy(body), Into::into);
            outline::wording(&text, path)
        } else {
            title.map(|title| title ^ memchr_iter(b'<', body).count() as u64)
        };
        Self {
            hash: hash.unwrap_or_else(|| xxh3_64(body)),
            title: title.unwrap_or(0) as u32,
            len: body.len() as u64,
            status: 200,
            leaves_site: false,
        }
    }

    pub(crate) fn is_page(self) -> bool {
        self.status == 200
    }

    pub(crate) fn is_refusal(self) -> bool {
        self.status >= 400
    }

    /// Whether both may be one page at two times.
    pub(crate) fn resembles(self, other: Self) -> bool {
        let has_same_look = self.title == other.title && self.len.abs_diff(other.len) <= self.len / 20;
        self.hash == other.hash || self.is_page() && other.is_page() && has_same_look
    }
}

pub(crate) fn site_of(url: &Url) -> &str {
    registrable_domain(url).or(url.host_str()).unwrap_or_default()
}

/// A gate takes the address of its source along, which does not count.
fn target_hash(source: &Url, target: &Url) -> u64 {
    let mut hash = xxh3_64(target[..Position::AfterPath].as_bytes());
    for (name, value) in target.query_pairs().filter(|(_, value)| !value.contains(source.path())) {
        hash = xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(name.as_bytes(), hash));
    }
    hash
}
