//! Records what a page may be used for, and withholds it if its site has reserved it against the `--purpose`.

use dolomedes_fetch::Fetched;
use http::header::CONTENT_TYPE;

use super::{Finding, Stages, Stop};
use crate::{
    links::rules::Source,
    middleware::Reply,
    model::{error_code::ErrorCode, omission::Omission},
    stages::{
        Draft, End,
        s1_plan::Plan,
        s5_extract::{self, page::RuleResults},
    },
};

pub(super) const RESERVED: End = End::Refused(ErrorCode::Reserved);

impl Stages {
    /// Whether robots.txt has reserved the whole host, so that a request would be of no use.
    pub(super) fn is_host_reserved(&self, plan: &Plan<'_>, draft: &mut Draft) -> bool {
        let Some(robots) = &plan.revisit.briefing.robots else { return false };
        draft.optional.usage = robots.usage().of(plan.requested());
        robots.usage().reserve_all(&self.requester.purposes)
    }

    pub(super) fn read_usage(&self, plan: &Plan<'_>, reply: &Reply, draft: &mut Draft) {
        if let Ok(response) = &reply.result {
            let robots = plan.revisit.briefing.robots.as_deref();
            draft.optional.usage =
                self.requester.usage(plan.requested(), robots, &response.headers, &response.body);
        }
    }

    /// Whether the page may be allowed only by what it says itself, which a 304 would not repeat.
    pub(super) fn may_lift_reservation(&self, draft: &Draft) -> bool {
        !self.requester.purposes.is_empty() && draft.optional.usage.allows_mining()
    }

    /// Whether the output may get images from this visit.
    pub(super) fn keeps_images(&self, plan: &Plan<'_>) -> bool {
        self.stores_images
            || plan.request().download.is_some()
            || self.extractor.current().is_some_and(|it| it.rules.downloads().next().is_some())
    }

    fn is_reserved(&self, plan: &Plan<'_>, response: &Fetched, draft: &Draft) -> bool {
        let purposes = &self.requester.purposes;
        let is_image =
            || response.headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"image/"));
        !purposes.is_empty() && draft.optional.usage.reserves(purposes, is_image() || self.keeps_images(plan))
    }

    /// Ends the visit of a reserved page. Its links are followed, because they may lead to pages that are not reserved. No rule
    /// reads it, because a rule's requests could carry its values.
    pub(super) fn withhold(
        &self,
        plan: &Plan<'_>,
        source: &Source<'_>,
        response: &Fetched,
        draft: &mut Draft,
    ) -> Result<(), Stop> {
        if response.status.as_u16() >= 400 || !self.is_reserved(plan, response, draft) {
            return Ok(());
        }
        let rules = self.extractor.current();
        let results = RuleResults {
            only: rules.as_ref().map(|it| &it.rules).filter(|rules| rules.follow_only()),
            links_only: plan.is_links_only(),
            is_reserved: true,
            lists_known: true,
            ..RuleResults::default()
        };
        let (_, links) = s5_extract::read_links(source, response, results, draft, &self.reporter);

        let mut finding = Finding::new(RESERVED, None);
        let found = finding.reading.found.get_or_insert_default();
        for target in
            links.messages.iter().filter_map(|link| link.fingerprint).chain(links.known.iter().copied())
        {
            found.add_link(Some(target));
        }
        Err(Stop::Ended(Box::new(Finding { links, ..finding })))
    }

    /// Removes what a visit has of a reserved response, however it has ended.
    pub(super) fn drop_reserved(&self, plan: &Plan<'_>, finding: &mut Finding, draft: &mut Draft) {
        draft.is_reserved = finding.end == RESERVED;
        if draft.is_reserved {
            draft.diagnostics = Default::default();
            draft.diagnostics.omit(Omission::Reserved);
            self.reporter
                .warn_of_seed(plan.work, format_args!("is withheld, because {}", Omission::Reserved.cause()));
        }

        // An archive needs the redirects to the pages that it has.
        let dropped =
            finding.response.take_if(|it| !it.status.is_redirection() && self.is_reserved(plan, it, draft));
        if draft.is_reserved || dropped.is_some() {
            finding.rendered = None;
            draft.streamed = None;
            draft.page.title = None;
            draft.optional.render = None;
        }
    }
}
