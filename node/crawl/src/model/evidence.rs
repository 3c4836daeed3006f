//! What a visit and the [doubts](crate::schedule::doubts) about its host tell each other.

use super::answer::Answer;

/// A failure that may be the node's, and not the site's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Symptom {
    /// The host does not respond.
    Unreachable = 0,
    /// Unrelated sites give one and the same answer.
    Filtered = 1,
    /// A handler has failed on a page.
    Handler = 2,
    /// A page has lost items.
    Missing = 3,
    /// The answer has a status that gateways and proxies give.
    Gateway = 4,
}

/// What it means if a page is denied to a crawl with credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Denial {
    /// Nothing shows whether the session works.
    #[default]
    Unexplained,
    /// A probe can show that.
    Untested,
    /// It has worked since this page was first denied.
    Deliberate,
    SessionEnded,
}

/// What a visit is told before its request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Briefing {
    /// The [hash](Answer::hash) of what the host is known to serve in place of pages.
    pub notice: Option<u64>,
    /// Whether another node may be asked.
    pub may_refer: bool,
    pub denial: Denial,
    pub robots: Option<std::sync::Arc<crate::robots::RobotsVerdict>>,
    /// The URL's pattern, if its links have turned out to be actions.
    pub action: Option<String>,
    /// Whether they may still turn out so.
    pub is_trial: bool,
}

/// What a visit or a probe has found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence {
    /// The fingerprint of its message.
    pub page: u128,
    /// Whether it is a GET without further headers, which a probe can repeat.
    pub is_plain: bool,
    pub is_repeatable: bool,
    /// Whether it may have changed something under a login, so that no probe repeats it.
    pub may_be_action: bool,
    /// Whether a redirect has led to it.
    pub is_target: bool,
    pub answer: Option<Answer>,
    /// The exact hash of an HTML page or a redirect's target.
    pub content: Option<u64>,
    /// Whether data is surely lost if most of the host has that content.
    pub is_substitute: bool,
    /// Whether the run has `--accept-gone`.
    pub is_accepted: bool,
    /// A hash of the other body that the page had at its last visit.
    pub replaces: Option<u64>,
    pub symptom: Option<Symptom>,
    /// The node to which this page was missing a moment ago.
    pub refutes: Option<u64>,
    /// Whether it waits for a probe of the session.
    pub is_denied: bool,
    /// For a link on trial, whether it has only redirected back to a known page.
    pub bounces: Option<bool>,
    /// Whether trap detection needs the page once more.
    pub wants_second_fetch: bool,
}

/// The [`Evidence::content`] of every page that is empty until its scripts run.
pub(crate) const SHELL: u64 = 1;
