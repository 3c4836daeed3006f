//! The frontier messages of requests that rules have built.
//!
//! A request that contains data from its page is dependent, so that each round builds it from fresh data. The same holds for
//! a listing's next page.

use anyhow::Context as _;
use dolomedes_raft::{
    command::{NewMessage, rounds::Recurring},
    machine::limits::TOP_PRIORITY,
};
use dolomedes_rules::{Planned, Request};
use dolomedes_sink::record::SkipReason;

use super::{LinkRules, LinkVerdict, Source, detailed_message};
use crate::model::{
    known,
    task::{self, Task},
};

impl LinkRules {
    /// The message of an entry of the rules' `start`, which is a seed.
    pub(crate) fn start(&self, planned: &Planned) -> anyhow::Result<NewMessage> {
        let url = self.page_url(planned.url.clone())?;
        let details = self.details(task::spelling(&planned.url, &url), &planned.request);
        let task = Task::page(url.to_string(), 0);
        let message = detailed_message(&url, &details, &task, self.identity(url.as_str(), &planned.request));
        let message = self.fit(message).context("a request is too large; send less data")?;
        Ok(NewMessage {
            priority: below_redirects(planned.priority.unwrap_or(message.priority), &planned.request),
            ..message
        })
    }
}

impl Source<'_> {
    /// Classifies a request that a rule has built. A download is in scope where an asset would be. The next page of a
    /// listing is visited only through this one, like the target of a redirect.
    pub(crate) fn built(
        &self,
        Planned { url: written, priority, request, is_link }: &Planned,
        is_next_page: bool,
    ) -> LinkVerdict {
        let (rules, is_file) = (self.rules, request.download.is_some());
        let url = match self.admit(written.as_str(), rules.fingerprint(written.as_str()), true, is_file) {
            Ok(url) => url,
            Err(reason) => return reason.map_or(LinkVerdict::Unusable, LinkVerdict::Skipped),
        };
        let deliberate;
        let request = match rules.action(written) {
            Some(reason) if *is_link || reason == SkipReason::Logout && !is_file => {
                return LinkVerdict::Skipped(reason);
            }
            Some(_) => {
                deliberate = Request { is_deliberate: true, ..request.clone() };
                &deliberate
            }
            _ => request,
        };
        let depth = self.task.depth.saturating_add(u32::from(!is_file));
        let (identity, rank) = (rules.identity(url.as_str(), request), rules.rank(depth));
        let dependent = is_next_page || request.depends_on_page();
        if !dependent && rules.known.contains(known::entry(identity, rank)) {
            return LinkVerdict::Known(identity);
        }
        // The files of one item follow each other, and all belong to its page.
        let page = self.task.referrer.clone().filter(|_| self.request.download.is_some());
        let referrer = page.or_else(|| Some(Task::referrer_of(&self.task.url, self.root.as_ref())));
        let task = Task { referrer, ..Task::page(url.to_string(), depth) };
        let message = self.message_with(&url, Some(written), &task, request, identity);
        let is_packed = !is_file && prost::Message::encoded_len(request) > task::MAX_PLAIN_REQUEST;
        let Some(mut message) = rules.fit(message).filter(|_| !is_packed || rules.is_reconciled) else {
            return LinkVerdict::Skipped(SkipReason::TooLong);
        };
        // A listing's next page goes ahead of the last visits of its former pages, which may hold the same keys.
        let usual = if is_file { TOP_PRIORITY } else { message.priority.max(is_next_page.into()) };
        message.priority = below_redirects(priority.unwrap_or(usual), request);
        if dependent || rank > 0 {
            let hints = Recurring { dependent, round: self.round, rank, ..Recurring::wrap(&message.payload) };
            message.payload = hints.to_payload();
        }
        LinkVerdict::New(message)
    }
}

/// The redirect after a POST must be followed before the next POST, because sites keep its result in the session.
fn below_redirects(priority: u8, request: &Request) -> u8 {
    if request.method.is_some() { priority.min(TOP_PRIORITY - 1) } else { priority }
}
