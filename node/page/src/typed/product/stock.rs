//! What a page tells its readers about the stock of its product.

use std::sync::LazyLock;

use regex::Regex;

use super::order::Orders;
use super::place::{Places, class_words};
use crate::content::tag;
use crate::document::Document;
use crate::weigh::Scale;

/// Bytes of a statement, and of the text before and after the heading in which it is looked for.
const MAX_LINE: usize = 100;
const BEFORE: usize = 200;
const AFTER: usize = 3_000;
const MAX_STATEMENTS: usize = 16;
/// The probability from which a product is taken to be sold out.
const LIKELY: f32 = 0.6;

const SOLD_OUT: &str = "out.of.stock|sold.?out|not in stock|no stock|unavailable|(?:not|no longer) (?:currently )?available|discontinued|\
    ausverkauft|vergriffen|nicht (?:mehr )?(?:verfügbar|lieferbar|vorrätig|auf lager)|rupture de stock|en rupture|hors stock|épuisé|\
    indisponi[bv]|indisponível|n.est plus disponible|agotad[oa]|sin stock|no (?:está )?disponible|fuera de stock|esgotad[oa]|\
    fora de estoque|sem estoque|esaurit[oa]|non (?:è )?disponibile|uitverkocht|niet (?:meer )?(?:op voorraad|leverbaar|beschikbaar)|\
    niedostępn|brak (?:w magazynie|towaru|na stanie)|wyprzedan|vyprodáno|vypredané|není skladem|nedostupn|elfogyott|nincs (?:raktáron|készleten)|\
    stoc epuizat|udsolgt|utsolgt|slutsåld|slut i lager|ikke på lager|ej i lager|loppuunmyyty|tükendi|stokta yok|nije dostup|rasprodano|\
    нет в наличии|не в наличии|немає в наявності|нет в продаже|распродан|снят с производства|изчерпан|εξαντλ|μη διαθέσιμο|\
    売り切れ|在庫切れ|在庫なし|品切れ|完売|缺货|缺貨|售完|售罄|품절|غير متوفر|نفدت|אזל|hết hàng|stok habis";
const IN_STOCK: &str = "in.stock|available|auf lager|vorrätig|lieferbar|verfügbar|en stock|disponib|disponível|em estoque|op voorraad|\
    dostępny|w magazynie|skladem|skladom|raktáron|în stoc|på lager|i lager|varastossa|stokta var|в наличии|в наявності|在庫あり|有货|متوفر|במלאי";
const LABELS: &str = "availab|stock|status|verfügbar|lager|disponib|beschikbaar|voorraad|dostępno|dostupno|наличие|доступность";
const LATER: [(&str, &str); 2] =
    [("PreOrder", "pre.?order|vorbestell|précommande"), ("BackOrder", "back.?order")];

/// A statement such as `In stock`.
#[derive(Clone, Copy)]
pub(super) struct Stock {
    pub state: &'static str,
    /// Whether it follows the heading at once, and is marked as one or stands at an empty price. Only a product's does.
    pub is_telling: bool,
}

/// The state that a short line states. A denial is tried first, since it contains the words for the opposite.
fn state_in(line: &str) -> Option<(&'static str, std::ops::Range<usize>)> {
    static STATES: LazyLock<Vec<(&str, Regex)>> = LazyLock::new(|| {
        let states = [("OutOfStock", SOLD_OUT), LATER[0], LATER[1], ("InStock", IN_STOCK)];
        let compile = |(state, words)| Some((state, Regex::new(words).ok()?));
        states.into_iter().filter_map(compile).collect()
    });
    STATES.iter().find_map(|(state, words)| Some((*state, words.find(line)?.range())))
}

pub(super) fn read(document: &Document<'_>, places: &mut Places, orders: &Orders) -> Option<Stock> {
    let (shown, heading) = (document.shown(), document.heading()?);
    let near = shown.around(heading.range.clone(), BEFORE, AFTER);
    let mut scale = Scale::new(document, "sold out");
    let (mut sold_out, mut on_sale) = (Vec::new(), None);

    let mut next = near.start;
    for line in shown.text[near].split_inclusive(['\n', '\t']) {
        let start = next;
        next += line.len();
        if line.len() > MAX_LINE || heading.range.contains(&start) || sold_out.len() == MAX_STATEMENTS {
            continue;
        }
        let lower = line.to_lowercase();
        let Some((state, phrase)) = state_in(&lower) else { continue };
        let node = shown.node_at(start + phrase.start.min(line.len() - 1))?;
        let place = places.of(node);

        // A label is that of a filter or a size.
        let is_choice = node.ancestors().take(3).any(|it| tag(it.value()) == "label");
        let label = lower[..phrase.start].trim_end().strip_suffix(':').map(str::trim);
        let is_labelled = label.is_some_and(|label| LABELS.split('|').any(|it| label.starts_with(it)));
        let is_marked = (place.marks.stock || is_labelled) && !is_choice;
        let has_price_slot = || {
            let next = heading.node.next_siblings().take(2).find(|it| it.value().is_element());
            next.is_some_and(|it| class_words(it).any(|word| word == "price"))
        };
        let follows_heading = (heading.range.end..heading.range.end + 40).contains(&start);
        let stock =
            Stock { state, is_telling: follows_heading && place.is_own() && (is_marked || has_price_slot()) };
        let statement = lower.rsplit(':').next().unwrap_or_default();
        let length = statement.split(['(', ',']).next().unwrap_or_default().split_whitespace().count();
        let further_words = length.saturating_sub(lower[phrase.clone()].split(' ').count());

        if state != "OutOfStock" {
            // `Available` alone may be about delivery or a size.
            let is_plain =
                lower[phrase].contains(' ') && further_words <= 3 || is_marked && further_words <= 2;
            if is_plain && place.is_own() && !is_choice && start > heading.range.start {
                on_sale.get_or_insert(stock);
            }
            continue;
        }

        scale.add(line.trim());
        place.weigh(node, &mut scale);
        scale.note("phrase", &lower[phrase]);
        scale.count("further words", further_words);
        scale.count("bytes from heading", start.abs_diff(heading.range.end) / 64);
        scale.count("earlier statements", sold_out.len());
        scale.flag("above heading", start < heading.range.start);
        scale.flag("marked", is_marked);
        scale.flag("labelled", is_labelled);
        scale.flag("choice", is_choice);
        scale.flag("telling", stock.is_telling);
        scale.flag("after one in stock", on_sale.is_some());
        scale.flag("open", orders.is_open());
        scale.flag("no button", !orders.own().any(|control| control.is_button));
        sold_out.push(stock);
    }

    let is_sold_out = scale.probabilities().iter().sum::<f32>() >= LIKELY;
    if is_sold_out { sold_out.into_iter().max_by_key(|stock| stock.is_telling) } else { on_sale }
}
