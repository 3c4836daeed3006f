//! Typed items: the product, article, recipe, job or event that a page is about, without selectors. docs/rules.md has their fields.
//!
//! A new kind is one file with a [`Kind`], and one entry in [`KINDS`].

pub mod article;
mod event;
mod identity;
mod job;
mod offer;
pub(crate) mod product;
mod recipe;

use serde_json::{Map, Value};

use crate::{
    declared::{self, Class, Found, Subject},
    document::{Document, Format},
    problem::Problem,
    spelling::unknown,
};

/// The type of a field's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ValueType {
    /// Also nested fields and fields without a type.
    Text,
    /// A number.
    Number,
    /// A date or a time.
    Date,
    /// True or false.
    Boolean,
}

/// In the order in which `auto` tries them. An article comes last, because a blog calls its recipes and reviews articles too.
pub const KINDS: [&Kind; 5] = [&recipe::KIND, &job::KIND, &event::KIND, &product::KIND, &article::KIND];
const AUTO: &str = "auto";
/// The field that identifies an item, and the one that says where its values come from.
pub const ID: &str = "id";
pub const SOURCES: &str = "sources";
const MAX_IMAGES: usize = 100;

/// One kind of item.
pub struct Kind {
    pub name: &'static str,
    /// The types that declare one.
    pub class: Class,
    /// Apart from `url`, `id` and `sources`. The first is its name.
    columns: &'static [Column],
    /// Gives nothing if the page is no such thing.
    read: fn(&Document<'_>, &Subject<'_>) -> Option<Item>,
    /// The values that the main content must keep if the page shows them.
    pub texts: fn(&Document<'_>, &Subject<'_>) -> Vec<String>,
}

/// A field of a typed item.
#[derive(Clone, Copy)]
pub struct Column {
    pub name: &'static str,
    pub value: ValueType,
    pub is_list: bool,
    pub presence: Presence,
}

/// What it means if a crawl finds no values for a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Something is wrong.
    Expected,
    /// Many sites lack it, so only a loss is reported.
    Optional,
    /// It comes and goes, as a sale does.
    Passing,
}

impl Column {
    const fn of(name: &'static str, value: ValueType) -> Self {
        Self { name, value, is_list: false, presence: Presence::Optional }
    }

    const fn text(name: &'static str) -> Self {
        Self::of(name, ValueType::Text)
    }

    const fn number(name: &'static str) -> Self {
        Self::of(name, ValueType::Number)
    }

    const fn date(name: &'static str) -> Self {
        Self::of(name, ValueType::Date)
    }

    const fn list(self) -> Self {
        Self { is_list: true, ..self }
    }

    const fn expected(self) -> Self {
        Self { presence: Presence::Expected, ..self }
    }

    const fn passing(self) -> Self {
        Self { presence: Presence::Passing, ..self }
    }
}

/// The values of an item, and the source of each.
#[derive(Default)]
struct Item {
    values: Map<String, Value>,
    sources: Map<String, Value>,
}

/// Why a value is null although the page has something to say about it.
#[derive(Clone, Copy)]
enum Doubt {
    /// Several values have about the same claim.
    Ambiguous,
    /// The markup and the visible page disagree.
    Contradicted,
    /// Only a script would load it.
    NeedsScript,
}

impl Item {
    fn doubt(&mut self, name: &str, doubt: Doubt) {
        let reason = match doubt {
            Doubt::Ambiguous => "ambiguous",
            Doubt::Contradicted => "contradicted",
            Doubt::NeedsScript => "needs-script",
        };
        self.sources.insert(name.to_owned(), reason.into());
    }

    fn set(&mut self, name: &str, found: Found<impl Into<Value>>) {
        if let Some((value, source)) = found {
            self.values.insert(name.to_owned(), value.into());
            self.sources.insert(name.to_owned(), source.name().into());
        }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name)?.as_str()
    }
}

/// The value of `extract` and `--extract`: a kind, or `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extract(&'static str);

impl Extract {
    /// What to do if pages give no item.
    pub const REMEDY: &str = "for a list, or a page that is not recognised, draft rules with `dolomedes rules init URL --example NAME=VALUE`; \
                              if a script fills the page in, pass --render always";

