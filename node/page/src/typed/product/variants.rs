//! The sizes, colours or other versions of one product, with their codes and offers.

use std::collections::HashSet;

use serde_json::Value as Json;

use super::code::{gtin, identifier};
use super::place::Places;
use crate::declared::{Entity, Found, Source, Subject, Value};
use crate::document::Document;
use crate::typed::offer::{MAX_OFFERS, Offer, number};
use crate::typed::{MAX_IMAGES, distinct};

const TOO_MANY: &str = "the product has 2,000 offers or more; the rest were left out of its variants";

/// One thing that can be bought.
pub(super) struct Variant<'g> {
    /// The description that has its name and codes, if that is not the product's own.
    product: Option<Entity<'g>>,
    pub offer: Option<Offer<'g>>,
}

/// All that a page declares can be bought of its product.
pub(super) struct Range<'g> {
    /// Each syntax lists the same things again. The best description comes first.
    lists: Vec<Vec<Variant<'g>>>,
    /// The list and position of the one variant that the URL's query names.
    selected: Option<(usize, usize)>,
    /// Whether the order form has choices, whose prices it loads by a script.
    pub needs_script: bool,
}

impl<'g> Range<'g> {
    pub(super) fn of(document: &'g Document<'_>, subject: &Subject<'g>, places: &mut Places) -> Self {
        let mut syntaxes: Vec<Vec<Entity<'g>>> = Vec::new();
        for entity in &subject.entities {
            match syntaxes.iter_mut().find(|known| known[0].source() == entity.source()) {
                Some(descriptions) => descriptions.push(*entity),
                None => syntaxes.push(vec![*entity]),
            }
        }

        // A product has its variants in `hasVariant`, in several offers, or in several descriptions with one name.
        let mut lists = Vec::new();
        let mut forms = document.graph().entities().filter(|it| it.source() == Source::Form).take(MAX_OFFERS);
        let form = forms.find(|it| it.element().is_some_and(|form| places.of(form).is_own()));
        lists.extend(form.map(|form| variants_in(document, form.entities("hasVariant"), true)));
        let needs_script = lists.iter().any(Vec::is_empty);
        for descriptions in syntaxes {
            let members = descriptions.iter().flat_map(|group| group.entities("hasVariant"));
            lists.push(variants_in(document, members, true));
            let codes: HashSet<String> = descriptions.iter().filter_map(|it| identifier(*it)).collect();
            lists.push(variants_in(document, descriptions.into_iter(), codes.len() > 1));
        }

        let selected =
            lists.iter().enumerate().find_map(|(list, variants)| Some((list, select(document, variants)?)));
        Self { lists, selected, needs_script }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Variant<'g>> {
        self.lists.iter().flatten()
    }

    pub(super) fn selected(&self) -> Option<&Variant<'g>> {
        let (list, position) = self.selected?;
        self.lists.get(list)?.get(position)
    }

    pub(super) fn currency(&self) -> Option<&str> {
        self.all().find_map(|variant| variant.offer.as_ref()?.currency.as_deref())
    }

    pub(super) fn has_variants(&self) -> bool {
        self.longest().len() > 1 || self.needs_script
    }

    /// Those of the variants.
    pub(super) fn images(&self, document: &Document<'_>) -> Found<Vec<String>> {
        let products = || self.longest().iter().filter_map(|variant| variant.product);
        let urls = products()
            .flat_map(|it| it.values("image"))
            .filter_map(|it| document.address().resolve(&it.reference()?));
        let urls = distinct(urls.map(String::from), MAX_IMAGES);
        (!urls.is_empty()).then_some((urls, products().next()?.source()))
    }

    fn longest(&self) -> &[Variant<'g>] {
        self.lists.iter().rev().max_by_key(|list| list.len()).map_or(&[], Vec::as_slice)
    }

    /// A code of the selected variant, or of the product. That of a variant counts for the product only if they all have it.
    pub(super) fn code(
        &self,
        subject: &Subject<'g>,
        read: fn(Entity<'_>) -> Option<String>,
    ) -> Found<String> {
        if let Some(code) = self.selected().and_then(|variant| variant.find(read)) {
            return Some(code);
        }
        let is_variant =
            |entity: Entity<'_>| self.all().any(|it| it.product.is_some_and(|it| it.is_same(entity)));
        for entity in subject.entities.iter().filter(|it| !is_variant(**it)) {
            if let Some(code) = read(*entity) {
                return Some((code, entity.source()));
            }
        }
        let (first, others) = self.longest().split_first()?;
        let code = first.find(read);
        others.iter().all(|other| other.find(read) == code).then_some(code)?
    }

    /// That of the selected variant. Otherwise a product is available while any of its variants is.
    pub(super) fn availability(&self) -> Found<&'static str> {
        if let Some(stated) = self.selected().and_then(Variant::availability) {
            return Some(stated);
        }
        let list = self.lists.iter().find(|list| list.iter().any(|it| it.availability().is_some()))?;
        let mut on_sale = list.iter().filter(|variant| !variant.is_sold_out());
        on_sale.find_map(Variant::availability).or_else(|| list.iter().find_map(Variant::availability))
    }

    /// The different variants, if there are several.
    pub(super) fn to_json(&self, document: &Document<'_>) -> Found<Vec<Json>> {
        let source = self.longest().get(1)?.own().next()?.source();
        let mut seen = HashSet::new();
        let all = self.longest().iter().map(|variant| variant.to_json(document, self.currency()));
        let different = Vec::from_iter(all.filter(|variant| seen.insert(variant.to_string())));
        // Offers that nothing but the price tells apart are those for larger orders, or of other sellers.
        let is_named =
            |it: &Json| ["name", "sku", "gtin", "color", "size", "url"].iter().any(|key| !it[key].is_null());
        (different.len() > 1 && different.iter().any(is_named)).then_some((different, source))
    }
}

