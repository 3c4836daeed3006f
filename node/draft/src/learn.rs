//! Drafts a rule from values that the user has seen on a page.

use dolomedes_document::url::AsWritten as _;
use dolomedes_page::{
    convert::{self, Locale, Type},
    document::Page,
    values::collapse_whitespace,
};
use dolomedes_rules::RuleSet;
use serde_json::Value;

use super::{
    candidates::{self, Candidate, Rank, Wanted, is_same, names_former},
    next,
    outline::{self, Field, Rule, quote},
    rows,
    trial::{MAX_CANDIDATES, Trial, is_missing, with_root},
};

pub(super) const STRUCK_OUT: &str = "del, s, strike, del *, s *, strike *";
/// Blocks that make a list.
const MIN_BLOCKS: usize = 3;
/// Selectors of blocks that are tried.
const MAX_LISTS: usize = 12;
/// Selectors of a field that are tried at a time.
const BATCH: usize = 20;

/// One way to read an example.
struct Reading {
    value: Value,
    kind: Option<(&'static str, Type)>,
    locale: Option<String>,
}

impl Reading {
    fn wanted(&self) -> Wanted<'_> {
        let locale = self.locale.as_deref().and_then(|locale| Locale::parse(locale).ok());
        Wanted { value: &self.value, kind: self.kind.map(|(_, kind)| kind), locale }
    }

    fn options(&self) -> String {
        let mut options = self.kind.map_or_default(|(kind, _)| format!(", type: {kind}"));
        options.extend(self.locale.iter().map(|locale| format!(", locale: {}", quote(locale))));
        options
    }
}

/// Whether digits name something, so that those of other items may begin with 0. Few counts are as long as a barcode.
pub(super) fn is_code(name: &str, text: &str) -> bool {
    const NAMES: &str = "sku code barcode ean upc gtin isbn issn mpn zip postcode plz phone tel fax";
    const MIN_DIGITS: usize = 8;
    let is_long = text.len() >= MIN_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    !names_amount(name) && (is_long || outline::mentions(&outline::name(name), NAMES))
}

/// The types that an example may have, the likeliest first.
fn readings(name: &str, example: &str, page: &Page<'_>, language: Option<&str>) -> Vec<Reading> {
    let mut typed = None;
    if let Ok(number) = example.parse::<serde_json::Number>() {
        typed = Some((number.into(), ("number", Type::Number)));
    } else if example.get(..10).is_some_and(|day| day.parse::<chrono::NaiveDate>().is_ok()) {
        typed = Some((example.into(), ("date", Type::Date)));
    } else if let Ok(flag) = example.parse::<bool>() {
        typed = Some((flag.into(), ("boolean", Type::Boolean)));
    } else if let Ok(url) = page.url.join_as_written(example)
        && (example.starts_with("http") || example.starts_with('/'))
    {
        typed = Some((url.as_str().into(), ("url", Type::Url)));
    }
    let mut all = Vec::new();
    if let Some((value, kind)) = typed {
        // The page's language also reads the figures that are ambiguous without it.
        let is_local = matches!(kind.1, Type::Number | Type::Date);
        for locale in language.filter(|_| is_local).map(str::to_owned).into_iter().map(Some).chain([None]) {
            all.push(Reading { value: Value::clone(&value), kind: Some(kind), locale });
        }
    }
    if names_amount(name) || convert::is_money(example) {
        all.extend(amounts(example, language));
    }
    let text = Reading { value: collapse_whitespace(example).into(), kind: None, locale: None };
    all.insert(if is_code(name, example) { 0 } else { all.len() }, text);
    all
}

/// The readings of an amount that is typed as the page shows it, such as `1.299,00 €`.
fn amounts(example: &str, language: Option<&str>) -> Vec<Reading> {
    // If nothing else decides, three digits after a single separator are thousands.
    let last_resort = if example.contains('.') { "de" } else { "en" };
    let mut all = Vec::new();
    for tag in language.into_iter().map(Some).chain([None, Some(last_resort)]) {
        let Ok(locale) = tag.map(Locale::parse).transpose() else { continue };
        if let Some(value) = convert::number(example, locale) {
            all.push(Reading { value, kind: Some(("number", Type::Number)), locale: tag.map(str::to_owned) });
        }
    }
    all
}

