//! Turns links and redirects into frontier messages, or says why not. Cores.

pub(crate) mod actions;
mod fold;
pub(crate) mod hsts;
pub(crate) mod prefix;
pub(crate) mod redirect;
pub(crate) mod rules;
pub(crate) mod skips;
