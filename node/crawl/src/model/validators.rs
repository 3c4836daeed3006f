//! When a page's `ETag` and `Last-Modified` are not to be trusted. A core.

use std::time::UNIX_EPOCH;

use super::memory::Body;

const DAY_MS: u64 = 86_400_000;
/// Reproducible builds date their files 1970, 1980 or 1985. No page is older than the web, which began in 1991.
const WEB_BEGAN_MS: u64 = 662_688_000_000;
/// The fixed dates of other build tools: the starts of 2000 and 2010, and Cargo's day in 2006.
const LATER_EPOCHS_MS: [u64; 3] = [946_684_800_000, 1_262_304_000_000, 1_153_704_088_000];
/// A generator writes its sitemap a little after its pages.
const BUILD_MS: u64 = 60_000;
/// After so many downloads in a row that found no change, the dates that prompted them are taken for the time of day.
const MAX_FALSE_ALARMS: u32 = 2;

/// Why a page is downloaded although it has validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// By `--full` or `--max-validator-age`.
    Expired,
    /// By [`usual_max_age_ms`].
    Sampled,
    Host,
    Date,
    Sitemap,
    Contradicted,
}

impl Doubt {
    pub(crate) fn reason(self) -> Option<&'static str> {
        match self {
            Self::Expired | Self::Sampled => None,
            Self::Host => Some("its host has changed a page without changing its validators"),
            Self::Date => Some("its Last-Modified is in the future, or a build tool's fixed date"),
            Self::Sitemap => Some("a sitemap or feed gives a later date for it"),
            Self::Contradicted => Some("a 304 named another version"),
        }
    }
}

/// How long a page's validators are believed by default. The times differ, so that no round downloads everything, while the first
/// pages soon show whether their host's validators are frozen.
pub(crate) fn usual_max_age_ms(page: u128) -> u64 {
    7 * DAY_MS + page as u64 % (23 * DAY_MS)
}

/// What a host's 304s are worth. It is stored with the host.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct HostTrust {
    /// A page has changed behind its validators.
    #[prost(bool, tag = "1")]
    pub is_lost: bool,
    /// The last round in which a 304 was believed.
    #[prost(uint64, optional, tag = "2")]
    pub used_in: Option<u64>,
}

impl HostTrust {
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { is_lost: self.is_lost || other.is_lost, used_in: self.used_in.max(other.used_in) }
    }
}

fn parse_date(text: &str) -> Option<u64> {
    // Dates that somebody has typed often have the wrong day of the week.
    let lenient = || Some(chrono::DateTime::parse_from_rfc2822(text.rsplit(',').next()?.trim()).ok()?.into());
    let time = httpdate::parse_http_date(text).ok().or_else(lenient)?;
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).ok()
}

/// A server that compresses a page makes its tag weak, or adds the coding to it.
fn bare_tag(tag: &str) -> &str {
    let tag = tag.trim_start_matches("W/").trim_matches('"');
    let without = |coding: &&str| Some(tag.strip_suffix(coding)?.trim_end_matches(['-', ':', ';']));
    ["gzip", "-br", "zstd", "-df"].iter().find_map(without).unwrap_or(tag)
}

impl Body {
    fn date_ms(&self) -> Option<u64> {
        parse_date(self.last_modified.as_deref()?)
    }

    /// The latest `lastmod` that is no news. `None` if the page's dates in sitemaps say nothing.
    pub(crate) fn unchanged_since(&self) -> Option<u64> {
        self.lastmod_ms
            .or_else(|| Some(self.date_ms()? + BUILD_MS))
            .filter(|_| self.false_alarms < MAX_FALSE_ALARMS)
    }

    /// The evidence against its validators. `lastmod_ms` is the page's latest date in a sitemap, or 0.
    pub(crate) fn doubt(&self, lastmod_ms: u64, now_ms: u64) -> Option<Doubt> {
        // An ETag does not help, because file servers compute it from the date and the size.
        let plausible = WEB_BEGAN_MS..self.downloaded_ms.unwrap_or(now_ms).saturating_add(DAY_MS);
        if self.date_ms().is_some_and(|date| !plausible.contains(&date) || LATER_EPOCHS_MS.contains(&date)) {
            return Some(Doubt::Date);
        }
        self.unchanged_since().is_some_and(|since| lastmod_ms > since).then_some(Doubt::Sitemap)
    }

