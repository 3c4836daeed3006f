//! What the frontier remembers of a URL's last visit, and how a new result compares with it. A core.

use data_encoding::HEXLOWER;
use dolomedes_document::url::{CanonicalRules, canonical};
use dolomedes_fetch::Conditional;
use dolomedes_items::Digests;
use dolomedes_options::ChangeBy;
use dolomedes_raft::command::{rounds::Schedule, shortfalls::Shortfall};
use dolomedes_results::record::Change;
use dolomedes_sink::record::{Capture, PageRecord};
use xxhash_rust::xxh3::xxh3_64;

const DIGEST_PREFIX: &str = "blake3:";
/// Longer validators are not used.
const MAX_VALIDATOR_BYTES: usize = 512;

/// The last body of a URL.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Body {
    #[prost(bytes = "vec", tag = "1")]
    pub digest: Vec<u8>,
    /// The hash of its content, with `--change-by content`.
    #[prost(fixed64, optional, tag = "2")]
    pub content: Option<u64>,
    /// The hash of the options under which it was processed completely. Only under the same ones can that work be skipped.
    #[prost(fixed64, optional, tag = "3")]
    pub context: Option<u64>,
    #[prost(string, optional, tag = "4")]
    pub etag: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub last_modified: Option<String>,
    #[prost(message, optional, tag = "6")]
    pub capture: Option<Capture>,
    /// `None` if no rules ran.
    #[prost(message, optional, tag = "7")]
    pub items: Option<Digests>,
    /// The hash of the response headers that decide which links it yields.
    #[prost(fixed64, tag = "8")]
    pub headers: u64,
    /// What its result lacked, which a 304 confirms too.
    #[prost(message, repeated, tag = "9")]
    pub shortfalls: Vec<Shortfall>,
    /// When it was last downloaded. This and the next two fields are set only if it has [validators](super::validators).
    #[prost(uint64, optional, tag = "10")]
    pub downloaded_ms: Option<u64>,
    /// The latest date in a sitemap that it accounts for.
    #[prost(uint64, optional, tag = "11")]
    pub lastmod_ms: Option<u64>,
    /// How many downloads in a row a new date has prompted in vain.
    #[prost(uint32, tag = "12")]
    pub false_alarms: u32,
    /// Whether some of its links were skipped as a trap.
    #[prost(bool, tag = "13")]
    pub has_trap: bool,
    /// See [`History::generation`](crate::config::History::generation).
    #[prost(uint32, tag = "14")]
    pub generation: u32,
}

/// What is stored with a URL in the frontier.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Memory {
    #[prost(message, optional, tag = "1")]
    pub body: Option<Body>,
    /// See [`redirect_key`].
    #[prost(fixed64, optional, tag = "2")]
    pub redirect: Option<u64>,
    /// The URL has redirected since it had `body`. The chain may still return to it, as a cookie check does.
    #[prost(bool, tag = "3")]
    pub hidden: bool,
    /// The adaptive interval.
    #[prost(uint64, tag = "4")]
    pub interval_ms: u64,
    /// The round in which `hidden` was set.
    #[prost(uint64, tag = "5")]
    pub hidden_in: u64,
    /// It is a seed that has been missing since the first round.
    #[prost(bool, tag = "6")]
    pub never_existed: bool,
    /// Present if the page has had entries of a listing.
    #[prost(message, optional, tag = "7")]
    pub listed: Option<Listed>,
    /// It has been in the rules' `start`, so it is a seed only while it still is.
    #[prost(bool, tag = "8")]
    pub was_start: bool,
    /// Whether `redirect` is permanent.
    #[prost(bool, tag = "9")]
    pub has_moved: bool,
    /// In a job with rules, the node that has made the last visit.
    #[prost(uint64, optional, tag = "10")]
    pub node: Option<u64>,
    /// Whether a temporary redirect has ever taken the place of its body.
    #[prost(bool, tag = "11")]
    pub had_body: bool,
    /// The items that its errback has given in the last visit.
    #[prost(message, optional, tag = "12")]
    pub errback_items: Option<Digests>,
    /// The round in which `node` has visited it.
    #[prost(uint64, tag = "13")]
    pub node_round: u64,
}

