//! Turns the result of a robots.txt fetch into a verdict with an expiry, and serializes it for the host
//! state. The caller fetches and follows redirects. `now` is an argument in Unix milliseconds.

use std::time::Duration;

use dolomedes_document::url::AsWritten as _;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use url::Url;

use super::{rules::RobotsRules, usage::UsageRules};

/// Maximum redirects to follow for robots.txt, to any host; RFC 9309 section 2.3.1.2 asks for at least five.
/// Beyond that, the file is unavailable. The rules always apply to the original host.
pub const MAX_REDIRECTS: usize = 5;

/// How long a verdict is cached (RFC 9309 section 2.4).
const TTL_MS: u64 = 24 * 60 * 60 * 1000;

/// How long rules may be used after their last successful fetch while the file is unreachable, and how long an
/// unreachable file disallows everything before it is treated as unavailable (RFC 9309 sections 2.4 and 2.3.1.4).
const STALE_MS: u64 = 30 * TTL_MS;

/// Maximum retry delay for an unreachable file.
const RETRY_MAX_MS: u64 = 60 * 60 * 1000;

/// Minimum retry delay for a file that was given up: long enough to fail the URLs that wait for it.
const GIVEN_UP_MS: u64 = 10_000;

/// Maximum size of an encoded verdict. It leaves space for the rest of the 64 KiB host state.
pub const MAX_ENCODED_BYTES: usize = 60 * 1024;

const FORMAT: u8 = 1;

/// How the fetch ended.
#[derive(Clone, Copy, Debug)]
pub enum RobotsAnswer<'a> {
    /// A response, redirects followed.
    Response {
        /// Its status.
        status: u16,
        /// Its decoded body.
        body: &'a [u8],
        /// Whether the body was truncated.
        truncated: bool,
    },
    /// More than [`MAX_REDIRECTS`] redirects, or an invalid one.
    RedirectsExceeded,
    /// No response: a DNS, connection, TLS or timeout error.
    Unreachable,
}

/// Settings for interpreting robots.txt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotsPolicy {
    /// The crawler's product token ([`super::product_token`]).
    pub token: String,
    /// Whether 401 and 403 forbid everything. RFC 9309 section 2.3.1.3 lets a crawler proceed; some site owners mean
    /// the contrary.
    pub forbidden_disallows: bool,
    /// Initial retry delay for an unreachable file, in milliseconds. It triples up to an hour, like the retry delay of
    /// a page.
    pub retry_min_ms: u64,
}

/// The basis of a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VerdictKind {
    /// A file was read.
    Rules,
    /// There is no file: everything is allowed.
    Unavailable,
    /// Access to the file is forbidden, and the policy treats that as disallowing everything.
    Forbidden,
    /// The file cannot be reached: everything is disallowed.
    Unreachable,
    /// The file cannot be reached, but a cached copy is still valid.
    Stale,
}

/// The cached robots.txt decision for a host, with its expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotsVerdict {
    kind: VerdictKind,
    rules: RobotsRules,
    /// When the file was last read, or first became unreachable.
    since_ms: u64,
    expires_ms: u64,
    failures: u32,
}

impl RobotsVerdict {
    /// Builds the verdict for a fetch result. Relative sitemap URLs are resolved against `url`. `previous` is the last
    /// verdict, even if it has expired.
    pub fn from_answer(
        answer: RobotsAnswer<'_>,
        url: Option<&Url>,
        policy: &RobotsPolicy,
        previous: Option<&Self>,
        now_ms: u64,
    ) -> Self {
        let settled = |kind, rules| Self {
            kind,
            rules,
            since_ms: now_ms,
            expires_ms: now_ms.saturating_add(TTL_MS),
            failures: 0,
        };
        match answer {
            RobotsAnswer::Response { status: 200..=299, body, truncated } => {
                settled(VerdictKind::Rules, RobotsRules::parse(body, truncated, &policy.token, url))
            }
            RobotsAnswer::Response { status: 401 | 403, .. } if policy.forbidden_disallows => {
                settled(VerdictKind::Forbidden, RobotsRules::default())
            }
            RobotsAnswer::Response { status: 300..=428 | 430..=499, .. }
            | RobotsAnswer::RedirectsExceeded => settled(VerdictKind::Unavailable, RobotsRules::default()),
            RobotsAnswer::Response { .. } | RobotsAnswer::Unreachable => {
                Self::unreachable(policy, previous, now_ms)
            }
        }
    }