    /// Whether a 304 with these validators is about another version.
    pub(crate) fn is_contradicted(&self, etag: Option<&str>, last_modified: Option<&str>) -> bool {
        if self.etag.is_some() && self.false_alarms >= MAX_FALSE_ALARMS {
            return false;
        }
        self.etag.as_deref().zip(etag).is_some_and(|(own, other)| bare_tag(own) != bare_tag(other))
            || self.date_ms().zip(last_modified.and_then(parse_date)).is_some_and(|(own, other)| own != other)
    }

    /// Whether a server that has this body would answer the validators of `last` with 304 (RFC 9110, section 13.2.2).
    pub(crate) fn passes_for(&self, last: &Self) -> bool {
        match &last.etag {
            Some(_) => self.etag == last.etag,
            None => self.date_ms().zip(last.date_ms()).is_some_and(|(own, last)| own <= last),
        }
    }

    /// Notes that it has just been downloaded, in place of `last`.
    pub(crate) fn set_downloaded(
        &mut self,
        last: Option<&Self>,
        doubt: Option<Doubt>,
        lastmod_ms: u64,
        now_ms: u64,
    ) {
        self.downloaded_ms = Some(now_ms);
        // The sitemap that announces this version may not have been read yet.
        let may_lag = lastmod_ms == 0
            || doubt != Some(Doubt::Sitemap) && last.is_some_and(|last| !self.passes_for(last));
        let own = self.date_ms().map_or(now_ms, |date| date + BUILD_MS);
        self.lastmod_ms = Some(if may_lag { lastmod_ms.max(own) } else { lastmod_ms });
        if let Some(last) = last.filter(|last| last.digest == self.digest) {
            let was_alarm = matches!(doubt, Some(Doubt::Sitemap | Doubt::Contradicted));
            self.false_alarms = last.false_alarms.saturating_add(was_alarm.into());
        }
    }

    /// Notes a 304 that is believed. Once its dates stand still again, the next one that moves is news.
    pub(crate) fn set_confirmed(&mut self, last_modified: Option<&str>, lastmod_ms: u64, now_ms: u64) {
        // An earlier release has not dated its download.
        self.downloaded_ms.get_or_insert(now_ms);
        if Some(lastmod_ms) <= self.lastmod_ms
            && last_modified.is_none_or(|date| parse_date(date) == self.date_ms())
        {
            self.false_alarms = 0;
        }
        if lastmod_ms > 0 {
            self.lastmod_ms = Some(lastmod_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAY: &str = "Mon, 06 May 2024 10:00:00 GMT";

    fn body(etag: Option<&str>, date: &str) -> Body {
        Body { etag: etag.map(Into::into), last_modified: Some(date.into()), ..Body::default() }
    }

    #[test]
    fn only_a_date_that_cannot_be_true_is_doubted() {
        for (date, is_doubted) in [
            (MAY, false),
            ("Mon, 06 May 2024 22:00:00 GMT", false),
            ("Sunday, 06-Nov-94 08:49:37 GMT", false),
            ("0000-00-00", false),
            ("Wed, 31 Dec 1969 23:59:59 GMT", true),
            ("Thu, 01 Jan 1970 00:00:01 GMT", true),
            ("Sat, 26 Oct 1985 08:15:00 GMT", true),
            ("Sat, 01 Jan 2000 00:00:00 GMT", true),
            ("Fri, 01 Jan 2077 00:00:00 +0000", true),
        ] {
            assert_eq!(body(None, date).doubt(0, parse_date(MAY).unwrap()).is_some(), is_doubted, "{date}");
        }
    }

    #[test]
    fn another_spelling_of_a_validator_is_no_contradiction() {
        let stored = body(Some("W/\"a-gzip\""), MAY);
        assert!(!stored.is_contradicted(Some("\"a\""), Some("Mon May  6 10:00:00 2024")));
        assert!(!stored.is_contradicted(None, None));
        assert!(stored.is_contradicted(Some("\"b\""), Some(MAY)));
        assert!(stored.is_contradicted(None, Some("Sun, 05 May 2024 10:00:00 GMT")));
    }
}
