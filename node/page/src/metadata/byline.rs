//! The author and the date that a page shows to its readers, near its title or text.

use std::sync::LazyLock;

use ego_tree::{NodeId, NodeRef, iter::Edge};
use regex::Regex;
use scraper::{Html, Node};

use crate::content::main::boilerplate::{is_beside, words};
use crate::content::tag;
use crate::convert::{self, Locale};
use crate::html::attribute;
use crate::values::collapse_whitespace;

/// Nodes and bytes of a byline.
const MAX_NODES: usize = 40;
const MAX_BYTES: usize = 160;
/// Bytes of text after the title in which an unmarked byline is looked for.
const NEAR_TITLE: usize = 300;
/// So many marked dates are those of a list, unless the first is near the title.
const MANY_DATES: usize = 6;

type Ref<'a> = NodeRef<'a, Node>;

/// Finds them in one pass over a page.
pub(super) struct Bylines {
    locale: Option<Locale>,
    /// Bytes of text since the last `h1`.
    since_title: Option<usize>,
    authors: Vec<Found>,
    dates: Vec<Found>,
    pub modified: Option<String>,
}

struct Found {
    value: String,
    evidence: Evidence,
}

/// The stronger comes later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// A class or tag, anywhere.
    Marked,
    /// A link to a person's page, near the title.
    Linked,
    /// Plain text just after the title.
    Near,
    MarkedAndNear,
    /// Microdata or a microformat.
    Stated,
}

impl Bylines {
    pub(super) fn read(html: &Html, locale: Option<Locale>) -> Self {
        let mut bylines =
            Self { locale, since_title: None, authors: Vec::new(), dates: Vec::new(), modified: None };
        let title = html.tree.nodes().rfind(|node| tag(node.value()) == "h1" && !is_linked_home(*node));
        let around_title: Vec<NodeId> = title.iter().flat_map(Ref::ancestors).map(|node| node.id()).collect();
        let mut skipped = None;
        for edge in html.tree.root().traverse() {
            match edge {
                Edge::Close(node) if skipped == Some(node.id()) => skipped = None,
                _ if skipped.is_some() => {}
                Edge::Close(node) if tag(node.value()) == "h1" => bylines.since_title = Some(0),
                Edge::Close(_) => {}
                Edge::Open(node) => match node.value() {
                    Node::Text(text) => bylines.read_text(node, text.trim()),
                    Node::Element(element) => {
                        let is_hidden = matches!(
                            element.name(),
                            "head" | "script" | "style" | "svg" | "select" | "figure" | "figcaption"
                        );
                        if is_hidden || is_beside(node) && !around_title.contains(&node.id()) {
                            skipped = Some(node.id());
                        } else {
                            bylines.read_element(node);
                        }
                    }
                    _ => {}
                },
            }
        }
        bylines
    }

    /// The names in each byline, joined by commas, with what speaks for it.
    pub(super) fn authors(&self) -> impl Iterator<Item = (&str, &'static str)> {
        self.authors.iter().map(|found| {
            let origin = match found.evidence {
                Evidence::Marked => "marked",
                Evidence::Linked => "linked",
                Evidence::Near => "near",
                Evidence::MarkedAndNear => "marked and near",
                Evidence::Stated => "stated",
            };
            (found.value.as_str(), origin)
        })
    }

    /// `is_sure`: only one that the markup states, or that stands at the title.
    pub(super) fn published(&self, is_sure: bool) -> Option<String> {
        let found = strongest(&self.dates)?;
        let is_believed = found.evidence > Evidence::Marked || !is_sure && self.dates.len() < MANY_DATES;
        is_believed.then(|| found.value.clone())
    }

    fn is_near(&self) -> bool {
        self.since_title.is_some_and(|bytes| bytes < NEAR_TITLE)
    }

    fn evidence(&self, is_stated: bool) -> Evidence {
        match (is_stated, self.is_near()) {
            (true, _) => Evidence::Stated,
            (_, true) => Evidence::MarkedAndNear,
            _ => Evidence::Marked,
        }
    }

