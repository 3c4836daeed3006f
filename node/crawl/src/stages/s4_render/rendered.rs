//! What a page's time in the browser means for a crawl's record.

use std::sync::Arc;

use dolomedes_document::outline;
use dolomedes_fetch::Fetched;
use dolomedes_items::RuleVersion;
use dolomedes_sink::record::{Exchange, PageRecord, Rendering, StoredFile, blake3_digest};
use url::Url;

use super::{Dom, Renderer, Rendition, Target, resources::Log};
use crate::{
    model::{error_code::ErrorCode, evidence::SHELL, shortfall::Kind},
    politeness::FetchResult,
    stages::{
        Draft,
        s1_plan::Plan,
        s2_send::{archive, request::Requester},
    },
    status::{reporter::Reporter, stats::Stats},
};

/// A page with more links is no empty shell, which spares most pages the check.
const MAX_SHELL_LINKS: u32 = 8;
const MAX_SHELL_BYTES: usize = 256 << 10;

/// The text of a shell, which may have a menu, and that of an empty one, which may say that it is loading.
const MAX_SHELL_TEXT: usize = 50;
const MAX_EMPTY_TEXT: usize = 12;

/// What a page's time in the browser adds to its record.
#[derive(Default)]
pub(crate) struct Rendered {
    /// The response as it was fetched, if the DOM has taken its place.
    pub fetched: Option<Fetched>,
    pub navigation: Option<Url>,
    /// Whether items may be missing although the site has them.
    pub is_partial: bool,
    /// Set if a request has failed at each attempt, so that `--retry-failed` reaches the page.
    pub error: Option<ErrorCode>,
    pub screenshot: Option<StoredFile>,
    pub archived: Rendering,
    /// See [`Log::assets`].
    pub assets: Vec<Url>,
    charset: Option<String>,
}

impl Rendered {
    /// Corrects what the parser took from the DOM but belongs to the response.
    pub(crate) fn describe(&self, record: &mut PageRecord) {
        if let Some(fetched) = &self.fetched {
            record.charset.clone_from(&self.charset);
            let declared = dolomedes_document::scan::ContentType::of(&fetched.headers);
            record.content_type = declared.map(|it| it.essence);
        }
    }

    /// The digest of the fetched body, if that is not the record's.
    pub(crate) fn fetched_digest(&self) -> Option<String> {
        self.fetched.as_ref().map(|fetched| blake3_digest(&fetched.body))
    }
}

/// Why a page should be rendered again.
pub(crate) struct Failure {
    pub code: ErrorCode,
    /// Set if one of its requests was told to slow down.
    pub throttle: Option<FetchResult>,
}

/// The rendering of one page of a crawl.
pub(crate) struct PageRender<'a> {
    pub renderer: &'a Renderer,
    pub requester: &'a Requester,
    pub reporter: &'a Reporter,
    pub plan: &'a Plan<'a>,
    pub rules: Option<&'a Arc<RuleVersion>>,
    /// Whether a page whose requests have failed is better than another attempt.
    pub accepts_partial: bool,
    /// Whether the crawl stores the page's images.
    pub keeps_images: bool,
}

