//! Binds the fields of a page's single item to its own element. Otherwise a category would give a row from its first tile, and a
//! product without a price would get that of a related one.

use std::collections::{BTreeSet, HashMap, HashSet};

use dolomedes_page::{
    content::tag,
    document::{Document, Page},
    html::attribute,
};

use super::{
    css::{self, Element},
    outline::{mentions, name},
    sampling,
    trial::with_root,
};

/// In the name of an element that only the pages of items have.
const ITEM_WORDS: &str = "product produkt produit producto pdp buy job event recipe";
/// The kinds of tiles that a selector avoids.
const MAX_TILES: usize = 2;

pub(super) struct Binding {
    /// For each selector, its bound form.
    pub selectors: Vec<Option<String>>,
    /// The item's element, if other pages lack it. The heading is then bound too, so that they give no value at all.
    pub element: Option<String>,
}

/// `selectors` has the CSS of each field that has any. `others` are further pages of the site.
pub(super) fn bind(selectors: &[Option<&str>], page: &Page<'_>, others: &[Page<'_>]) -> Option<Binding> {
    let tiles = tiles(selectors, &[&[*page], others].concat());
    let (mut binding, headings) = with_root(page, |document, root| {
        bind_values(document, document.as_html(&root)?, selectors, &tiles)
    })??;

    let values = Vec::from_iter(binding.selectors.iter().flatten().map(String::as_str));
    binding.element.take_if(|element| !marks_items(element, &values, page, others));
    if let Some(element) = &binding.element {
        for at in headings {
            binding.selectors[at] = Some(format!("{element} h1"));
        }
    }
    Some(binding)
}

/// Binds all selectors but those of the heading, whose positions it returns.
fn bind_values<'a>(
    document: &'a Document<'a>,
    root: Element<'a>,
    selectors: &[Option<&str>],
    tiles: &BTreeSet<String>,
) -> Option<(Binding, Vec<usize>)> {
    let first = |css: &str| css::select(document, root, css).first().copied();
    let elements = Vec::from_iter(selectors.iter().map(|css| first((*css)?)));
    let is_heading = |element: &Element<'_>| tag(element.value()) == "h1";
    let heading = elements.iter().flatten().copied().find(is_heading).or_else(|| first("h1"))?;

    let mut binding = Binding { selectors: vec![None; selectors.len()], element: None };
    let mut headings = Vec::new();
    let mut depth = 0;
    for (at, (css, element)) in selectors.iter().zip(elements).enumerate() {
        let (Some(css), Some(element)) = (css, element) else { continue };
        if element == heading {
            headings.push(at);
            continue;
        }
        // The head has no tiles.
        if element.ancestors().any(|it| tag(it.value()) == "head") {
            continue;
        }

        let mut bound = (*css).to_owned();
        if let Some((anchor, step)) = anchor(document, root, heading, element) {
            let within = format!("{step} {css}");
            if !css.starts_with('#') && first(&within) == Some(element) {
                bound = within;
            }
            if anchor.ancestors().count() > depth {
                depth = anchor.ancestors().count();
                binding.element = Some(step);
            }
        }

        let is_outside = |tile: &&str| first(&format!("{bound}:not({tile} *)")) == Some(element);
        let avoided = tiles.iter().map(String::as_str).filter(is_outside).take(MAX_TILES);
        let avoided = Vec::from_iter(Some("li").filter(is_outside).into_iter().chain(avoided));
        if !css.starts_with('#') && !avoided.is_empty() {
            bound += &format!(":not({} *)", avoided.join(" *, "));
        }
        binding.selectors[at] = Some(bound);
    }
    Some((binding, headings))
}

/// The innermost element around both that has a name of its own, and its selector.
fn anchor<'a>(
    document: &'a Document<'a>,
    root: Element<'a>,
    heading: Element<'a>,
    value: Element<'a>,
) -> Option<(Element<'a>, String)> {
    let shared = value.ancestors().skip_while(|it| !heading.ancestors().any(|other| other == *it));
    let mut shared = shared.take_while(|it| !matches!(tag(it.value()), "body" | "html"));
    shared.find_map(|element| Some((element, unique_step(document, root, element)?)))
}

