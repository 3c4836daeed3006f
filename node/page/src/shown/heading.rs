//! The heading that names a page. It is not always an `h1`, and an `h1` may be the site's logo or the title of a review.

use std::ops::Range;

use ego_tree::NodeId;
use rustc_hash::FxHashSet;

use super::{Shown, Span, Words, heading_level, letters, link_target, path_of};
use crate::content::{Ref, styles, tag};
use crate::declared::{Address, Graph};

/// What stands between the parts of a title.
const SEPARATORS: [&str; 11] = [" | ", " - ", " – ", " — ", " · ", " • ", " :: ", " » ", " / ", "｜", " : "];
/// Bytes of a heading.
const MAX_HEADING: usize = 400;
/// The likeness to the page's title from which an `h1` is believed, and from which another line is.
const MIN_FOR_H1: f32 = 0.3;
const MIN_FOR_LINE: f32 = 0.75;

/// The line that names the page.
pub(crate) struct Heading<'a> {
    pub node: Ref<'a>,
    /// Its place in the shown text.
    pub range: Range<usize>,
    pub text: String,
    /// It and its ancestors.
    pub path: FxHashSet<NodeId>,
    /// The blocks around other headings, which a style sheet hides.
    pub waiting: Vec<NodeId>,
}

impl<'a> Heading<'a> {
    pub(crate) fn find(shown: &Shown<'a>, graph: &Graph<'_>, address: &Address) -> Option<Self> {
        // The logo names the site, also in the title.
        let logo = shown.headings.first().filter(|first| is_logo_of_directory(first.node, address));
        let logo = Vec::from_iter(logo.map(|logo| shown.plain(logo.range.clone())));
        let sites: Vec<String> = graph.site_names.iter().chain(&logo).map(|name| letters(name)).collect();
        // If the logo's name stands in front, what follows a bar is not the site's name.
        let whole =
            graph.whole_title().filter(|title| logo.iter().any(|name| title.starts_with(name.as_str())));
        let names =
            Vec::from_iter(graph.titles().chain(whole).map(|title| without_site(title, &logo, false)));
        let titles: Vec<Words> = names.iter().map(|name| Words::of(name)).collect();
        let likeness = |span: &Span<'_>| {
            let words = Words::of(&shown.text[span.range.clone()]);
            titles.iter().map(|title| title.likeness(&words)).fold(0.0, f32::max)
        };

        // Of a few, some may be those of messages that wait for their turn.
        let firsts =
            Vec::from_iter(shown.headings.iter().filter(|it| heading_level(it.node) == Some(1)).take(9));
        let hidden_block =
            |span: &&Span<'_>| Some(span.node.ancestors().take(2).find(|it| styles::hide(*it))?.id());
        let mut waiting =
            Vec::from_iter(firsts.iter().filter(|_| (2..9).contains(&firsts.len())).filter_map(hidden_block));
        if waiting.len() == firsts.len() {
            waiting.clear();
        }
        let is_title = |span: &&Span<'_>| {
            heading_level(span.node) == Some(1)
                && !span.node.ancestors().take(2).any(|it| waiting.contains(&it.id()))
                && span.range.len() <= MAX_HEADING
                && !is_logo(span.node)
                && !span.node.ancestors().take(4).any(|it| {
                    link_target(it).is_some() && it.descendants().take(16).any(|it| tag(it.value()) == "img")
                })
                && !sites.contains(&letters(&shown.text[span.range.clone()]))
        };
        let mut best = likeliest(shown.headings.iter().filter(is_title).cloned(), likeness);
        // Several that have nothing to do with the title are those of menus or sections. A copy for another screen size is no
        // rival, and neither is the heading of a nested article.
        let in_article =
            |span: &Span<'_>| span.node.ancestors().take(4).any(|it| tag(it.value()) == "article");
        best.take_if(|(first, score)| {
            let text = |span: &Span<'_>| &shown.text[span.range.clone()];
            let is_rival =
                |other: &&Span<'_>| text(other) != text(first) && (in_article(first) || !in_article(other));
            *score == 0.0
                && !titles.is_empty()
                && shown.headings.iter().filter(is_title).filter(is_rival).nth(1).is_some()
        });
        if best.as_ref().is_none_or(|(_, score)| *score < MIN_FOR_H1) {
            let others = shown.headings.iter().filter(|span| heading_level(span.node) > Some(1)).cloned();
            let is_close = |(_, score): &(Span<'_>, f32)| *score >= MIN_FOR_LINE;
            best = likeliest(others, likeness)
                .filter(is_close)
                .or_else(|| likeliest(lines_like(shown, &names), likeness).filter(is_close))
                .or_else(|| like_part(shown, graph))
                .or(best);
        }

        let (Span { node, range }, _) = best?;
        Some(Self { node, text: shown.plain(range.clone()), range, path: path_of(node), waiting })
    }
}

