//! Takes the filters off a selector of a listing's entries, so that a page on which all are left out does not end the listing.

use super::structure;

/// Keeps the last element's tag and its first class, id or attribute. `None` if it has no more than that.
pub fn css(text: &str) -> Option<&str> {
    let text = text.trim();
    let mut parts = Vec::new();
    for (at, c, depth) in structure(text).ok()? {
        match (c, depth) {
            (',', 0) => return None,
            (' ' | '>' | '+' | '~', 0) => parts.push((at, ' ')),
            ('.' | '#' | ':', 0) | ('[', 1) => parts.push((at, c)),
            _ => {}
        }
    }
    // The filter may also be on an ancestor, as in `.product:not(.sold) a`.
    for compound in parts.split(|(_, c)| *c == ' ').rev() {
        if let [(at, ':'), ..] | [_, (at, _), ..] = *compound
            && !text[at..].starts_with("::")
        {
            return Some(&text[..at])
                .filter(|kept| !kept.is_empty() && !kept.ends_with([' ', '>', '+', '~']));
        }
    }
    None
}

/// Ends at the first step with several predicates, after its first. That one usually names the class.
pub fn xpath(text: &str) -> Option<&str> {
    let found = structure(text).ok()?;
    let second = found.windows(2).find(|pair| matches!(pair, [(_, ']', 0), (_, '[', 1)]))?;
    Some(&text[..second[1].0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_filters_are_removed() {
        for (text, expected) in [
            ("ul.list > li.product", None),
            ("li:not(.sold)", Some("li")),
            ("li.product.new[data-x='a b']", Some("li.product")),
            (".product:has(b, i) a::attr(href)", Some(".product")),
            ("ul > :not(.ad)", None),
            ("a.b.c, d", None),
        ] {
            assert_eq!(css(text), expected, "{text}");
        }
        assert_eq!(xpath("//li[@class='p'][b > 3]/a"), Some("//li[@class='p']"));
        assert_eq!(xpath("//li[@class='][']"), None);
    }
}
