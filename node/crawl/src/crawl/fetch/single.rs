//! Fetches one page outside a crawl, through its redirects and the browser.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use dolomedes_document::scan::ContentType;
use dolomedes_netproto::fetch::Fetched;
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_rules::{RenderMode, Request};
use dolomedes_sink::{
    items::{Input, RuleVersion},
    record::RenderRecord,
};
use url::Url;

use super::{
    classify::{ResponseClass, classify},
    hsts::Hsts,
    render::{Renderer, Target},
    request::Requester,
};
use crate::{crawl::MAX_HOPS, middleware::BoxFuture};

/// How to fetch a single page.
#[derive(Clone, Copy)]
pub struct Single<'a> {
    /// Sends the requests.
    pub requester: &'a Requester,
    /// `None` if nothing is rendered.
    pub renderer: Option<&'a Renderer>,
    /// See [`Target::mode`].
    pub mode: Option<RenderMode>,
    /// They may ask for rendering.
    pub rules: Option<&'a Arc<RuleVersion>>,
    /// See [`Target::round`].
    pub round: u64,
    /// The time between the requests of a login.
    pub pause: Duration,
}

/// Called before each request. It may wait, or refuse the URL.
type Gate<'a> = &'a (dyn Fn(Url) -> BoxFuture<'a, anyhow::Result<()>> + Sync);

/// The response at the end of the redirects, with any status.
pub struct SinglePage {
    /// Its body is the DOM if it was rendered.
    pub response: Fetched,
    /// The same for extraction.
    pub input: Input,
    /// How it was rendered.
    pub render: Option<RenderRecord>,
    /// Why content may be missing.
    pub notes: Vec<String>,
}

impl<'a> Single<'a> {
    /// Follows at most [`MAX_HOPS`] redirects, also those of scripts.
    pub fn fetch(self, url: Url, request: Request) -> BoxFuture<'a, anyhow::Result<SinglePage>> {
        self.fetch_through(url, request, None)
    }

    pub(super) fn fetch_through(
        self,
        mut url: Url,
        mut request: Request,
        gate: Option<Gate<'a>>,
    ) -> BoxFuture<'a, anyhow::Result<SinglePage>> {
        let Self { requester, renderer, mode, rules, round, pause } = self;
        let (hsts, clock) = (Hsts::default(), requester.clock);
        Box::pin(async move {
            for _ in 0..=MAX_HOPS {
                // The requester has the login, and it must not be printed. Neither call can fail on an http URL.
                let _ = (url.set_username(""), url.set_password(None));
                if let Some(gate) = gate {
                    gate(url.clone()).await?;
                }
                let exchange = requester.fetch(&url, &request, pause).await;
                let class = classify(&url, &exchange);
                let mut response = exchange.with_context(|| format!("cannot fetch {url}"))?;
                hsts.learn(&url, &response.headers, clock.now_ms());
                let (shared, mut dom) = (Arc::new(request), None);
                let redirect = match class {
                    ResponseClass::Redirect(target) => Some((response.status.as_u16(), target)),
                    ResponseClass::BrokenRedirect(code) => bail!("cannot fetch {url}: {}", code.text()),
                    _ => None,
                };
                if let Some(renderer) = renderer.filter(|_| response.status.is_success()) {
                    let mut room = response.room.take();
                    let target = Target {
                        url: &url,
                        requested: &url,
                        request: &shared,
                        response: &response,
                        rules,
                        mode,
                        round,
                    };
                    dom = renderer
                        .dom(requester, target, &mut room)
                        .await
                        .with_context(|| format!("cannot render {url}"))?;
                    response.room = room;
                }
                if let Some((status, target)) =
                    redirect.or_else(|| Some((303, dom.as_mut()?.navigation.take()?)))
                {
                    let target = hsts.upgrade(target, clock.now_ms());
                    (request, url) =
                        (shared.redirected(&url, status, target.origin() == url.origin()), target);
                    continue;
                }
                let (response, render, notes) = match dom {
                    Some(dom) => (dom.response, Some(dom.record), dom.notes),
                    None => (response, None, Vec::new()),
                };
                let input = Input {
                    url,
                    request: shared,
                    content_type: ContentType::of(&response.headers),
                    truncated: response.truncated.is_some(),
                    body: response.body.clone(),
                    fetched_at: rfc3339_ms(clock.now_ms()),
                };
                return Ok(SinglePage { response, input, render, notes });
            }
            bail!("cannot fetch {url}: over {MAX_HOPS} redirects")
        })
    }
}
