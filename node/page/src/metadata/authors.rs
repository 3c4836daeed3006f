//! Chooses a page's authors among those that its markup, its tags and its bylines name.

use super::byline::{Bylines, without_by};
use crate::declared::{Found, Source, Subject, Value};
use crate::document::Document;
use crate::shown::letters;
use crate::weigh::Scale;

const MAX_AUTHORS: usize = 32;
const MAX_BYLINES: usize = 12;
const TAGS: [&str; 7] =
    ["author", "article:author", "dc.creator", "citation_author", "parsely-author", "sailthru.author", "byl"];
/// The probability below which a page is given no authors.
const POSSIBLE: f32 = 0.2;

struct Claim {
    names: Vec<String>,
    source: Source,
    /// Where it stands.
    origin: &'static str,
    is_organization: bool,
}

/// `subjects` are the page's main entity and the page itself.
pub(super) fn choose<'b>(
    document: &Document<'_>,
    subjects: [&Subject<'_>; 2],
    bylines: impl FnOnce() -> &'b Bylines,
) -> Found<Vec<String>> {
    let sites = site_names(document);
    let is_site = |name: &str| {
        let name = letters(name);
        sites.iter().any(|site| site.contains(&name) || site.len() > 3 && name.contains(site.as_str()))
    };
    let is_person = |name: &String| name.contains(' ') && !is_site(name);

    let mut claims = Vec::new();
    for (subject, origin) in subjects.into_iter().zip(["entity", "page"]) {
        let Some((values, source)) = subject.list(&["author"], Some) else { continue };
        let is_organization = |it: &Value<'_>| {
            it.entity().is_some_and(|it| it.types().any(|name| name.ends_with("Organization")))
        };
        let names =
            values.iter().take(MAX_AUTHORS).filter_map(|it| it.name()).flat_map(|text| names_in(&text));
        claims.push(Claim {
            names: names.collect(),
            source,
            origin,
            is_organization: values.iter().all(is_organization),
        });
    }
    for (text, source) in super::tagged(document, &TAGS) {
        claims.push(Claim { names: names_in(&text), source, origin: "tag", is_organization: false });
    }
    claims.retain(|claim| !claim.names.is_empty());

    // Bylines take a pass over the page, and seldom know better than an entity that names a person.
    let is_settled = claims
        .first()
        .is_some_and(|it| it.origin == "entity" && !it.is_organization && it.names.iter().any(is_person));
    if !is_settled {
        for (text, origin) in bylines().authors().take(MAX_BYLINES) {
            let names = text.split(", ").map(str::to_owned).collect();
            claims.push(Claim { names, source: Source::Page, origin, is_organization: false });
        }
    }
    for claim in &mut claims {
        claim.names.dedup();
        if claim.names.iter().any(is_person) {
            claim.names.retain(|name| !is_site(name));
        }
    }

    let mut scale = Scale::new(document, "authors");
    for (at, claim) in claims.iter().enumerate() {
        let first = &claim.names[0];
        scale.add(claim.names.join(", "));
        scale.note("origin", claim.origin);
        scale.flag("organization", claim.is_organization);
        scale.flag("site", is_site(first));
        let has_byline = claims
            .iter()
            .any(|it| it.source == Source::Page && it.origin != "marked" && is_person(&it.names[0]));
        scale.flag("publisher beside a byline", claim.is_organization && is_site(first) && has_byline);
        scale.flag("one word", !first.contains(' ') && first.is_ascii());
        scale.flag("long", first.split(' ').count() > 3);
        scale.flag("not a name", first.contains(|c: char| c.is_ascii_digit() || "@:/_".contains(c)));
        scale.flag("several", claim.names.len() > 1);
        let is_part = |other: &Claim| other.names.len() > claim.names.len() && other.names.contains(first);
        scale.flag("part of another", claims.iter().any(is_part));
        scale.count(
            "earlier bylines",
            claims[..at].iter().filter(|it| it.source == Source::Page && it.names != claim.names).count(),
        );
        if claim.source != Source::Page {
            scale.flag("not shown", !is_settled && !document.shown().text.contains(first.as_str()));
        }
    }

    let values = Vec::from_iter(claims.iter().map(|claim| letters(&claim.names.concat())));
    let (at, probability) = scale.likeliest(&values)?;
    let claim = claims.swap_remove(at);
    (probability >= POSSIBLE || claim.source != Source::Page).then_some((claim.names, claim.source))
}

/// As [`letters`], with the last part of the title, which usually names the site.
fn site_names(document: &Document<'_>) -> Vec<String> {
    let graph = document.graph();
    let last = graph.title.as_deref().and_then(|title| title.rsplit_once(" | ").or(title.rsplit_once(" - ")));
    let owner = graph.tags.get("copyright").map(|text| text.trim_matches(|c: char| !c.is_alphabetic()));
    let names = graph.site_names.iter().map(String::as_str).chain(last.map(|(_, last)| last)).chain(owner);
    names.map(letters).filter(|name| !name.is_empty()).collect()
}

/// The names in a declared value, without what follows them in brackets.
fn names_in(text: &str) -> Vec<String> {
    let text = without_by(text);
    if text.starts_with("http") {
        return Vec::new();
    }
    let text = if text.ends_with(')') { text.split('(').next().unwrap_or(text) } else { text };

    // `Smith, Ann` and `Marks and Spencer` are one name each.
    let mut parts = vec![text];
    for separator in [", ", " and ", " und ", " og ", " och ", " et ", " & "] {
        parts = parts.into_iter().flat_map(|part| part.split(separator)).collect();
    }
    if !parts.iter().all(|part| part.trim().contains(' ')) {
        parts = vec![text];
    }
    parts
        .into_iter()
        .map(|part| part.trim().to_owned())
        .filter(|part| !part.is_empty())
        .take(MAX_AUTHORS)
        .collect()
}