    /// All values.
    pub fn names() -> Vec<&'static str> {
        let mut names = KINDS.map(|kind| kind.name).to_vec();
        names.sort_unstable();
        names.push(AUTO);
        names
    }

    /// The error names the choices.
    pub fn parse(name: &str) -> Result<Self, String> {
        let names = Self::names();
        let known = names.iter().find(|known| **known == name);
        known.map(|name| Self(name)).ok_or_else(|| unknown("kind", name, &names))
    }

    /// What a message calls one of its items.
    pub fn noun(self) -> &'static str {
        if self.0 == AUTO { "item" } else { self.0 }
    }

    /// The rule file that `--extract` stands for.
    pub fn rule_file(self) -> String {
        format!("rules:\n  - name: {}\n    extract: {}\n", self.noun(), self.0)
    }

    fn kinds(self) -> impl Iterator<Item = &'static Kind> {
        KINDS.into_iter().filter(move |kind| self.0 == AUTO || self.0 == kind.name)
    }

    /// Its fields in order. `auto` has `kind`, and those of all kinds.
    pub fn columns(self) -> Vec<Column> {
        let mut columns = Vec::from_iter((self.0 == AUTO).then_some(Column::text("kind")));
        for column in self.kinds().flat_map(|kind| kind.columns) {
            if columns.iter().all(|known| known.name != column.name) {
                let is_relaxed = self.0 == AUTO && column.presence == Presence::Expected;
                columns.push(if is_relaxed {
                    Column { presence: Presence::Optional, ..*column }
                } else {
                    *column
                });
            }
        }
        columns.extend(["url", ID, SOURCES].map(Column::text));
        columns
    }

    /// The page's item as an object, without its missing values. Use [`Document::typed_item`], which keeps it.
    pub(crate) fn read(self, document: &Document<'_>) -> Option<Value> {
        if document.format != Format::Html {
            return None;
        }
        let mut subjects = Vec::from_iter(self.kinds().map(|kind| (kind, Subject::of(document, kind.class))));
        // What a page declares itself to be counts more than what it looks like.
        subjects.sort_by_key(|(_, subject)| !subject.is_certain);
        let found = subjects
            .iter()
            .find_map(|(kind, subject)| Some((kind, subject, (kind.read)(document, subject)?)));

        let graph = document.graph();
        if let Some(limit) = graph.json_ld_limit.as_deref().or(graph.exceeded()) {
            document.note(limit);
        }
        if let Some(error) = graph.json_ld_error.filter(|_| subjects.iter().all(|(_, it)| !it.is_certain)) {
            document.note_as(Problem::Markup, &format!("in JSON-LD: {error}"));
        }

        let (kind, subject, mut item) = found?;
        let name = kind.columns.first().and_then(|column| item.text(column.name)).unwrap_or_default();
        let (url, id) = identity::of(document, subject, name, item.text("sku").or(item.text("gtin")));
        item.set("url", Some(url));
        let Item { mut values, sources } = item;
        values.extend([
            ("kind".into(), kind.name.into()),
            (ID.into(), id.into()),
            (SOURCES.into(), sources.into()),
        ]);
        Some(values.into())
    }
}

/// The page's heading as a value.
fn heading(document: &Document<'_>) -> Found<String> {
    document.heading().map(|heading| (heading.text.clone(), declared::Source::Page))
}

/// A text of several paragraphs, one on each line.
fn paragraphs(subject: &Subject<'_>, name: &str) -> Found<String> {
    subject.find(&[name], |value| Some(value.lines().join("\n")).filter(|text| !text.is_empty()))
}

/// The paragraphs of its description.
fn described(_: &Document<'_>, subject: &Subject<'_>) -> Vec<String> {
    subject.list(&["description"], declared::Value::lines).map_or_default(|(lines, _)| lines)
}

fn date(subject: &Subject<'_>, name: &str) -> Found<String> {
    subject.find(&[name], |value| crate::convert::date(&value.text()?))
}

/// The absolute URLs of the subject's images, or else that of the page's preview.
fn images(document: &Document<'_>, subject: &Subject<'_>) -> Found<Vec<String>> {
    let resolve = |reference: &str| document.address().resolve(reference).map(String::from);
    let preview =
        || Some((vec![resolve(document.graph().tags.get("og:image")?)?], declared::Source::OpenGraph));
    let (urls, source) = subject.list(&["image"], |value| resolve(&value.reference()?)).or_else(preview)?;
    Some((distinct(urls, MAX_IMAGES), source))
}

/// The first so many different values.
fn distinct<T: PartialEq>(values: impl IntoIterator<Item = T>, most: usize) -> Vec<T> {
    let mut kept = Vec::new();
    for value in values {
        if kept.len() < most && !kept.contains(&value) {
            kept.push(value);
        }
    }
    kept
}

/// A place on one line: its name and its postal address.
fn place(value: declared::Value<'_>) -> Option<String> {
    const PARTS: [&str; 5] =
        ["streetAddress", "postalCode", "addressLocality", "addressRegion", "addressCountry"];
    let Some(place) = value.entity() else { return value.text() };
    let mut parts = Vec::from_iter(place.text("name"));
    let address = place.values("address").next().unwrap_or(value);
    match address.entity() {
        Some(address) => parts.extend(PARTS.iter().filter_map(|part| address.values(part).next()?.name())),
        None => parts.extend(address.text()),
    }
    Some(distinct(parts, PARTS.len() + 1).join(", ")).filter(|text| !text.is_empty())
}
