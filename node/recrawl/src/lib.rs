//! Decides from what a pass over a site has seen which items are gone, which are held back and why, and which pages to read again.
//! Every file is a core; `crawl::reconcile` does the I/O. docs/recrawl.md describes the rules.

mod absences;
mod census;
pub mod contents;
pub mod copy;
mod drift;
mod fate;
mod guard;
mod item;
mod listings;
mod pass;
mod reach;
mod review;
mod stock;
#[cfg(test)]
mod tests;
mod walk;

pub use self::{
    census::Census,
    drift::{Baseline, RuleRound},
    pass::{MAX_ENTRIES, Pass},
    reach::Roots,
    review::{Message, Review},
    walk::Walk,
};