    fn read_text(&mut self, node: Ref<'_>, text: &str) {
        if self.is_near() && (1..=MAX_BYTES).contains(&text.len()) {
            // A sentence is about something else than the page.
            let is_sentence = text.ends_with('.') && text.split(' ').count() > 7 && without_by(text) == text;
            if let Some(value) = self.publication_in(text).filter(|_| !is_sentence) {
                self.dates.push(Found { value, evidence: Evidence::Near });
            }
            // The names may follow in elements of their own.
            let is_label = text.len() <= 20 && without_by(&format!("{text} ")).is_empty();
            let mut around = node.ancestors().take(3).filter(|_| is_label).filter_map(short_text);
            let whole = around.find_map(|it| {
                Some(it[it.find(text)?..].replace(" | ", " ")).filter(|it| it.len() > text.len() + 3)
            });
            let text = whole.as_deref().unwrap_or(text);
            let rest = without_by(text);
            if rest != text
                && let Some(value) = names(rest).filter(|it| it.contains(' '))
            {
                self.authors.push(Found { value, evidence: Evidence::Near });
            }
        }
        if let Some(bytes) = &mut self.since_title {
            *bytes += text.len();
        }
    }

    fn read_element(&mut self, node: Ref<'_>) {
        const MAX_FOUND: usize = 64;
        let value = |name| attribute(node.value(), name).unwrap_or_default();
        let property = value("itemprop");
        let mut marks = Marks::default();
        for word in words(value("class")).chain(words(value("id"))).chain(words(value("rel"))) {
            marks.add(word);
        }
        let is_stated_author = property.split(' ').any(|it| it == "author") || value("rel") == "author";
        // In HTML, an article's `address` is that of its author.
        marks.author |= tag(node.value()) == "address"
            && node.ancestors().take(3).any(|it| tag(it.value()) == "article")
            && short_text(node).is_some_and(|text| without_by(&text) != text);
        if (is_stated_author || marks.author && !marks.other) && self.authors.len() < MAX_FOUND {
            let name = node.descendants().take(MAX_NODES).find(|it| is_name_element(*it)).unwrap_or(node);
            let stated = attribute(name.value(), "content").filter(|text| text.len() <= 4 * MAX_BYTES);
            let text = stated.map(str::to_owned).or_else(|| short_text(name));
            if let Some(mut value) =
                text.and_then(|text| names(without_by(&text)).or_else(|| account(name, text)))
            {
                // Further authors follow in links that are built like the first.
                let class = |it: Ref<'_>| {
                    attribute(it.value(), "class").filter(|_| tag(it.value()) == "a").map(str::to_owned)
                };
                if name != node && class(name).is_some() {
                    for other in name.next_siblings().take(MAX_NODES).filter(|it| class(*it) == class(name)) {
                        value.extend(
                            short_text(other).and_then(|text| names(&text)).map(|name| format!(", {name}")),
                        );
                    }
                }
                let is_link = |it: Ref<'_>| attribute(it.value(), "rel") == Some("author");
                if is_link(node)
                    && node.prev_siblings().take(4).any(is_link)
                    && let Some(last) = self.authors.last_mut().filter(|last| !last.value.contains(&value))
                {
                    last.value += &format!(", {value}");
                }
                self.authors.push(Found { value, evidence: self.evidence(is_stated_author) });
            }
        }
        if self.is_near()
            && self.authors.len() < MAX_FOUND
            && is_profile(value("href"))
            && let Some(value) = short_text(node).and_then(|text| names(without_by(&text)))
        {
            self.authors.push(Found { value, evidence: Evidence::Linked });
        }
        let is_stated = property.contains("datePublished")
            || marks.published
            || attribute(node.value(), "pubdate").is_some();
        // A page's only date is taken for its publication, whatever its label says.
        let is_labelled_change =
            tag(node.value()) == "time" && !self.dates.is_empty() && follows_update_label(node);
        let is_change =
            !is_stated && (property.contains("dateModified") || marks.modified || is_labelled_change);
        let is_date = is_stated || is_change || marks.date || marks.author || tag(node.value()) == "time";
        if !is_date || self.dates.len() >= MAX_FOUND {
            return;
        }
        let exact = ["datetime", if tag(node.value()) == "abbr" { "title" } else { "content" }]
            .into_iter()
            .find_map(|name| convert::date(attribute(node.value(), name)?));
        let Some(value) = exact.or_else(|| self.publication_in(&short_text(node)?)) else { return };
        if is_change {
            self.modified.get_or_insert(value);
        } else {
            self.dates.push(Found { value, evidence: self.evidence(is_stated) });
        }
    }

    /// The date after the word "published", or else the first.
    fn publication_in(&self, text: &str) -> Option<String> {
        let rest = text.split_once("ublished").and_then(|(_, rest)| self.date_in(rest));
        rest.or_else(|| self.date_in(text)).filter(|date| date.as_str() > "1990")
    }

    /// The first date with a day, a month and a year in a text.
    fn date_in(&self, text: &str) -> Option<String> {
        static DATE: LazyLock<Option<Regex>> = LazyLock::new(|| {
            let year = "(?:19|20)[0-9]{2}";
            let month = r"\p{L}{3,12}\.?";
            let forms = [
                format!(r"{year}[-/.年] ?[0-9]{{1,2}}[-/.月] ?[0-9]{{1,2}}日?"),
                format!(r"[0-9]{{1,2}}[-/.] ?[0-9]{{1,2}}[-/.] ?{year}"),
                format!(r"[0-9]{{1,2}}(?:\.|st|nd|rd|th|er)?\s?(?:de |of )?{month},?\s(?:de )?{year}"),
                format!(r"{month}\s[0-9]{{1,2}}(?:st|nd|rd|th)?,?\s{year}"),
            ];
            Regex::new(&forms.join("|")).ok()
        });
        if !text.contains("20") && !text.contains("19") {
            return None;
        }
        let found = DATE.as_ref()?.find(text)?.as_str();
        // Only slashes are used with the month first.
        let dotted = || Locale::parse("de").ok().filter(|_| found.contains('.') && !found.contains('/'));
        convert::date(found).or_else(|| convert::local_date(found, dotted().or(self.locale)?))
    }
}

