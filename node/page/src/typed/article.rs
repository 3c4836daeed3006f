//! An article: a declared one, or a text with a heading and a date or byline.

use super::{Column, Item, Kind};
use crate::content::{self, main::boilerplate::is_beside, tag};
use crate::declared::{Class, Source, Subject, Target};
use crate::document::Document;
use crate::metadata::{self, Credits};
use crate::shown::{Heading, Span, link_target};

pub const KIND: Kind = Kind {
    name: "article",
    class: Class { names: &["BlogPosting", "LiveBlogPosting", "Report"], endings: &["Article"] },
    columns: &[
        Column::text("headline").expected(),
        Column::text("authors").list(),
        Column::date("date_published"),
        Column::date("date_modified").passing(),
        Column::text("description"),
        Column::text("article_body").expected(),
        Column::text("images").list(),
    ],
    read,
    texts: super::described,
};

/// Bytes from which a text without a date or a byline is an article.
const LONG_TEXT: usize = 3_000;

fn read(document: &Document<'_>, subject: &Subject<'_>) -> Option<Item> {
    let credits = Credits::of(document, subject);
    let (authors, published) = (credits.authors(), credits.published());
    let is_front_page = document.page.url.path() == "/" && document.page.url.query().is_none();
    if is_front_page && !subject.is_certain {
        return None;
    }

    let body = content::body(document);
    if !subject.is_certain {
        // A site gives all its pages an author in a tag, and a date as a `WebPage`.
        let is_signed = authors.as_ref().is_some_and(|(_, source)| *source == Source::Page);
        let is_credited = is_signed || credits.is_dated_as_article() || !subject.entities.is_empty();
        let is_essay = || body.text.len() >= LONG_TEXT && !is_in_menu(document);
        let is_other = |kind: &&Kind| kind.name != KIND.name && Subject::of(document, kind.class).is_certain;
        let is_in_post =
            |heading: &Heading<'_>| heading.node.ancestors().take(3).any(|it| tag(it.value()) == "article");
        let is_note =
            || is_signed && credits.is_dated_as_article() && document.heading().is_some_and(is_in_post);
        let is_text = body.is_article && (is_credited || is_essay()) || is_note();
        if !is_text || is_archive(document) || super::KINDS.iter().any(is_other) {
            return None;
        }
    }

    let mut item = Item::default();
    item.set("headline", metadata::headline(document, subject));
    item.set("authors", authors);
    item.set("date_published", published);
    item.set("date_modified", credits.known_change());
    item.set(
        "description",
        super::paragraphs(subject, "description").or_else(|| metadata::description(document)),
    );
    // A page that a script fills in may still declare its text.
    let declared =
        super::paragraphs(subject, "articleBody").filter(|(text, _)| text.len() > 4 * body.text.len());
    item.set("article_body", declared.or((!body.text.is_empty()).then_some((body.text, Source::Page))));
    item.set("images", super::images(document, subject));
    Some(item)
}

/// Whether the page shows another page's post, as that of a tag may. The post's heading then links to that page.
fn is_archive(document: &Document<'_>) -> bool {
    let address = document.address();
    let is_in_post = |span: &&Span<'_>| span.node.ancestors().take(3).any(|it| tag(it.value()) == "article");
    let first_post = || Some(document.shown().headings.iter().find(is_in_post)?.node);
    let Some(heading) = document.heading().map(|heading| heading.node).or_else(first_post) else {
        return false;
    };

    // The title of a list, such as "Articles by Ann", stands just before its first post.
    let next = heading.next_siblings().take(2).find(|it| tag(it.value()) == "article");
    let in_next = |span: &&Span<'_>| span.node.ancestors().take(3).any(|it| Some(it) == next);
    let listed = next.and_then(|_| document.shown().headings.iter().find(in_next)).map(|span| span.node);
    let links = std::iter::once(heading).chain(listed).flat_map(|heading| heading.children().take(2));
    links.filter_map(link_target).any(|href| {
        address.target(href) == Target::OtherPage
            && address.resolve(href).is_some_and(|url| url.host() == address.fetched.host())
    })
}

/// Whether the site's navigation leads to this page, as it does to its terms and to the pages of a manual.
fn is_in_menu(document: &Document<'_>) -> bool {
    let is_own = |href: &str| document.address().target(href) == Target::ThisPage;
    let mut own_links =
        document.shown().links.iter().filter(|link| link_target(link.node).is_some_and(is_own)).take(16);
    own_links.any(|link| link.node.ancestors().any(is_beside))
}
