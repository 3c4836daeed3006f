//! Routes: the fragments `#/…` and `#!…`, by which a single-page application tells its pages apart.

use url::Url;

use super::{CanonicalError, CanonicalRules, canonicalize};

/// The URL's fragment, if it is a route other than the application's front page. A second `#` starts an anchor.
pub fn of(url: &Url) -> Option<&str> {
    let route = url.fragment()?.split('#').next()?;
    (route.starts_with(['/', '!']) && !matches!(route, "/" | "!" | "!/")).then_some(route)
}

/// The canonical form of a page's URL. It has the route if the crawl `renders`, because only then does that select a page.
pub fn page_url(url: Url, rules: &CanonicalRules, renders: bool) -> Result<Url, CanonicalError> {
    let route = of(&url).filter(|_| renders).map(str::to_owned);
    let mut url = canonicalize(url, rules)?;
    if route.is_some() {
        url.set_fragment(route.as_deref());
        super::canonical::check_length(url.as_str(), rules.max_bytes)?;
    }
    Ok(url)
}

/// Whether `link` only scrolls to an element of the page at `url`, as `#/guide?id=install` does in docsify.
pub fn is_anchor(link: &Url, url: &Url, html: &str) -> bool {
    let Some((route, id)) = link.fragment().and_then(|fragment| fragment.split_once("?id=")) else {
        return false;
    };
    let own = url.fragment().unwrap_or("/").split("?id=").next();
    let id = percent_encoding::percent_decode_str(id).decode_utf8_lossy();
    // A number selects an item, even if some element has it as its id.
    own == Some(route) && id.parse::<u64>().is_err() && html.contains(&format!(" id=\"{id}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(tail: &str) -> Url {
        format!("http://a.test/{tail}").parse().unwrap()
    }

    #[test]
    fn only_a_route_survives_and_only_when_rendering() {
        for (written, kept) in [
            ("?utm_source=x#/a?b=1", "#/a?b=1"),
            ("#!/a", "#!/a"),
            ("#!a#top", "#!a"),
            ("#/", ""),
            ("#!", ""),
            ("#!/", ""),
            ("#top", ""),
        ] {
            let page = |renders| page_url(url(written), &CanonicalRules::default(), renders).unwrap();
            assert_eq!([page(true), page(false)], [url(kept), url("")], "{written}");
        }
        assert!(
            page_url(url(&format!("#/{}", "a".repeat(5_000))), &CanonicalRules::default(), true).is_err()
        );
    }

    #[test]
    fn an_id_on_the_same_route_is_an_anchor() {
        let html = r#"<h2 id="größe"></h2><li id="7">"#;
        for (link, page, expected) in [
            ("#/a?id=größe", "#/a", true),
            ("#/?id=größe", "", true),
            ("#/a?id=größe", "#/a?id=other", true),
            ("#/b?id=größe", "#/a", false),
            ("#/a?id=lamp", "#/a", false),
            ("#/a?id=7", "#/a", false),
        ] {
            assert_eq!(is_anchor(&url(link), &url(page), html), expected, "{link} on {page}");
        }
    }
}
