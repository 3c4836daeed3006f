//! Lets sitemaps exceed the default body limit, up to the 50 MiB of their format, and bounds how many do so at once.

use dolomedes_document::sitemap::{self, SitemapLimits};
use dolomedes_fetch::{Cut, Fetched, Limits};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::model::{known::KnownCache, task::TaskKind};

/// Requests with the raised limit at the same time.
const MAX_AT_ONCE: usize = 2;

pub(crate) struct LargeSitemaps {
    /// The raised limit; `None` if the user has lowered `--max-body`, or raised it far enough.
    limit: Option<u64>,
    slots: Semaphore,
    /// URLs that turned out to need it.
    found: KnownCache,
}

impl LargeSitemaps {
    pub(crate) fn new(max_body: u64) -> Self {
        let limit = SitemapLimits::default().max_bytes;
        Self {
            limit: (Limits::default().decoded_bytes..limit).contains(&max_body).then_some(limit),
            slots: Semaphore::new(MAX_AT_ONCE),
            found: KnownCache::with_bytes(0),
        }
    }

    /// The raised limit for a URL, while the permit is held. Only URLs that are known to need it wait.
    pub(crate) async fn allowance(
        &self,
        fingerprint: u128,
        kind: TaskKind,
    ) -> Option<(u64, SemaphorePermit<'_>)> {
        let limit = self.limit?;
        let permit = match kind {
            _ if self.found.contains(fingerprint) => self.slots.acquire().await.ok(),
            TaskKind::Sitemap { .. } => self.slots.try_acquire().ok(),
            TaskKind::Page => None,
        };
        Some((limit, permit?))
    }

    /// Whether a response that was fetched without the allowance should be fetched again with it.
    pub(crate) fn needs_allowance(&self, fingerprint: u128, response: &Fetched) -> bool {
        let needed = self.limit.is_some()
            && matches!(response.truncated, Some(Cut::WireSize | Cut::DecodedSize))
            && sitemap::is_sitemap(&response.body);
        if needed {
            self.found.insert(fingerprint);
        }
        needed
    }
}
