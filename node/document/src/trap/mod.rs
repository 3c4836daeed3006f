//! Defence against endless URL spaces. [`suspect`] looks at the shape of one URL, which can only lower its priority. The
//! detector skips links on the evidence of fetched pages. Depth and page budgets end a crawl where no trap is recognised.

mod content;
mod detector;
mod filters;
mod pattern;
mod shape;
mod signature;
#[cfg(test)]
mod tests;
mod usage;

use std::fmt;

pub use detector::{Detector, Page, reproduces};
pub use shape::suspect;
pub use usage::{LargestPattern, PatternUsage, Usage, is_secondary};

/// Thresholds for trap detection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrapRules {
    /// The year that dates in URLs are compared with.
    pub year: u16,
    /// A date more than this many years ahead indicates an endless calendar.
    pub years_ahead: u16,
    /// The same limit for dates in the past.
    pub years_back: u16,
    /// Maximum number of non-empty path segments.
    pub max_segments: usize,
    /// Consecutive repeats of a segment that indicate a trap. Groups of two or three segments need one fewer.
    pub max_repeats: usize,
    /// Occurrences of a segment anywhere in a path that indicate a trap.
    pub max_occurrences: usize,
    /// Maximum query length in bytes.
    pub max_query_bytes: usize,
    /// Maximum number of query parameters.
    pub max_parameters: usize,
    /// Maximum number of query parameters with the same name.
    pub max_same_parameter: usize,
    /// URLs of one host that differ only in numbers and hex strings of the path.
    pub max_path_variants: u32,
    /// URLs of one host with the same path shape and the same names of parameters.
    pub max_query_variants: u32,
    /// URLs of one host with the same path shape and three or more parameters, whatever their names.
    pub max_facets: u32,
    /// URLs of one path that differ only in what looks like a session id.
    pub max_sessions: u32,
    /// Maximum orderings of one set of parameters.
    pub max_orders: u32,
    /// A shape is skipped after this many consecutive pages with duplicate content.
    pub max_same_content: u32,
}

impl TrapRules {
    /// The defaults, with dates compared to `year`.
    pub fn new(year: u16) -> Self {
        Self {
            year,
            years_ahead: 5,
            years_back: 500,
            max_segments: 32,
            max_repeats: 4,
            max_occurrences: 6,
            max_query_bytes: 2048,
            max_parameters: 32,
            max_same_parameter: 10,
            max_path_variants: 100_000,
            max_query_variants: 20_000,
            max_facets: 10_000,
            max_sessions: 8,
            max_orders: 3,
            max_same_content: 100,
        }
    }
}

/// A kind of trap. Its text form is stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TrapKind {
    /// A path that repeats itself: `/a/a/a/a`, `/a/b/a/b/a/b`.
    PathRepetition,
    /// A path of too many segments.
    PathDepth,
    /// A query that is too long or has too many parameters.
    Query,
    /// Dates far in the future or the past.
    Calendar,
    /// Unbounded numbers in a path.
    PathVariants,
    /// Unbounded values in a query.
    QueryVariants,
    /// Combinations of filters.
    Facets,
    /// The same parameters in many orders.
    Permutation,
    /// A new session id with each visit.
    SessionId,
    /// Many URLs with the same content.
    SameContent,
}

impl fmt::Display for TrapKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PathRepetition => "path repetition",
            Self::PathDepth => "path depth",
            Self::Query => "query size",
            Self::Calendar => "calendar",
            Self::PathVariants => "path variants",
            Self::QueryVariants => "query variants",
            Self::Facets => "facets",
            Self::Permutation => "parameter order",
            Self::SessionId => "session id",
            Self::SameContent => "same content",
        })
    }
}

/// A URL that looks like part of a trap. Its text form appears in the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuspectedTrap {
    /// What kind of trap.
    pub kind: TrapKind,
    /// The suspicious part or pattern of the URL, at most 120 characters.
    pub pattern: String,
}

/// Maximum characters in a pattern.
const PATTERN_CHARS: usize = 120;

impl SuspectedTrap {
    pub(crate) fn new(kind: TrapKind, pattern: &str) -> Self {
        Self { kind, pattern: pattern.chars().take(PATTERN_CHARS).collect() }
    }
}

impl fmt::Display for SuspectedTrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "trap suspected: {}: {}", self.kind, self.pattern)
    }
}
