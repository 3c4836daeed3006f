//! Keeps basic authentication within its account's budget. Every request with a password is an attempt to log in.
//!
//! A 401 means a wrong password, or a section that the account may not see. A *control page* tells them apart: one that the
//! site serves with the password and not without it.

use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode, header};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::sleep;
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::sender::Sender;
use crate::middleware::{
    Call, Reply,
    attempts::{MAX_REFUSALS, Withheld},
};

const MAX_ACCOUNTS: usize = 1_024;
/// Sections of a site in which a control page is sought.
const MAX_CANDIDATES: usize = 8;

/// What this process knows of its accounts.
pub(crate) struct Accounts(Mutex<LruCache<u64, Arc<Account>>>);

impl Default for Accounts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }
}

impl Accounts {
    /// The account of a request with these headers.
    pub(crate) fn of(&self, headers: &HeaderMap) -> Option<Arc<Account>> {
        let value = headers.get(header::AUTHORIZATION).filter(|value| value.is_sensitive())?.as_bytes();
        let id = value.get(..6)?.eq_ignore_ascii_case(b"basic ").then(|| xxh3_64(value))?;
        let mut accounts = self.0.lock();
        if accounts.len() > MAX_ACCOUNTS {
            accounts.pop_lru();
        }
        Some(accounts.get_or_insert(id, || Arc::new(Account { id, ..Account::default() })).clone())
    }
}

#[derive(Default)]
pub(crate) struct Account {
    id: u64,
    /// Requests take turns until one is accepted.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_accepted: bool,
    control: Option<Url>,
    /// Accepted pages, each from another section. The latest is last.
    candidates: Vec<Url>,
    /// Whether a request with the password has got a page, and no control page has been refused since.
    has_served: bool,
    /// The latest URLs that were refused.
    refused: Vec<Url>,
}

impl State {
    fn note_refusal(&mut self, url: &Url) {
        self.is_accepted = false;
        self.refused.insert(0, url.clone());
        self.refused.truncate(MAX_CANDIDATES);
    }

    /// Whether the refusals so far may all have come from other people's folders.
    fn may_try(&self, url: &Url) -> bool {
        self.has_served
            && !self.refused.is_empty()
            && self.refused.iter().all(|known| folder(known) != folder(url))
    }
}

fn folder(url: &Url) -> &str {
    url.path().trim_start_matches('/').split_once('/').map_or("", |(folder, _)| folder)
}

impl Account {
    pub(crate) async fn send(&self, sender: &Sender<'_>, call: Call<'_>) -> Reply {
        let origin = call.request.url.origin().ascii_serialization();
        self.send_within_budget(sender, call).await.unwrap_or_else(|cause| Reply::withheld(&origin, &cause))
    }

    async fn send_within_budget(&self, sender: &Sender<'_>, call: Call<'_>) -> Result<Reply, Withheld> {
        let attempts = &sender.requester.attempts;
        let guard = self.turn.lock().await;
        // The request before may have had its password accepted during that wait.
        let mut turn = (!self.state.lock().is_accepted).then_some(guard);
        let mut is_paused = false;
        let mut is_private = false;
        if turn.is_some()
            && let Err(withheld) = attempts.check(self.id).await
        {
            is_paused = true;
            if call.is_robots || call.request.method == Method::HEAD {
                return Ok(sender.exchange(without_password(&call)).await);
            }
            // The site may have refused only a section, so the pages that need no password are still fetched.
            let may_be_public = matches!(withheld, Withheld::Paused(count, _) if count < 2 * MAX_REFUSALS)
                && call.request.method == Method::GET;
            if !may_be_public {
                return Err(withheld);
            }
            is_private = is_refusal(&sender.exchange(without_password(&call)).await);
            if is_private && !self.state.lock().may_try(&call.request.url) {
                return Err(withheld);
            }
            sleep(call.pause).await;
        }
        let mut reply = sender.exchange(call.clone()).await;
        if is_refusal(&reply) {
            reply.release_room();
            self.state.lock().note_refusal(&call.request.url);
            if turn.is_none() {
                turn = Some(self.turn.lock().await);
            }
            // The last attempt of the budget goes to a control page.
            if attempts.add_refusal(self.id).await? >= MAX_REFUSALS - 1 {
                match self.ask_control_page(sender, &call).await {
                    Some(control) if is_served(&control) => attempts.succeed(self.id).await?,
                    Some(control) if is_refusal(&control) => {
                        self.state.lock().has_served = false;
                        attempts.add_refusal(self.id).await?;
                    }
                    _ => {}
                }
            }
        } else if is_served(&reply) && is_private {
            attempts.succeed(self.id).await?;
            self.state.lock().control = Some(call.request.url.clone());
        } else if is_served(&reply) && !call.is_robots && !is_paused {
            self.accept(&call);
        }
        drop(turn);
        Ok(reply)
    }

    fn accept(&self, call: &Call<'_>) {
        fn section(url: &Url) -> (Option<&str>, Option<&str>) {
            (url.host_str(), url.path().split('/').nth(1))
        }
        let mut state = self.state.lock();
        state.is_accepted = true;
        state.has_served = true;
        if call.request.method == Method::GET && call.round.is_some() {
            let url = &call.request.url;
            state.candidates.retain(|known| section(known) != section(url));
            if state.candidates.len() == MAX_CANDIDATES {
                state.candidates.remove(0);
            }
            state.candidates.push(url.clone());
        }
    }

    /// Sends the password at most once. `None` if there is no control page.
    async fn ask_control_page(&self, sender: &Sender<'_>, refused: &Call<'_>) -> Option<Reply> {
        let (mut control, mut candidates) = {
            let mut state = self.state.lock();
            (state.control.take(), std::mem::take(&mut state.candidates))
        };
        let referrer = refused.referrer.and_then(|text| Url::parse(text).ok());
        candidates.splice(..0, referrer.filter(|url| url.origin() == refused.request.url.origin()));
        candidates.retain(|url| !self.state.lock().refused.contains(url));
        let call_for = |url: &Url| {
            let mut call = refused.sibling(url.clone());
            let password = refused.request.headers.get(header::AUTHORIZATION);
            call.request.headers.extend(password.map(|value| (header::AUTHORIZATION, value.clone())));
            call
        };
        while control.is_none()
            && let Some(url) = candidates.pop()
        {
            sleep(refused.pause).await;
            let reply = sender.exchange(without_password(&call_for(&url))).await;
            control = matches!(reply.status(), Some(401 | 403 | 404)).then_some(url);
        }
        let url = control?;
        sleep(refused.pause).await;
        let reply = sender.exchange(call_for(&url)).await;
        self.state.lock().control = is_served(&reply).then_some(url);
        Some(reply)
    }
}

fn without_password<'a>(call: &Call<'a>) -> Call<'a> {
    let mut call = Call { is_anonymous: true, ..call.clone() };
    call.request.headers.remove(header::AUTHORIZATION);
    call
}

fn is_refusal(reply: &Reply) -> bool {
    reply.status() == Some(StatusCode::UNAUTHORIZED.as_u16())
}

fn is_served(reply: &Reply) -> bool {
    matches!(reply.status(), Some(200..=299 | 304))
}
