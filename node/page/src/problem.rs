//! The kinds of diagnostics that an extraction gives.

/// The kind of a diagnostic of an extraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// A rule failed, or does not fit the page.
    Rule,
    /// The page is unreadable, or exceeds a limit.
    Document,
    /// The page is not what its rule or listing expects. Another attempt may get the right one.
    Unexpected,
    /// The results have text that could not be decoded. Nothing is missing.
    Encoding,
    /// Optional markup is invalid, as it is for every reader.
    Markup,
    /// A field of an item has an error.
    Field,
    /// Items may be missing for a reason that the caller reports, such as a body that was cut.
    Partial,
    /// A rule probably does not do what its author wants.
    Advice,
    /// A fact about the content that is no loss.
    Remark,
}

impl Problem {
    /// Whether the page may have items or links that the results lack.
    pub fn hides_content(self) -> bool {
        matches!(self, Self::Rule | Self::Document | Self::Unexpected | Self::Partial)
    }

    /// The texts that belong in the notes of an extraction, and in the saved cases of `rules test`.
    pub fn notes(problems: &[(Self, String)]) -> Vec<String> {
        let notes =
            problems.iter().filter(|(problem, _)| problem.hides_content() || *problem == Self::Markup);
        notes.map(|(_, text)| text.clone()).collect()
    }
}
