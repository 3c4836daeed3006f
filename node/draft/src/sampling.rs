//! Chooses the pages on which a draft is tried, and finds the variations of their markup.

use std::collections::HashSet;

use dolomedes_document::{
    scan::{Syntax, action_links},
    url::action,
};
use dolomedes_page::{document::Page, html::attribute};
use url::Url;

use super::{candidates::names_former, css, outline::quote, trial::with_root, views};

const SIBLINGS: usize = 3;
const VIEWS: usize = 3;
const BREADCRUMBS: &str = "[class*=breadcrumb] a[href], [aria-label*=breadcrumb i] a[href]";

/// The first directory of a URL's path, if that is a word and something follows it.
pub(super) fn directory(url: &Url) -> Option<&str> {
    let (first, rest) = url.path().strip_prefix('/')?.split_once('/')?;
    let is_word = first.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-' || byte == b'_');
    (url.has_host() && is_word && !first.is_empty() && !rest.is_empty()).then_some(first)
}

fn depth(url: &Url) -> usize {
    url.path().split('/').filter(|part| !part.is_empty()).count()
}

/// Whether two addresses look like those of two items of one kind.
pub(super) fn are_siblings(one: &Url, other: &Url) -> bool {
    let parameters = |url: &Url| Vec::from_iter(url.query_pairs().map(|(name, _)| name.into_owned()));
    directory(one) == directory(other) && depth(one) == depth(other) && parameters(one) == parameters(other)
}

/// The targets of the links that `css` selects on the page's own site, without those whose markup shows an action.
fn links(page: &Page<'_>, css: &str) -> Vec<Url> {
    let found = with_root(page, |document, root| {
        let root = document.as_html(&root)?;
        let marked = action_links::find(&document.decoded().text, Syntax::Html);
        let all = css::select(document, root, css).into_iter();
        let hrefs =
            all.filter_map(|link| attribute(link.value(), "href")).filter(|href| !marked.contains_key(*href));
        Some(Vec::from_iter(hrefs.filter_map(|href| document.resolve(href).ok())))
    });

    let mut seen = HashSet::from([page.url.clone()]);
    let mut urls = found.flatten().unwrap_or_default();
    urls.iter_mut().for_each(|url| url.set_fragment(None));
    urls.retain(|url| url.origin() == page.url.origin() && seen.insert(url.clone()));
    urls
}

pub(super) fn all_links(page: &Page<'_>) -> Vec<Url> {
    links(page, "a[href]")
}

/// The links of `page` that may be fetched for a draft of the item at `own`. None looks like a file or an action.
fn plain_links(page: &Page<'_>, own: &Url) -> Vec<Url> {
    let extension = |url: &Url| std::path::Path::new(url.path()).extension().map(ToOwned::to_owned);
    let mut urls = links(page, "a[href]:not([rel~=nofollow])");
    urls.retain(|url| {
        (url.query().is_none() || are_siblings(own, url))
            && (extension(url).is_none() || extension(url) == extension(own))
            && action::sign(url).is_none()
    });
    urls
}

/// A few links of the page whose addresses look like its own, its other views, and two or three unrelated pages.
pub(super) fn first(page: &Page<'_>) -> Vec<Url> {
    let mut siblings = Vec::new();
    let mut views = std::collections::BTreeMap::new();
    let mut others = Vec::new();
    for url in plain_links(page, page.url) {
        match views::pattern(page.url, &url) {
            _ if are_siblings(page.url, &url) => siblings.push(url),
            Some(pattern) => _ = views.entry(pattern).or_insert(url),
            None => others.push(url),
        }
    }

    // Related pages stand behind the navigation.
    siblings.drain(..siblings.len().saturating_sub(SIBLINGS));
    // A page of the same depth shows whether the directory is only one of many categories. The last breadcrumb, or the last page in the
    // same directory, or else the front page, is likely to list items.
    let is_like = |url: &&Url| depth(url) == depth(page.url);
    let is_near = |url: &&Url| directory(url).is_some() && directory(url) == directory(page.url);
    let category = links(page, BREADCRUMBS).into_iter().rfind(|url| others.contains(url));
    let mut chosen = Vec::new();
    for url in
        [others.iter().find(is_like), category.as_ref().or(others.iter().rfind(is_near)), others.first()]
            .into_iter()
            .flatten()
    {
        if !chosen.contains(url) {
            chosen.push(url.clone());
        }
    }
    siblings.into_iter().chain(chosen).chain(views.into_values().take(VIEWS)).collect()
}

/// The category of an item's page and the front page, as far as it links to them. A repaired rule is tried on those too.
pub fn overviews(page: &Page<'_>) -> Vec<Url> {
    let plain = plain_links(page, page.url);
    let is_above = |url: &Url| plain.contains(url) && !are_siblings(page.url, url);
    let category = links(page, BREADCRUMBS).into_iter().rfind(is_above);
    let front = plain.iter().filter(|url| is_above(url) && page.url.path().starts_with(url.path()));

    let mut urls = Vec::from_iter(category.into_iter().chain(front.min_by_key(|url| depth(url)).cloned()));
    urls.dedup();
    urls
}

/// Further pages like `page`, which the `others` link to, if those are too few.
pub(super) fn second(page: &Page<'_>, others: &[Page<'_>]) -> Vec<Url> {
    let known = others.iter().filter(|other| are_siblings(page.url, other.url)).count();
    let mut seen = HashSet::<Url>::from_iter(others.iter().chain([page]).map(|it| it.url.clone()));
    let mut urls = Vec::from_iter(others.iter().flat_map(|other| plain_links(other, page.url)));
    urls.retain(|url| are_siblings(page.url, url) && seen.insert(url.clone()));
    urls.split_off(urls.len().saturating_sub(SIBLINGS.saturating_sub(known)))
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
    let own = each.strip_circumfix("css: '", '\'').filter(|css| !css.contains('\''))?;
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
