//! Every way in which a crawl's result can lack data, with its name and remedy. docs/completeness.md lists them.

use std::borrow::Cow;

use dolomedes_fetch::{Cut, FailureKind};
pub use dolomedes_machine::command::shortfalls::Shortfall;
use dolomedes_netproto::wire::v1::ShortfallList;

use super::{
    cause,
    error_code::{ErrorCode, NotRequested},
};

/// The name of [`Kind::NothingReached`].
pub const NOTHING_REACHED: &str = "nothing_reached";
/// The name of [`Kind::Sink`].
pub const SINK_REJECTED: &str = "sink_rejected";
/// The name of [`Kind::TableDiffers`].
pub const TABLE_DIFFERS: &str = "table_differs";
/// The name of [`Kind::Budget`].
pub const BUDGET_REACHED: &str = "budget_reached";
const MAX_CAUSE_BYTES: usize = 500;
const MAX_URL_BYTES: usize = 8 << 10;
const INSPECT: &str = "inspect it with `dolomedes fetch`";

/// The root cause of a shortfall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The URL has no page, or only a part of it.
    Page(ErrorCode),
    /// A limit has dropped links.
    Links,
    /// The scope has refused a request that a function has built.
    OutOfScope,
    /// A page that a rule wants was skipped, because its link looks like a button or a trial has stopped its pattern.
    Withheld,
    /// A page's `nofollow` has stopped a link that only a rule leads along.
    Nofollow,
    /// A seed redirects to a site outside the scope.
    MovedSeed,
    /// Only a script leads to the further pages of a listing.
    ScriptPager,
    /// Links count as one, because the parameter in which they differ looks like a session id.
    SessionIds,
    /// A site has given its items under two names.
    Twins,
    /// Rows without a key are left over from requests that no page makes any more.
    Stranded,
    /// An option or a sink applies only to the pages from some point on.
    AddedLater,
    /// A sitemap is unreadable, in whole or in part.
    Sitemap,
    /// The browser's page may lack content.
    Rendering,
    /// The extraction could not read all of a document.
    Extraction,
    /// Text in the output could not be decoded.
    Encoding,
    /// A host's 304s were believed before its validators proved wrong.
    Stale,
    /// A rule has failed on a page.
    Rule,
    /// A field of an item has an error.
    Field,
    /// An item lacks its file.
    Download,
    /// Lines of the seed file are not URLs.
    Seeds,
    /// A sink has rejected records.
    Sink,
    /// A page is not what its listing or rule expects.
    Listing,
    /// A listing's second page repeats its first.
    Pagination,
    /// A rule has too few or too many items.
    ItemCount,
    /// Too few items have a value in a field.
    FieldEmpty,
    /// Pages of a site have shortfalls of their own. Only the list of sites has this kind.
    Unread,
    /// A field has values, but they cannot be right.
    Implausible,
    /// An item was dropped, because a different one has its key.
    KeyShared,
    /// Items are missing, but may be on a page that has failed.
    GoneUnconfirmed,
    /// Most items of a rule have vanished.
    GoneHeld,
    /// The items could not be compared with their pages.
    Unreconciled,
    /// A crash has forked a chain of requests.
    Duplicated,
    /// Many URLs of a host give one answer.
    SameAnswer,
    /// Pages are empty until their scripts run.
    Shells,
    /// A listing repeats some entries in place of others.
    Unstable,
    /// robots.txt has begun to disallow pages with items.
    Disallowed,
    /// The user has excluded pages with items, or removed their site.
    Excluded,
    /// Pages were read with other rules than the current ones.
    OldRules,
    /// A database refuses the rows that would make its table equal to the items.
    TableDiffers,
    /// It could not be compared with them.
    TableUnchecked,
    /// The format of a saved table has cut cells.
    CellsCut,
    /// A budget has ended the round.
    Budget,
    /// The same after an earlier round has ended within that budget.
    BudgetOutgrown,
    /// A later round has not got a single page.
    NothingReached,
    /// No node that answers has a copy of some records.
    RecordsUnavailable,
    /// Every copy of some records is damaged.
    RecordsDamaged,
    /// Records of earlier rounds were lost, and no round has begun since.
    RecordsLost,
    /// A round has not found the items again whose records were lost.
    ItemsLost,
}