/// What a page of a listing should look like.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Listed {
    #[prost(string, tag = "1")]
    pub rule: String,
    #[prost(string, tag = "2")]
    pub rules_version: String,
    #[prost(message, required, tag = "3")]
    pub layout: dolomedes_rules::Layout,
    /// The last visit did not find it so.
    #[prost(bool, tag = "4")]
    pub was_broken: bool,
    /// How its link to another page of the listing ends, or empty.
    #[prost(string, tag = "5")]
    pub next_link: String,
}

/// What a visit found at a URL.
pub(crate) enum Found {
    Gone,
    /// `for_good`: the chain is not expected to return.
    Redirect {
        target: u64,
        for_good: bool,
        round: u64,
    },
    Body(Box<Body>),
    /// A 304.
    NotModified,
}

/// Identifies a redirect's target regardless of session parameters.
pub(crate) fn redirect_key(target: &str, rules: &CanonicalRules) -> u64 {
    xxh3_64(canonical::parse(target, rules).as_ref().map_or(target, url::Url::as_str).as_bytes())
}

impl Body {
    /// The bytes of a record's `digest`.
    pub(crate) fn parse_digest(text: &str) -> Option<Vec<u8>> {
        HEXLOWER.decode(text.strip_prefix(DIGEST_PREFIX)?.as_bytes()).ok()
    }

    pub(crate) fn validator(header: &Option<String>) -> Option<String> {
        header.clone().filter(|value| value.len() <= MAX_VALIDATOR_BYTES)
    }

    pub(crate) fn conditional(&self) -> Option<Conditional> {
        let [etag, last_modified] = [&self.etag, &self.last_modified]
            .map(|value| http::HeaderValue::from_bytes(value.as_ref()?.as_bytes()).ok());
        Some(Conditional { etag, last_modified }).filter(|conditional| *conditional != Conditional::default())
    }

    /// Completes the record of a 304, which has no body and need not repeat the validators. Takes those that it has.
    pub(crate) fn confirm(&mut self, record: &mut PageRecord) {
        record.digest = Some([DIGEST_PREFIX, &HEXLOWER.encode(&self.digest)].concat());
        for (header, stored) in
            [(&mut record.etag, &mut self.etag), (&mut record.last_modified, &mut self.last_modified)]
        {
            *stored = Self::validator(header).or(stored.take());
            *header = header.take().or_else(|| stored.clone());
        }
    }

    /// Compares the bodies if either visit lacks what `by` names.
    pub(crate) fn differs(&self, last: &Self, by: ChangeBy) -> bool {
        let same_body = self.digest == last.digest;
        match (by, self.content.zip(last.content), self.items.as_ref().zip(last.items.as_ref())) {
            (ChangeBy::Content, Some((new, old)), _) => !same_body && new != old,
            (ChangeBy::Items, _, Some((new, old))) => !new.same_items(old),
            _ => !same_body,
        }
    }
}

impl Memory {
    /// The body that a 304 would confirm. `returns`: the request is a redirect chain's return to its URL.
    pub(crate) fn current_body(&self, returns: bool) -> Option<&Body> {
        self.body.as_ref().filter(|_| returns || !self.hidden)
    }