struct Example<'e> {
    name: &'e str,
    readings: Vec<Reading>,
    others: &'e [Page<'e>],
}

impl Example<'_> {
    /// Whether it is a quantity such as a price, and not an id.
    fn is_amount(&self) -> bool {
        names_amount(self.name) || self.readings.iter().any(|reading| reading.value.is_f64())
    }
}

pub(super) fn names_amount(name: &str) -> bool {
    outline::mentions(&outline::name(name), "price cost amount preis prix precio")
}

fn without_struck_out(candidate: &Candidate) -> Candidate {
    let mut guarded = candidate.clone();
    if let Some(css) = &mut guarded.css {
        let plain = quote(css);
        *css += &format!(":not({STRUCK_OUT})");
        guarded.selector = guarded.selector.replacen(&plain, &quote(css), 1);
    }
    guarded
}

fn last_step(css: &str) -> &str {
    css.split(":not(").next().and_then(|css| css.rsplit(' ').next()).unwrap_or(css)
}

/// Whether a selector reads a URL, in which a number is no amount.
fn reads_address(selector: &str) -> bool {
    let source = selector.split_once("attr: ").or_else(|| selector.split_once("json: "));
    let last = source.and_then(|(_, rest)| rest.split(',').next()?.rsplit('.').next());
    last.is_some_and(|name| outline::mentions(&outline::name(name), "href src srcset url link image"))
        || selector.contains("og:url")
        || selector.contains("og:image")
}

/// The CSS of the candidates that match more than once on the page.
fn repeated(page: &Page<'_>, candidates: &[Candidate]) -> Vec<String> {
    let found = with_root(page, |document, root| {
        let root = document.as_html(&root)?;
        let all = candidates.iter().filter_map(|candidate| candidate.css.clone());
        Some(all.filter(|css| super::css::select(document, root, css).len() > 1).collect())
    });
    found.flatten().unwrap_or_default()
}

/// A selector that gives an example.
struct Found {
    field: Field,
    rank: Rank,
    /// The items in which it has a value.
    filled: usize,
    /// Whether it takes a struck-out value only if the field is meant to.
    is_sound: bool,
}

