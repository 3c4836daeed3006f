//! The selectors of Scrapy that the CSS library lacks. They are rewritten into standard ones, some of which test computed
//! attributes. The name of such an attribute begins with a space, so no page can have it.

use std::borrow::Cow;

use ego_tree::NodeRef;
use scraper::Node;

use super::structure;
use crate::budget::Budget;
use crate::content::tag;
use crate::html::attribute;

const PLAIN: [(&str, &str); 3] = [
    (":checked", ":is(input[checked]:is([type=checkbox i],[type=radio i]),option[selected])"),
    (":disabled", r"[\ disabled=true]"),
    (":enabled", r"[\ disabled=false]"),
];

/// The selector in standard CSS. `None` if it is unchanged.
pub(super) fn rewrite(text: &str) -> Result<Option<String>, String> {
    let marks = structure(text)?;
    let (mut out, mut copied) = (String::new(), 0);
    for (index, &(at, c, depth)) in marks.iter().enumerate() {
        if at < copied {
            continue;
        }
        let closing = || {
            marks[index + 1..]
                .iter()
                .find(|(_, c, inner)| matches!(c, ')' | ']') && *inner <= depth)
                .map(|(end, ..)| *end)
        };
        let rest = &text[at..];
        let argument = |name: &str| {
            Some((
                quoted(text.get(at + name.len()..closing()?).filter(|_| rest.starts_with(name))?),
                closing()? + 1,
            ))
        };
        let replaced = match c {
            ':' => argument(":contains(")
                .map(|(text, end)| {
                    (if text.len() > 2 { format!(r"[\ text*={text}]") } else { ":is(*)".into() }, end)
                })
                .or_else(|| {
                    argument(":lang(").map(|(language, end)| (format!(r"[\ lang|={language} i]"), end))
                })
                .or_else(|| {
                    PLAIN
                        .iter()
                        .find(|(name, _)| rest.starts_with(name))
                        .map(|(name, css)| ((*css).to_owned(), at + name.len()))
                }),
            '[' => closing().and_then(|end| {
                let (name, value) = text[at..=end].split_once('=')?;
                Some((format!(":not({}={value})", name.strip_suffix('!')?), end + 1))
            }),
            _ => None,
        };
        if let Some((css, end)) = replaced {
            out.extend([&text[copied..at], &css]);
            copied = end;
        }
    }
    Ok((copied > 0).then(|| out + &text[copied..]))
}

fn quoted(argument: &str) -> String {
    let argument = argument.trim();
    if argument.starts_with(['"', '\'']) { argument.to_owned() } else { format!("\"{argument}\"") }
}

/// The value of a computed attribute.
pub(super) fn computed<'a>(node: NodeRef<'a, Node>, name: &str, work: &Budget) -> Option<Cow<'a, str>> {
    let mut outwards = std::iter::once(node).chain(node.ancestors()).take_while(|_| work.spend(2).is_ok());
    match name {
        " text" => {
            let texts = node
                .descendants()
                .take_while(|_| work.spend(1).is_ok())
                .filter_map(|node| node.value().as_text());
            let source: String =
                texts.map(|text| &**text).take_while(|text| work.spend(2 * text.len()).is_ok()).collect();
            // Scrapy searches the source, but people copy the text that they see.
            Some(format!("{source}\0{}", crate::values::collapse_whitespace(&source)).into())
        }
        " lang" => outwards.find_map(|node| attribute(node.value(), "lang")).map(Cow::Borrowed),
        " disabled" => {
            let is_control = |name| {
                matches!(
                    name,
                    "button" | "input" | "select" | "textarea" | "option" | "optgroup" | "fieldset"
                )
            };
            let disables = |outer: NodeRef<'_, Node>| {
                (outer.id() == node.id() || matches!(tag(outer.value()), "fieldset" | "optgroup"))
                    && attribute(outer.value(), "disabled").is_some()
            };
            is_control(tag(node.value())).then(|| outwards.any(disables).to_string().into())
        }
        _ => None,
    }
}
