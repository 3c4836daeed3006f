//! The controls of a form and what they submit, after "Association of controls and forms" and "Constructing the entry list"
//! in the HTML standard.

use std::collections::HashMap;

use dolomedes_page::{
    budget::Budget,
    content::tag,
    html::{FormRange, attribute},
    values::collapse_whitespace,
};
use ego_tree::NodeRef;

/// Of a form's default values. That is more than can be sent, because a rule may replace some.
const MAX_BYTES: usize = 4 << 20;
const TOO_LARGE: &str =
    "the form's values are larger than 4 MiB; build the request with `url` and `form` instead";
/// What an entry costs apart from its text.
const ENTRY_BYTES: usize = 8;

type Element<'a> = NodeRef<'a, scraper::Node>;

fn name(node: Element<'_>) -> &str {
    tag(node.value())
}

fn has(node: Element<'_>, flag: &str) -> bool {
    attribute(node.value(), flag).is_some()
}

pub(super) fn input_type(node: Element<'_>) -> String {
    let stated = attribute(node.value(), "type").unwrap_or_default().to_ascii_lowercase();
    match name(node) {
        "button" if !matches!(&*stated, "reset" | "button") => "submit".to_owned(),
        _ => stated,
    }
}

pub(super) fn is_submit(node: Element<'_>) -> bool {
    matches!(name(node), "input" | "button") && matches!(&*input_type(node), "submit" | "image")
}

fn is_control(node: Element<'_>) -> bool {
    matches!(name(node), "input" | "button" | "select" | "textarea")
}

/// The form that `node` is, belongs to, or lies in.
pub(super) fn form_of<'a>(node: Element<'a>, ranges: &[FormRange]) -> Option<Element<'a>> {
    if let Some(id) = attribute(node.value(), "form").filter(|_| is_control(node)) {
        let mut all = node.tree().root().descendants();
        return all.find(|it| attribute(it.value(), "id") == Some(id)).filter(|it| name(*it) == "form");
    }
    let started = &ranges[..ranges.partition_point(|range| range.form <= node.id())];
    let open = started.last().filter(|range| range.last.is_none_or(|last| node.id() <= last));
    let parsed = open.and_then(|range| node.tree().get(range.form)).filter(|it| name(*it) == "form");
    parsed.or_else(|| std::iter::once(node).chain(node.ancestors()).find(|it| name(*it) == "form"))
}

/// The enabled controls of a form, in document order.
pub(super) fn of<'a>(form: Element<'a>, ranges: &[FormRange]) -> Vec<Element<'a>> {
    let mut controls = Vec::new();
    for node in form.tree().root().descendants().filter(|node| is_control(*node)) {
        let is_own = match attribute(node.value(), "form") {
            Some(id) => attribute(form.value(), "id") == Some(id),
            None => form_of(node, ranges) == Some(form),
        };
        if is_own && !is_left_out(node) {
            controls.push(node);
        }
    }
    controls
}

fn is_left_out(control: Element<'_>) -> bool {
    let mut child = control;
    for parent in control.ancestors() {
        let is_first_legend =
            || name(child) == "legend" && child.prev_siblings().all(|it| name(it) != "legend");
        match name(parent) {
            "template" | "noscript" => return true,
            "fieldset" if has(parent, "disabled") && !is_first_legend() => return true,
            _ => child = parent,
        }
    }
    has(control, "disabled")
}