/// The first of those with the highest score.
fn likeliest<'a>(
    spans: impl Iterator<Item = Span<'a>>,
    score_of: impl Fn(&Span<'a>) -> f32,
) -> Option<(Span<'a>, f32)> {
    let mut best: Option<(Span<'a>, f32)> = None;
    for span in spans {
        let score = score_of(&span);
        if best.as_ref().is_none_or(|(_, highest)| score > *highest) {
            best = Some((span, score));
        }
    }
    best
}

/// The line that is like the only declared product's name, or like the first part of a title with several.
fn like_part<'a>(shown: &Shown<'a>, graph: &Graph<'_>) -> Option<(Span<'a>, f32)> {
    let mut products = graph.entities().filter(|it| it.is("Product") && it.owner().is_none());
    let declared = products.next().and_then(|product| product.name());
    let parts = graph.titles().filter_map(|title| {
        SEPARATORS.iter().filter_map(|it| Some(title.split_once(it)?.0)).min_by_key(|it| it.len())
    });
    let names =
        Vec::from_iter(declared.as_deref().into_iter().chain(parts.filter(|part| Words::of(part).len() > 2)));

    let words = Vec::from_iter(names.iter().map(|name| Words::of(name)));
    let likeness = |span: &Span<'_>| {
        let own = Words::of(&shown.text[span.range.clone()]);
        words.iter().map(|name| name.likeness(&own)).fold(0.0, f32::max)
    };
    let is_linked = |span: &Span<'_>| span.node.descendants().take(4).any(|it| link_target(it).is_some());
    likeliest(lines_like(shown, &names).filter(|span| !is_linked(span)), likeness)
        .filter(|(_, score)| *score >= MIN_FOR_LINE)
}

/// The lines that are about as long as one of these names, outside links and navigation.
fn lines_like<'a>(shown: &Shown<'a>, names: &[&str]) -> impl Iterator<Item = Span<'a>> {
    let lengths: Vec<usize> = names.iter().map(|name| name.len()).collect();
    shown.lines().filter_map(move |(start, line)| {
        if !lengths.iter().any(|length| length.abs_diff(line.len()) <= length / 3) {
            return None;
        }
        let node = shown.node_at(start)?.parent()?;
        let is_navigation = |it: Ref<'_>| matches!(tag(it.value()), "a" | "nav" | "li");
        let is_beside = std::iter::once(node).chain(node.ancestors()).take(3).any(is_navigation);
        (!is_beside).then_some(Span { node, range: start..start + line.len() })
    })
}

fn is_logo(heading: Ref<'_>) -> bool {
    let leads_home = |href: &str| {
        href == "/"
            || href.trim_end_matches('/').matches('/').count() == 2
                && href.starts_with("http")
                && !href.contains('?')
    };
    heading.descendants().take(4).chain(heading.parent()).filter_map(link_target).any(leads_home)
}

/// Whether an `h1` outside the content leads to the directory of the page, as that of a blog under `/blog/` does.
fn is_logo_of_directory(heading: Ref<'_>, address: &Address) -> bool {
    let leads_up = |href: &str| {
        address.is_above(href)
            || address.resolve(href).is_some_and(|url| url == address.fetched && url.path().ends_with('/'))
    };
    let is_in = |names: &[&str]| heading.ancestors().any(|it| names.contains(&tag(it.value())));
    heading_level(heading) == Some(1)
        && heading.children().take(2).filter_map(link_target).any(leads_up)
        && is_in(&["header"])
        && !is_in(&["article", "main"])
}

/// A title without the name of the site at either end. With `is_title`, any last part after a bar counts as that name.
pub(crate) fn without_site<'t>(mut title: &'t str, sites: &[String], is_title: bool) -> &'t str {
    let is_site = |part: &str| {
        let part = letters(part);
        sites.iter().map(|site| letters(site)).any(|site| {
            // `The Courier` stands for `courier.example`, and `Courier Online` for `The Courier`.
            let (short, long) = if site.len() < part.len() { (&site, &part) } else { (&part, &site) };
            short == long
                || short.len() >= 3 && long.len() <= short.len() + 12 && long.contains(short.as_str())
        })
    };
    let whole = title.len();
    for separator in SEPARATORS {
        if let Some((rest, last)) = title.rsplit_once(separator)
            && is_site(last)
        {
            title = rest;
        } else if let Some((first, rest)) = title.split_once(separator)
            && sites.iter().any(|site| letters(site) == letters(first))
        {
            title = rest;
        }
    }
    if is_title
        && title.len() == whole
        && let Some((rest, last)) = title.rsplit_once(" | ")
        && last.len() < 2 * rest.len()
    {
        title = rest;
    }
    title.trim()
}