/// A rule whose fields have the values of `examples` on `page`. It avoids what is struck out on the `others`.
/// `is_list` says whether they are of one entry in a list, if that is known.
pub(super) fn from_examples(
    page: &Page<'_>,
    examples: &[(String, String)],
    others: &[Page<'_>],
    is_list: Option<bool>,
) -> Result<Rule, String> {
    let language =
        with_root(page, |document, root| super::css::language(document.as_html(&root)?).map(str::to_owned));
    let language =
        language.ok_or("the page is neither HTML nor JSON; write `xpath` rules (see docs/rules.md)")?;
    let mut wanted = Vec::new();
    for (name, text) in examples {
        wanted.push(Example {
            name,
            others,
            readings: readings(name, text.trim(), page, language.as_deref()),
        });
    }
    let single: Vec<_> = wanted.iter().map(|example| find(page, None, 0, example)).collect();
    let mut rule = Rule { name: "item".into(), comment: "From your examples.".into(), ..Rule::default() };
    // A heading, a label or structured data is about the page itself. A label that is another example is part of an entry.
    let is_of_page = |found: &Found| {
        let selector = &found.field.selector;
        let follows_example =
            examples.iter().any(|(_, text)| selector.contains(&format!("=\"{}\"]", text.trim())));
        selector.contains("json-ld") && found.rank == Rank::Data
            || selector.contains("h1")
            || found.rank == Rank::Label && !selector.contains("//td[") && !follows_example
    };
    let may_be_list = is_list.unwrap_or_else(|| !single.iter().flatten().any(is_of_page));
    match may_be_list.then(|| list(page, &wanted)).flatten() {
        Some((each, found)) => {
            rule.each = Some(each);
            rule.follow =
                with_root(page, |document, root| document.as_html(&root).and_then(|_| next::link(document)))
                    .flatten();
            rule.fields = found.into_iter().map(|it| it.field).collect();
        }
        None => {
            for (found, (_, text)) in single.into_iter().zip(examples) {
                let found = found.ok_or_else(|| {
                    format!(
                        "`{text}` is not on the page as the value of an element; copy it as the page shows it, write a number \
                         or date as in JSON, or pass --render always if a script adds it; for a part of a long text, give all of it and \
                         add a `regex` to the field"
                    )
                })?;
                rule.fields.push(found.field);
            }
            rule.when = beyond_heading(&rule.fields, &[]);
            if may_be_list && wanted.len() > 1 {
                rule.doubts.extend(doubt_about_list(page, &wanted));
            }
        }
    }
    // A field may be named like a word of the template language.
    if RuleSet::parse(&outline::write([&rule])).is_err() {
        rule.when = None;
    }
    let text = outline::write([&rule]);
    RuleSet::parse(&text).map_err(|error| format!("the examples give no valid rule: {error}"))?;
    Ok(rule)
}

/// Warns if an example is an entry of a list, although the examples together have given none.
fn doubt_about_list(page: &Page<'_>, examples: &[Example<'_>]) -> Option<String> {
    let listed = examples.iter().find(|example| list(page, std::slice::from_ref(example)).is_some())?;
    Some(format!(
        "`{}` is in a list, but no entry has all the examples, so the rule gives one item for the whole page; for the list, give only \
         values of one entry, and add a heading above it as a field such as {{xpath: 'preceding::h2[1]'}}",
        listed.name
    ))
}

/// Nearly every page has a heading, so an item needs one of its other values. The fields that are `common` do not count either.
pub(super) fn beyond_heading(fields: &[Field], common: &[String]) -> Option<String> {
    let mut conditions = Vec::new();
    for field in fields {
        if !field.selector.contains("h1")
            && !field.selector.contains("og:title")
            && !common.contains(&field.name)
        {
            let is_variable = field.name.is_ascii() && outline::is_identifier(&field.name);
            conditions.push(is_variable.then(|| format!("{} is not none", field.name))?);
        }
    }
    (1..fields.len()).contains(&conditions.len()).then(|| conditions.join(" or "))
}

/// The repeated block of which one has all the examples, and most have such values.
fn list(page: &Page<'_>, examples: &[Example<'_>]) -> Option<(String, Vec<Found>)> {
    let readings = &examples.first()?.readings;
    let lists = with_root(page, |document, root| {
        let lists = readings.iter().flat_map(|it| candidates::propose_each(document, &root, &it.wanted()));
        Vec::from_iter(lists.take(MAX_LISTS))
    });
    let mut seen = std::collections::HashSet::new();
    for each in lists?.into_iter().filter(|each| seen.insert(each.clone())) {
        let each = rows::without_dividers(each, page);
        let Some(trial) = Trial::new("", Some(&each), &["template: x".to_owned()]) else { continue };
        let blocks = with_root(page, |document, root| {
            let scopes = trial.scopes(document, root);
            let has = |scope, example: &Example<'_>| {
                example
                    .readings
                    .iter()
                    .any(|it| !candidates::propose(document, scope, &it.wanted()).is_empty())
            };
            let block = || scopes.iter().position(|scope| examples.iter().all(|example| has(scope, example)));
            (scopes.len(), (scopes.len() >= MIN_BLOCKS).then(block).flatten())
        });
        let Some((count @ MIN_BLOCKS.., Some(block))) = blocks else { continue };
        let found: Option<Vec<_>> =
            examples.iter().map(|example| find(page, Some(&each), block, example)).collect();
        if let Some(found) = found
            && found.iter().all(|it| it.filled > 1)
            && found.iter().any(|it| 10 * it.filled >= 8 * count)
        {
            return Some((each, found));
        }
    }
    None
}