/// The names and values that `controls` submit.
pub(super) fn entries<'a>(
    controls: &[Element<'a>],
    clicked: Option<Element<'a>>,
    charset: &str,
    work: &Budget,
) -> Result<Vec<(String, String)>, &'static str> {
    let room = Budget::new(MAX_BYTES, TOO_LARGE);
    let key_of = |control: Element<'a>| attribute(control.value(), "name").unwrap_or_default();
    let mut last_checked = HashMap::new();
    for control in controls.iter().filter(|it| input_type(**it) == "radio" && has(**it, "checked")) {
        last_checked.insert(key_of(*control), *control);
    }
    let mut entries = Vec::new();
    for &control in controls {
        let key = key_of(control);
        let value = attribute(control.value(), "value");
        let mut add = |key: &str, value: &str| -> Result<(), &'static str> {
            // A `select` repeats its name for each option.
            let bytes = ENTRY_BYTES + key.len() + value.len();
            room.spend(bytes)?;
            work.spend(bytes)?;
            entries.push((with_crlf(key), with_crlf(value)));
            Ok(())
        };
        match (name(control), &*input_type(control)) {
            ("input", "image") if clicked == Some(control) => {
                let prefix = if key.is_empty() { String::new() } else { format!("{key}.") };
                add(&format!("{prefix}x"), "0")?;
                add(&format!("{prefix}y"), "0")?;
            }
            _ if key.is_empty() => {}
            ("textarea", _) => add(key, &text(control, work)?)?,
            ("select", _) => {
                for option in selected(control) {
                    match attribute(option.value(), "value") {
                        Some(value) => add(key, value)?,
                        None => add(key, &collapse_whitespace(&text(option, work)?))?,
                    }
                }
            }
            ("input", "submit") if clicked == Some(control) => add(key, value.unwrap_or("Submit"))?,
            (_, "submit") if clicked == Some(control) => add(key, value.unwrap_or_default())?,
            (_, "checkbox") if has(control, "checked") => add(key, value.unwrap_or("on"))?,
            (_, "radio") if last_checked.get(key) == Some(&control) => add(key, value.unwrap_or("on"))?,
            (_, "checkbox" | "radio" | "submit" | "image" | "button" | "reset") => {}
            (_, "hidden") if key.eq_ignore_ascii_case("_charset_") => add(key, charset)?,
            (_, kind) => add(key, &sanitized(control, kind, value.unwrap_or_default()))?,
        }
        let has_text = name(control) == "textarea" || matches!(&*input_type(control), "" | "text" | "search");
        if let Some(direction) = attribute(control.value(), "dirname").filter(|_| has_text && !key.is_empty())
        {
            let stated = std::iter::once(control)
                .chain(control.ancestors())
                .find_map(|it| attribute(it.value(), "dir"));
            add(
                direction,
                if stated.is_some_and(|it| it.eq_ignore_ascii_case("rtl")) { "rtl" } else { "ltr" },
            )?;
        }
    }
    Ok(entries)
}

fn with_crlf(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace('\n', "\r\n")
}

fn text(node: Element<'_>, work: &Budget) -> Result<String, &'static str> {
    let mut text = String::new();
    for inner in node.descendants() {
        let part = inner.value().as_text().map_or("", |part| part);
        work.spend(1 + part.len())?;
        text.push_str(part);
    }
    Ok(text)
}

fn selected(select: Element<'_>) -> Vec<Element<'_>> {
    let options: Vec<_> = select.descendants().filter(|it| name(*it) == "option").collect();
    let is_enabled = |option: &Element<'_>| {
        !has(*option, "disabled")
            && !option.parent().is_some_and(|it| name(it) == "optgroup" && has(it, "disabled"))
    };
    let mut chosen: Vec<_> = options.iter().copied().filter(|option| has(*option, "selected")).collect();
    if !has(select, "multiple") {
        let rows = attribute(select.value(), "size").and_then(|size| size.trim().parse::<u32>().ok());
        let first = options.iter().copied().find(is_enabled).filter(|_| rows.is_none_or(|rows| rows <= 1));
        chosen = Vec::from_iter(chosen.pop().or(first));
    }
    // A disabled prompt stays selected, and so nothing is sent.
    chosen.retain(is_enabled);
    chosen
}

/// The value that an input of this type makes of its attribute.
fn sanitized(input: Element<'_>, kind: &str, value: &str) -> String {
    let number = |text: &str| text.parse::<f64>().ok().filter(|it| it.is_finite() && !text.starts_with('+'));
    let bound = |name| attribute(input.value(), name).and_then(number);
    let line = value.replace(['\r', '\n'], "");
    match kind {
        "hidden" => value.to_owned(),
        "file" => String::new(),
        "url" | "email" => line.trim_ascii().to_owned(),
        "number" if number(value).is_none() => String::new(),
        "date" if value.len() != 10 || value.parse::<chrono::NaiveDate>().is_err() => String::new(),
        "color" if value.len() != 7 || !value.starts_with('#') => "#000000".to_owned(),
        "color" => value.to_ascii_lowercase(),
        "range" => {
            let min = bound("min").unwrap_or(0.0);
            let max = bound("max").unwrap_or(100.0).max(min);
            let step = bound("step").filter(|step| *step > 0.0).unwrap_or(1.0);
            let middle = min + ((max - min) / 2.0 / step).round() * step;
            number(value).unwrap_or(middle).min(max).max(min).to_string()
        }
        _ => line,
    }
}
