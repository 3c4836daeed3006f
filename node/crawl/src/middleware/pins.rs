//! Middleware that keeps a site from setting some or all cookies. Those that the user has given are still sent.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, header::SET_COOKIE};

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// The cookies that stay as they are.
#[derive(Clone, Debug)]
pub(crate) enum Pins {
    All,
    Named(Arc<[String]>),
}

impl Pins {
    /// Removes them from a response, before the jar or any later stage sees it.
    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        let all = headers.get_all(SET_COOKIE);
        let kept: Vec<HeaderValue> = all.iter().filter(|line| !self.covers(line)).cloned().collect();
        headers.remove(SET_COOKIE);
        for line in kept {
            headers.append(SET_COOKIE, line);
        }
    }

    fn covers(&self, line: &HeaderValue) -> bool {
        let Self::Named(names) = self else { return true };
        let name = line.as_bytes().split(|byte| b"=;".contains(byte)).next().unwrap_or_default().trim_ascii();
        names.iter().any(|pinned| pinned.as_bytes() == name)
    }
}

impl Middleware for Pins {
    fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        call.pins.push(self.clone());
        next.run(call)
    }
}