    fn unreachable(policy: &RobotsPolicy, previous: Option<&Self>, now_ms: u64) -> Self {
        let failures = previous.map_or(0, |verdict| verdict.failures).saturating_add(1);
        let wait = Backoff::from_millis(policy.retry_min_ms.max(1), RETRY_MAX_MS)
            .with_factor(3)
            .delay_ms(failures - 1);
        let verdict = |kind, rules, since_ms| Self {
            kind,
            rules,
            since_ms,
            expires_ms: now_ms.saturating_add(wait),
            failures,
        };
        let is_old = |since_ms: u64| now_ms.saturating_sub(since_ms) > STALE_MS;
        match previous {
            Some(Self { kind: VerdictKind::Rules | VerdictKind::Stale, rules, since_ms, .. })
                if !is_old(*since_ms) =>
            {
                verdict(VerdictKind::Stale, rules.clone(), *since_ms)
            }
            Some(Self { kind: VerdictKind::Unreachable, since_ms, .. }) if is_old(*since_ms) => {
                verdict(VerdictKind::Unavailable, RobotsRules::default(), *since_ms)
            }
            // Keep counting the outage, so that the host stays allowed without another month of waiting.
            Some(Self { kind: VerdictKind::Unavailable, since_ms, failures: 1.., .. }) => {
                verdict(VerdictKind::Unavailable, RobotsRules::default(), *since_ms)
            }
            Some(Self { kind: VerdictKind::Unreachable, since_ms, .. }) => {
                verdict(VerdictKind::Unreachable, RobotsRules::default(), *since_ms)
            }
            _ => verdict(VerdictKind::Unreachable, RobotsRules::default(), now_ms),
        }
    }

    /// The basis of the verdict.
    pub fn kind(&self) -> VerdictKind {
        self.kind
    }

    /// Whether the URL, of the verdict's host, may be fetched.
    pub fn allows(&self, url: &Url) -> bool {
        match self.kind {
            VerdictKind::Rules | VerdictKind::Stale => self.rules.allows(url),
            VerdictKind::Unavailable => true,
            VerdictKind::Forbidden | VerdictKind::Unreachable => url.path() == "/robots.txt",
        }
    }

    /// The line of the file that disallows the URL, in normal form.
    pub fn disallowing_line(&self, url: &Url) -> Option<String> {
        self.rules.disallowed_by(url).map(|pattern| format!("Disallow: {pattern}"))
    }

    /// When the file has to be fetched (again), in milliseconds since 1970.
    pub fn expires_ms(&self) -> u64 {
        self.expires_ms
    }

    /// Whether the verdict has not expired.
    pub fn is_fresh(&self, now_ms: u64) -> bool {
        // A clock that was set back must not make a verdict last for ever, nor a failure last for a day.
        let longest_ms = if self.failures > 0 { RETRY_MAX_MS } else { TTL_MS };
        now_ms < self.expires_ms && self.expires_ms <= now_ms.saturating_add(longest_ms)
    }

    /// Resets the outage start and retry time of an unreachable file, for a new owner with a different clock;
    /// see `HostThrottle::forget_waits`.
    pub fn forget_times(&mut self, now_ms: u64) {
        if self.kind == VerdictKind::Unreachable {
            (self.since_ms, self.expires_ms) = (now_ms, 0);
        }
    }

    /// Makes the next request fetch robots.txt again.
    pub fn expire(&mut self) {
        self.expires_ms = 0;
    }

