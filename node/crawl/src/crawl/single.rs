//! Fetches and reads one page outside a crawl, by looping over the verdicts that a crawl would queue.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, bail};
use dolomedes_document::outline;
use dolomedes_fetch::{FetchFailure, Fetched};
use dolomedes_items::{Comparison, Input, Output, Pending, RuleVersion, extract};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_rules::{Content, Problem, RenderMode, Request};
use dolomedes_sink::record::RenderRecord;
use http::StatusCode;
use tokio::sync::OwnedSemaphorePermit;
use url::Url;

use crate::{
    links::hsts::Hsts,
    middleware::{BoxFuture, Call},
    model::{challenge, diagnostics::Diagnostics, error_code::ErrorCode, shortfall, task::MAX_HOPS},
    politeness::shared::Permit,
    stages::{
        s2_send::{host_result, request::Requester},
        s3_judge::{
            self, Policy, Verdict,
            document::{self, Document},
        },
        s4_render::{Dom, Renderer, Target},
        s5_extract::outline::Outline,
    },
};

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

/// Keeps the requests for a page polite.
pub trait Gate: Sync {
    /// Runs before each request, also after a redirect. May wait, or refuse the URL.
    fn before<'a>(&'a self, url: &'a Url) -> BoxFuture<'a, anyhow::Result<Option<Permit>>>;
}

/// One request, judged and rendered.
pub struct Step {
    /// As it was fetched.
    pub result: Result<Fetched, FetchFailure>,
    /// The verdict on the response, or [`Verdict::Follow`] if a script leaves the page.
    pub verdict: Verdict,
    /// If it was rendered.
    pub dom: Option<Dom>,
}

/// The response at the end of the redirects, with any status.
pub struct SinglePage {
    /// The status of the response.
    pub status: StatusCode,
    /// Its body is the DOM if it was rendered.
    pub input: Input,
    /// How it was rendered.
    pub render: Option<RenderRecord>,
    /// A PNG, if one was asked for.
    pub screenshot: Option<bytes::Bytes>,
    /// What the stages have found so far. Each way to read the page adds to it.
    pub diagnostics: Diagnostics,
    /// What it may be used for. Only a [scraper](super::scraper) adds robots.txt and the page itself.
    pub usage: dolomedes_document::usage::Usage,
    /// The memory permit of a large body.
    _room: Option<Arc<OwnedSemaphorePermit>>,
}

impl<'a> Single<'a> {
    /// Makes one request. It is not retried, so a partial body is a page.
    pub async fn step(
        self,
        permit: Option<Permit>,
        url: &Url,
        request: &Arc<Request>,
    ) -> anyhow::Result<Step> {
        let Self { requester, renderer, mode, rules, round, pause } = self;
        let sent = || permit.iter().for_each(Permit::on_sent);
        let mut result =
            requester.send(Call { pause, ..requester.call(url, None).built(request) }, &sent).await.result;
        if let Some(permit) = permit {
            permit.finish(host_result(&result, SystemTime::now()));
        }
        let mut verdict =
            s3_judge::response(url, &result, Policy { accepts_partial: true, ..Policy::default() });
        let mut dom = None;
        if let (Some(renderer), Ok(response), Verdict::Page) = (renderer, &mut result, &verdict)
            && response.status.is_success()
        {
            let mut room = response.room.take();
            let target = Target { url, requested: url, request, response, rules, mode, round };
            dom = renderer
                .dom(requester, target, &mut room)
                .await
                .with_context(|| format!("cannot render {url}"))?;
            response.room = room;
        }
        if let Some(target) = dom.as_ref().and_then(|dom| dom.navigation.clone()) {
            verdict = Verdict::Follow(target);
        }
        Ok(Step { result, verdict, dom })
    }

