//! Cuts a page down to the elements that a caller selects.

use std::collections::HashSet;

use ego_tree::NodeId;

use super::{Content, ContentFormat, tag};
use crate::{
    document::{Document, Format, Node, Page, Storage},
    problem::Problem,
    select::{CssSelector, Flow, Selector as _},
};

/// The page's HTML without the elements of `exclude`. If `include` is not empty, the body keeps only its elements and their
/// ancestors. `None` for a page that is not HTML.
pub fn filter(
    page: &Page<'_>,
    include: &[CssSelector],
    exclude: &[CssSelector],
) -> Result<Option<String>, String> {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    if document.format != Format::Html {
        return Ok(None);
    }
    let root = document.html().tree.root();
    let select = |selectors: &[CssSelector]| {
        let mut found: HashSet<NodeId> = HashSet::new();
        for selector in selectors {
            selector.0.select(&document, &Node::Html(root), &mut |node| {
                found.extend(document.as_html(&node).map(|node| node.id()));
                Ok(Flow::Continue)
            })?;
        }
        Ok::<_, String>(found)
    };
    let (included, mut dropped) = (select(include)?, select(exclude)?);
    let mut ancestors = HashSet::new();
    for node in included.iter().filter_map(|id| root.tree().get(*id)) {
        node.ancestors().take_while(|ancestor| ancestors.insert(ancestor.id())).for_each(drop);
    }
    let mut open = if include.is_empty() { Vec::new() } else { vec![root] };
    while let Some(parent) = open.pop() {
        for child in parent.children().filter(|child| !included.contains(&child.id())) {
            match tag(child.value()) {
                "head" => {}
                "html" | "body" => open.push(child),
                _ if ancestors.contains(&child.id()) => open.push(child),
                _ if child.value().is_doctype() => {}
                _ => _ = dropped.insert(child.id()),
            }
        }
    }
    let mut html = document.html().clone();
    for id in dropped {
        html.tree.get_mut(id).iter_mut().for_each(|node| node.detach());
    }
    // Two matches must not run together where the text between them is dropped.
    for node in included.iter().filter_map(|id| root.tree().get(*id)) {
        if !node.ancestors().any(|ancestor| included.contains(&ancestor.id()))
            && html.tree.get(node.id()).is_some_and(|kept| kept.parent().is_some())
            && let Some(mut node) = html.tree.get_mut(node.id())
        {
            node.insert_after(scraper::Node::Text(scraper::node::Text { text: " ".into() }));
        }
    }
    Ok(Some(html.html()))
}

/// The page's HTML without scripts, styles and its head, and with absolute links, and its problems. `None`
/// for a page that is not HTML.
pub fn cleaned(page: &Page<'_>) -> Option<(String, Vec<(Problem, String)>)> {
    let storage = Storage::default();
    let document = Document::new(*page, &storage);
    let whole = Content { format: ContentFormat::Html, main: false };
    (document.format == Format::Html).then(|| (super::of_page(&document, whole), document.take_notes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_keeps_what_is_included_and_not_excluded() {
        let body = b"<title>T</title><nav>n</nav>loose<main><p>a<i>b</i></p><ul><li>c</ul></main>";
        let page = Page {
            url: &"http://a.test/".parse().unwrap(),
            content_type: Some(&dolomedes_document::scan::ContentType::parse("text/html").unwrap()),
            body,
        };
        let parse = |list: &str| {
            list.split_whitespace().map(|it| CssSelector::parse(it).unwrap()).collect::<Vec<_>>()
        };
        for (include, exclude, expected) in [
            ("p", "i", "<main><p>a</p> </main>"),
            ("nav li", "", "<nav>n</nav> <main><ul><li>c</li> </ul></main>"),
            ("", "main", "<nav>n</nav>loose"),
            ("table", "", ""),
        ] {
            let html = filter(&page, &parse(include), &parse(exclude)).unwrap().unwrap();
            assert_eq!(html, format!("<html><head><title>T</title></head><body>{expected}</body></html>"));
        }
    }
}
