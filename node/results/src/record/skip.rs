//! A link that a crawl did not follow: one line of skipped.jsonl.

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

/// The file in OUT that `--skipped` writes.
pub const SKIPPED_FILE: &str = "skipped.jsonl";

/// Why a link was not followed. The names in JSON never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SkipReason {
    /// Its host, domain or path is outside `--scope`.
    Scope,
    /// It matches no `--include`.
    Include,
    /// It matches an `--exclude`.
    Exclude,
    /// Its page is at `--max-depth`.
    Depth,
    /// The link or its page says `nofollow`.
    Nofollow,
    /// It leads further into a trap.
    Trap,
    /// An asset on a host that `--assets-host` does not name.
    AssetsHost,
    /// It would probably end the crawl's session.
    Logout,
    /// It would probably change something on the site.
    Action,
    /// The rules follow only their own links.
    FollowOnly,
    /// The URL is over the length limit.
    TooLong,
    /// Its page's links are over the size limit.
    TooMany,
}

/// Skipped links by reason.
pub type SkipCounts = BTreeMap<SkipReason, u64>;

impl SkipReason {
    /// The name in JSON, the cause, and how to get such URLs.
    fn words(self) -> [&'static str; 3] {
        const AS_SEED: &str = "add it as a seed";
        match self {
            Self::Scope => {
                ["scope", "it is outside --scope", "add it as a seed, or start over with a wider --scope"]
            }
            Self::Include => [
                "include",
                "it matches no --include",
                "add it as a seed, or start over with another --include",
            ],
            Self::Exclude => [
                "exclude",
                "it matches an --exclude, or `exclude` in the rules",
                "start over without that --exclude, or edit the rules and refresh",
            ],
            Self::Depth => [
                "depth",
                "it is deeper than --max-depth",
                "add it as a seed, or start over with a higher --max-depth",
            ],
            Self::Nofollow => [
                "nofollow",
                "the link or its page is marked nofollow",
                "add it as a seed, or start over with --ignore-robots if the site is yours",
            ],
            Self::Trap => [
                "trap",
                "it looks like part of a trap",
                "add it as a seed, or run the crawl again with --traps off",
            ],
            Self::AssetsHost => [
                "assets_host",
                "it is an asset on another host",
                "pass that host as --assets-host, and refresh the crawl",
            ],
            Self::Logout => [
                "logout",
                "it would probably end the crawl's login",
                "pass --follow-logout, and refresh the crawl",
            ],
            Self::Action => [
                "action",
                "it looks like an action, which could change the site under the crawl's login",
                "if it only reads, pass a --follow-action that matches it, and refresh the crawl",
            ],
            Self::FollowOnly => [
                "follow_only",
                "the rules have `follow-only`, and no `follow` selects the link",
                "add a `follow` for it, and refresh the crawl",
            ],
            Self::TooLong => ["too_long", "it is longer than 4,096 bytes", "such URLs cannot be crawled"],
            Self::TooMany => ["too_many", "the links of its page exceed the size limit", AS_SEED],
        }
    }

    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        self.words()[0]
    }

    /// The cause, as a clause about the URL.
    pub fn cause(self) -> &'static str {
        self.words()[1]
    }

    /// How to get the URL.
    pub fn remedy(self) -> &'static str {
        self.words()[2]
    }
}

/// One line of skipped.jsonl. `url` comes first, so that a search need not parse the lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedLink<'a> {
    /// In canonical form if it has one.
    pub url: Cow<'a, str>,
    /// Why it was not followed.
    pub reason: SkipReason,
    /// The pattern of a trap or an action, or where `nofollow` stands.
    pub detail: Option<Cow<'a, str>>,
    /// The page with the link.
    pub referrer: Cow<'a, str>,
}
