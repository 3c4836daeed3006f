//! Writes a formula as TeX, from its source if the page has that, and else from its MathML.

use super::{tag, view::Ref};
use crate::html::attribute;

/// Nodes and bytes of MathML. Each level copies the TeX below it, so a larger formula stays plain text.
const MAX_SIZE: usize = 256 << 10;
/// No command that is written here is longer.
const MAX_COMMAND: usize = 16;

/// A formula.
pub(super) struct Formula {
    tex: String,
    /// Whether it stands on a line of its own.
    pub is_block: bool,
}

impl Formula {
    /// On one line, between dollar signs.
    pub(super) fn delimited(&self) -> String {
        let fence = if self.is_block { "$$" } else { "$" };
        let mut text = String::from(fence);
        for line in self.tex.lines() {
            // A comment would swallow the lines that are joined to it.
            let comment = line.match_indices('%').find(|(at, _)| !line[..*at].ends_with('\\'));
            for word in line[..comment.map_or(line.len(), |(at, _)| at)].split_whitespace() {
                if text.len() > fence.len() {
                    text.push(' ');
                }
                // With a space, it cannot begin a tag or a link where the formula is read as Markdown.
                text.push_str(&word.replace('<', "< ").replace("](", "] (").replace('`', "'"));
            }
        }
        text.trim_end().to_owned() + fence
    }
}

/// The formula that an element is.
pub(super) fn of(node: Ref<'_>) -> Option<Formula> {
    let value = |name| attribute(node.value(), name).unwrap_or_default();
    let formula = match tag(node.value()) {
        "math" if is_small(node) => {
            let is_source = |it: &Ref<'_>| {
                tag(it.value()) == "annotation"
                    && attribute(it.value(), "encoding") == Some("application/x-tex")
            };
            let source = node.descendants().find(is_source).map(text);
            let source = source
                .or_else(|| Some(value("alttext").to_owned()).filter(|it| it.contains(['\\', '^', '_'])));
            Formula { tex: source.unwrap_or_else(|| row(node)), is_block: value("display") == "block" }
        }
        "script" if value("type").starts_with("math/tex") => {
            Formula { tex: text(node), is_block: value("type").contains("mode=display") }
        }
        // The source that MathJax or KaTeX would typeset.
        "span" | "div" if value("class").contains("math") => {
            let source = node.first_child().filter(|it| !it.has_siblings())?.value().as_text()?.trim();
            let inline = source.strip_circumfix("\\(", "\\)");
            let tex = inline.or_else(|| source.strip_circumfix("\\[", "\\]"))?;
            Formula { tex: tex.to_owned(), is_block: inline.is_none() }
        }
        _ => return None,
    };
    (!formula.tex.trim().is_empty()).then_some(formula)
}

fn is_small(math: Ref<'_>) -> bool {
    let mut size = 0;
    for node in math.descendants() {
        size += 1 + node.value().as_text().map_or(0, |text| text.len());
        for fence in ["open", "close"] {
            size += attribute(node.value(), fence).map_or(0, str::len);
        }
        if size > MAX_SIZE {
            return false;
        }
    }
    true
}

/// Whether it holds only a `math` element, which sites hide from all but screen readers.
pub(super) fn is_wrapper(node: Ref<'_>) -> bool {
    node.children().take(2).any(|child| tag(child.value()) == "math")
}

/// Whether it shows a typeset formula that has no MathML beside it.
pub(super) fn is_only_form(node: Ref<'_>) -> bool {
    let class = node.parent().and_then(|it| attribute(it.value(), "class")).unwrap_or_default();
    !node.has_siblings() && ["katex", "MathJax"].iter().any(|name| class.contains(name))
}

/// Whether it only shows a formula that stands beside it as MathML or as source.
pub(super) fn is_picture(node: Ref<'_>) -> bool {
    let mut following = node.next_siblings().filter(|it| it.value().is_element());
    if attribute(node.value(), "aria-hidden") == Some("true") {
        let previous = node.prev_siblings().find(|it| it.value().is_element());
        return previous.is_some_and(is_wrapper) || following.next().is_some_and(is_wrapper);
    }
    attribute(node.value(), "class").is_some_and(|class| class.starts_with("MathJax"))
        && following.take(2).any(|it| tag(it.value()) == "script")
}

fn text(node: Ref<'_>) -> String {
    node.descendants().filter_map(|it| it.value().as_text()).map(|text| &**text).collect()
}