impl Kind {
    /// The `kind` of its shortfalls.
    pub fn name(self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Page(ErrorCode::Body(Cut::WireSize | Cut::DecodedSize)) => "body_too_large",
            Self::Page(ErrorCode::Body(_)) => "body_damaged",
            Self::Page(code) => return code.text(),
            Self::Links => "links_dropped",
            Self::OutOfScope => "request_out_of_scope",
            Self::Withheld => "pages_withheld",
            Self::Nofollow => "rule_links_forbidden",
            Self::MovedSeed => "moved_seeds",
            Self::ScriptPager => "script_pagers",
            Self::SessionIds => "links_merged",
            Self::Twins => "twin_rows",
            Self::Stranded => "rows_left_over",
            Self::AddedLater => "added_later",
            Self::Sitemap => "sitemap_unreadable",
            Self::Rendering => "render_incomplete",
            Self::Extraction => "extraction",
            Self::Encoding => "text_undecodable",
            Self::Stale => "stale_answers",
            Self::Rule => "rule_failed",
            Self::Field => "field_failed",
            Self::Download => "download_failed",
            Self::Seeds => "seeds_invalid",
            Self::Sink => SINK_REJECTED,
            Self::Listing => "listing_broken",
            Self::Pagination => "pagination_ignored",
            Self::ItemCount => "item_count",
            Self::FieldEmpty => "field_empty",
            Self::Unread => "pages_unread",
            Self::Implausible => "values_implausible",
            Self::KeyShared => "key_shared",
            Self::CellsCut => "cells_cut",
            Self::Budget => BUDGET_REACHED,
            Self::BudgetOutgrown => "budget_outgrown",
            Self::GoneUnconfirmed => "gone_unconfirmed",
            Self::GoneHeld => "gone_held",
            Self::Unreconciled => "items_unreconciled",
            Self::Duplicated => "items_duplicated",
            Self::SameAnswer => "same_answer",
            Self::Shells => "script_shells",
            Self::TableDiffers => TABLE_DIFFERS,
            Self::TableUnchecked => "table_unchecked",
            Self::OldRules => "rules_outdated",
            Self::Unstable => "listing_unstable",
            Self::Disallowed => "items_disallowed",
            Self::Excluded => "items_excluded",
            Self::NothingReached => NOTHING_REACHED,
            Self::RecordsUnavailable => "records_unavailable",
            Self::RecordsDamaged => "records_damaged",
            Self::RecordsLost => "records_lost",
            Self::ItemsLost => "items_lost",
        })
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Page(code) => describe(code).1,
            Self::Links => "add the missing URLs or the site's sitemap as seeds",
            Self::OutOfScope => "start over with --scope any --fresh (or --exclude it)",
            Self::Withheld => "if such links only read, pass --follow-action REGEX (or else --exclude them)",
            Self::Nofollow => {
                "if the site is yours, start over with --ignore-robots --fresh (or else drop the rule's link)"
            }
            Self::MovedSeed => "make its target the seed, or start over with --follow-moved-seeds --fresh",
            Self::ScriptPager => {
                "click it with --render always --render-step, or have a rule request the later pages"
            }
            Self::SessionIds => "start over with --keep-tracking --fresh (or --exclude those links)",
            Self::Twins => "start over with --fold-twins --fresh",
            Self::Stranded => {
                "give the rule a `key`, and start over with --fresh (for a job, submit it again)"
            }
            Self::AddedLater => "run a round with --refresh, which reads every page again",
            Self::Sitemap => "have the site repair it (a new crawl can use seeds and --no-sitemaps)",
            Self::Rendering => "inspect it with `dolomedes fetch --render always`",
            Self::Extraction => "inspect it with `dolomedes fetch --body` (or --exclude it)",
            Self::Encoding => {
                "set the site's encoding, as in --middleware '{hosts: HOST, encoding: windows-1252}'"
            }
            Self::Stale => "no option is needed, because this host's pages are now downloaded in full",
            Self::Rule | Self::Field => "check the rule on this page with `dolomedes rules try`",
            Self::Download => "see the items' `errors`",
            Self::Seeds => {
                "correct or remove such lines of a file and run the same command again, or drop such entries of a stream with XACK"
            }
            Self::Sink => "see `rejected/` in the output for the records and the reasons",
            Self::Listing => {
                "wait for the site, or check the rule with `dolomedes rules try` (`expect.page` says what a valid page has)"
            }
            Self::Pagination => {
                "check the rule's `paginate`, or give it `expect.total` if the listing has only one page"
            }
            Self::ItemCount => {
                "check the rule with `dolomedes rules try` (`rules repair` follows a redesign, and `rules init` drafts new rules), or set its `expect.items`"
            }
            Self::FieldEmpty => {
                "check the field with `dolomedes rules try` (`rules repair` follows a redesign), or set the rule's `expect.filled` (0 for an optional field)"
            }
            Self::Implausible => {
                "look at the round with `sites --show`, and repair the rule or accept the round with `sites --accept`"
            }
            Self::Unread => "ask `dolomedes why` or `job why` about that page",
            Self::KeyShared => {
                "give the rule a `key` that tells these items apart, such as with the URL in it"
            }
            Self::CellsCut => "save the table as JSON, Parquet or SQLite, or as CSV with `items --exact`",
            Self::Budget | Self::BudgetOutgrown => "raise the budget to get the rest",
            Self::GoneUnconfirmed => {
                "wait until that page works again, or pass --accept-gone if it is meant to stay so"
            }
            Self::GoneHeld => {
                "check the rule; if the items are really gone, accept that with `sites --accept`, or for all sites with --accept-gone"
            }
            Self::Unreconciled => "leave out fields that change at each request, or divide the job",
            Self::Duplicated => "give the rule a `key`, which drops duplicates, and submit the job again",
            Self::SameAnswer => {
                "look at it in a browser, and give the crawl the cookie of a gate or a login, or wait for the site (or --exclude such links)"
            }
            Self::Shells => "pass --render auto",
            Self::TableDiffers => "change the table or the rule; the next round sends the rows again",
            Self::TableUnchecked => "check the database and the nodes; the next round compares them again",
            Self::OldRules => {
                "run the same command with --refresh, or if it has --warc with --reextract, which downloads nothing (for a job, `job refresh`)"
            }
            Self::Unstable => {
                "request an order without ties, such as by id, or if the repeats are meant, leave the total out of the rule and pass --accept-gone once"
            }
            Self::Disallowed => {
                "ask the site's owner for access, or pass --accept-gone to delete those items"
            }
            Self::Excluded => "pass --drop-excluded to remove those rows",
            Self::NothingReached => {
                "ask `dolomedes why` or `job why` about a seed, which robots.txt may now disallow"
            }
            Self::RecordsUnavailable => {
                "start that node, or remove it with `dolomedes cluster remove`; `job refresh` also writes the current pages and items again"
            }
            Self::RecordsDamaged => {
                "`job copies --verify` checks them again, and `job export --partial` saves the rest"
            }
            Self::RecordsLost => "run `job refresh`, which writes the current pages and items again",
            Self::ItemsLost => {
                "wait until that page can be read, or if its items are to go, pass --drop-excluded or --accept-gone"
            }
        }
    }

    /// A shortfall of this kind. `url` is that of an example, or empty.
    pub fn at(self, url: &str, cause: &str) -> Shortfall {
        entry(self.name().into(), url, cause, self.remedy())
    }
}

