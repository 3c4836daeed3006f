//! What the rendered pages of a crawl share: their scripts and styles, and the robots.txt of the hosts that they use. Pages that
//! miss the same entry wait for one request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_document::url::host_key;
use dolomedes_fetch::{FetchFailure, Fetched};
use http::header;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use url::Url;

use crate::stages::s2_send::request::{Requester, RobotsFetched};

const MAX_BYTES: usize = 64 << 20;
const MAX_ENTRIES: usize = 8_192;
const MAX_ROBOTS_BYTES: usize = 16 << 20;

/// The response to a request of a page.
pub(crate) struct Resource {
    pub url: Url,
    pub request_body: bytes::Bytes,
    pub response: Fetched,
    pub received: Instant,
    pub is_archived: AtomicBool,
}

impl Resource {
    /// True for the first page to ask, which puts it into the WARC.
    pub(crate) fn claim(&self) -> bool {
        !self.is_archived.swap(true, Relaxed)
    }

    /// A short `max-age` is disregarded, or most sites would have to send their bundles with every page.
    fn is_shareable(&self) -> bool {
        let Fetched { status, headers, truncated, .. } = &self.response;
        let words = |name| {
            let values = headers
                .get_all(name)
                .into_iter()
                .map(|it| String::from_utf8_lossy(it.as_bytes()).to_lowercase());
            values.flat_map(|it| it.split(',').map(|word| word.trim().to_owned()).collect::<Vec<_>>())
        };
        matches!(status.as_u16(), 200 | 301 | 308 | 404 | 410)
            && truncated.is_none()
            && !words(header::CACHE_CONTROL).any(|word| word == "no-store")
            && !words(header::VARY)
                .any(|word| ["*", "cookie", "authorization", "referer"].contains(&word.as_str()))
    }
}

/// An LRU of values that are computed once, bounded by their number and size.
struct Cells<T> {
    cells: LruCache<String, (Arc<OnceCell<T>>, usize)>,
    bytes: usize,
    max_bytes: usize,
}

impl<T> Cells<T> {
    fn new(max_bytes: usize) -> Mutex<Self> {
        Mutex::new(Self { cells: LruCache::unbounded(), bytes: 0, max_bytes })
    }

    /// The cell of `key`, which is replaced by an empty one if its value is stale.
    fn get(&mut self, key: &str, is_stale: impl FnOnce(&T) -> bool) -> Arc<OnceCell<T>> {
        if let Some((cell, _)) = self.cells.get(key).filter(|(cell, _)| !cell.get().is_some_and(is_stale)) {
            return cell.clone();
        }
        let cell = Arc::new(OnceCell::new());
        self.put(key, cell.clone(), 0);
        cell
    }

    fn put(&mut self, key: &str, cell: Arc<OnceCell<T>>, bytes: usize) {
        let bytes = bytes + key.len();
        self.bytes += bytes;
        self.bytes -= self.cells.put(key.to_owned(), (cell, bytes)).map_or(0, |(_, bytes)| bytes);
        while (self.bytes > self.max_bytes || self.cells.len() > MAX_ENTRIES)
            && let Some((_, (_, bytes))) = self.cells.pop_lru()
        {
            self.bytes -= bytes;
        }
    }
}

pub(super) struct Cache {
    /// `None` for a response that cannot be shared.
    cells: Mutex<Cells<Option<Arc<Resource>>>>,
    time: Duration,
}

impl Cache {
    pub(super) fn new(time: Duration) -> Self {
        Self { cells: Cells::new(MAX_BYTES), time }
    }

    /// The shared response for `key`, or else that of `fetch`.
    pub(super) async fn get<F: Future<Output = Result<Arc<Resource>, FetchFailure>>>(
        &self,
        key: &str,
        fetch: impl Fn() -> F,
    ) -> F::Output {
        let is_stale =
            |it: &Option<Arc<Resource>>| it.as_ref().is_none_or(|it| it.received.elapsed() >= self.time);
        let (cell, mut own) = (self.cells.lock().get(key, is_stale), None);
        let fill = async {
            let shared = own.insert(fetch().await).as_ref().ok().filter(|it| it.is_shareable())?.clone();
            let bytes =
                shared.response.body.len() + shared.response.wire.as_ref().map_or(0, |wire| wire.len());
            self.cells.lock().put(key, cell.clone(), bytes);
            Some(shared)
        };
        match (cell.get_or_init(|| fill).await, own) {
            (Some(shared), _) => Ok(shared.clone()),
            (None, Some(own)) => own,
            (None, None) => fetch().await,
        }
    }
}

pub(crate) struct Robots(Mutex<Cells<Arc<RobotsFetched>>>);

impl Default for Robots {
    fn default() -> Self {
        Self(Cells::new(MAX_ROBOTS_BYTES))
    }
}

impl Robots {
    pub(crate) async fn of(&self, url: &Url, requester: &Requester) -> Arc<RobotsFetched> {
        let (host, now_ms) = (host_key(url), requester.clock.now_ms());
        let cell = self.0.lock().get(&host, |known| !known.verdict.is_fresh(now_ms));
        let fetch = async {
            let fetched = Box::pin(requester.robots(&host, None, Duration::ZERO, &|| {})).await;
            let sitemaps: usize = fetched.verdict.sitemaps().iter().map(|url| url.as_str().len()).sum();
            self.0.lock().put(&host, cell.clone(), fetched.verdict.heap_bytes() + sitemaps);
            Arc::new(fetched)
        };
        cell.get_or_init(|| fetch).await.clone()
    }
}