    /// Takes in a result. Returns its change, and the last body if the URL no longer has any.
    pub(crate) fn update(&mut self, found: Found, by: ChangeBy, returns: bool) -> (Change, Option<Body>) {
        let is_new = self.body.is_none() && (returns || self.redirect.is_none());
        // The redirect that a chain returns from is still there.
        let redirect = if returns { self.redirect } else { self.redirect.take() };
        let (change, lost) = match found {
            Found::Redirect { .. } if returns => {
                return (if is_new { Change::New } else { Change::Unchanged }, None);
            }
            Found::Redirect { target, for_good, round } => {
                self.has_moved = for_good;
                self.had_body |= self.body.is_some() && !for_good;
                // A redirect in a later round shows that the first did not return. Within a round, it may still be under way.
                let lost = self.body.take_if(|_| for_good || self.hidden && self.hidden_in != round);
                (self.redirect, self.hidden, self.hidden_in) = (Some(target), self.body.is_some(), round);
                return (
                    if is_new { Change::New } else { Change::if_differs(redirect != Some(target)) },
                    lost,
                );
            }
            Found::Gone => (Change::Gone, self.body.take()),
            Found::NotModified => (Change::Unchanged, None),
            Found::Body(body) => {
                let differs = self.current_body(returns).is_none_or(|last| body.differs(last, by));
                self.body = Some(*body);
                (if is_new { Change::New } else { Change::if_differs(differs) }, None)
            }
        };
        self.hidden = false;
        (change, lost)
    }

    /// Shortens the interval by 20 % after a change and lengthens it by 40 % otherwise, as Apache Nutch does by default.
    pub(crate) fn adapt(&mut self, change: Change, schedule: Schedule) {
        let last = schedule.bound(self.interval_ms);
        self.interval_ms = schedule.bound(match change {
            Change::New => 0,
            Change::Changed => last - last / 5,
            Change::Unchanged | Change::Gone => last.saturating_add(last / 5 * 2),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a`: a body; `a1`: with content 1; `>x` and `=>x`: a temporary and a permanent redirect; `^`: on a chain's return;
    /// `+`: in the round of the last visit.
    fn changes(visits: &str, by: ChangeBy) -> String {
        let mut memory = Memory::default();
        let mut round = 0;
        let step = |visit: &str| {
            round += u64::from(!visit.starts_with(['+', '^']));
            let visit = visit.trim_start_matches('+');
            let (returns, visit) = visit.strip_prefix('^').map_or((false, visit), |rest| (true, rest));
            let found = match (visit, visit.split_once('>')) {
                ("404", _) => Found::Gone,
                ("304", _) => Found::NotModified,
                (_, Some((kind, to))) => {
                    Found::Redirect { target: xxh3_64(to.as_bytes()), for_good: kind == "=", round }
                }
                _ => Found::Body(Box::new(Body {
                    digest: visit[..1].into(),
                    content: visit[1..].parse().ok(),
                    ..Body::default()
                })),
            };
            let (change, lost) = memory.update(found, by, returns);
            format!("{}{}", change.as_str(), if lost.is_some() { "!" } else { "" })
        };
        visits.split(' ').map(step).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_result_is_compared_with_the_last() {
        for (visits, expected) in [
            ("a a b 304 404 404 b", "new unchanged changed unchanged gone! gone new"),
            ("a =>x =>x =>y a", "new changed! unchanged changed changed"),
            ("a >x >x a", "new changed unchanged! changed"),
            ("a >x +>x ^304 >x >x", "new changed unchanged unchanged unchanged unchanged!"),
            ("a >x a a", "new changed changed unchanged"),
            (
                ">x ^a >x ^a >x ^304 a >x ^b",
                "new new unchanged unchanged unchanged unchanged unchanged changed changed",
            ),
            (">x ^>y ^a >x ^>y ^a", "new new new unchanged unchanged unchanged"),
            (">x 404 >x", "new gone new"),
        ] {
            assert_eq!(changes(visits, ChangeBy::Body), expected, "{visits}");
        }
    }

    #[test]
    fn content_decides_when_both_visits_have_it() {
        assert_eq!(changes("a b1 c1 d2 e", ChangeBy::Content), "new changed unchanged changed changed");
    }

    #[test]
    fn the_interval_follows_the_changes_within_its_bounds() {
        use Change::{Changed, New, Unchanged};
        let mut memory = Memory::default();
        let intervals =
            [New, Unchanged, Unchanged, Unchanged, Changed, Changed, Changed, Changed].map(|change| {
                memory.adapt(change, Schedule { min_ms: 1_000, max_ms: 2_000 });
                memory.interval_ms
            });
        assert_eq!(intervals, [1_000, 1_400, 1_960, 2_000, 1_600, 1_280, 1_024, 1_000]);
    }
}
