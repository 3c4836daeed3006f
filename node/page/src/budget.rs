//! Per-page limits. They count steps and bytes, not time, so a page gives the same result on every machine.

use std::cell::Cell;

/// Bytes of items, links and content per page.
pub const MAX_OUTPUT: usize = 16 << 20;
/// Steps per page. A step is about one visited node or one byte of text read.
pub const MAX_WORK: usize = 400_000_000;

/// An allowance that stays exhausted once it is overdrawn.
#[derive(Debug)]
pub struct Budget {
    left: Cell<usize>,
    exceeded: &'static str,
}

impl Budget {
    pub fn new(limit: usize, exceeded: &'static str) -> Self {
        Self { left: Cell::new(limit), exceeded }
    }

    #[inline]
    pub fn spend(&self, amount: usize) -> Result<(), &'static str> {
        self.left.set(self.left.get().saturating_sub(amount));
        self.check()
    }

    #[inline]
    pub fn check(&self) -> Result<(), &'static str> {
        if self.left.get() == 0 { Err(self.exceeded) } else { Ok(()) }
    }

    pub fn left(&self) -> usize {
        self.left.get()
    }
}
