//! Fixtures of misbehaving pages, grouped by theme, each with one fault. The crawler must survive each and write a
//! record that names the fault.
//!
//! All are bounded: none sends forever or hangs longer than [`HANG`](super::HANG), and large ones repeat one chunk.
//! Faults of a whole host are in [`robots`], [`sitemaps`] and [`pushback`].

pub mod bombs;
mod charsets;
mod chunking;
mod drops;
pub mod encodings;
mod floods;
mod headers;
mod lengths;
mod markup;
pub mod pushback;
mod redirects;
pub mod robots;
pub mod sitemaps;
mod stalls;
mod traps;

use super::{Answer, Reply, Request, Site};

/// A misbehaving resource.
#[derive(Clone, Copy, Debug)]
pub struct Fixture {
    /// The category of fault.
    pub theme: &'static str,
    /// Its name, unique in its theme.
    pub name: &'static str,
    /// What is wrong with it.
    pub about: &'static str,
    /// The handler, which also serves all paths below the fixture's own.
    pub answer: fn(&Request) -> Answer,
}

impl Fixture {
    /// The path, `/THEME/NAME`.
    pub fn path(&self) -> String {
        format!("/{}/{}", self.theme, self.name)
    }
}

/// All themes.
const THEMES: [&[Fixture]; 11] = [
    bombs::FIXTURES,
    charsets::FIXTURES,
    chunking::FIXTURES,
    drops::FIXTURES,
    encodings::FIXTURES,
    floods::FIXTURES,
    headers::FIXTURES,
    lengths::FIXTURES,
    markup::FIXTURES,
    redirects::FIXTURES,
    stalls::FIXTURES,
];

/// All fixtures. Those of the theme `traps` lead to infinitely many pages, the others to a few.
pub fn fixtures() -> impl Iterator<Item = &'static Fixture> {
    THEMES.iter().copied().chain([traps::FIXTURES]).flatten()
}

/// The fixtures of one theme.
pub fn theme(name: &str) -> impl Iterator<Item = &'static Fixture> {
    fixtures().filter(move |fixture| fixture.theme == name)
}

/// Serves all of them on one host. Its `/` links to each, `/THEME` to those of one theme.
pub fn install(site: &Site, host: &str) {
    // Compressing takes seconds on a busy machine, which a request would count against its timeout.
    bombs::brotli_zeros(2);
    site.host(host, answer);
}

/// The answer of a zoo host.
pub fn answer(request: &Request) -> Answer {
    let mut parts = request.path_only().splitn(4, '/').skip(1);
    let (first, second) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if first.is_empty() {
        return Reply::page("The zoo", fixtures().map(Fixture::path)).into();
    }
    if first == "good" {
        return Reply::page("A good page", [""; 0]).into();
    }
    match fixtures().find(|fixture| fixture.theme == first && fixture.name == second) {
        Some(fixture) => (fixture.answer)(request),
        None if second.is_empty() && theme(first).next().is_some() => {
            Reply::page(first, theme(first).map(Fixture::path)).into()
        }
        None => Reply::not_found().into(),
    }
}

/// A small HTML page as bytes.
fn page(title: &str) -> String {
    format!(
        "<!doctype html><html><head><title>{title}</title></head><body><a href=\"/good/{title}\">on</a></body></html>"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn fixture_paths_are_unique() {
        let places: Vec<String> = fixtures().map(Fixture::path).collect();
        assert_eq!(places.iter().collect::<BTreeSet<_>>().len(), places.len());
        assert!(places.len() > 80, "{} fixtures", places.len());
    }
}