/// Whether a shortfall of this kind needs a further round after its remedy. The remedies of the others say what to run.
pub fn needs_round(kind: &str) -> bool {
    let others = [
        Kind::GoneHeld,
        Kind::Implausible,
        Kind::OldRules,
        Kind::Duplicated,
        Kind::MovedSeed,
        Kind::SessionIds,
        Kind::Twins,
        Kind::Stranded,
    ];
    !others.iter().any(|other| other.name() == kind)
}

/// Whether a result lacks only what the user's own budget leaves out. That is no reason for an alarm.
pub fn stops_at_budget(verdict: &ShortfallList) -> bool {
    matches!(&verdict.shortfalls[..], [only] if only.kind == BUDGET_REACHED)
}

/// An entry of the account, within its size limit.
pub(super) fn entry(kind: String, url: &str, cause: &str, remedy: &str) -> Shortfall {
    Shortfall {
        kind,
        url: url[..url.floor_char_boundary(MAX_URL_BYTES)].to_owned(),
        // Parts of it come from servers.
        cause: cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].replace(char::is_control, " "),
        remedy: remedy.to_owned(),
        retryable: false,
    }
}

/// Whether an error is what the user has asked for, or what the site has decided.
pub fn is_intended(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Status(404 | 410)
            | ErrorCode::RedirectScheme
            | ErrorCode::Reserved
            | ErrorCode::Unlinked
            | ErrorCode::Action
            | ErrorCode::NotRequested(NotRequested::Robots | NotRequested::Excluded)
    )
}

