//! Chooses the pages on which a draft is tried, and finds the variations of their markup.

use std::collections::HashSet;

use dolomedes_document::{
    scan::{Syntax, action_links},
    url::action,
};
use url::Url;

use super::{candidates::names_former, css, outline::quote, trial::with_root};
use crate::{Page, html::attribute};

const SIBLINGS: usize = 3;
const UNRELATED: usize = 2;

/// The first directory of a URL's path, if that is a word and something follows it.
pub(super) fn directory(url: &Url) -> Option<&str> {
    let (first, rest) = url.path().strip_prefix('/')?.split_once('/')?;
    let is_word = first.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-' || byte == b'_');
    (url.has_host() && is_word && !first.is_empty() && !rest.is_empty()).then_some(first)
}

/// A few links of the page whose addresses look like its own, and a few others. None looks like an action.
pub(super) fn links(page: &Page<'_>) -> Vec<Url> {
    let found = with_root(page, |document, root| {
        let root = document.as_html(&root)?;
        let marked = action_links::find(&document.decoded().text, Syntax::Html);
        let all = css::select(document, root, "a[href]:not([rel~=nofollow])").into_iter();
        let hrefs =
            all.filter_map(|link| attribute(link.value(), "href")).filter(|href| !marked.contains_key(*href));
        Some(Vec::from_iter(hrefs.filter_map(|href| document.resolve(href).ok())))
    });

    let depth = |url: &Url| url.path().split('/').filter(|part| !part.is_empty()).count();
    let parameters = |url: &Url| Vec::from_iter(url.query_pairs().map(|(name, _)| name.into_owned()));
    let extension = |url: &Url| std::path::Path::new(url.path()).extension().map(ToOwned::to_owned);
    let mut seen = HashSet::from([page.url.clone()]);
    let mut siblings = Vec::new();
    let mut others = Vec::new();
    for mut url in found.flatten().unwrap_or_default() {
        url.set_fragment(None);
        let is_plain = (url.query().is_none() || parameters(&url) == parameters(page.url))
            && (extension(&url).is_none() || extension(&url) == extension(page.url));
        if !is_plain
            || url.origin() != page.url.origin()
            || action::sign(&url).is_some()
            || !seen.insert(url.clone())
        {
            continue;
        }
        if directory(&url) == directory(page.url) && depth(&url) == depth(page.url) {
            siblings.push(url);
        } else {
            others.push(url);
        }
    }

    // Related pages stand behind the navigation.
    siblings.drain(..siblings.len().saturating_sub(SIBLINGS));
    // A page of the same depth shows whether the directory is only one of many categories.
    others.sort_by_key(|url| depth(url) != depth(page.url));
    others.truncate(UNRELATED);
    [siblings, others].concat()
}

/// The classes on these pages that may mark a former price.
pub(super) fn former_classes(pages: &[Page<'_>]) -> Vec<String> {
    const MAX_CLASSES: usize = 8;
    let mut all = std::collections::BTreeSet::new();
    for page in pages {
        with_root(page, |document, root| {
            let elements = document.as_html(&root).into_iter().flat_map(|root| root.descendants());
            let classes = elements
                .filter_map(|it| attribute(it.value(), "class"))
                .flat_map(str::split_ascii_whitespace);
            all.extend(
                classes.filter(|class| names_former(class) || *class == "line-through").map(css::identifier),
            );
        });
    }
    all.into_iter().filter(|class| !class.contains('\\')).take(MAX_CLASSES).collect()
}

/// Widens an `each` to the siblings of its blocks that have the same content under another class, such as a featured product.
pub(super) fn with_variants(each: &str, page: &Page<'_>) -> Option<String> {
    let own = each.strip_prefix("css: '")?.strip_suffix('\'').filter(|css| !css.contains('\''))?;
    let shape = |block: css::Element<'_>| -> HashSet<String> {
        let inner = block.descendants().skip(1).filter(|it| it.value().is_element());
        inner.map(|it| css::step(it, css::classes(it).next())).collect()
    };
    with_root(page, |document, root| {
        let root = document.as_html(&root)?;
        let blocks = css::select(document, root, own);
        let known: HashSet<_> = blocks.iter().map(|block| block.id()).collect();
        let wanted = Some(shape(*blocks.first()?)).filter(|shape| shape.len() > 2)?;
        let mut others = css::children(blocks.first()?.parent()?).filter(|it| !known.contains(&it.id()));
        let variant = others.find(|it| shape(*it).is_superset(&wanted))?;
        let step = css::step(variant, Some(css::classes(variant).next()?));
        let is_exact = css::select(document, root, &step).iter().all(|it| it.parent() == variant.parent());
        is_exact.then(|| format!("css: {}", quote(&format!("{own}, {step}"))))
    })?
}