fn elements(node: Ref<'_>) -> impl Iterator<Item = Ref<'_>> {
    node.children().filter(|child| child.value().is_element())
}

/// The children of a MathML element, one after the other. It recurses, which the depth limit of the tree allows.
fn row(node: Ref<'_>) -> String {
    let mut tex = String::new();
    for child in node.children() {
        let part = child.value().as_text().map_or_else(|| convert(child), |text| escape(text.trim()));
        // `\sin x` needs its space.
        let ends_in_command =
            tex.bytes().rev().take(MAX_COMMAND).find(|byte| !byte.is_ascii_alphabetic()) == Some(b'\\');
        let joins_numbers =
            tex.ends_with(|c: char| c.is_ascii_digit()) && part.starts_with(|c: char| c.is_ascii_digit());
        if joins_numbers {
            tex.push_str("\\,");
        } else if ends_in_command && part.starts_with(char::is_alphabetic) {
            tex.push(' ');
        }
        tex.push_str(&part);
    }
    tex
}

fn joined(node: Ref<'_>, separator: &str) -> String {
    elements(node).map(convert).collect::<Vec<_>>().join(separator)
}

fn convert(node: Ref<'_>) -> String {
    let argument = |position| elements(node).nth(position).map_or_default(convert);
    let base = || {
        let base = argument(0);
        let is_atom = elements(node).next().is_some_and(|it| matches!(tag(it.value()), "mi" | "mn" | "mo"));
        if is_atom { base } else { format!("{{{base}}}") }
    };
    let value = |name, default| attribute(node.value(), name).unwrap_or(default);
    match tag(node.value()) {
        "annotation" | "annotation-xml" | "mphantom" | "" => String::new(),
        "mi" => match row(node) {
            name if name.len() > 1 && name.bytes().all(|it| it.is_ascii_alphabetic()) => {
                format!("\\mathrm{{{name}}}")
            }
            name => name,
        },
        "mtext" | "ms" => format!("\\text{{{}}}", escape(&text(node))),
        "mspace" => "\\ ".to_owned(),
        "mfrac" if matches!(value("linethickness", ""), "0" | "0px" | "0pt") => {
            format!("{{{} \\atop {}}}", argument(0), argument(1))
        }
        "mfrac" => format!("\\frac{{{}}}{{{}}}", argument(0), argument(1)),
        "msqrt" => format!("\\sqrt{{{}}}", row(node)),
        "mroot" => format!("\\sqrt[{}]{{{}}}", argument(1), argument(0)),
        "msup" => format!("{}^{{{}}}", base(), argument(1)),
        "msub" => format!("{}_{{{}}}", base(), argument(1)),
        "msubsup" | "munderover" => format!("{}_{{{}}}^{{{}}}", base(), argument(1), argument(2)),
        "mover" => format!("\\overset{{{}}}{{{}}}", argument(1), argument(0)),
        "munder" => format!("\\underset{{{}}}{{{}}}", argument(1), argument(0)),
        "mmultiscripts" => scripts(node),
        "mfenced" => {
            format!("{}{}{}", escape(value("open", "(")), joined(node, ","), escape(value("close", ")")))
        }
        "mtable" => format!("\\begin{{matrix}}{}\\end{{matrix}}", joined(node, " \\\\ ")),
        "mtr" | "mlabeledtr" => joined(node, " & "),
        _ => row(node),
    }
}

/// A base with pairs of lower and upper indices. Those after `mprescripts` stand before it.
fn scripts(node: Ref<'_>) -> String {
    let mut children = elements(node);
    let base = children.next().map_or_default(convert);
    let mut sides = [String::new(), String::new()];
    let mut side = 1;
    let mut is_lower = true;
    for child in children {
        if tag(child.value()) == "mprescripts" {
            side = 0;
            continue;
        }
        sides[side] += &format!("{}{{{}}}", if is_lower { "{}_" } else { "^" }, convert(child));
        is_lower = !is_lower;
    }
    format!("{}{base}{}", sides[0], sides[1])
}

fn escape(text: &str) -> String {
    let mut tex = String::new();
    for c in text.chars() {
        match c {
            '{' | '}' | '%' | '$' | '#' | '&' | '_' => tex.extend(['\\', c]),
            '\\' => tex.push_str("\\backslash "),
            '^' => tex.push_str("\\wedge "),
            // Invisible operators, such as the application of a function.
            '\u{2061}'..='\u{2064}' => {}
            _ => tex.push(c),
        }
    }
    tex
}
