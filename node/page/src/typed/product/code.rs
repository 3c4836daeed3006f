//! A product's codes: the declared ones, and the one that the page shows.

use std::sync::LazyLock;

use regex::Regex;

use super::place::Places;
use crate::declared::{Entity, Found, Source};
use crate::document::Document;
use crate::shown::{Heading, Shown, letters};

/// Bytes of text before and after the heading in which a code is looked for.
const BEFORE: usize = 1_000;
const AFTER: usize = 12_000;
/// Bytes of a code and of the line that states it, and labels that are weighed.
const MAX_CODE: usize = 40;
const MAX_LINE: usize = 100;
const MAX_CANDIDATES: usize = 64;
/// Digits from which a number in both the URL and the text is no coincidence.
const MIN_DIGITS: usize = 5;

/// The SKU that a reader would quote. A declared one that the page does not show is often a database's row number.
pub(super) fn sku(document: &Document<'_>, declared: Found<String>, places: &mut Places) -> Found<String> {
    let (shown, Some(heading)) = (document.shown(), document.heading()) else { return declared };
    if declared.as_ref().is_some_and(|(sku, _)| shown.text.contains(sku.as_str())) {
        return declared;
    }
    let on_page = |code: String| (code, Source::Page);
    let labelled = labelled(shown, heading, places).map(on_page);
    labelled.or(declared).or_else(|| also_in_url(shown, heading, document.page.url, places).map(on_page))
}

/// The code after a label such as `Item no.`, or in an element for the SKU.
fn labelled(shown: &Shown<'_>, heading: &Heading<'_>, places: &mut Places) -> Option<String> {
    static LABEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let english = r"sku|(?:product|item|article|art\.?|stock|catalog(?:ue)?|cat\.?|order|web) ?(?:code|number|no(?-u:\b)\.?|id(?-u:\b)|#)";
        let germanic =
            r"(?:artikel|art\.|bestell|produkt|vare|tuote)[- ]?(?:nummer|numero|nr(?-u:\b)\.?|code)|artnr";
        let romance = r"r[ée]f(?:[ée]rence|erencia|erência|(?-u:\b)\.?)|c[oó]d(?:ice|igo|(?-u:\b)\.?)(?: (?:de[lo]? )?(?:articolo|prodotto|produ[ck]?to|produs|artículo))?|code (?:produit|article)";
        let slavic = r"артикул|код(?: товар[ау])?|k[oó]d(?: (?:produktu|zboží|tovaru))?|šifra|cikkszám";
        let asian = "商品(?:編號|编号|番号|コード)|品番|货号|貨號|상품 ?(?:번호|코드)|מק\"?ט";
        let labels = [english, germanic, romance, slavic, asian].join("|");
        Regex::new(&format!(r"(?i)(?:{labels})[ \t\n:：#.-]{{0,4}}")).ok()
    });

    let near = shown.around(heading.range.clone(), BEFORE, AFTER);
    let mut best: Option<(usize, &str)> = None;
    for label in LABEL.as_ref()?.find_iter(&shown.text[near.clone()]).take(MAX_CANDIDATES) {
        let start = near.start + label.end();
        let rest = &shown.text[start..];
        let length = rest
            .bytes()
            .take(MAX_CODE + 1)
            .take_while(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte))
            .count();
        let code = rest[..length].trim_matches(|c: char| !c.is_ascii_alphanumeric());
        // Scripts without spaces begin at U+3000.
        let is_in_word =
            shown.text[..near.start + label.start()].ends_with(|c: char| c.is_alphabetic() && c < '\u{3000}');
        if is_in_word || !(3..=MAX_CODE).contains(&code.len()) {
            continue;
        }

        let place = places.of(shown.node_at(start)?);
        let is_code = code.contains(|c: char| c.is_ascii_digit()) || place.marks.code && code != "N/A";
        let is_statement = shown.line_at(start, MAX_LINE).len() <= MAX_LINE;
        if is_code
            && is_statement
            && place.is_own()
            && best.is_none_or(|(distance, _)| place.distance < distance)
        {
            best = Some((place.distance, code));
        }
    }
    best.map(|(_, code)| code.to_owned())
}

/// A code on a short line whose digits are in the URL too. That needs no label in any language.
fn also_in_url(
    shown: &Shown<'_>,
    heading: &Heading<'_>,
    url: &url::Url,
    places: &mut Places,
) -> Option<String> {
    let own = &url[url::Position::BeforePath..];
    let numbers =
        Vec::from_iter(own.split(|c: char| !c.is_ascii_digit()).filter(|it| it.len() >= MIN_DIGITS).take(4));
    if numbers.is_empty() {
        return None;
    }

    let near = shown.around(heading.range.clone(), BEFORE, AFTER);
    let mut start = near.start;
    for word in shown.text[near].split_inclusive(|c: char| !c.is_ascii_alphanumeric() && !"/-".contains(c)) {
        let at = start;
        start += word.len();
        let code = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
        let digits: String = code.chars().filter(char::is_ascii_digit).collect();
        let is_in_url = digits.len() >= MIN_DIGITS
            && numbers.iter().any(|number| number.ends_with(&digits) && number.len() <= digits.len() + 1)
            && (letters(code) == digits || own.contains(code));
        if is_in_url
            && !heading.range.contains(&at)
            && shown.line_at(at, MAX_LINE).len() <= MAX_LINE
            && !places.of(shown.node_at(at)?).is_foreign
        {
            return Some(code.to_owned());
        }
    }
    None
}

/// The seller's code for a product or an offer.
pub(super) fn identifier(entity: Entity<'_>) -> Option<String> {
    let is_code = |text: &String| {
        text.len() <= 64 && !matches!(letters(text).as_str(), "" | "na" | "null" | "none" | "0")
    };
    let sku = entity.text("sku").filter(is_code);
    // These two may be any text.
    let other = |name: &str| entity.text(name).filter(|text| is_code(text) && !text.contains(' '));
    let code = sku.or_else(|| other("productGroupID")).or_else(|| other("productID"))?;
    Some(code.strip_prefix("sku:").or(code.strip_prefix("SKU:")).unwrap_or(&code).trim().to_owned())
}

/// A JSON number has lost its leading zeros, which the property's length gives back.
pub(super) fn gtin(entity: Entity<'_>) -> Option<String> {
    for (name, length) in
        [("gtin13", 13), ("gtin12", 12), ("gtin14", 14), ("gtin8", 8), ("gtin", 8), ("isbn", 10)]
    {
        let Some(code) = entity.text(name).map(|text| text.replace(['-', ' '], "")) else { continue };
        if (7..=14).contains(&code.len())
            && code.trim_end_matches('X').bytes().all(|byte| byte.is_ascii_digit())
        {
            return Some(format!("{code:0>length$}"));
        }
    }
    None
}