    /// Follows at most [`MAX_HOPS`] redirects, also those of scripts and stubs. A bot challenge is an error.
    pub fn fetch(
        self,
        mut url: Url,
        request: Request,
        gate: Option<&'a dyn Gate>,
    ) -> BoxFuture<'a, anyhow::Result<SinglePage>> {
        let hsts = Hsts::default();
        let clock = self.requester.clock;
        let mut request = Arc::new(request);
        let mut may_repeat = true;
        Box::pin(async move {
            for _ in 0..=MAX_HOPS {
                // The requester has the login, and it must not be printed. Neither call can fail on an http URL.
                let _ = (url.set_username(""), url.set_password(None));
                let permit = match gate {
                    Some(gate) => gate.before(&url).await?,
                    None => None,
                };
                let Step { result, mut verdict, dom } = self.step(permit, &url, &request).await?;
                let fetched = result.with_context(|| format!("cannot fetch {url}"))?;
                hsts.learn(&url, &fetched.headers, clock.now_ms());
                let Fetched { status, headers, body, .. } =
                    dom.as_ref().map_or(&fetched, |dom| &dom.response);
                if verdict == Verdict::Page && status.is_success() {
                    let is_get = request.method.is_none();
                    verdict = document::judge(
                        Document { url: &url, is_get, headers, body, navigation: None },
                        may_repeat,
                    );
                }
                match verdict {
                    // The caller decides what an error status means.
                    Verdict::Page | Verdict::Repeat(ErrorCode::Status(_)) => {
                        return Ok(SinglePage::fetched(&url, &request, fetched, dom, clock.now_ms()));
                    }
                    Verdict::Follow(target) => {
                        // A refresh or a script makes a GET, as a 303 does.
                        let status = if status.is_redirection() { status.as_u16() } else { 303 };
                        let target = hsts.upgrade(target, clock.now_ms());
                        request = Arc::new(request.redirected(&url, status, target.origin() == url.origin()));
                        url = target;
                    }
                    Verdict::Repeat(ErrorCode::RedirectLoop) => may_repeat = false,
                    Verdict::Repeat(code) | Verdict::Fail(code) => match challenge::vendor(headers, body) {
                        Some(vendor) => {
                            bail!("{url} answers with a bot challenge of {vendor}; ask its owner for access")
                        }
                        None => bail!("cannot fetch {url}: {}", code.text()),
                    },
                }
            }
            bail!("cannot fetch {url}: over {MAX_HOPS} redirects")
        })
    }
}

impl SinglePage {
    /// A page from a file or a record.
    pub fn stored(input: Input) -> Self {
        let diagnostics = Diagnostics::default();
        Self {
            status: StatusCode::OK,
            input,
            render: None,
            screenshot: None,
            usage: Default::default(),
            diagnostics,
            _room: None,
        }
    }

    fn fetched(url: &Url, request: &Arc<Request>, fetched: Fetched, dom: Option<Dom>, now_ms: u64) -> Self {
        let response = dom.as_ref().map_or(&fetched, |dom| &dom.response);
        let input = s3_judge::input_of(url, request, response, &rfc3339_ms(now_ms));
        let mut page = Self { status: response.status, _room: response.room.clone(), ..Self::stored(input) };
        if let Some(cut) = s3_judge::lost_end(response) {
            let (cause, remedy) = shortfall::describe(ErrorCode::Body(cut));
            let text = format!("the page is incomplete, because {cause}; {remedy}");
            page.diagnostics.lose(shortfall::Kind::Page(ErrorCode::Body(cut)), text);
        }

        let Some(dom) = dom else { return page };
        for note in dom.notes {
            if dom.is_partial {
                page.diagnostics.lose(shortfall::Kind::Rendering, note);
            } else {
                page.diagnostics.note(note);
            }
        }
        for step in dom.idle_clicks {
            page.diagnostics.note(format!("the step `{step}` has found nothing to click"));
        }
        Self { render: Some(dom.record), screenshot: dom.screenshot, usage: dom.usage, ..page }
    }

    /// Applies rules as a crawl would, but fetches no files and knows only the keys in `seen`.
    pub async fn items(&mut self, rules: &Arc<RuleVersion>, seen: &mut HashSet<u128>) -> Output {
        let id_url = dolomedes_items::id_url(self.input.url.as_str(), &self.input.request.record());
        let with = Comparison { id_url, ..Comparison::default() };
        let pending = Pending::start(self.input.clone(), Some(rules.clone()), None, false, with);
        let mut output = pending.finish().await;
        output.settle_offline(seen);
        self.report(output)
    }

    /// Extracts the content and the metadata. Call it on the [pool](dolomedes_items::on_pool).
    pub fn content(&mut self, content: Option<Content>, wants_metadata: bool) -> Output {
        self.report(extract(&self.input, None, content, wants_metadata, &Comparison::default()))
    }

    fn report(&mut self, mut output: Output) -> Output {
        // The page has a more exact diagnostic for a body that was cut.
        output.found.problems.retain(|(problem, _)| *problem != Problem::Partial);
        self.diagnostics.add_problems(&output.found.problems);
        output
    }

    /// Counts it as a loss if the page is empty until its scripts run.
    pub fn report_shell(&mut self) {
        let html = String::from_utf8_lossy(&self.input.body);
        if self.render.is_none() && outline::scripts(&html).is_some() && outline::is_bare(&html) {
            let cause = "it has scripts but almost no text; if it needs JavaScript, pass --render always";
            self.diagnostics.lose(shortfall::Kind::Shells, cause);
        }
    }

    /// Reads the title, and the links if they are wanted.
    pub fn outline(&mut self, wants_links: bool) -> Outline {
        Outline::of(&self.input, wants_links, &mut self.diagnostics)
    }
}