impl PageRender<'_> {
    /// Replaces `response` with the DOM if the page is rendered.
    pub(crate) async fn run(
        self,
        response: &mut Fetched,
        draft: &mut Draft,
    ) -> Result<Option<Box<Rendered>>, Failure> {
        let Self { plan, reporter, .. } = self;
        let mut room = response.room.take();
        let target = Target {
            url: &plan.work.url,
            requested: plan.requested(),
            request: plan.request(),
            response,
            rules: self.rules,
            mode: None,
            round: plan.round(),
        };
        let result = self.renderer.render(self.requester, target, &mut room).await;
        response.room = room;
        let Rendition { dom, log } = match result {
            Ok(Some(rendition)) => rendition,
            Ok(None) => return Ok(None),
            Err(error) => {
                reporter.warn("rendering", format!("{}: {error}", plan.work.url));
                draft.diagnostics.lose(Kind::Page(ErrorCode::Browser), error.to_string());
                return Err(Failure { code: ErrorCode::Browser, throttle: None });
            }
        };
        for pattern in &log.withheld {
            let text = format!(
                "a page's request {pattern} may change the site and is withheld; if it only reads, pass --follow-action REGEX"
            );
            reporter.warn("actions", text);
            reporter.stats().count_actions(pattern.clone(), 1);
        }
        if !self.accepts_partial && dom.as_ref().is_some_and(|dom| dom.may_improve) {
            return Err(Failure { code: ErrorCode::Resource, throttle: log.throttle });
        }
        let mut rendered = Box::<Rendered>::default();
        if let Some(dom) = &dom {
            draft.optional.usage.add(dom.usage);
            draft.optional.usage.add(self.requester.usage(
                plan.requested(),
                None,
                &dom.response.headers,
                &dom.response.body,
            ));
        }
        // Only the first page that uses a resource archives it, so that must not be one which is withheld.
        if !plan.is_links_only()
            && !draft.optional.usage.reserves(&self.requester.purposes, self.keeps_images)
        {
            rendered.archived.resources = self.archive(&log);
        }
        if log.has_reserved && response.wire.is_some() {
            draft.diagnostics.warn(
                "reservations",
                "--purpose keeps reserved resources of rendered pages out of the archive".into(),
            );
        }
        rendered.assets = Vec::from_iter(log.assets);
        let Some(mut dom) = dom else { return Ok(Some(rendered)) };
        self.report(&dom, draft);
        rendered.error = dom.may_improve.then_some(ErrorCode::Resource);
        rendered.screenshot = dom.screenshot.map(|png| StoredFile::new(Some("png".into()), png));
        rendered.archived.dom = response.wire.is_some().then(|| dom.response.body.clone());
        rendered.navigation = dom.navigation;
        rendered.is_partial = dom.is_partial || log.has_doubtful_data;
        rendered.charset = Some(dom.charset);
        rendered.fetched = Some(std::mem::replace(response, dom.response));
        dom.record.screenshot = rendered.screenshot.as_ref().map(|file| file.path.clone());
        draft.optional.render = Some(dom.record.into());
        draft.page.truncated = response.truncated.is_some();
        draft.page.cap = response.truncated.map(|cut| cut.as_str().into());
        Ok(Some(rendered))
    }

    /// The page's exchanges that no earlier page has archived.
    fn archive(&self, log: &Log) -> Vec<Exchange> {
        let task = &self.plan.work.task;
        let mut exchanges = Vec::new();
        for resource in log.resources.iter().filter(|resource| resource.claim()) {
            Stats::add(&self.reporter.stats().bytes_wire, resource.response.wire_bytes);
            let age_ms = u64::try_from(resource.received.elapsed().as_millis()).unwrap_or(0);
            let ended_ms = dolomedes_options::clock::wall_ms().saturating_sub(age_ms);
            let response = resource.response.clone();
            let url = resource.url.as_str();
            if let Some(exchange) =
                archive::exchange(self.requester, response, url, &resource.request_body, ended_ms)
            {
                exchanges.push(Exchange { via: Some(task.url.clone()), depth: task.depth, ..exchange });
            }
        }
        exchanges
    }

    fn report(&self, dom: &Dom, draft: &mut Draft) {
        for note in &dom.notes {
            draft.diagnostics.note(note);
        }
        if dom.is_partial {
            self.reporter.stats().error("render_incomplete");
            let kind = if dom.may_improve { Kind::Page(ErrorCode::Resource) } else { Kind::Rendering };
            draft.diagnostics.summarize(kind, dom.notes.join("; "));
        }
        if let Some(note) = dom.notes.first()
            && (dom.is_partial || !dom.record.steps.is_empty())
        {
            self.reporter.warn("rendering", format!("{}: {note}", self.plan.work.url));
        }
        for step in &dom.idle_clicks {
            let text =
                format!("the step `{step}` has found nothing to click so far; check it with `rules try`");
            self.reporter.warn("rendering", text);
        }
    }
}

/// Reports a page that was not rendered but looks as if it had to be. `has_results`: it has items or new links.
pub(crate) fn report_shell(
    plan: &Plan<'_>,
    response: &Fetched,
    has_results: bool,
    draft: &mut Draft,
    reporter: &Reporter,
) {
    let record = &draft.page;
    let is_html = record.charset.is_some() && record.redirect_to.is_none();
    if !is_html || record.links.found > MAX_SHELL_LINKS || response.body.len() > MAX_SHELL_BYTES {
        return;
    }
    let html = String::from_utf8_lossy(&response.body);
    if outline::scripts(&html).is_none() || !outline::is_bare(&html) {
        return;
    }

    // A short page is a shell too if most of its host looks exactly the same.
    draft.evidence.is_substitute = !has_results;
    let text_len = outline::body_text_len(&html);
    let is_dead_end = plan.work.task.is_seed() && record.links.found == 0;
    let count = if text_len <= MAX_SHELL_TEXT || is_dead_end { reporter.stats().count_shell() } else { 0 };
    // Many sites have one or two such pages, for a search or for settings. The summary counts those.
    let is_telling = plan.work.task.is_seed() || text_len <= MAX_EMPTY_TEXT || count > 2;
    if count > 0 && is_telling && reporter.stats().warns_of_shell() {
        let text = format!(
            "{} has scripts but almost no text; if it needs JavaScript, use --render auto",
            record.url
        );
        reporter.warn("rendering", text);
    }

    if text_len > MAX_EMPTY_TEXT || has_results || outline::has_media(&html) {
        return;
    }
    if is_dead_end {
        draft.diagnostics.summarize(Kind::Shells, "the page is empty until its scripts run");
    } else {
        draft.evidence.content = Some(SHELL);
    }
}
