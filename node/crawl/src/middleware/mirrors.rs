//! Middleware that moves a slow or failing site's requests to a mirror, and back when the site recovers.

use std::time::Duration;

use dolomedes_document::url::AsWritten as _;
use http::header;
use parking_lot::Mutex;
use tokio::time::Instant;
use url::{Position, Url};

use super::{BoxFuture, Call, Middleware, Next, Reply};

pub(super) struct Mirrors {
    /// URLs that stand for the site's `/`; each ends in a slash.
    pub bases: Vec<Url>,
    /// A server with a higher latency is slow.
    pub slow: Duration,
    /// A mirror must be this fast to take over.
    pub fast: Duration,
    /// Time between two checks of the side that is not in use.
    pub interval: Duration,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    active: Option<Url>,
    next_check: Option<Instant>,
}

/// Whether there is a response with a status below `limit`.
fn status_below(reply: &Reply, limit: u16) -> bool {
    reply.result.as_ref().is_ok_and(|response| response.status.as_u16() < limit)
}

fn is_missing(reply: &Reply) -> bool {
    reply.result.as_ref().is_ok_and(|response| matches!(response.status.as_u16(), 404 | 410))
}

impl Mirrors {
    /// True for one request per interval.
    fn start_check(&self) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let due = state.next_check.is_none_or(|at| at <= now);
        if due {
            state.next_check = Some(now + self.interval);
        }
        due
    }

    fn switch(&self, to: Option<&Url>, why: &str, call: &Call<'_>, next: Next<'_>) {
        let mut state = self.state.lock();
        if state.active.as_ref() != to {
            *state = State { active: to.cloned(), next_check: to.map(|_| Instant::now() + self.interval) };
            let site = call.request.url.origin().ascii_serialization();
            next.announce(format!(
                "{site} {why}; fetching from {}",
                to.map_or("the site itself", Url::as_str)
            ));
        }
    }

    async fn fetch<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> Reply {
        let active = self.state.lock().active.clone();
        let Some(base) = active.filter(|_| !call.is_robots && !self.start_check()) else {
            return self.site_first(call, next).await;
        };
        let mirrored = from_mirror(&base, &call, next).await;
        let served = status_below(&mirrored, 400);
        if !(served || is_missing(&mirrored)) || mirrored.latency() > self.slow {
            self.switch(None, "has a slow or failing mirror", &call, next);
        }
        if served {
            return mirrored;
        }
        // A mirror may lack a page that the site has.
        next.run(call).await
    }

    async fn site_first<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> Reply {
        let mut reply = next.run(call.clone()).await;
        let failed = !status_below(&reply, 500);
        // The host's pause must follow, and a mirror would hide it.
        if reply.result.as_ref().is_ok_and(|response| response.headers.contains_key(header::RETRY_AFTER)) {
            return reply;
        }
        // robots.txt is usually a static file, so its speed says little about the site.
        if !failed && call.is_robots {
            return reply;
        }
        if !failed && reply.latency() <= self.slow {
            self.switch(None, "has recovered", &call, next);
            return reply;
        }
        if !failed && (!status_below(&reply, 400) || !self.start_check()) {
            return reply;
        }
        // A large body holds one of few memory permits, which the next response may need.
        if let Ok(response) = &mut reply.result {
            response.room = None;
        }
        let mut fallback = None;
        for base in &self.bases {
            let mut mirrored = from_mirror(base, &call, next).await;
            let served = status_below(&mirrored, 400);
            if served && mirrored.latency() <= self.fast {
                self.switch(Some(base), if failed { "is failing" } else { "is slow" }, &call, next);
                return if failed { mirrored } else { reply };
            }
            // A page that the mirror lacks is retried on the site.
            if failed && served {
                mirrored.result.iter_mut().for_each(|response| response.room = None);
                fallback = Some(mirrored);
            }
        }
        fallback.unwrap_or(reply)
    }
}

/// Sends the call to a mirror, without the site's credentials and cookies, and presents the response as the site's.
async fn from_mirror<'a>(base: &Url, call: &Call<'a>, next: Next<'a>) -> Reply {
    let original = &call.request.url;
    let mut url = base.clone();
    url.set_path(&format!("{}{}", base.path().trim_end_matches('/'), original.path()));
    url.set_query(original.query());
    let mut mirrored = call.clone();
    mirrored.request.url = url.clone();
    (mirrored.cookies, mirrored.is_mirrored) = (Vec::new(), true);
    let public = call.request.headers.iter().filter(|(_, value)| !value.is_sensitive());
    mirrored.request.headers = public.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut reply = next.run(mirrored).await;
    if let Ok(response) = &mut reply.result {
        response.headers.remove(header::STRICT_TRANSPORT_SECURITY);
        let location = response.headers.get(header::LOCATION).and_then(|value| {
            let target = url.join_as_written(std::str::from_utf8(value.as_bytes()).ok()?).ok()?;
            let rest = target.as_str().strip_prefix(base.as_str())?;
            format!("{}/{rest}", &original[..Position::BeforePath]).try_into().ok()
        });
        if let Some(location) = location {
            response.headers.insert(header::LOCATION, location);
        }
    }
    reply.source.get_or_insert(url);
    reply
}

impl Middleware for Mirrors {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        // A POST may hold a password, and may be sent only once.
        if call.request.method.is_safe() { Box::pin(self.fetch(call, next)) } else { next.run(call) }
    }
}