/// The first of those with the strongest evidence.
fn strongest(found: &[Found]) -> Option<&Found> {
    found.iter().rev().max_by_key(|found| found.evidence)
}

fn follows_update_label(node: Ref<'_>) -> bool {
    let label = node.prev_sibling().and_then(|it| it.value().as_text());
    let mut marks = Marks::default();
    for word in label.filter(|text| text.len() <= MAX_BYTES).into_iter().flat_map(|text| words(text)) {
        marks.add(word);
    }
    marks.modified && !marks.published
}

fn is_profile(href: &str) -> bool {
    const DIRECTORIES: [&str; 8] =
        ["author", "autor", "auteur", "profil", "people", "staff", "contributor", "writer"];
    let directories = href.trim_end_matches('/').rsplit('/').skip(1).take(2);
    directories.into_iter().any(|name| DIRECTORIES.iter().any(|it| name.starts_with(it)))
}

fn is_role(node: Ref<'_>) -> bool {
    let class = attribute(node.value(), "class").unwrap_or_default();
    words(class)
        .any(|word| ["role", "job", "position", "title"].iter().any(|it| word.eq_ignore_ascii_case(it)))
}

fn is_linked_home(title: Ref<'_>) -> bool {
    title.descendants().take(4).any(|node| attribute(node.value(), "href") == Some("/"))
}

fn is_name_element(node: Ref<'_>) -> bool {
    let value = |name| attribute(node.value(), name).unwrap_or_default();
    value("itemprop") == "name"
        || words(value("class")).any(|word| word == "fn" || word.eq_ignore_ascii_case("name"))
}

/// What the words of a class or id say.
#[derive(Default)]
struct Marks {
    author: bool,
    /// A part of an author's box other than the name.
    other: bool,
    date: bool,
    published: bool,
    modified: bool,
}

impl Marks {
    fn add(&mut self, word: &str) {
        let is = |list: &[&str]| list.iter().any(|it| word.eq_ignore_ascii_case(it));
        self.author |=
            is(&["author", "authors", "byline", "autor", "autoren", "auteur", "writer", "byauthor"]);
        self.other |= is(&[
            "title",
            "role",
            "job",
            "description",
            "avatar",
            "image",
            "label",
            "social",
            "quote",
            "testimonial",
        ]);
        self.date |= is(&[
            "date",
            "datum",
            "dateline",
            "datetime",
            "time",
            "timestamp",
            "posted",
            "postdate",
            "created",
            "meta",
            "postmeta",
        ]);
        self.published |= is(&["published", "pubdate", "publishdate"]);
        self.modified |= is(&["updated", "modified"]);
    }
}