    /// Counts an unreachable file as having failed `attempts` times, because further attempts are not worth the wait.
    pub fn give_up(&mut self, attempts: u32, now_ms: u64) {
        if self.kind == VerdictKind::Unreachable && self.failures < attempts {
            self.failures = attempts;
            self.expires_ms = self.expires_ms.max(now_ms.saturating_add(GIVEN_UP_MS));
        }
    }

    /// Removes the sitemaps, which are queued once and need not be replicated with the host state.
    pub fn take_sitemaps(&mut self) -> Vec<Url> {
        self.rules.take_sitemaps()
    }

    /// How many times in a row the file could not be reached.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Approximate heap size of the rules, in bytes.
    pub fn heap_bytes(&self) -> usize {
        self.rules.patterns().map(|(_, pattern)| pattern.len() + 64).sum::<usize>()
            + self.usage().heap_bytes()
    }

    /// The host state stores these rules after its other fields, where earlier releases do not look.
    pub fn usage(&self) -> &UsageRules {
        &self.rules.usage
    }

    /// What the site allows its content to be used for.
    pub fn usage_mut(&mut self) -> &mut UsageRules {
        &mut self.rules.usage
    }

    /// The site's crawl-delay.
    pub fn crawl_delay(&self) -> Option<Duration> {
        self.rules.crawl_delay()
    }

    /// The sitemaps that the file names.
    pub fn sitemaps(&self) -> &[Url] {
        self.rules.sitemaps()
    }

    /// Serializes the verdict for the host state, in at most [`MAX_ENCODED_BYTES`]. Sitemaps are dropped
    /// first. If the rules still do not fit, an expired verdict is written, so that the next owner refetches
    /// the file.
    pub fn encode(&self) -> Vec<u8> {
        let full = self.encode_with(self.rules.sitemaps(), self.expires_ms);
        if full.len() <= MAX_ENCODED_BYTES {
            return full;
        }
        let without_sitemaps = self.encode_with(&[], self.expires_ms);
        if without_sitemaps.len() <= MAX_ENCODED_BYTES {
            return without_sitemaps;
        }
        let expired = Self {
            kind: VerdictKind::Unreachable,
            rules: RobotsRules::default(),
            since_ms: self.since_ms,
            expires_ms: 0,
            failures: self.failures,
        };
        expired.encode_with(&[], 0)
    }

