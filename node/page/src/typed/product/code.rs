//! A product's codes: the declared ones, and the one that the page shows.

use std::sync::LazyLock;

use regex::Regex;

use super::place::Places;
use super::price::label_words;
use crate::content::tag;
use crate::declared::{Entity, Found, Source};
use crate::document::Document;
use crate::html::attribute;
use crate::shown::{Shown, letters};
use crate::weigh::Scale;

/// Bytes of text before and after the heading in which a code is looked for.
const BEFORE: usize = 1_000;
const AFTER: usize = 12_000;
/// Bytes of a code and of its label, and codes that are weighed.
const LENGTH: std::ops::RangeInclusive<usize> = 3..=40;
const MAX_LABEL: usize = 48;
const MAX_CANDIDATES: usize = 48;
/// Digits from which a number in both the URL and the text is no coincidence.
const MIN_DIGITS: usize = 5;
/// The probability from which a code is taken for the SKU, and from which it replaces a declared one.
const LIKELY: f32 = 0.5;
const SURE: f32 = 0.7;

/// The SKU that a reader would quote. A declared one that the page does not show is often a database's row number.
pub(super) fn sku(document: &Document<'_>, declared: Found<String>, places: &mut Places) -> Found<String> {
    let declared = declared.filter(|(sku, _)| !is_post_number(document, sku));
    let is_shown = |sku: &str| document.shown().text.contains(sku);
    if declared.as_ref().is_some_and(|(sku, _)| is_shown(sku)) {
        return declared;
    }
    let least = if declared.is_some() { SURE } else { LIKELY };
    let shown = likeliest(document, places).filter(|(_, probability)| *probability >= least);
    shown.map(|(code, _)| (code.to_owned(), Source::Page)).or(declared)
}

/// WooCommerce declares that for a product without a SKU.
fn is_post_number(document: &Document<'_>, sku: &str) -> bool {
    let body =
        document.heading().and_then(|heading| heading.node.ancestors().find(|it| tag(it.value()) == "body"));
    let classes = body.and_then(|body| attribute(body.value(), "class")).unwrap_or_default();
    classes.split(' ').any(|class| class.strip_prefix("postid-") == Some(sku))
}

/// Whether a text ends with a label such as `Item no.`.
fn is_label(text: &str) -> bool {
    static LABEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let english = r"sku|item|(?:product|item|article|art\.?|stock|catalog(?:ue)?|cat\.?|order|web) ?(?:code|number|no|id)";
        let germanic = r"(?:artikel|art\.|bestell|produkt|vare|tuote)[- ]?(?:nummer|numero|nr|code)|artnr";
        let romance = r"r[ée]f(?:[ée]rence|erencia|erência)?|(?:c[oó]d(?:ice|igo|e)?|id)\.?(?: (?:d[eou][lo]? )?(?:art[ií]c[a-z]+|prod[a-z]+))|c[oó]d(?:ice|igo)?";
        let eastern = r"k[oó]d(?: (?:produktu|zboží|tovaru))?|cikkszám|stok kodu|kods|kodas";
        let unbounded = "артикул|код(?: товар[ау])?|šifra(?: [a-z]+)?|ürün kodu";
        let asian = "商品(?:編號|编号|番号|コード)|品番|货号|貨號|상품 ?(?:번호|코드)|מק\"?ט|קוד מוצר|(?:رمز|كود) المنتج";
        let labels = [english, germanic, romance, eastern].join("|");
        Regex::new(&format!(r"(?:(?-u:^|\b)(?:{labels})|{unbounded}|{asian})[ \t\n:：#.-]{{0,4}}$")).ok()
    });
    LABEL.as_ref().is_some_and(|label| label.is_match(&text.to_lowercase()))
}

/// A word that may be a code.
struct Candidate<'s> {
    code: &'s str,
    start: usize,
    /// The text before it, which may be in the cell or on the line before.
    label: &'s str,
    /// The rest of its line.
    after: &'s str,
    is_labelled: bool,
    is_in_url: bool,
}

impl<'s> Candidate<'s> {
    /// `url` is in lower case.
    fn of(shown: &'s Shown<'_>, start: usize, word: &'s str, url: &str) -> Option<Self> {
        let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
        let follows_colon = shown.text[..start].trim_end().ends_with([':', '#']);
        if !has_digit(word) && !follows_colon && word.contains(|c: char| c.is_ascii_lowercase()) {
            return None;
        }
        let label = &shown.text[shown.around(start..start, MAX_LABEL, 0)];
        let label = &label[label.trim_end().rfind('\n').map_or(0, |at| at + 1)..];
        let is_labelled = is_label(label);

        // After its label, a code may have several words, as in `Model 7`.
        let line = shown.line_at(start, MAX_LABEL);
        let rest = &shown.text[start..line.end];
        let is_whole = is_labelled
            && follows_colon
            && !has_digit(word)
            && has_digit(rest)
            && rest.split(' ').count() <= 3;
        let code = if is_whole && !rest.contains([':', '\t']) { rest } else { word };
        let is_word = !has_digit(code) && (code.contains(|c: char| c.is_ascii_lowercase()) || code == "N/A");
        if !LENGTH.contains(&code.len()) || is_word {
            return None;
        }

        let after = rest.get(code.len()..).unwrap_or_default();
        let digits = String::from_iter(code.chars().filter(char::is_ascii_digit));
        let is_in_url = digits.len() >= MIN_DIGITS && url.contains(&digits)
            || !digits.is_empty() && code.len() >= MIN_DIGITS && url.contains(&code.to_ascii_lowercase());
        let is_value = follows_colon || start == line.start || label.ends_with('\t');
        let is_statement =
            is_value && (!digits.is_empty() || follows_colon) && code.len() > 3 && after.len() <= 2;
        (is_labelled || is_in_url || is_statement).then_some(Self {
            code,
            start,
            label,
            after,
            is_labelled,
            is_in_url,
        })
    }

