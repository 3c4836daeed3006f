//! Chooses the entity that a page is about, by its URL, its name and its place. The products of a carousel have none of these.

use std::cell::LazyCell;

use rustc_hash::{FxHashMap, FxHashSet};

use super::{Entity, Found, Source, Target, Value};
use crate::document::Document;
use crate::shown::{Words, link_target};

/// Descriptions of one thing that are read.
const MAX_DESCRIPTIONS: usize = 1_024;
/// The likeness from which an entity has the page's name, and from which two entities have one name.
const NAMED_ALIKE: f32 = 0.5;
const SAME_NAME: f32 = 0.8;
/// Properties whose values are other things than the page's own.
const ASIDES: [&str; 12] = [
    "itemListElement",
    "item",
    "isRelatedTo",
    "isSimilarTo",
    "isAccessoryOrSparePartFor",
    "isConsumableFor",
    "hasVariant",
    "isVariantOf",
    "subEvent",
    "superEvent",
    "blogPost",
    "citation",
];

/// A family of schema.org's types.
#[derive(Clone, Copy)]
pub struct Class {
    pub names: &'static [&'static str],
    /// Any type with one of these endings belongs to it too.
    pub endings: &'static [&'static str],
}

impl Class {
    pub(crate) fn has(self, entity: Entity<'_>) -> bool {
        self.names.iter().any(|name| entity.is(name))
            || entity.types().any(|name| self.endings.iter().any(|ending| name.ends_with(ending)))
    }
}

/// The descriptions of the page's main entity, the best first. It may have one in each syntax, or one for each variant.
#[derive(Default)]
pub struct Subject<'g> {
    pub entities: Vec<Entity<'g>>,
    /// Whether anything speaks for it, other than being the only one of its class.
    pub is_certain: bool,
}

struct Candidate<'g> {
    entity: Entity<'g>,
    name: Words,
    /// Of its name to the page's.
    likeness: f32,
    score: f32,
}

