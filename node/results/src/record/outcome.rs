//! The `outcome` and `change` of a line.

use serde::{Deserialize, Serialize};

/// How the work on a URL ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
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
    #[serde(other)]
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
}

/// How a page or item compares with its last version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// It had none.
    New,
    /// It differs.
    Changed,
    /// It is the same.
    Unchanged,
    /// The site does not have it.
    Gone,
}

impl Change {
    /// The value in a line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Changed => "changed",
            Self::Unchanged => "unchanged",
            Self::Gone => "gone",
        }
    }

    /// That of something which had a last version.
    pub fn if_differs(differs: bool) -> Self {
        if differs { Self::Changed } else { Self::Unchanged }
    }
}
