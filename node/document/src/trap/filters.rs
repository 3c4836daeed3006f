//! The filters in a query, as faceted navigation combines them.

use std::collections::BTreeSet;

use url::Url;

/// The filters of a URL whose values are words. A list such as `colour=red,blue` is one filter for each value. Numbers are
/// left out, because they are more often pages and ids.
pub(super) fn named(url: &Url) -> BTreeSet<(String, String)> {
    let mut filters = BTreeSet::new();
    for (name, values) in url.query_pairs() {
        for value in values.split([',', '|']) {
            if value.contains(char::is_alphabetic) {
                filters.insert((name.to_string(), value.to_owned()));
            }
        }
    }
    filters
}

/// Whether `link` is another view of `page`: it has at least two filters and more than the page, and it has the page's path
/// or names the page in its query.
pub(super) fn is_view_of(page: &Url, link: &Url) -> bool {
    let Some(query) = link.query() else { return false };
    let own_name = page.path().rsplit('/').next().unwrap_or_default();
    let mut values = query.split('&').filter_map(|parameter| Some(parameter.split_once('=')?.1));
    let is_about_page = link.path() == page.path() || !own_name.is_empty() && values.any(|it| it == own_name);
    is_about_page && named(link).len() > named(page).len().max(1)
}

/// Whether `link` combines three or more filters in another way than `page`.
pub(super) fn recombines(page: &Url, link: &Url) -> bool {
    let filters = named(link);
    filters.len() >= 3 && filters != named(page)
}

/// Whether `page` is `referrer` with one more parameter of any kind on top of at least two.
pub(super) fn adds_parameter(referrer: &str, page: &str) -> bool {
    let (Some((from, before)), Some((to, after))) = (referrer.split_once('?'), page.split_once('?')) else {
        return false;
    };
    from == to
        && (2..after.split('&').count()).contains(&before.split('&').count())
        && before.split('&').all(|filter| after.split('&').any(|kept| kept == filter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_and_combinations() {
        for (page, link, is_view, is_combination) in [
            ("/shop", "/shop?colour=red", false, false),
            ("/shop?colour=red", "/shop?colour=red&p=2", false, false),
            ("/shop?colour=red", "/shop?colour=blue%2Cred", true, false),
            ("/shop?a=x&b=y", "/shop?a=x&b=y&c=z", true, true),
            ("/shop?a=x&b=y&c=z", "/shop?a=x&b=y&c=z&p=2", false, false),
            ("/shop?a=x&b=y&c=z", "/shop?a=x&b=y&c=w", false, true),
            ("/wiki/Otter", "/index.php?title=Otter&action=edit", true, false),
            ("/doku.php?id=otter", "/doku.php?id=otter&do=edit", true, false),
            ("/shoes/", "/item?variant=red&from=list", false, false),
        ] {
            let page = Url::parse("http://a.test/").unwrap().join(page).unwrap();
            let link = page.join(link).unwrap();
            assert_eq!(is_view_of(&page, &link), is_view, "{link}");
            assert_eq!(recombines(&page, &link), is_combination, "{link}");
        }
    }
}
