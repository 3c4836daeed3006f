//! What each page of a job holds. A visit commits its *inventory* with its record, and
//! [reconciliation](super::reconcile) compares the inventories with the [item keys](super::item_keys).

use bytes::Bytes;

/// The size of [`Inventory::contents`]. One visit has to fit in a command.
pub const MAX_BYTES: usize = 1_400 << 10;

/// Identifies one attempt at a visit.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Attempt {
    /// The log time at which the message's previous visit ended, or 0.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// The log index of the message's id, which differs once it has been deleted and put again.
    #[prost(uint64, tag = "2")]
    pub message: u64,
    /// From 1.
    #[prost(uint32, tag = "3")]
    pub number: u32,
}

impl Attempt {
    /// Whether both are attempts at one visit. At most one of those is committed.
    pub fn is_same_visit(&self, other: &Self) -> bool {
        (self.after, self.message) == (other.after, other.message)
    }
}

/// How much of its page a visit has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Coverage {
    /// All of it. That includes a permanent redirect.
    Whole = 0,
    /// Nothing, because it has not changed. This is stored as `Whole`.
    Unchanged = 1,
    /// A part or nothing, because of a failure.
    Partial = 2,
    /// Status 404 or 410.
    Missing = 3,
    /// A redirect that may be temporary.
    Diverted = 4,
}

/// Whether the job's seeds lead to a page. The lower one wins a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Reach {
    /// They do.
    Linked = 0,
    /// Only the seeds of an earlier run do, or a failure hides the answer.
    Uncertain = 1,
    /// They do not.
    Unlinked = 2,
}

/// What one visit has found.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Inventory {
    /// How much of the page `contents` covers.
    #[prost(enumeration = "Coverage", tag = "1")]
    pub coverage: i32,
    /// The attempt that was committed.
    #[prost(message, required, tag = "2")]
    pub attempt: Attempt,
    /// Opaque to the state machine.
    #[prost(bytes = "bytes", tag = "3")]
    pub contents: Bytes,
}

/// The stored inventories of a page.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct History {
    /// That of its last visit.
    #[prost(message, required, tag = "1")]
    pub latest: Inventory,
    /// The log time at which that ended.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    /// The last contents that were whole, unless those are the latest.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub earlier: Option<Bytes>,
    /// Visits in a row with the latest coverage.
    #[prost(uint32, tag = "4")]
    pub streak: u32,
    /// Visits in a row that reconciliation has asked for.
    #[prost(uint32, tag = "5")]
    pub repeats: u32,
    /// Its attempts without a record.
    #[prost(message, required, tag = "6")]
    pub losses: Losses,
}

/// The attempts at a page that may have claimed keys, but have no record.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Losses {
    /// The last committed attempt that was not the first of its visit.
    #[prost(message, optional, tag = "1")]
    retried: Option<Attempt>,
    /// The records of visits that began before this log time were lost with their node.
    #[prost(uint64, tag = "2")]
    before: u64,
}

impl Losses {
    /// Whether the lines of this attempt are missing from the output.
    pub fn include(&self, attempt: Attempt) -> bool {
        attempt.after < self.before
            || self.retried.is_some_and(|kept| kept.is_same_visit(&attempt) && kept != attempt)
    }
}

impl History {
    /// Takes in a visit that ended at `now`. `follows_loss`: it replaces a lost record.
    pub(crate) fn push(&mut self, mut next: Inventory, follows_loss: bool, now: u64) {
        if self.streak > 0 && self.latest.coverage() == Coverage::Whole {
            self.earlier = Some(self.latest.contents.clone());
        }
        match next.coverage() {
            Coverage::Whole => self.earlier = None,
            Coverage::Unchanged => match self.earlier.take() {
                Some(contents) => next = Inventory { coverage: Coverage::Whole.into(), contents, ..next },
                None => next.set_coverage(Coverage::Partial),
            },
            Coverage::Partial | Coverage::Missing | Coverage::Diverted => {}
        }
        if next.attempt.number > 1 {
            self.losses.retried = Some(next.attempt);
        }
        if follows_loss {
            self.losses.before = next.attempt.after;
        }
        self.streak = if next.coverage == self.latest.coverage { self.streak.saturating_add(1) } else { 1 };
        self.latest = next;
        self.at = now;
    }
}
