//! Ordinary sites and awkward servers: each is crawled completely, or the output gives the reason.

mod breaker;
mod credentials;
mod failures;
mod groups;
mod middleware;
mod ordinary;
mod recrawl;
mod redirects;
mod sitemaps;
mod traps;

use dolomedes_tests::outcome::Records;
use dolomedes_tests::site::{Reply, Request};

/// A page without links, with its path as title. There is no robots.txt.
fn leaf(request: &Request) -> Reply {
    if request.path == "/robots.txt" { Reply::not_found() } else { Reply::page(&request.path, [""; 0]) }
}

/// Checks that each of these titles was fetched successfully exactly once.
#[track_caller]
fn assert_titles<S: AsRef<str>>(records: &Records, titles: impl IntoIterator<Item = S>) {
    for title in titles {
        let title = title.as_ref();
        let found = records.all.iter().filter(|record| record.title() == title && record.error().is_empty());
        assert_eq!(found.count(), 1, "{title} in {:#?}", records.urls());
    }
}