/// The best selector that gives the example in the item at `block`.
fn find(page: &Page<'_>, each: Option<&str>, block: usize, example: &Example<'_>) -> Option<Found> {
    let scoped = Trial::new("", each, &["template: x".to_owned()])?;
    for reading in &example.readings {
        let mut candidates = with_root(page, |document, root| {
            let scopes = scoped.scopes(document, root);
            scopes.get(block).map(|scope| candidates::propose(document, scope, &reading.wanted()))
        })??;
        if example.is_amount() {
            candidates.retain(|candidate| !reads_address(&candidate.selector));
        }

        // Each one searches the whole page, so the later ones are tried only if they are needed.
        let mut fallback = None;
        for batch in candidates.chunks(BATCH).take(if each.is_some() { 2 } else { MAX_CANDIDATES / BATCH }) {
            match best_of(batch.to_vec(), page, (each, block), example, reading) {
                Some(found) if found.is_sound => return Some(found),
                found => fallback = fallback.or(found),
            }
        }
        if fallback.is_some() {
            return fallback;
        }
    }
    None
}

fn best_of(
    mut candidates: Vec<Candidate>,
    page: &Page<'_>,
    (each, block): (Option<&str>, usize),
    example: &Example<'_>,
    reading: &Reading,
) -> Option<Found> {
    if example.is_amount() && !names_former(example.name) {
        // With this, the sturdy selectors no longer lose to positions that happen to avoid a former price.
        let guarded = Vec::from_iter(candidates.iter().map(without_struck_out));
        candidates.splice(..0, guarded);
    }
    let keys_of = |candidate: &Candidate| {
        let locale = reading.locale.clone().filter(|_| !candidate.selector.contains("json: "));
        format!("{}{}", candidate.selector, Reading { locale, value: Value::Null, ..*reading }.options())
    };
    let trial = Trial::new("", each, &Vec::from_iter(candidates.iter().map(keys_of)))?;
    let rows = trial.rows(page);

    let mut fitting = Vec::new();
    let mut filled = Vec::new();
    for (at, candidate) in candidates.into_iter().enumerate() {
        if is_same(&rows.get(block)?[at], &reading.value) {
            fitting.push(candidate);
            filled.push(rows.iter().filter(|row| !is_missing(&row[at])).count());
        }
    }

    let mut repeated = Vec::new();
    let mut is_former = vec![false; fitting.len()];
    if !fitting.is_empty() && (example.is_amount() || reading.value.is_number() || names_former(example.name))
    {
        repeated = if each.is_none() { self::repeated(page, &fitting) } else { repeated };
        for page in std::iter::once(page).chain(example.others) {
            for (known, found) in is_former.iter_mut().zip(trial.selects_former(page, &fitting)) {
                *known |= found;
            }
        }
    }

    let order = |at: &usize| {
        let Candidate { selector, rank, css, .. } = &fitting[*at];
        // Declared data may keep the list price during a sale.
        let is_unseen = selector.contains("json: ") || selector.contains("attr: ") || *rank > Rank::Context;
        // Where the page's own amount is missing, such a selector would take that of a related product.
        let is_loose = each.is_none()
            && (*rank >= Rank::Hidden
                || css.as_ref().is_some_and(|css| repeated.contains(css) || css.contains(" > ")));
        // Such a selector takes whatever comes first, which on another page may be a former price.
        let is_nameless = css.as_ref().is_some_and(|css| !last_step(css).contains(['.', '#', '[']));
        let is_wrong_price = is_former[*at] != names_former(example.name);
        (
            is_wrong_price,
            std::cmp::Reverse(filled[*at]),
            example.is_amount() && is_unseen,
            example.is_amount() && is_nameless,
            example.is_amount() && is_loose,
            *at,
        )
    };
    let best = (0..fitting.len()).min_by_key(order)?;
    let field = Field {
        name: example.name.to_owned(),
        selector: keys_of(&fitting[best]),
        sample: reading.value.to_string(),
        is_amount: example.is_amount(),
        ..Field::default()
    };
    Some(Found { field, rank: fitting[best].rank, filled: filled[best], is_sound: !order(&best).0 })
}
