//! Whether this node can render the pages of API requests.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use dolomedes_crawl::config::Browsers;

/// The node's browsers, as the API uses them.
pub(super) struct Browser {
    pool: Browsers,
    /// Whether `auto` is the default only because a browser is installed, and not because the operator has asked for it.
    is_default: bool,
    has_warned: AtomicBool,
}

impl Browser {
    pub(super) fn new(pool: Browsers, is_default: bool) -> Self {
        Self { pool, is_default, has_warned: AtomicBool::new(false) }
    }

    /// Why no page can be rendered here. The first call starts a browser.
    pub(super) async fn failure(&self) -> Option<String> {
        self.pool.failure().await
    }

    /// Why a request that does not ask for rendering goes without the default, `auto`.
    pub(super) async fn reason_to_skip(&self) -> Option<String> {
        if !self.is_default {
            return None;
        }
        let failure = self.failure().await;
        let had_warned = self.has_warned.swap(failure.is_some(), Relaxed);
        if let Some(failure) = &failure
            && !had_warned
        {
            tracing::warn!(
                "{failure}. The HTTP API reads pages without running their scripts until a browser starts"
            );
        }
        failure
    }
}