    fn encode_with(&self, sitemaps: &[Url], expires_ms: u64) -> Vec<u8> {
        let mut out = Encoder::versioned(FORMAT);
        out.u8(match self.kind {
            VerdictKind::Rules => 0,
            VerdictKind::Unavailable => 1,
            VerdictKind::Forbidden => 2,
            VerdictKind::Unreachable => 3,
            VerdictKind::Stale => 4,
        });
        out.uint(self.since_ms).uint(expires_ms).uint(u64::from(self.failures));
        out.option(self.crawl_delay(), |out, delay| {
            out.uint(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        });
        out.list(sitemaps, |out, url| {
            out.str(url.as_str());
        });
        let patterns: Vec<(bool, &str)> = self.rules.patterns().collect();
        out.list(&patterns, |out, (allow, pattern)| {
            out.bool(*allow).str(pattern);
        });
        out.finish()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Decoder::new("robots verdict", bytes);
        if input.u8()? != FORMAT {
            return Err(input.error("unknown format version"));
        }
        let kind = match input.u8()? {
            0 => VerdictKind::Rules,
            1 => VerdictKind::Unavailable,
            2 => VerdictKind::Forbidden,
            3 => VerdictKind::Unreachable,
            4 => VerdictKind::Stale,
            _ => return Err(input.error("unknown verdict kind")),
        };
        let (since_ms, expires_ms, failures) = (input.uint()?, input.uint()?, input.uint32()?);
        let crawl_delay = input.option(Decoder::uint)?.map(Duration::from_millis);
        let sitemaps = input.list(|input| {
            let text = input.str()?;
            Url::parse_as_written(text).map_err(|_| input.error("a sitemap is not a URL"))
        })?;
        let patterns = input.list(|input| Ok((input.bool()?, input.bytes()?)))?;
        input.finish()?;
        Ok(Self {
            kind,
            rules: RobotsRules::from_parts(&patterns, crawl_delay, sitemaps),
            since_ms,
            expires_ms,
            failures,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const HOUR: u64 = 60 * 60 * 1000;

    fn policy() -> RobotsPolicy {
        RobotsPolicy { token: "dolomedes".to_owned(), forbidden_disallows: false, retry_min_ms: 30_000 }
    }

    fn response(status: u16, body: &str) -> RobotsAnswer<'_> {
        RobotsAnswer::Response { status, body: body.as_bytes(), truncated: false }
    }

    fn from_answer(answer: RobotsAnswer<'_>, previous: Option<&RobotsVerdict>, now: u64) -> RobotsVerdict {
        RobotsVerdict::from_answer(answer, None, &policy(), previous, now)
    }

    fn page() -> Url {
        Url::parse("http://a.test/private/x").unwrap()
    }

    /// The verdict for each kind of fetch result.
    #[test]
    fn outcomes() {
        use VerdictKind::*;
        let body = "User-agent: *\nDisallow: /private\n";
        for (answer, kind, allowed, life) in [
            (response(200, body), Rules, false, 24 * HOUR),
            (response(200, ""), Rules, true, 24 * HOUR),
            (response(204, ""), Rules, true, 24 * HOUR),
            (response(302, body), Unavailable, true, 24 * HOUR),
            (RobotsAnswer::RedirectsExceeded, Unavailable, true, 24 * HOUR),
            (response(401, body), Unavailable, true, 24 * HOUR),
            (response(403, body), Unavailable, true, 24 * HOUR),
            (response(404, body), Unavailable, true, 24 * HOUR),
            (response(410, ""), Unavailable, true, 24 * HOUR),
            (response(429, ""), Unreachable, false, 30_000),
            (response(500, ""), Unreachable, false, 30_000),
            (response(503, body), Unreachable, false, 30_000),
            (response(999, ""), Unreachable, false, 30_000),
            (RobotsAnswer::Unreachable, Unreachable, false, 30_000),
        ] {
            let verdict = from_answer(answer, None, NOW);
            assert_eq!(verdict.kind(), kind, "{answer:?}");
            assert_eq!(verdict.allows(&page()), allowed, "{answer:?}");
            assert_eq!(verdict.expires_ms(), NOW + life, "{answer:?}");
            assert!(verdict.is_fresh(NOW) && !verdict.is_fresh(NOW + life));
            assert!(verdict.allows(&Url::parse("http://a.test/robots.txt").unwrap()));
        }
        let strict = RobotsPolicy { forbidden_disallows: true, ..policy() };
        let verdict = RobotsVerdict::from_answer(response(403, ""), None, &strict, None, NOW);
        assert_eq!((verdict.kind(), verdict.allows(&page())), (Forbidden, false));
    }

    #[test]
    fn a_cached_copy_is_used_while_the_file_is_unreachable() {
        let good = from_answer(response(200, "User-agent: *\nDisallow: /private"), None, NOW);
        let later = NOW + 25 * HOUR;
        let stale = from_answer(response(503, ""), Some(&good), later);
        assert_eq!(stale.kind(), VerdictKind::Stale);
        assert!(!stale.allows(&page()) && stale.allows(&Url::parse("http://a.test/").unwrap()));
        assert_eq!(stale.expires_ms(), later + 30_000);
        let again = from_answer(RobotsAnswer::Unreachable, Some(&stale), later + HOUR);
        assert_eq!((again.kind(), again.failures()), (VerdictKind::Stale, 2));
        // A month measured on another node's clock does not count, so the host stays disallowed.
        let mut handed_over = from_answer(RobotsAnswer::Unreachable, None, NOW);
        handed_over.forget_times(NOW + 31 * 24 * HOUR);
        assert!(!handed_over.is_fresh(NOW));
        let next = from_answer(RobotsAnswer::Unreachable, Some(&handed_over), NOW + 31 * 24 * HOUR);
        assert_eq!((next.kind(), next.failures()), (VerdictKind::Unreachable, 2));
        let month = from_answer(RobotsAnswer::Unreachable, Some(&again), NOW + 31 * 24 * HOUR);
        assert_eq!((month.kind(), month.failures()), (VerdictKind::Unreachable, 3));
        // A missing file does not count as a cached copy.
        let missing = from_answer(response(404, ""), None, NOW);
        assert_eq!(from_answer(response(500, ""), Some(&missing), later).kind(), VerdictKind::Unreachable);
        let back = from_answer(response(200, ""), Some(&month), NOW + 32 * 24 * HOUR);
        assert_eq!((back.kind(), back.failures()), (VerdictKind::Rules, 0));
    }

    #[test]
    fn waits_grow_and_end_after_a_month() {
        let (mut verdict, mut now, mut waits) = (None, NOW, Vec::new());
        while now < NOW + 30 * 24 * HOUR {
            let next = from_answer(RobotsAnswer::Unreachable, verdict.as_ref(), now);
            assert!(!next.allows(&page()));
            waits.push((next.expires_ms() - now) / 1000);
            now = next.expires_ms();
            verdict = Some(next);
        }
        assert_eq!(waits[..7], [30, 90, 270, 810, 2430, 3600, 3600]);
        let given_up = from_answer(RobotsAnswer::Unreachable, verdict.as_ref(), now + HOUR);
        assert_eq!((given_up.kind(), given_up.allows(&page())), (VerdictKind::Unavailable, true));
        let still = from_answer(RobotsAnswer::Unreachable, Some(&given_up), now + 2 * HOUR);
        assert_eq!(still.kind(), VerdictKind::Unavailable);
    }

    #[test]
    fn a_clock_set_back_ends_freshness() {
        assert!(!from_answer(response(404, ""), None, NOW).is_fresh(NOW - HOUR));
    }

    #[test]
    fn verdicts_survive_encoding() {
        let body =
            "User-agent: dolomedes\nCrawl-delay: 2\nDisallow: /a*b$\nAllow: /ü\nSitemap: http://a.test/s.xml";
        let good = from_answer(response(200, body), None, NOW);
        for verdict in [
            from_answer(response(404, ""), None, NOW),
            from_answer(response(500, ""), None, NOW),
            from_answer(response(500, ""), Some(&good), NOW + HOUR),
            good,
        ] {
            assert_eq!(RobotsVerdict::decode(&verdict.encode()).unwrap(), verdict);
        }
        assert!(RobotsVerdict::decode(&[9]).is_err());
        assert!(RobotsVerdict::decode(&[]).is_err());
    }

    #[test]
    fn rules_that_do_not_fit_are_fetched_again() {
        let lines: String = (0..9000).map(|n| format!("Disallow: /private/{n:06}\n")).collect();
        let verdict = from_answer(response(200, &format!("User-agent: *\n{lines}")), None, NOW);
        let bytes = verdict.encode();
        assert!(bytes.len() <= MAX_ENCODED_BYTES);
        let read = RobotsVerdict::decode(&bytes).unwrap();
        assert!(!read.is_fresh(NOW) && !read.is_fresh(0));
        assert!(!read.allows(&page()));
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = RobotsVerdict::decode(&bytes);
            let mut bytes = bytes;
            bytes.insert(0, FORMAT);
            let _ = RobotsVerdict::decode(&bytes);
        }

        #[test]
        fn any_file_survives_encoding(body in "(user-agent: \\*\n)?((dis)?allow: [/a-z*$%#ü]{0,6}\n|[\\PC]{0,8}\n){0,8}") {
            let verdict = from_answer(response(200, &body), None, NOW);
            prop_assert_eq!(RobotsVerdict::decode(&verdict.encode()).unwrap(), verdict);
        }
    }
}
