//! The one list of what has gone wrong with a page, or is worth knowing about it. A core.
//!
//! A crawl derives the record's notes, the run's warnings and the shortfalls from it. A command for one page shows all of it.

use dolomedes_raft::command::shortfalls::{MAX_PER_VISIT, Shortfall};
use dolomedes_rules::Problem;

use super::{
    error_code::ErrorCode,
    omission::Omission,
    shortfall::{Kind, describe},
};

/// Each class has its own limit, so that harmless notes cannot crowd out a loss.
const MAX_PER_CLASS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// A note in the record.
    Note,
    /// A note that the run also prints, under this topic.
    Warning(&'static str),
    /// A note that is also a shortfall.
    Loss(Kind),
    /// A shortfall whose details the record or its items have elsewhere.
    Summary(Kind),
    /// An entry of the account that is no loss.
    Omission(Omission),
}

/// The diagnostics of one page, in the order in which the stages have found them.
#[derive(Clone, Debug, Default)]
pub struct Diagnostics(Vec<(Class, String)>);

impl Diagnostics {
    /// Adds a fact that is no loss.
    pub fn note(&mut self, text: impl Into<String>) {
        self.add(Class::Note, text.into());
    }

    /// Adds a fact that the user may have to act on.
    pub(crate) fn warn(&mut self, topic: &'static str, text: String) {
        self.add(Class::Warning(topic), text);
    }

    /// Adds a loss of data.
    pub(crate) fn lose(&mut self, kind: Kind, cause: impl Into<String>) {
        self.add(Class::Loss(kind), cause.into());
    }

    /// Adds a loss of data that other notes, or other keys of the record, explain.
    pub(crate) fn summarize(&mut self, kind: Kind, cause: impl Into<String>) {
        self.add(Class::Summary(kind), cause.into());
    }

    /// Adds something that is left out, but not lost.
    pub(crate) fn omit(&mut self, omission: Omission) {
        if !omission.is_guess() {
            self.note(omission.cause());
        }
        self.add(Class::Omission(omission), String::new());
    }

    pub(crate) fn omissions(&self) -> impl Iterator<Item = Omission> {
        self.0.iter().filter_map(|(class, _)| match class {
            Class::Omission(omission) => Some(*omission),
            _ => None,
        })
    }

    /// Whether the site does not offer the page, so that its failure is no loss.
    pub(crate) fn is_not_offered(&self) -> bool {
        self.omissions().any(|omission| !omission.is_guess())
    }

    /// Adds an error with its general description, unless a stage has named a more exact cause.
    pub(crate) fn add_error(&mut self, code: ErrorCode) {
        if !self.losses().any(|(kind, _)| matches!(kind, Kind::Page(_))) {
            self.summarize(Kind::Page(code), describe(code).0);
        }
    }

    /// Adds the problems of an extraction.
    pub fn add_problems(&mut self, problems: &[(Problem, String)]) {
        for (problem, text) in problems {
            let class = match problem {
                Problem::Rule => Class::Loss(Kind::Rule),
                Problem::Document => Class::Loss(Kind::Extraction),
                Problem::Unexpected => Class::Loss(Kind::Listing),
                Problem::Encoding => Class::Summary(Kind::Encoding),
                Problem::Field => Class::Summary(Kind::Field),
                Problem::Advice => Class::Warning("rules"),
                Problem::Partial | Problem::Markup | Problem::Remark => Class::Note,
            };
            self.add(class, text.clone());
        }
    }

    fn add(&mut self, class: Class, text: String) {
        let same_class = self.0.iter().filter(|(known, _)| *known == class).count();
        let entry = (class, text);
        if same_class < MAX_PER_CLASS && !self.0.contains(&entry) {
            self.0.push(entry);
        }
    }

    /// Whether a crawl would count a shortfall.
    pub fn has_loss(&self) -> bool {
        self.losses().next().is_some()
    }

    /// Every text, for a caller that has no record.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(_, text)| text.as_str())
    }

    /// The `notes` of the page's record.
    pub(crate) fn notes(&self) -> Vec<String> {
        let notes =
            self.0.iter().filter(|(class, _)| !matches!(class, Class::Summary(_) | Class::Omission(_)));
        notes.map(|(_, text)| text.clone()).collect()
    }

    /// What the run prints at once, each with its topic.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = (&'static str, &String)> {
        self.0.iter().filter_map(|(class, text)| match class {
            Class::Warning(topic) => Some((*topic, text)),
            _ => None,
        })
    }

    fn losses(&self) -> impl Iterator<Item = (Kind, &String)> {
        self.0.iter().filter_map(|(class, text)| match class {
            Class::Loss(kind) | Class::Summary(kind) => Some((*kind, text)),
            Class::Note | Class::Warning(_) | Class::Omission(_) => None,
        })
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.losses().any(|(known, _)| known == kind)
    }

    /// Whether the page may have items or links that the visit has not seen.
    pub(crate) fn hide_content(&self) -> bool {
        self.losses().any(|(kind, _)| {
            let is_of_items =
                matches!(kind, Kind::Field | Kind::Download | Kind::Encoding | Kind::KeyShared | Kind::Twins);
            let is_of_other_pages =
                matches!(kind, Kind::OutOfScope | Kind::MovedSeed | Kind::ScriptPager | Kind::SessionIds);
            !is_of_items && !is_of_other_pages
        })
    }

    /// The first loss of each kind, and the omissions.
    pub fn shortfalls(&self, url: &str, retryable: bool) -> Vec<Shortfall> {
        // Whatever else goes wrong with a cut body follows from that.
        let is_cut = self.losses().any(|(kind, _)| matches!(kind, Kind::Page(ErrorCode::Body(_))));

        let mut shortfalls = Vec::<Shortfall>::new();
        for (kind, cause) in self.losses() {
            let is_new = !self.is_not_offered() && shortfalls.iter().all(|known| known.kind != kind.name());
            if is_new && (!is_cut || matches!(kind, Kind::Page(_))) {
                shortfalls.push(Shortfall { retryable, ..kind.at(url, cause) });
            }
        }
        shortfalls.extend(self.omissions().map(|omission| omission.at(url)));
        shortfalls.truncate(MAX_PER_VISIT);
        shortfalls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_warnings_and_shortfalls_derive_from_one_list() {
        let mut list = Diagnostics::default();
        for number in 0..1_000 {
            list.add_problems(&[(Problem::Markup, format!("markup {number}"))]);
        }
        list.warn("assets", "left out".into());
        assert!(!list.hide_content() && list.shortfalls("", false).is_empty());

        for cause in ["first", "second", "first"] {
            list.lose(Kind::Links, cause);
        }
        list.add_error(ErrorCode::Status(500));
        assert!(list.hide_content());
        assert_eq!(list.notes()[MAX_PER_CLASS..], ["left out", "first", "second"]);
        assert_eq!(Vec::from_iter(list.warnings()), [("assets", &"left out".to_owned())]);
        let causes = Vec::from_iter(list.shortfalls("", false).into_iter().map(|it| it.cause));
        assert_eq!(causes, ["first", "the server has an error"]);
    }
}
