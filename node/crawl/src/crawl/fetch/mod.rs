//! Stage 2: sends requests and classifies the responses.

pub(super) mod actions;
pub(super) mod attempts;
mod basic_auth;
pub(super) mod cause;
pub(super) mod challenge;
pub(super) mod classify;
pub(super) mod credentials;
pub(super) mod hsts;
pub(super) mod large_sitemaps;
pub(super) mod login;
pub(super) mod preflight;
pub(super) mod redirect;
pub(super) mod render;
pub(super) mod request;
pub(super) mod scraper;
pub(super) mod sender;
pub(super) mod single;
pub(super) mod visit;
