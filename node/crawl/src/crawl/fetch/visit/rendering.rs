//! The visit's step between fetching a page and reading it.

use dolomedes_document::outline;
use dolomedes_netproto::fetch::Fetched;
use dolomedes_sink::{
    items::RuleVersion,
    record::{Exchange, PageRecord, Rendering, StoredFile, blake3_digest},
};
use std::sync::Arc;
use url::Url;

use super::{INCOMPLETE_ATTEMPTS, Visitor, record::Draft};
use crate::{
    crawl::{
        ErrorCode, LeasedTask, Stats,
        fetch::render::{Dom, Renderer, Rendition, Target},
    },
    politeness::FetchResult,
};

/// A page with more links is no empty shell, which spares most pages the check.
const MAX_SHELL_LINKS: u32 = 8;
const MAX_SHELL_BYTES: usize = 256 << 10;

/// What a page's time in the browser adds to its record.
#[derive(Default)]
pub(super) struct Rendered {
    /// The response as it was fetched, if the DOM has taken its place.
    pub fetched: Option<Fetched>,
    pub navigation: Option<Url>,
    /// Whether items may be missing although the site has them.
    pub is_partial: bool,
    /// Set if a request has failed at each attempt, so that `--retry-failed` reaches the page.
    pub error: Option<ErrorCode>,
    pub screenshot: Option<StoredFile>,
    pub archived: Rendering,
    charset: Option<String>,
}

impl Rendered {
    /// Corrects what the parser took from the DOM but belongs to the response.
    pub(super) fn describe(&self, record: &mut PageRecord) {
        if let Some(fetched) = &self.fetched {
            record.charset.clone_from(&self.charset);
            let declared = dolomedes_document::scan::ContentType::of(&fetched.headers);
            record.content_type = declared.map(|it| it.essence);
        }
    }

    /// The digest of the fetched body, if that is not the record's.
    pub(super) fn fetched_digest(&self) -> Option<String> {
        self.fetched.as_ref().map(|fetched| blake3_digest(&fetched.body))
    }
}

impl Visitor {
    /// Replaces `response` with the DOM if the page is rendered. The error is the reason to try again, with the result for the
    /// host throttle.
    pub(super) async fn render(
        &self,
        renderer: &Renderer,
        work: &LeasedTask,
        rules: Option<&Arc<RuleVersion>>,
        record: &mut Draft,
        response: &mut Fetched,
    ) -> Result<(), (ErrorCode, Option<FetchResult>)> {
        let mut room = response.room.take();
        let tracking = &record.tracking;
        let requested = tracking.written().unwrap_or(&work.url);
        let target = Target {
            url: &work.url,
            requested,
            request: tracking.request(),
            response,
            rules,
            mode: None,
            round: tracking.round(),
        };
        let warn = |text| self.watch.warn("rendering", &self.job, self.clock.now_ms(), text);
        let rendered = renderer.render(&self.requester, target, &mut room).await;
        response.room = room;
        let Rendition { dom, log } = match rendered {
            Ok(Some(rendition)) => rendition,
            Ok(None) => return Ok(()),
            Err(error) => {
                warn(format!("{}: {error}", work.url));
                record.page.notes.push(error.to_string());
                return Err((ErrorCode::Browser, None));
            }
        };
        for pattern in &log.withheld {
            let text = format!(
                "a page's request {pattern} may change the site and is withheld; if it only reads, pass --follow-action REGEX"
            );
            self.watch.warn("actions", &self.job, self.clock.now_ms(), text);
            self.watch.stats.count_actions(pattern.clone(), 1);
        }
        if dom.as_ref().is_some_and(|dom| dom.may_improve)
            && work.failures + 1 < self.run.max_attempts.min(INCOMPLETE_ATTEMPTS)
        {
            return Err((ErrorCode::Resource, log.throttle));
        }
        let mut rendered = Rendered::default();
        for resource in log.resources.iter().filter(|it| !record.tracking.is_links_only() && it.claim()) {
            Stats::add(&self.watch.stats.bytes_wire, resource.response.wire_bytes);
            let age_ms = u64::try_from(resource.received.elapsed().as_millis()).unwrap_or(0);
            let exchange = self.archive(
                resource.response.clone(),
                resource.url.as_str(),
                &resource.request_body,
                self.clock.now_ms().saturating_sub(age_ms),
            );
            let (via, depth) = (Some(work.task.url.clone()), work.task.depth);
            rendered.archived.resources.extend(exchange.map(|exchange| Exchange { via, depth, ..exchange }));
        }
        if let Some(Dom {
            response: dom,
            record: mut render,
            navigation,
            screenshot,
            notes,
            is_partial,
            may_improve,
            idle_clicks,
            charset,
        }) = dom
        {
            if is_partial {
                self.watch.stats.error("render_incomplete");
            }
            if let Some(note) = notes.first().filter(|_| is_partial || !render.steps.is_empty()) {
                warn(format!("{}: {note}", work.url));
            }
            idle_clicks.iter().for_each(|step| {
                warn(format!(
                    "the step `{step}` has found nothing to click so far; check it with `rules try`"
                ))
            });
            record.page.notes.extend(notes);
            rendered.error = may_improve.then_some(ErrorCode::Resource);
            rendered.screenshot = screenshot.map(|png| StoredFile::new(&work.url, Some("image/png"), png));
            render.screenshot = rendered.screenshot.as_ref().map(|file| file.path.clone());
            rendered.archived.dom = response.wire.is_some().then(|| dom.body.clone());
            (record.page.truncated, record.page.cap) =
                (dom.truncated.is_some(), dom.truncated.map(|cut| cut.as_str().into()));
            (rendered.navigation, rendered.is_partial, rendered.charset) =
                (navigation, is_partial || log.has_doubtful_data, Some(charset));
            rendered.fetched = Some(std::mem::replace(response, dom));
            record.optional.render = Some(render.into());
            // The response may stay the same while the page changes.
            record.tracking.reads_again = true;
        }
        record.rendered = Some(rendered.into());
        Ok(())
    }

    /// Counts a page that was not rendered but looks as if it had to be.
    pub(super) fn report_shell(&self, record: &PageRecord, response: &Fetched) {
        let is_html = record.charset.is_some() && record.redirect_to.is_none();
        if !is_html || record.links.found > MAX_SHELL_LINKS || response.body.len() > MAX_SHELL_BYTES {
            return;
        }
        let html = String::from_utf8_lossy(&response.body);
        if outline::scripts(&html).is_some() && outline::is_bare(&html) && self.watch.stats.count_shell() {
            let text = format!(
                "{} has scripts but almost no text; if it needs JavaScript, use --render auto",
                record.url
            );
            self.watch.warn("rendering", &self.job, self.clock.now_ms(), text);
        }
    }
}
