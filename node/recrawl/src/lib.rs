//! Decides from what a pass over a site has seen which items are gone, which pages to read again, and which sites are published.
//! Every file is a core; `crawl::reconcile` does the I/O. docs/recrawl.md describes the rules.
//!
//! It runs on one node, with about 25 bytes of memory for each item, 150 for each page and 1 kB for each site. An entry that moves to
//! a page that the round has already read is gone until the next round, unless a second reading finds it.

mod absences;
mod audit;
mod baseline;
mod census;
mod checks;
pub mod contents;
pub mod copy;
mod fate;
mod guard;
mod item;
mod listings;
mod pass;
mod reach;
mod review;
mod sites;
mod stock;
mod tally;
#[cfg(test)]
mod tests;
mod walk;

pub use self::{
    audit::Audit,
    baseline::Baseline,
    census::Census,
    pass::{MAX_ENTRIES, Pass},
    reach::Roots,
    review::{Message, Review},
    tally::RuleRound,
    walk::Walk,
};