    fn weigh(&self, scale: &mut Scale<'_>) {
        let Self { code, label, after, .. } = *self;
        let digits = code.bytes().filter(u8::is_ascii_digit).count();
        scale.flag("labelled", self.is_labelled);
        scale.flag("in url", self.is_in_url);
        scale.flag("alone", label.ends_with('\n') && after.is_empty());
        scale.flag("no digit", digits == 0);
        scale.flag("only digits", digits == code.len());
        scale.flag("as long as a gtin", digits == code.len() && digits >= 12);
        scale.flag("small letters", code.contains(|c: char| c.is_ascii_lowercase()));
        scale.flag("point", code.contains('.'));
        scale.count("length", code.len());
        scale.count("words after", label_words(after).count());
        for word in label_words(label).rev().take(2) {
            scale.note("before", word);
        }
    }
}

/// The code on the page that is most probably the SKU.
fn likeliest<'d>(document: &'d Document<'_>, places: &mut Places) -> Option<(&'d str, f32)> {
    let (shown, heading) = (document.shown(), document.heading()?);
    let url = document.page.url[url::Position::BeforePath..].to_ascii_lowercase();
    let near = shown.around(heading.range.clone(), BEFORE, AFTER);
    let mut next = near.start;
    let words = shown.text[near].split_inclusive(|c: char| !c.is_ascii_alphanumeric() && !"/._-".contains(c));
    let candidates = words.filter_map(|word| {
        next += word.len();
        let word = word.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
        let start = next - word.len();
        let word = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        (word.len() >= 2).then(|| Candidate::of(shown, start, word, &url))?
    });

    let mut scale = Scale::new(document, "sku");
    let mut codes = Vec::new();
    let mut has_labelled = false;
    for candidate in candidates.take(MAX_CANDIDATES) {
        let node = shown.node_at(candidate.start)?;
        let place = places.of(node);
        scale.add(candidate.code);
        candidate.weigh(&mut scale);
        place.weigh(node, &mut scale);
        scale.flag("first labelled", candidate.is_labelled && !has_labelled);
        scale.flag("marked", place.marks.code);
        scale.flag("price", place.marks.price);
        scale.flag("in heading", heading.range.contains(&candidate.start));
        scale.flag("above heading", candidate.start < heading.range.start);
        scale.count("bytes from heading", candidate.start.abs_diff(heading.range.end) / 64);
        has_labelled |= candidate.is_labelled;
        codes.push(candidate.code);
    }
    scale.likeliest(&codes).map(|(at, probability)| (codes[at], probability))
}

/// The seller's code for a product or an offer.
pub(super) fn identifier(entity: Entity<'_>) -> Option<String> {
    let is_code = |text: &String| {
        text.len() <= 64 && !matches!(letters(text).as_str(), "" | "na" | "null" | "none" | "0")
    };
    let sku = entity.text("sku").filter(is_code);
    // These two may be any text.
    let other = |name: &str| entity.text(name).filter(|text| is_code(text) && !text.contains(' '));
    // Some templates put the label in it.
    let sku = sku.map(|text| {
        text.rsplit_once(' ').filter(|(label, _)| is_label(label)).map_or(&*text, |(_, code)| code).to_owned()
    });
    let code = sku.or_else(|| other("productGroupID")).or_else(|| other("productID"))?;
    Some(code.strip_prefix("sku:").or(code.strip_prefix("SKU:")).unwrap_or(&code).trim().to_owned())
}

/// A JSON number has lost its leading zeros, which the property's length gives back.
pub(super) fn gtin(entity: Entity<'_>) -> Option<String> {
    for (name, length) in
        [("gtin13", 13), ("gtin12", 12), ("gtin14", 14), ("gtin8", 8), ("gtin", 8), ("isbn", 10)]
    {
        let Some(text) = entity.text(name) else { continue };
        // A GS1 Digital Link has it after `/01/`.
        let linked = text.split_once("/01/").and_then(|(_, rest)| rest.split(['/', '?']).next());
        let code = linked.unwrap_or(&text).replace(['-', ' '], "");
        if (7..=14).contains(&code.len())
            && code.trim_end_matches('X').bytes().all(|byte| byte.is_ascii_digit())
        {
            return Some(format!("{code:0>length$}"));
        }
    }
    None
}
