//! `--fold-twins`: gives a link the scheme and host name under which its site is crawled. A core.

use std::collections::HashMap;

use dolomedes_document::url::AsWritten as _;
use url::{Position, Url};

/// The first stored seed of each site.
#[derive(Debug)]
pub(super) struct SeedOrigins(HashMap<String, Url>);

impl SeedOrigins {
    pub(super) fn new(seeds: &[String]) -> Self {
        let mut origins = HashMap::new();
        for seed in seeds.iter().flat_map(|seed| Url::parse_as_written(seed)) {
            origins.entry(site(&seed).to_owned()).or_insert(seed);
        }
        Self(origins)
    }

    pub(super) fn of(&self, url: &Url) -> Option<&Url> {
        self.0.get(site(url))
    }
}

/// The host without `www.`, and the port unless it is the default.
fn site(url: &Url) -> &str {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    host.trim_prefix("www.")
}

/// `url` with the scheme and host of `origin`, if the two are on one site.
pub(super) fn onto(origin: &Url, url: &Url) -> Option<Url> {
    if site(origin) != site(url) {
        return None;
    }
    let host = &origin[Position::BeforeHost..Position::AfterPort];
    Url::parse_as_written(&format!("{}://{host}{}", origin.scheme(), &url[Position::BeforePath..])).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_and_www_are_folded() {
        let origin = Url::parse("https://user:secret@a.test/start").unwrap();
        for (link, expected) in [
            ("http://www.a.test/x?y=1", Some("https://a.test/x?y=1")),
            ("https://a.test/#/route", Some("https://a.test/#/route")),
            ("http://a.test:8080/", None),
            ("https://shop.a.test/", None),
        ] {
            assert_eq!(onto(&origin, &link.parse().unwrap()).as_ref().map(Url::as_str), expected, "{link}");
        }
    }
}
