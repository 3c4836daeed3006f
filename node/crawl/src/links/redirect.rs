//! The next hop of a redirect chain: the URL to request and, separately, the key that deduplicates it. A core.

use dolomedes_document::url::{CanonicalError, OutReason, Verdict, registrable_domain};
use dolomedes_raft::{command::NewMessage, machine::limits::TOP_PRIORITY};
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::rules::{Source, skip_reason};
use crate::model::task::{MAX_HOPS, RESPELLED, Task, TaskKind};

/// How often one chain may request the same URL.
const MAX_VISITS: usize = 3;

/// The decision about a redirect.
#[derive(Debug)]
pub(crate) enum Hop {
    Follow(NewMessage),
    Skipped(SkipReason),
    /// To exactly the URL that was requested.
    ToItself,
    Loop,
    TooMany,
}

impl Hop {
    /// Its target as a record shows it.
    pub(crate) fn shown(&self, target: &Url) -> String {
        match self {
            Self::Skipped(reason) => super::actions::shown(target, *reason),
            _ => target.to_string(),
        }
    }
}

/// Decides on a redirect with `status` from `source` to `target`, and returns the URL of the next hop. `has_cookies`: cookies may make
/// a URL that the chain has already requested respond differently.
pub(crate) fn next_hop(
    source: &Source<'_>,
    target: Url,
    status: u16,
    has_cookies: bool,
) -> Result<(Url, Hop), CanonicalError> {
    let (rules, from) = (source.rules, source.task);
    let mut literal = rules.hsts.upgrade(target, source.now_ms);
    let canonical = rules.page_url(literal.clone())?;
    // An upgrade to https keeps the headers.
    let is_same_host = canonical.origin() == source.url.origin()
        || canonical.scheme() == "https"
            && canonical.port().is_none()
            && canonical.host() == source.url.host();
    let request = source.request.redirected(source.requested, status, is_same_host);
    let identify = |url: &Url| rules.identity(url.as_str(), &request);
    let wanted = from.kind != TaskKind::Page
        || request.download.is_some()
            && matches!(source.scope(&canonical), Verdict::Out(OutReason::Prefix | OutReason::NotIncluded))
        || source.scope(&canonical).is_in()
        || rules.is_on_assets_host(&canonical)
        || source.may_leave_for(&canonical, true)
        || from.is_seed() && rules.reach.follows_moved_seeds
        || (from.is_seed() || promises_return(source, &canonical)) && same_site(source.url, &canonical);

    let mut via = from.via.clone();
    via.push(
        rules.identity(&from.url, source.request)
            ^ if source.requested == source.url { 0 } else { RESPELLED },
    );
    let count = |entry: u128| via.iter().filter(|hop| **hop == entry).count();
    let visits = |url: &Url| count(identify(url));
    let identity = identify(&canonical);
    let was_respelled = count(identity ^ RESPELLED) > 0;
    literal.set_fragment(canonical.fragment());
    // Neither can fail on an http URL.
    let _ = (literal.set_username(""), literal.set_password(None));
    // A server that redirects away from the canonical form requires its own form of the URL, such as one with a session
    // id.
    let subject = (count(identity) > 0 || was_respelled).then_some(identity);
    let insists = subject.is_some() && literal.as_str().len() <= 2 * rules.canonical.max_bytes;
    let has_own_key = !was_respelled || insists && literal != canonical;
    let (url, written) = if insists { (literal, None) } else { (canonical, Some(literal)) };
    // No URL contains a space, so this key is no other URL's. It is the same when this hop is repeated after a crash.
    let key_of_repeat = || rules.fingerprint(&format!("{url} {via:x?}"));

    let key = match visits(&url) {
        _ if url == *source.requested && request.method == source.request.method => {
            return Ok((url, Hop::ToItself));
        }
        0 if !wanted && subject.is_none() => {
            let reason = match source.scope(&url) {
                Verdict::Out(reason) => skip_reason(reason),
                Verdict::In => SkipReason::Scope,
            };
            return Ok((url, Hop::Skipped(reason)));
        }
        0 if has_own_key => identify(&url),
        0 => key_of_repeat(),
        1..MAX_VISITS if has_cookies => key_of_repeat(),
        _ => return Ok((url, Hop::Loop)),
    };
    // The user has asked for a download, and for a URL that only moves to https or gains a slash.
    let is_same_page = url.path().trim_end_matches('/') == source.url.path().trim_end_matches('/')
        && url.query() == source.url.query();
    let is_wanted = is_same_page || request.download.is_some();
    if let Some(reason) = rules.action(written.as_ref().unwrap_or(&url)).filter(|_| !is_wanted) {
        return Ok((url, Hop::Skipped(reason)));
    }
    if via.len() > MAX_HOPS {
        return Ok((url, Hop::TooMany));
    }
    let task = Task { url: url.to_string(), via, ..from.clone() };
    let Some(mut message) = rules.fit(source.message_with(&url, written.as_ref(), &task, &request, key))
    else {
        return Ok((url, Hop::Skipped(SkipReason::TooLong)));
    };
    // An item waits for its file, and a session for the request that shows the result of its POST.
    if request.download.is_some() || !request.after.is_empty() {
        message.priority = TOP_PRIORITY;
    }
    Ok((url, Hop::Follow(source.dependent(message, subject))))
}

/// The hop to what may be a cookie gate that many pages share. It runs first and cannot return to each of them, so the
/// source is retried instead, and the chain does not remember it.
pub(crate) fn to_gate(source: &Source<'_>, gate: &Url) -> NewMessage {
    let task = Task { url: gate.to_string(), via: vec![0], ..source.task.clone() };
    let hop =
        source.dependent(source.message(gate, None, &task, source.rules.fingerprint(gate.as_str())), None);
    NewMessage { priority: TOP_PRIORITY, ..hop }
}

/// Whether a target on another host has the source in its query, as single sign-on and consent pages do.
fn promises_return(source: &Source<'_>, target: &Url) -> bool {
    let path = &source.url[url::Position::BeforePath..];
    source.scope(target) == Verdict::Out(OutReason::Host)
        && target.query_pairs().any(|(_, value)| value == path || value == source.url.as_str())
}

pub(crate) fn same_site(one: &Url, other: &Url) -> bool {
    match (registrable_domain(one), registrable_domain(other)) {
        (Some(one), Some(other)) => one == other,
        _ => one.host_str() == other.host_str(),
    }
}