/// A byline without the words before its names.
pub(super) fn without_by(text: &str) -> &str {
    static BY: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let verb = "(?:posted|written|published|story|words|geschrieben|verfasst|ein beitrag|publié|écrit)";
        let label = "(?:author|autor(?:in|en)?|auteur|text)";
        Regex::new(&format!(r"^(?i:(?:{verb} )?(?:by|von|par|por|door):?\s|{label}(?: ?:|\s))\s*")).ok()
    });
    BY.as_ref().and_then(|by| by.find(text)).map_or(text, |by| &text[by.end()..])
}

/// The text of a small element.
fn short_text(node: Ref<'_>) -> Option<String> {
    let mut text = String::new();
    for (count, inner) in node.descendants().enumerate() {
        match inner.value().as_text() {
            _ if count > MAX_NODES || text.len() > 4 * MAX_BYTES => return None,
            Some(part) => text.push_str(part),
            None if matches!(tag(inner.value()), "br" | "div" | "p" | "li" | "time") => text.push_str(" | "),
            None if inner != node && is_role(inner) => text.push_str(" | "),
            None if inner != node && follows_name(inner) => {
                text.truncate(text.trim_end().len());
                text.push_str(", ");
            }
            None => text.push(' '),
        }
    }
    let text = collapse_whitespace(text.trim_start_matches(|c: char| c == '|' || c.is_whitespace()));
    (text.len() <= MAX_BYTES).then_some(text)
}

/// Whether an element is a link with only white space between it and an earlier link of several words.
fn follows_name(node: Ref<'_>) -> bool {
    let is_blank = |it: &Ref<'_>| it.value().as_text().is_some_and(|text| text.trim().is_empty());
    let is_name = |link: Ref<'_>| {
        let text = link.first_child().and_then(|it| it.value().as_text());
        tag(link.value()) == "a" && text.is_some_and(|text| text.trim().contains(' '))
    };
    is_name(node) && node.prev_siblings().take(2).find(|it| !is_blank(it)).is_some_and(is_name)
}

/// The text of a microformat's link to an author, if it is one word in any case, such as `admin`.
fn account(link: Ref<'_>, text: String) -> Option<String> {
    let is_stated =
        attribute(link.value(), "class").is_some_and(|class| class.split(' ').any(|it| it == "fn"));
    (is_stated && !text.is_empty() && text.chars().all(char::is_alphanumeric)).then_some(text)
}

/// The names with which a text begins, joined by commas.
fn names(text: &str) -> Option<String> {
    const PARTICLES: [&str; 9] = ["van", "von", "de", "der", "den", "da", "di", "la", "del"];
    const ROLES: &str =
        "reporter editor correspondent writer contributor columnist analyst director manager news";
    const MAX_WORDS: usize = 4;
    // Initials in brackets may stand within a name.
    let joined = text
        .split_once(" (")
        .filter(|(first, _)| !first.contains(' '))
        .and_then(|(first, rest)| Some(format!("{first} {}", rest.split_once(") ")?.1)));
    let text = joined.as_deref().unwrap_or(text);
    let text = text.split(['|', '·', '•', '–', '—', '(', '/', '@']).next()?;
    let mut names = vec![Vec::new()];
    for word in text.split_whitespace() {
        let bare = word.trim_end_matches(',');
        if matches!(bare, "and" | "und" | "et" | "&" | "y") {
            names.push(Vec::new());
            continue;
        }
        let is_name = bare.starts_with(|c: char| c.is_alphabetic() && !c.is_lowercase())
            && !bare.contains(|c: char| c.is_numeric() || c == ':');
        if !is_name && !PARTICLES.contains(&bare) {
            break;
        }
        names.last_mut()?.push(bare);
        if bare != word {
            names.push(Vec::new());
        }
    }
    let mut names = names.into_iter().filter(|name| !name.is_empty());
    let first = names.next().filter(|name| name.len() <= MAX_WORDS)?;
    if ["Updated", "Published", "Posted", "Last", "Read", "View", "About"].contains(&first[0]) {
        return None;
    }
    // A single word is more often a label, unless it is all that there is.
    if first.len() == 1 && first[0] != text.trim() {
        return None;
    }
    let is_role = |word: &&str| ROLES.split(' ').any(|role| role.eq_ignore_ascii_case(word));
    let is_person = |name: &Vec<&str>| (2..=MAX_WORDS).contains(&name.len()) && !name.iter().any(is_role);
    let all = std::iter::once(first).chain(names.take_while(is_person));
    Some(all.map(|name| name.join(" ")).collect::<Vec<_>>().join(", "))
}
