//! Finds the cookies that a page's scripts have set, and passes them to the [`Network`].

use std::{
    collections::HashSet,
    time::{Duration, SystemTime},
};

use http::{HeaderMap, HeaderValue, header};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use crate::{Network, Page, pipe::Pipe, tab::Tab};

/// Cookies of responses that are remembered for one page.
const MAX_SERVED: usize = 2_000;

/// A name and a value.
type Pair = (String, String);

pub(crate) struct ScriptCookies<'a> {
    pipe: &'a Pipe,
    tab: &'a Tab,
    page: &'a Page<'a>,
    network: &'a dyn Network,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What the browser had when it was last asked.
    seen: HashSet<Pair>,
    /// What responses have set. The network has those already, and by now perhaps newer values from other pages.
    served: HashSet<Pair>,
    /// The `Cookie` header of the last request that had one.
    header: Option<HeaderValue>,
}

/// `Network.Cookie` of the DevTools protocol.
#[derive(Deserialize)]
struct Cookie {
    name: String,
    value: String,
    /// With a leading dot if subdomains get it too.
    domain: String,
    path: String,
    /// Unix time in seconds; negative for a session cookie.
    expires: f64,
    secure: bool,
}

impl Cookie {
    fn is_for(&self, host: &str) -> bool {
        host == self.domain.trim_start_matches('.')
            || self.domain.starts_with('.') && host.ends_with(&self.domain)
    }

    /// As the value of a `Set-Cookie` header.
    fn line(&self) -> Option<HeaderValue> {
        let mut line = format!("{}={}; Path={}", self.name, self.value, self.path);
        if self.domain.starts_with('.') {
            line += &format!("; Domain={}", self.domain);
        }
        if let Ok(expires) = Duration::try_from_secs_f64(self.expires) {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            line += &format!("; Max-Age={}", expires.saturating_sub(now).as_secs());
        }
        if self.secure {
            line += "; Secure";
        }
        HeaderValue::from_bytes(line.as_bytes()).ok()
    }
}

impl<'a> ScriptCookies<'a> {
    pub(crate) fn new(pipe: &'a Pipe, tab: &'a Tab, page: &'a Page<'a>, network: &'a dyn Network) -> Self {
        let state = State { seen: page.cookies.iter().cloned().collect(), ..State::default() };
        Self { pipe, tab, page, network, state: Mutex::new(state) }
    }

    /// Takes the headers of a response before the browser gets it.
    pub(crate) async fn on_response(&self, headers: &HeaderMap) {
        let mut state = self.state.lock().await;
        for line in headers.get_all(header::SET_COOKIE) {
            let line = String::from_utf8_lossy(line.as_bytes());
            let pair = line.split(';').next().unwrap_or_default();
            let (name, value) = pair.split_once('=').unwrap_or(("", pair));
            if state.served.len() < MAX_SERVED {
                state.served.insert((name.trim().to_owned(), value.trim().to_owned()));
            }
        }
    }

    /// Takes the headers of a request before the network gets it.
    pub(crate) async fn on_request(&self, headers: &HeaderMap) {
        let Some(header) = headers.get(header::COOKIE) else { return };
        let mut state = self.state.lock().await;
        if state.header.replace(header.clone()).as_ref() != Some(header) {
            self.compare(&mut state).await;
        }
    }

    /// Returns whether a script has set a cookie since the browser was last asked.
    pub(crate) async fn pass_on(&self) -> bool {
        self.compare(&mut *self.state.lock().await).await
    }

    async fn compare(&self, state: &mut State) -> bool {
        #[derive(Deserialize)]
        struct Cookies {
            cookies: Vec<Cookie>,
        }
        let params = json!({"browserContextId": self.tab.context});
        // The page notices a browser that has failed.
        let Ok(Cookies { cookies }) = self.pipe.call(None, "Storage.getCookies", params).await else {
            return false;
        };
        let host = self.page.url.host_str().unwrap_or_default();
        let before = std::mem::take(&mut state.seen);
        let mut lines = HeaderMap::new();
        for cookie in cookies.iter().filter(|cookie| cookie.is_for(host)) {
            let pair = (cookie.name.clone(), cookie.value.clone());
            if !before.contains(&pair)
                && !state.served.contains(&pair)
                && let Some(line) = cookie.line()
            {
                lines.append(header::SET_COOKIE, line);
            }
            state.seen.insert(pair);
        }
        let has_changed = !lines.is_empty();
        if has_changed {
            self.network.keep_cookies(lines);
        }
        has_changed
    }
}
