//! The values of `--sink`: how they are read, checked and changed.

pub(super) mod change;
pub(super) mod check;
pub(super) mod remote;
pub(super) mod spec;
