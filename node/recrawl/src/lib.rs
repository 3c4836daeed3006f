//! Decides from what a pass over a site has seen which items are gone, which pages to read again, and which sites are published.
//! Every file is a core; `crawl::reconcile` does the I/O. docs/recrawl.md describes the rules.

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
