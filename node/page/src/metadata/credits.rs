//! Who wrote a page and when. The dates come from its main entity, its tags, its byline and its URL, in that order.

use std::cell::OnceCell;

use super::byline::Bylines;
use crate::convert;
use crate::declared::{Class, Found, Source, Subject};
use crate::document::Document;

const PUBLISHED_TAGS: [&str; 17] = [
    "article:published_time",
    "datepublished",
    "dc.date.issued",
    "dcterms.issued",
    "citation_publication_date",
    "pubdate",
    "dc.date",
    "date",
    "og:published_time",
    "og:article:published_time",
    "dcterms.created",
    "dcterms.date",
    "publishdate",
    "publish-date",
    "publish_date",
    "parsely-pub-date",
    "sailthru.date",
];
const MODIFIED_TAGS: [&str; 5] =
    ["article:modified_time", "og:updated_time", "datemodified", "dcterms.modified", "last-modified"];
const PAGES: Class = Class { names: &[], endings: &["Page"] };

pub(crate) struct Credits<'d, 'a> {
    document: &'d Document<'a>,
    subject: &'d Subject<'d>,
    /// The page as an entity of its own.
    page: OnceCell<Subject<'d>>,
    bylines: OnceCell<Bylines>,
}

impl<'d, 'a> Credits<'d, 'a> {
    pub(crate) fn of(document: &'d Document<'a>, subject: &'d Subject<'d>) -> Self {
        Self { document, subject, page: OnceCell::new(), bylines: OnceCell::new() }
    }

    pub(super) fn page(&self) -> &Subject<'d> {
        self.page.get_or_init(|| Subject::of(self.document, PAGES))
    }

    fn bylines(&self) -> &Bylines {
        let locale = || convert::Locale::parse(self.document.graph().language).ok();
        self.bylines.get_or_init(|| Bylines::read(self.document.arranged(), locale()))
    }

    pub(crate) fn authors(&self) -> Found<Vec<String>> {
        super::authors::choose(self.document, [self.subject, self.page()], || self.bylines())
    }

    pub(crate) fn published(&self) -> Found<String> {
        let shown = |is_sure| Some((self.bylines().published(is_sure)?, Source::Page));
        self.stated("datePublished", &PUBLISHED_TAGS)
            .or_else(|| shown(true))
            .or_else(|| Some((date_in_path(self.document.page.url.path())?, Source::Url)))
            .or_else(|| shown(false))
    }

    pub(crate) fn modified(&self) -> Found<String> {
        let shown = || Some((self.bylines().modified.clone()?, Source::Page));
        self.stated("dateModified", &MODIFIED_TAGS).or_else(shown)
    }

    /// The same, but the page is not searched for this alone, which few would reward.
    pub(crate) fn known_change(&self) -> Found<String> {
        let shown = || Some((self.bylines.get()?.modified.clone()?, Source::Page));
        self.stated("dateModified", &MODIFIED_TAGS).or_else(shown)
    }

    /// Whether it has a date that a page such as `About us` would lack.
    pub(crate) fn is_dated_as_article(&self) -> bool {
        super::tagged(self.document, &PUBLISHED_TAGS).next().is_some()
            || date_in_path(self.document.page.url.path()).is_some()
            || self.bylines().published(false).is_some()
    }

    fn stated(&self, property: &str, tags: &[&str]) -> Found<String> {
        let declared =
            |subject: &Subject<'_>| subject.find(&[property], |value| convert::date(&value.text()?));
        let tagged = || {
            super::tagged(self.document, tags)
                .find_map(|(text, source)| Some((convert::date(&text)?, source)))
        };
        declared(self.subject).or_else(|| declared(self.page())).or_else(tagged)
    }
}

/// The date in a path such as `/2026/05/03/title`.
fn date_in_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split(['/', '-']).collect();
    parts.windows(3).find_map(|parts| {
        let is_date =
            parts.iter().map(|part| part.len()).eq([4, 2, 2]) && ("1990".."2100").contains(&parts[0]);
        let date = is_date.then(|| chrono::NaiveDate::parse_from_str(&parts.join("-"), "%F").ok())??;
        Some(date.to_string())
    })
}
