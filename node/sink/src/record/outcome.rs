//! The `outcome` of a page record.

use crate::totals::Class;

/// How the work on a URL ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlOutcome {
    /// A final response, whatever its status.
    Fetched,
    /// A redirect with a usable target.
    Redirected,
    /// A final response for a sitemap.
    Sitemap,
    /// Not requested, or not worth another attempt.
    Refused,
    /// No usable response after the last attempt.
    Failed,
}

impl UrlOutcome {
    /// The value in pages.jsonl.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fetched => "fetched",
            Self::Redirected => "redirected",
            Self::Sitemap => "sitemap",
            Self::Refused => "refused",
            Self::Failed => "failed",
        }
    }

    /// The inverse of [`as_str`](Self::as_str).
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Fetched, Self::Redirected, Self::Sitemap, Self::Refused, Self::Failed];
        all.into_iter().find(|outcome| outcome.as_str() == text)
    }

    /// The total that a record with this outcome counts towards.
    pub fn class(self, has_error: bool) -> Class {
        match self {
            Self::Fetched if has_error => Class::ErrorStatus,
            Self::Fetched => Class::Ok,
            Self::Redirected => Class::Redirect,
            Self::Sitemap => Class::Sitemap,
            Self::Refused => Class::Refused,
            Self::Failed => Class::Failed,
        }
    }
}