impl<'g> Subject<'g> {
    /// It has no entities if the page declares none of the class, or only lists them.
    pub fn of(document: &'g Document<'_>, class: Class) -> Self {
        let (mut shared, mut candidates): (Vec<_>, Vec<_>) =
            candidates(document, class).into_iter().partition(|it| it.entity.source() == Source::OpenGraph);
        candidates.sort_by(|a, b| b.score.total_cmp(&a.score));

        let mut subject = Self::default();
        if let Some(best) = candidates.first().filter(|best| best.score >= 0.0) {
            let is_same = |other: &Candidate<'_>| {
                other.name.len() == 0 || best.name.len() == 0 || other.name.likeness(&best.name) >= SAME_NAME
            };
            let has_rival = candidates.iter().any(|other| other.score == best.score && !is_same(other));
            if best.likeness >= NAMED_ALIKE || !has_rival {
                // A description in another syntax may have another name. One in the same syntax must have this very name.
                let describes = |other: &&Candidate<'_>| {
                    if is_aside(other.entity) && !is_aside(best.entity) {
                        false
                    } else if other.entity.source() == best.entity.source() {
                        other.name == best.name
                            || other.score >= best.score
                            || other.name.len() == 0 && other.score > 0.0
                    } else {
                        other.score >= 2.0 || other.score >= 0.0 && other.name == best.name
                    }
                };
                subject
                    .entities
                    .extend(candidates.iter().filter(describes).take(MAX_DESCRIPTIONS).map(|it| it.entity));
                subject.is_certain = best.score > 0.0;
            }
        }

        // Open Graph always describes the page, but says the least.
        subject.entities.extend(shared.pop().map(|it| it.entity));
        subject
    }

    /// The first value of any of these properties that `read` accepts.
    pub(crate) fn find<T>(&self, names: &[&str], read: impl Fn(Value<'g>) -> Option<T>) -> Found<T> {
        for entity in &self.entities {
            if let Some(value) = names.iter().flat_map(|name| entity.values(name)).find_map(&read) {
                return Some((value, entity.source()));
            }
        }
        None
    }

    /// What `read` makes of all values of the first property that gives anything.
    pub(crate) fn list<T, I>(&self, names: &[&str], read: impl Fn(Value<'g>) -> I) -> Found<Vec<T>>
    where
        I: IntoIterator<Item = T>,
    {
        for entity in &self.entities {
            for name in names {
                let values: Vec<T> = entity.values(name).flat_map(&read).collect();
                if !values.is_empty() {
                    return Some((values, entity.source()));
                }
            }
        }
        None
    }

    pub(crate) fn text(&self, name: &str) -> Found<String> {
        self.find(&[name], Value::text)
    }
}

/// The entities of the class, each with the sum of its evidence.
fn candidates<'g>(document: &'g Document<'_>, class: Class) -> Vec<Candidate<'g>> {
    let graph = document.graph();
    let names = LazyCell::new(|| {
        let heading = document.heading().map(|heading| heading.text.as_str());
        Vec::from_iter(heading.into_iter().chain(graph.titles()).map(Words::of))
    });
    let subheadings = LazyCell::new(|| {
        let shown = document.shown();
        FxHashSet::from_iter(shown.headings.iter().map(|span| Words::of(&shown.text[span.range.clone()])))
    });
    let links = LazyCell::new(|| links_by_label(document));

    let mut candidates = Vec::new();
    for entity in graph.entities().filter(|entity| class.has(*entity)) {
        // In microdata, a further name is often that of a brand or a review, without a scope of its own.
        let languages = if entity.source() == Source::JsonLd { usize::MAX } else { 1 };
        let (mut name, mut likeness) = (Words::default(), 0.0);
        for other in entity.names().take(languages).map(|it| Words::of(&it)) {
            let alike = names.iter().map(|own| own.likeness(&other)).fold(0.0, f32::max);
            if name.len() == 0 || alike > likeness {
                (name, likeness) = (other, alike);
            }
        }
        if name.len() > 1 && names.first().is_some_and(|heading| name.are_in(heading)) {
            likeness = likeness.max(NAMED_ALIKE);
        }

        let mut score = match address_of(document, entity) {
            Target::ThisPage => 3.0,
            Target::OtherPage => -3.0,
            Target::Unclear => 0.0,
        };
        if likeness >= NAMED_ALIKE {
            score += 4.0 * likeness;
        } else if subheadings.contains(&name) {
            score += 1.0;
        }
        if entity
            .element()
            .zip(document.heading())
            .is_some_and(|(it, heading)| heading.path.contains(&it.id()))
        {
            score += 3.0;
        }
        match entity.owner() {
            _ if is_aside(entity) => score -= 5.0,
            Some((owner, "mainEntity")) if !owner.is("CollectionPage") => score += 2.0,
            // A bare mention, as in a review's `itemReviewed`, ranks behind a description.
            Some(_) => score -= 0.5,
            None => {}
        }
        let leads_away = |href: &&str| document.address().target(href) == Target::OtherPage;
        if likeness < 1.0 && (0.0..5.0).contains(&score) && links.get(&name).is_some_and(leads_away) {
            score -= 4.0;
        }
        candidates.push(Candidate { entity, name, likeness, score });
    }
    candidates
}

fn is_aside(entity: Entity<'_>) -> bool {
    entity.owner().is_some_and(|(_, property)| ASIDES.contains(&property))
}

/// The page that an entity names as its own.
fn address_of(document: &Document<'_>, entity: Entity<'_>) -> Target {
    const MAX_URLS: usize = 8;
    let address = document.address();
    let own = entity.values("url").chain(entity.values("mainEntityOfPage"));
    let of_offers = entity.entities("offers").take(MAX_URLS).flat_map(|offer| offer.values("url"));
    let mut found = Target::Unclear;
    for (position, value) in
        own.take(MAX_URLS).map(|it| (0, it)).chain(of_offers.take(MAX_URLS).map(|it| (1, it)))
    {
        match value.reference().map(|it| address.target(&it)) {
            Some(Target::ThisPage) => return Target::ThisPage,
            // An offer may lead to a seller or to the cart.
            Some(Target::OtherPage) if position == 0 => found = Target::OtherPage,
            _ => {}
        }
    }
    // An id need not be a URL.
    if entity.id().is_some_and(|id| address.target(id) == Target::ThisPage) {
        Target::ThisPage
    } else {
        found
    }
}

/// For each line in a link, the target of the last link that has it.
fn links_by_label<'a>(document: &Document<'a>) -> FxHashMap<Words, &'a str> {
    let shown = document.shown();
    let mut targets = FxHashMap::default();
    for link in &shown.links {
        let Some(href) = link_target(link.node) else { continue };
        targets.extend(shown.text[link.range.clone()].lines().take(4).map(|line| (Words::of(line), href)));
    }
    targets.remove(&Words::default());
    targets
}
