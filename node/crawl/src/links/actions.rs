//! Decides which URLs a crawl leaves alone, because they may change the site. A core.

use dolomedes_document::{
    scan::action_links::Mark,
    url::{
        action::{self, Sign},
        pattern::UrlPatterns,
    },
};
use dolomedes_sink::record::SkipReason;
use http::Method;
use url::{Position, Url};

use crate::{config::CrawlConfig, credentials};

/// Said once when a crawl with credentials starts.
pub(crate) const ADVICE: &str = "note: this crawl has credentials. It skips links that look like actions, but cannot \
    recognise them all, so use a read-only account";

#[derive(Clone, Debug, Default)]
pub(crate) struct ActionGuard {
    /// Whether the crawl has neither credentials nor `--safe-link`. It then skips only the links that evidently are actions.
    pub is_anonymous: bool,
    follows_logout: bool,
    /// The patterns of `--follow-action`.
    allowed: UrlPatterns,
    /// If any pattern is set, a link that matches none is skipped as a possible action.
    safe: UrlPatterns,
}

impl ActionGuard {
    pub(crate) fn new(config: &CrawlConfig) -> Self {
        Self {
            is_anonymous: !credentials::are_in_crawl(config) && config.run.safe_links.patterns().is_empty(),
            follows_logout: config.run.follow_logout,
            allowed: config.run.follow_actions.clone(),
            safe: config.run.safe_links.clone(),
        }
    }

    /// Why a discovered URL is skipped.
    pub(crate) fn check(&self, url: &Url) -> Option<SkipReason> {
        if self.is_anonymous {
            return self.judge(url, action::is_evident(url).then_some(Sign::Verb)?);
        }
        let is_unnamed = !self.safe.patterns().is_empty() && !self.safe.is_match(url);
        self.judge(url, action::sign(url).or(is_unnamed.then_some(Sign::Verb))?)
    }

    /// Why a link is skipped whose markup has this mark.
    pub(crate) fn check_marked(&self, url: &Url, mark: Mark) -> Option<SkipReason> {
        if mark == Mark::Button && (self.is_anonymous || self.safe.is_match(url) || !action::is_command(url))
        {
            return None;
        }
        let sign = action::sign(url).unwrap_or(Sign::Verb);
        if self.is_anonymous && sign == Sign::Logout {
            return None;
        }
        self.judge(url, sign)
    }

    /// The same for a request of a page's script. Those often send a token only to read.
    pub(crate) fn check_scripted(&self, url: &Url, method: &Method) -> Option<SkipReason> {
        if matches!(*method, Method::GET | Method::HEAD | Method::POST) {
            self.judge(url, action::sign(url).filter(|sign| *sign != Sign::Token)?)
        } else {
            self.check_marked(url, Mark::Method).filter(|_| method != Method::OPTIONS)
        }
    }

    fn judge(&self, url: &Url, sign: Sign) -> Option<SkipReason> {
        match sign {
            Sign::Logout => (!self.follows_logout).then_some(SkipReason::Logout),
            Sign::Verb | Sign::Token => (!self.allowed.is_match(url)).then_some(SkipReason::Action),
        }
    }
}

/// A skipped URL as output shows it. The query of an action often holds a token.
pub(crate) fn shown(url: &Url, reason: SkipReason) -> String {
    match reason {
        SkipReason::Logout => url[..Position::AfterPath].to_owned(),
        SkipReason::Action => action::without_tokens(url),
        _ => url.to_string(),
    }
}

/// The warning for a skipped URL. It is the same for all URLs of one pattern.
pub(crate) fn warning(url: &Url, reason: SkipReason) -> String {
    if reason == SkipReason::Logout {
        let query = if url.query().is_some() { "?…" } else { "" };
        let page = shown(url, reason);
        return format!(
            "the logout link {page}{query} is skipped to keep the login; --follow-logout follows it"
        );
    }
    let pattern = action::pattern(url);
    format!(
        "links like {pattern} may change the site and are skipped; if they only read, pass --follow-action REGEX"
    )
}
