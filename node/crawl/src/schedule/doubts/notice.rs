//! Finds a *notice*: a ban, an error or a gate that a host serves in place of its pages, with an ordinary status.
//!
//! When several URLs give one answer, two pages that were good are requested again. If they give the answer too, the host is
//! blocked. Otherwise one of those URLs is requested again, which shows a notice that has passed. What remains are aliases and
//! the site's own "not found" page.
//!
//! A notice that has ended before the probe is missed if the crawl has credentials, because a second request could repeat an action.
//! It is also missed if it was a redirect that could be a cookie check.

use dolomedes_raft::command::rounds::Fingerprint;

use super::{MAX_URL_BYTES, Probe, push_bounded};
use crate::model::answer::Answer;

/// The latest pages that are compared. More are kept while a slow request may still belong among them, or delays a probe.
const WINDOW: usize = 12;
const MAX_WINDOW: usize = 512;

/// How many of them must give one answer for its first check, and for its second.
const THRESHOLDS: [usize; 2] = [3, 10];

const MAX_CHECKED: usize = 32;

/// A block takes so many good pages, if there are that many, because one may itself have been an error page.
const WITNESSES: usize = 2;
const MAX_GOOD: usize = 9;

/// How often in a round pages are repeated for a notice that has passed. Some pages differ at each request.
const MAX_PASSED: u32 = 32;

