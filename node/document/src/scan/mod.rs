//! Extracts a fetched body's type, text, links and page-level directives. This is the crawler's hot path: a core that
//! makes one pass and builds no tree. It does not follow, filter or canonicalise links.
//!
//! [`content_type`] classifies the body, [`charset`] decodes it, [`links`] scans it with the [`tokenizer`], and
//! [`resolve`] makes the links absolute.

pub mod action_links;
pub mod char_ref;
pub mod charset;
pub mod content_type;
pub mod css;
pub mod element;
pub mod links;
pub(crate) mod prescan;
pub mod refresh;
pub mod related;
pub mod resolve;
pub mod rewrite;
pub mod robots_meta;
pub mod script;
pub mod srcset;
pub mod tokenizer;

#[cfg(test)]
mod tests;

pub use charset::{CharsetHints, CharsetSource, Decoded, decode};
pub use content_type::{ContentType, DocumentKind};
pub use links::{Link, LinkKind, PageScan, Rel, ScanOptions, scan};
pub use resolve::{ResolvedLink, ResolvedLinks, resolve, resolve_one};
pub use robots_meta::MetaRobots;
pub use tokenizer::Syntax;