/// One for each offer. If the products `are_variants`, one without an offer counts too.
fn variants_in<'g>(
    document: &Document<'_>,
    products: impl Iterator<Item = Entity<'g>>,
    are_variants: bool,
) -> Vec<Variant<'g>> {
    let mut variants = Vec::new();
    for entity in products {
        let product = are_variants.then_some(entity);
        let offers = Offer::all_of(entity);
        if offers.is_empty() && are_variants {
            variants.push(Variant { product, offer: None });
        }
        variants.extend(offers.into_iter().map(|offer| Variant { product, offer: Some(offer) }));
        if variants.len() >= MAX_OFFERS {
            document.note(TOO_MANY);
            break;
        }
    }
    variants
}

/// The position of the one variant among several whose URL has the page's query.
fn select(document: &Document<'_>, variants: &[Variant<'_>]) -> Option<usize> {
    document.page.url.query().filter(|_| variants.len() > 1)?;
    let is_named = |at: &usize| variants[*at].references().any(|url| document.address().was_selected(&url));
    let mut named = (0..variants.len()).filter(is_named);
    named.next().filter(|_| named.next().is_none())
}

impl<'g> Variant<'g> {
    /// The descriptions that belong to this variant alone.
    fn own(&self) -> impl Iterator<Item = Entity<'g>> {
        let offer = self.offer.as_ref().map(|offer| offer.entity);
        let offered = offer.and_then(|offer| offer.entities("itemOffered").next());
        self.product.into_iter().chain(offered).chain(offer)
    }

    fn find(&self, read: impl Fn(Entity<'g>) -> Option<String>) -> Found<String> {
        self.own().find_map(|entity| Some((read(entity)?, entity.source())))
    }

    pub(super) fn price(&self) -> Option<f64> {
        // Shops declare 0 for a price that they do not state.
        let offer = self.offer.as_ref()?;
        offer.price.filter(|price| *price > 0.0 || offer.source == Source::Form)
    }

    fn availability(&self) -> Found<&'static str> {
        self.offer.as_ref().and_then(|offer| Some((offer.availability?, offer.source)))
    }

    pub(super) fn is_sold_out(&self) -> bool {
        self.offer.as_ref().is_some_and(Offer::is_sold_out)
    }

    /// Its URLs as they are written.
    fn references(&self) -> impl Iterator<Item = String> {
        self.own().filter_map(|entity| entity.values("url").next()?.reference())
    }

    fn to_json(&self, document: &Document<'_>, currency: Option<&str>) -> Json {
        let value = |found: Found<String>| found.map(|(text, _)| text);
        let text = |name: &'static str| value(self.find(|entity| entity.values(name).next()?.name()));
        let offer = self.offer.as_ref();
        let options = Vec::from_iter(self.own().flat_map(|it| it.values("option")).filter_map(Value::text));
        serde_json::json!({
            "name": text("name").or_else(|| (!options.is_empty()).then(|| options.join(" / "))),
            "sku": value(self.find(identifier)),
            "gtin": value(self.find(gtin)),
            "color": text("color"),
            "size": text("size"),
            "price": self.price().map(number),
            "currency": offer.and_then(|it| it.currency.as_deref().or(currency)),
            "availability": offer.and_then(|it| it.availability),
            "url": self.references().find_map(|it| document.address().resolve(&it)).map(String::from),
        })
    }
}