/// The general cause and the remedy of an error.
pub fn describe(code: ErrorCode) -> (&'static str, &'static str) {
    const ASK: &str = "ask the site's owner for access, or raise --delay";
    const WAIT: &str = "wait until the site works again";
    match code {
        ErrorCode::Fetch(FailureKind::RefusedAddress) => {
            ("its address is private", "pass --allow-net (or --exclude the host)")
        }
        ErrorCode::Fetch(kind) => ("the request got no response", cause::remedy(kind).unwrap_or(INSPECT)),
        ErrorCode::Status(401 | 403) => {
            ("the server refuses access", "give the crawl a valid login (or --exclude the URL)")
        }
        ErrorCode::Status(404 | 410) => {
            ("the seed, or the page that it redirects to, does not exist", "check its spelling")
        }
        ErrorCode::Status(429) => ("the server asks for fewer requests", "raise --delay"),
        ErrorCode::Status(500..) => ("the server has an error", WAIT),
        ErrorCode::Status(_) => ("the server does not answer with a page", INSPECT),
        ErrorCode::Body(Cut::WireSize | Cut::DecodedSize) => {
            ("the body was cut at the size limit", "raise --max-body")
        }
        ErrorCode::Body(Cut::Incomplete) => ("the body ended early", WAIT),
        ErrorCode::Body(_) => ("the body cannot be decoded", "try --header 'Accept-Encoding: identity'"),
        ErrorCode::NotArchived => {
            ("the archive has no good response to this request", "leave out --reextract")
        }
        ErrorCode::Reserved => {
            ("its site has reserved it against this --purpose", "ask the site's owner for permission")
        }
        ErrorCode::Challenge => ("the response is a bot challenge", ASK),
        ErrorCode::Login => {
            ("the page needs a login", "check the login (or --exclude what the account may not see)")
        }
        ErrorCode::Browser => ("the browser failed", "check the browser and its memory, or lower --browsers"),
        ErrorCode::Callback => {
            ("a callback has failed", "fix it; the page's record has the traceback in `notes`")
        }
        ErrorCode::Handler => {
            ("a handler has died or hung", "check its memory and output, or raise --handler-timeout")
        }
        ErrorCode::Resource => ("a script or data request of the page failed", WAIT),
        ErrorCode::RedirectWithoutLocation | ErrorCode::RedirectInvalid | ErrorCode::RedirectScheme => {
            ("the redirect has no usable target", INSPECT)
        }
        ErrorCode::RedirectLoop | ErrorCode::TooManyRedirects => (
            "the redirects never reach a page",
            "if it works in a browser, give the crawl its cookies or use --render",
        ),
        ErrorCode::NotRequested(NotRequested::RobotsUnreachable) => {
            ("robots.txt cannot be read", cause::ROBOTS_REMEDY)
        }
        ErrorCode::NotRequested(NotRequested::HostUnreachable) => ("the host has stopped responding", WAIT),
        ErrorCode::NotRequested(NotRequested::HostBlocked) => ("the host keeps rejecting requests", ASK),
        ErrorCode::NotRequested(NotRequested::Crashes) => (
            "the crawler has crashed too often with this URL leased",
            "check the machine's memory, and report this page",
        ),
        ErrorCode::Unlinked
        | ErrorCode::Action
        | ErrorCode::NotRequested(NotRequested::Robots | NotRequested::Excluded) => {
            ("it was not requested", "ask `dolomedes why`")
        }
    }
}