/// The class or id that selects `element` alone.
pub(super) fn unique_step<'a>(
    document: &'a Document<'a>,
    root: Element<'a>,
    element: Element<'a>,
) -> Option<String> {
    // Later classes often name the item's category or its state.
    let class = css::classes(element).next().map(|class| css::step(element, Some(class)));
    let id = attribute(element.value(), "id").filter(|id| css::is_stable(id));
    let mut steps = class.into_iter().chain(id.map(|id| format!("#{}", css::identifier(id))));
    steps.find(|step| css::select(document, root, step) == [element])
}

/// The selectors of the linked blocks in which these selectors match more than once on some page.
fn tiles(selectors: &[Option<&str>], pages: &[Page<'_>]) -> BTreeSet<String> {
    let mut tiles = BTreeSet::new();
    for page in pages {
        with_root(page, |document, root| {
            let root = document.as_html(&root)?;
            for css in selectors.iter().flatten() {
                let mut counts = HashMap::<_, u32>::new();
                for step in css::select(document, root, css).into_iter().filter_map(tile_around) {
                    *counts.entry(step).or_default() += 1;
                }
                tiles.extend(counts.into_iter().filter(|(_, count)| *count > 1).map(|(step, _)| step));
            }
            Some(())
        });
    }
    tiles
}

fn tile_around(value: Element<'_>) -> Option<String> {
    const MAX_LEVELS: usize = 6;
    for block in value.ancestors().take(MAX_LEVELS) {
        let has = |wanted: &str| block.descendants().any(|it| tag(it.value()) == wanted);
        if matches!(tag(block.value()), "li" | "main" | "body") || has("h1") {
            break;
        }
        if has("a")
            && let Some(class) = css::classes(block).next()
        {
            return Some(css::step(block, Some(class)));
        }
    }
    None
}

/// Whether only the pages of items have a heading in `element`, as far as its name or the other pages show.
fn marks_items(element: &str, values: &[&str], page: &Page<'_>, others: &[Page<'_>]) -> bool {
    let mut is_confirmed = mentions(&name(element), ITEM_WORDS);
    for other in others.iter().filter(|other| !sampling::are_siblings(page.url, other.url)) {
        let found = with_root(other, |document, root| {
            let root = document.as_html(&root)?;
            let has = |css: &str| !css::select(document, root, css).is_empty();
            // A page with values is an item in another place.
            (has("h1") && !values.iter().any(|css| has(css))).then(|| has(&format!("{element} h1")))
        });
        match found.flatten() {
            Some(true) => return false,
            Some(false) => is_confirmed = true,
            None => {}
        }
    }
    is_confirmed
}

/// A selector for some elements that all the pages of `items` have, and that the `others` lack.
pub(super) fn marks(items: &[Page<'_>], others: &[Page<'_>]) -> Option<String> {
    const MAX_MARKS: usize = 4;
    const MAX_ELEMENTS: usize = 5_000;
    let names = |page: &Page<'_>| {
        let found = with_root(page, |document, root| {
            // What follows the heading is the item's own, more likely than what comes before.
            let elements = document.as_html(&root)?.descendants().skip_while(|it| tag(it.value()) != "h1");
            let mut names = Vec::new();
            for element in elements.filter(|it| it.value().is_element()).take(MAX_ELEMENTS) {
                let id = attribute(element.value(), "id").filter(|id| css::is_stable(id));
                names.extend(id.map(|id| format!("#{}", css::identifier(id))));
                names.extend(css::classes(element).map(|class| css::step(element, Some(class))));
            }
            Some(names)
        });
        found.flatten().unwrap_or_default()
    };

    let mut seen = HashSet::new();
    let mut marks = names(items.first()?);
    marks.retain(|mark| seen.insert(mark.clone()));
    for (pages, is_wanted) in [(&items[1..], true), (others, false)] {
        for page in pages {
            let names = HashSet::<String>::from_iter(names(page));
            marks.retain(|mark| names.contains(mark) == is_wanted);
        }
    }
    marks.truncate(MAX_MARKS);
    (!others.is_empty() && !marks.is_empty()).then(|| marks.join(", "))
}