#[derive(Clone, PartialEq, prost::Message)]
struct Sample {
    #[prost(string, tag = "1")]
    url: String,
    #[prost(message, required, tag = "2")]
    answer: Answer,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Recent {
    #[prost(fixed64, tag = "1")]
    answer: u64,
    #[prost(message, required, tag = "2")]
    page: Fingerprint,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Check {
    #[prost(message, required, tag = "1")]
    suspect: Sample,
    /// Those that are still to be probed.
    #[prost(string, repeated, tag = "2")]
    good_pages: Vec<String>,
    #[prost(bool, tag = "3")]
    asks_again: bool,
    #[prost(bool, tag = "4")]
    is_blocked: bool,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Nothing,
    Blocked,
    Unblocked,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Notices {
    #[prost(message, repeated, tag = "1")]
    recent: Vec<Recent>,
    /// The last few pages of each [`section`] with different answers.
    #[prost(message, repeated, tag = "2")]
    good: Vec<Sample>,
    /// The host's first page, which outlasts a round, unlike an article.
    #[prost(message, optional, tag = "3")]
    first: Option<Sample>,
    /// An answer is here once for each check that it has passed.
    #[prost(fixed64, repeated, tag = "4")]
    checked: Vec<u64>,
    #[prost(message, optional, tag = "5")]
    check: Option<Check>,
    #[prost(fixed64, optional, tag = "6")]
    pub notice: Option<u64>,
    /// The pages that were recorded with the notice. The host's next lease repeats them, since they are committed by then.
    #[prost(message, repeated, tag = "7")]
    pub wrong: Vec<Fingerprint>,
    /// How often the notice has come since the last probe.
    #[prost(uint32, tag = "8")]
    relapses: u32,
    #[prost(uint32, tag = "9")]
    passed: u32,
}

/// The directory of a URL without its digits. A ban may cover the products of a site, and spare its listings.
fn section(url: &str) -> impl Iterator<Item = u8> {
    let path = url.split('?').next().unwrap_or(url).trim_end_matches('/');
    path[..path.rfind('/').unwrap_or(0)].bytes().filter(|byte| !byte.is_ascii_digit())
}

impl Notices {
    pub(super) fn begin_round(&mut self) {
        *self = Self { first: self.first.take(), ..Self::default() };
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_blocked)
    }

    pub(crate) fn suspects_redirect(&self) -> bool {
        self.check.as_ref().is_some_and(|check| !check.suspect.answer.is_page())
    }

    pub(crate) fn last_good_page(&self) -> Option<&str> {
        Some(&self.good.last()?.url)
    }

    /// Whether a suspicion is building up against this answer.
    pub(crate) fn is_recent(&self, answer: Answer) -> bool {
        !self.checked.contains(&answer.hash) && self.recent.iter().any(|recent| recent.answer == answer.hash)
    }

    pub(crate) fn probe(&self) -> Option<(Probe, &str)> {
        let check = self.check.as_ref()?;
        Some(match check.good_pages.first() {
            Some(url) => (Probe::GoodPage, url),
            None => (Probe::Suspect, &check.suspect.url),
        })
    }

    /// Forgets the pages that no request in flight can be compared with. The slowest was overtaken by so many responses.
    pub(crate) fn trim(&mut self, overtaken_by: usize) {
        if self.check.is_none() {
            self.recent.drain(..self.recent.len().saturating_sub(WINDOW - 1 + overtaken_by));
        }
    }

    /// `may_be_action`: the URL must not be probed.
    pub(crate) fn on_page(&mut self, url: &str, page: Fingerprint, answer: Answer, may_be_action: bool) {
        let sample = Sample { url: url[..url.floor_char_boundary(MAX_URL_BYTES)].to_owned(), answer };
        if self.notice == Some(answer.hash) {
            self.relapses += 1;
            if self.check.is_none() && self.relapses as usize >= THRESHOLDS[0] {
                self.begin_check(sample, true, false);
            }
            return;
        }

        self.recent.retain(|recent| recent.page != page);
        push_bounded(&mut self.recent, Recent { answer: answer.hash, page }, MAX_WINDOW);
        if self.check.is_some() || url.len() > MAX_URL_BYTES {
            return;
        }

        let count = self.recent.iter().filter(|recent| recent.answer == answer.hash).count();
        let checks = self.checked.iter().filter(|hash| **hash == answer.hash).count();
        if THRESHOLDS.get(checks).is_some_and(|threshold| count >= *threshold) {
            let asks_again = !may_be_action && checks == 0;
            self.begin_check(sample, checks > 0, asks_again);
        } else if answer.is_page() && count == 1 && !may_be_action {
            self.first.get_or_insert_with(|| sample.clone());
            // The newest may be the first copy of a notice.
            let mut siblings =
                self.good.iter().enumerate().rev().filter(|(_, good)| section(&good.url).eq(section(url)));
            if let Some((oldest, _)) = siblings.nth(WITNESSES) {
                self.good.remove(oldest);
            }
            push_bounded(&mut self.good, sample, MAX_GOOD);
        }
    }

    /// A page of an earlier round may have changed for good reasons, so it counts only if the suspicion `is_strong`.
    fn begin_check(&mut self, suspect: Sample, is_strong: bool, asks_again: bool) {
        let mut candidates =
            Vec::from_iter(self.good.iter().rev().filter(|good| !good.answer.resembles(suspect.answer)));
        candidates.sort_by_key(|good| section(&good.url).ne(section(&suspect.url)));
        let mut good_pages = Vec::from_iter(candidates.iter().take(WITNESSES).map(|good| good.url.clone()));
        let first = self.first.as_ref().filter(|first| !first.answer.resembles(suspect.answer));
        if good_pages.is_empty() && is_strong {
            good_pages.extend(first.map(|first| first.url.clone()));
        }

        self.relapses = 0;
        if good_pages.is_empty() && (!asks_again || first.is_none()) {
            return self.pass(suspect.answer);
        }
        self.check = Some(Check { suspect, good_pages, asks_again, is_blocked: false });
    }

    fn pass(&mut self, answer: Answer) {
        // An application's shell is at every URL, and changes at all of them at once.
        self.first.take_if(|first| first.answer.hash == answer.hash);
        push_bounded(&mut self.checked, answer.hash, MAX_CHECKED);
    }

    /// `has_failed`: the probe has got no response or a server error, which ends no block.
    pub(crate) fn on_probe(&mut self, answer: Option<Answer>, has_failed: bool) -> Finding {
        let Some(mut check) = self.check.take() else { return Finding::Nothing };
        let suspect = check.suspect.answer;
        if check.good_pages.is_empty() {
            // Either answer may be the wrong one, so neither counts as a notice from now on.
            if answer.is_some_and(|answer| answer.is_page() && !answer.resembles(suspect))
                && self.passed < MAX_PASSED
            {
                self.passed += 1;
                self.discard(suspect.hash);
            } else {
                self.pass(suspect);
            }
            return Finding::Nothing;
        }

        if answer.is_some_and(|answer| answer.hash == suspect.hash) || check.is_blocked && has_failed {
            if check.good_pages.len() > 1 {
                check.good_pages.remove(0);
                self.check = Some(check);
                return Finding::Nothing;
            }
            self.notice = Some(suspect.hash);
            self.discard(suspect.hash);
            self.check = Some(Check { is_blocked: true, ..check });
            return Finding::Blocked;
        }
        if check.is_blocked {
            return Finding::Unblocked;
        }
        if check.asks_again {
            check.good_pages.clear();
            self.check = Some(check);
        } else {
            self.pass(suspect);
        }
        Finding::Nothing
    }

    fn discard(&mut self, notice: u64) {
        self.good.retain(|good| good.answer.hash != notice);
        self.first.take_if(|first| first.answer.hash == notice);
        for recent in self.recent.extract_if(.., |recent| recent.answer == notice) {
            push_bounded(&mut self.wrong, recent.page, MAX_WINDOW);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is an answer. `?` marks a probe of the good page, `=` one of the suspect, and `!` a block.
    #[test]
    fn only_a_probe_makes_a_repeated_answer_a_notice() {
        for (story, wrong) in [
            ("a b x x c d", 0),
            ("a b x x x ?b =x x x x x x x x ?b x x x", 0),
            ("x x x x x x x x x x x", 0),
            ("a b x x x ?x ?x! ?x! ?a c", 3),
            ("a x e x x ?x ?a =x x", 0),
            ("a x b x c x ?c =d e", 3),
            ("a x x x ?x! ?a b x x x ?x ?x!", 3),
        ] {
            let mut notices = Notices::default();
            let mut told = Vec::new();
            for (page, word) in story.split(' ').enumerate() {
                let letter = word.trim_matches(['?', '=', '!']);
                let answer = Answer::of_text("/", format!("<title>{letter}</title>").as_bytes());
                let Some((probe, _)) = notices.probe() else {
                    notices.trim(0);
                    notices.on_page(letter, (page as u128).into(), answer, false);
                    told.push(letter.to_owned());
                    continue;
                };
                let mark = if probe == Probe::GoodPage { "?" } else { "=" };
                let end = if notices.on_probe(Some(answer), false) == Finding::Blocked { "!" } else { "" };
                told.push(format!("{mark}{letter}{end}"));
            }
            assert_eq!((&*told.join(" "), notices.wrong.len()), (story, wrong));
        }
    }
}
