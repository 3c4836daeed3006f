//! The links of a page whose markup shows that they change something. A core.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::Regex;

use super::{
    element::{Element, ElementSet},
    links::{MAX_LINKS, MAX_VALUE},
    tokenizer::{Syntax, Tokenizer},
};

const STARTS: ElementSet = ElementSet::of(&[Element::A, Element::Area, Element::Button]);
const ENDS: ElementSet = ElementSet::of(&[Element::A]);
/// What shops write on a link that puts a product into the cart.
const CART_LABELS: &str = "add to (my |your |shopping )?(cart|basket|bag|trolley)|in den (warenkorb|einkaufswagen)( legen)?|\
    ajouter au panier|(a(ñ|&ntilde;)adir|agregar) (al carrito|a la cesta)|adicionar ao carrinho|aggiungi al carrello|\
    (in|toevoegen aan) winkel(wagen|mand(je)?)|(dodaj )?do koszyka|((přidat|vložit) )?do košíku|(добавить )?в корзину|\
    lägg i varukorg(en)?|læg i kurv|sepete ekle|カートに入れる|加入购物车|加入購物車|장바구니 담기";
/// Bytes of a link's content in which its label must end.
const MAX_LABEL_BYTES: usize = 512;

/// What shows that a link changes something, from the weakest evidence to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// It looks like a button.
    Button,
    /// Its whole label says that it fills the cart.
    Order,
    /// It is requested with another method than GET.
    Method,
    /// It asks first, and then requests its URL like any link.
    Confirmation,
}

/// Whether an attribute of a link can give it a mark other than [`Mark::Button`]. Most pages have none, and need no second pass.
pub(super) fn may_mark(name: &[u8]) -> bool {
    let has = |word: &[u8]| name.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
    name.len() > "class".len() && (has(b"onclick") || has(b"confirm") || has(b"method") || has(b"hx-"))
}

/// Whether the link whose content starts this text has only a label such as "Add to cart", and perhaps an icon.
pub(super) fn is_order(content: &str) -> bool {
    static LABEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let padding =
            r"(?:[\s+!›»]|&nbsp;|</?(?:span|div|i|b|strong|em|button|svg|use|path)(?:[\s/][^>]*)?>)*";
        Regex::new(&format!(r"(?i)\A{padding}(?:{CART_LABELS}){padding}</a[\s>]")).ok()
    });
    LABEL
        .as_ref()
        .is_some_and(|label| label.is_match(&content[..content.floor_char_boundary(MAX_LABEL_BYTES)]))
}

/// The references, as written, of the links that have a mark.
///
/// Only a confirmation counts if the page also has a plain link to the same place: `/posts/7` shows a post, and deletes it.
pub fn find(html: &str, syntax: Syntax) -> BTreeMap<String, Mark> {
    let mut tokenizer = Tokenizer::new(html, syntax, STARTS, ENDS);
    let mut links: Vec<(String, Option<Mark>)> = Vec::new();
    let mut is_in_link = false;
    while links.len() < MAX_LINKS
        && let Some(tag) = tokenizer.next_tag()
    {
        if tag.element == Element::Button {
            if is_in_link && let Some((_, mark)) = links.last_mut() {
                mark.get_or_insert(Mark::Button);
            }
            continue;
        }
        let link = if tag.is_end { None } else { read_link(&tokenizer) };
        is_in_link = link.is_some() && tag.element == Element::A;
        links.extend(link);
    }

    let plain = BTreeSet::from_iter(links.iter().filter(|(_, mark)| mark.is_none()).map(|(href, _)| href));
    let mut marked = BTreeMap::new();
    for wanted in [Mark::Button, Mark::Order, Mark::Method, Mark::Confirmation] {
        for (href, mark) in &links {
            if *mark == Some(wanted) && (wanted == Mark::Confirmation || !plain.contains(href)) {
                marked.insert(href.clone(), wanted);
            }
        }
    }
    marked
}

fn read_link(tokenizer: &Tokenizer<'_>) -> Option<(String, Option<Mark>)> {
    let mut href = None;
    let [mut confirms, mut names_method, mut is_button] = [false; 3];
    for attribute in tokenizer.attributes().filter(|attribute| !attribute.exceeds(MAX_VALUE)) {
        let name = attribute.raw_name.to_ascii_lowercase();
        let value = attribute.value();
        let lower = || value.trim().to_ascii_lowercase();
        match name.trim_start_matches("data-") {
            "href" if name == "href" => href = href.or(Some(value.trim().to_owned())),
            "class" | "role" => is_button |= lower().contains("btn") || lower().contains("button"),
            "hx-post" | "hx-put" | "hx-patch" | "hx-delete" => names_method = true,
            "onclick" => confirms |= calls_confirm(&lower()),
            other if other.ends_with("method") => {
                names_method |= matches!(&*lower(), "post" | "put" | "patch" | "delete");
            }
            other => confirms |= other.contains("confirm") && value != "false",
        }
    }

    let href = href.filter(|href| !href.is_empty() && !href.starts_with('#'))?;
    let marks = [
        (names_method, Mark::Method),
        (confirms, Mark::Confirmation),
        (is_order(tokenizer.rest()), Mark::Order),
        (is_button, Mark::Button),
    ];
    Some((href, marks.into_iter().find_map(|(applies, mark)| applies.then_some(mark))))
}

/// Whether the word is in the script's code, and not only in one of its strings.
fn calls_confirm(script: &str) -> bool {
    script.split(['\'', '"']).step_by(2).any(|code| code.contains("confirm"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_counts_only_without_a_plain_link() {
        let html = "<a href=a data-method=DELETE></a><a href=b onclick='return confirm(1)'></a><a href=b></a>
            <a href=c data-turbo-method=delete data-turbo-confirm=Sure></a><a href=c></a>
            <a href=f onclick=track('confirmation')></a><a href=d data-method=get></a><a href=e hx-post=e></a><a href=# data-confirm=Sure></a>";
        assert_eq!(Vec::from_iter(find(html, Syntax::Html).into_keys()), ["a", "b", "e"]);
    }

    #[test]
    fn an_order_is_known_by_its_whole_label() {
        let html = "<a href=a>In den Warenkorb</a><a href=b class=btn><i class=icon></i> <span>ADD TO BAG</span>\n</a>
            <a href=c>A&ntilde;adir al carrito</a><a href=d>В корзину</a>
            <a href=e>Add to cart</a><a href=e>Lamp</a><a href=f><img src=f>Lamp <span>Add to cart</span></a>
            <a href=g>Add to cart buttons that work</a><a href=h>Wicker basket</a><a href=i></a>Add to cart</a>";
        let orders = ["a", "b", "c", "d"].map(|it| (it.into(), Mark::Order));
        assert_eq!(Vec::from_iter(find(html, Syntax::Html)), orders);
    }

    #[test]
    fn a_button_is_known_by_its_class_its_role_or_its_content() {
        let html = "<a href=a class='btn btn-sm'></a><a href=b role=button></a><a href=c><button></button></a>
            <a href=d></a><button></button><a href=e class=ui-Button></a><a href=e></a><a href=f class=title></a>";
        assert_eq!(
            Vec::from_iter(find(html, Syntax::Html)),
            ["a", "b", "c"].map(|it| (it.into(), Mark::Button))
        );
    }
}
