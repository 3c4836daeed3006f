//! Reads an HTML form as a browser would submit it.

use std::borrow::Cow;

use ego_tree::NodeRef;
use encoding_rs::Encoding;
use url::{Url, form_urlencoded};

use crate::document::{Document, Format, Node, Page, Storage};
use crate::html::attribute;
use crate::select::{Css, Flow, Selector as _};
use crate::values::collapse_whitespace;

type Element<'a> = NodeRef<'a, scraper::Node>;

/// Forms that are examined when a page is searched for one.
const MAX_FORMS: usize = 32;

/// A form with its default values.
#[derive(Clone, Debug)]
pub struct Form {
    /// Where it is sent.
    pub action: Url,
    /// The name of its first password input.
    pub password: Option<String>,
    pub(crate) is_post: bool,
    pub(crate) fields: Vec<(String, String)>,
    pub(crate) encoding: &'static Encoding,
}

/// A compiled CSS selector, for checks outside a rule file.
#[derive(Debug)]
pub struct CssSelector(pub(crate) Css);

impl CssSelector {
    /// Compiles a selector.
    pub fn parse(text: &str) -> Result<Self, String> {
        Css::compile(text).map(Self)
    }

    /// Whether the page has such an element.
    pub fn matches(&self, page: &Page<'_>) -> bool {
        let storage = Storage::default();
        let document = Document::new(*page, &storage);
        document.format == Format::Html
            && self.0.select(&document, &Node::Html(document.html().tree.root()), &mut |_| Ok(Flow::Stop))
                == Ok(Flow::Stop)
    }
}

impl Form {
    /// The first forms of a page, or those that `selector` selects.
    pub fn all(page: &Page<'_>, selector: Option<&CssSelector>) -> Vec<Self> {
        let (storage, mut forms) = (Storage::default(), Vec::new());
        let document = Document::new(*page, &storage);
        let any = CssSelector::parse("form").ok();
        if let Some(CssSelector(css)) = selector.or(any.as_ref()).filter(|_| document.format == Format::Html)
        {
            // A search that reaches the work limit gives the forms so far.
            let _ = css.select(&document, &Node::Html(document.html().tree.root()), &mut |node| {
                forms.extend(Self::at(&document, &node).ok());
                Ok(if forms.len() < MAX_FORMS { Flow::Continue } else { Flow::Stop })
            });
        }
        forms
    }

    /// Whether it has a field with this name.
    pub fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(own, _)| own == name)
    }

    /// The encoded body, with these values in place of the defaults.
    pub fn filled<'v>(mut self, values: impl IntoIterator<Item = (&'v str, &'v str)>) -> String {
        values.into_iter().for_each(|(name, value)| set(&mut self.fields, name, vec![value.to_owned()]));
        encode(&self.fields, self.encoding)
    }

    /// The form that is or contains `node`. If `node` is a submit button, that one is clicked, and otherwise the first.
    pub(crate) fn at<'a>(document: &Document<'a>, node: &Node<'a>) -> Result<Self, String> {
        let selected = document.as_html(node).ok_or("`submit` must select a form or its button")?;
        let form = std::iter::once(selected).chain(selected.ancestors()).find(|it| name(*it) == "form");
        let form = form.ok_or("`submit` must select a form or its button")?;
        document.work.spend(document.html().tree.nodes().len())?;
        let controls = controls(form);
        let clicked = Some(selected).filter(|it| is_submit(*it));
        let clicked = clicked.or_else(|| controls.iter().copied().find(|it| is_submit(*it)));
        let setting = |own: &str| {
            let of_button = clicked.and_then(|button| attribute(button.value(), &format!("form{own}")));
            of_button.or_else(|| attribute(form.value(), own)).map(str::trim).filter(|it| !it.is_empty())
        };
        let action =
            setting("action").map_or_else(|| Ok(document.page.url.clone()), |it| document.resolve(it));
        let accepted = attribute(form.value(), "accept-charset").unwrap_or_default().split([' ', ',']);
        let encoding = accepted.filter_map(|label| Encoding::for_label(label.as_bytes())).next();
        let encoding = encoding.unwrap_or(document.decoded().encoding).output_encoding();
        let mut fields: Vec<_> = controls.iter().flat_map(|control| entries(*control, clicked)).collect();
        fields
            .iter_mut()
            .filter(|(name, _)| name == "_charset_")
            .for_each(|(_, it)| *it = encoding.name().into());
        let password = controls.iter().find(|it| input_type(**it) == "password");
        Ok(Self {
            action: action.map_err(|_| "the form's `action` is not a URL")?,
            password: password.and_then(|it| attribute(it.value(), "name")).map(str::to_owned),
            is_post: setting("method").is_some_and(|method| method.eq_ignore_ascii_case("post")),
            fields,
            encoding,
        })
    }
}

fn name(node: Element<'_>) -> &str {
    node.value().as_element().map_or("", |element| element.name())
}

fn input_type(node: Element<'_>) -> String {
    let default = if name(node) == "button" { "submit" } else { "text" };
    attribute(node.value(), "type").unwrap_or(default).to_ascii_lowercase()
}

fn is_submit(node: Element<'_>) -> bool {
    matches!(name(node), "input" | "button") && matches!(&*input_type(node), "submit" | "image")
}

fn has(node: Element<'_>, flag: &str) -> bool {
    attribute(node.value(), flag).is_some()
}

/// The enabled controls of a form, in document order.
fn controls(form: Element<'_>) -> Vec<Element<'_>> {
    let id = attribute(form.value(), "id");
    // The parser closes a form between table rows at once, but browsers still give it the controls that follow.
    let is_closed = !form.has_children();
    let (mut last_form, mut controls) = (None, Vec::new());
    for node in form.tree().root().descendants() {
        let is_own = match name(node) {
            "form" => {
                last_form = Some(node);
                false
            }
            "input" | "button" | "select" | "textarea" => match attribute(node.value(), "form") {
                Some(owner) => id == Some(owner),
                None => last_form == Some(form) && (is_closed || node.ancestors().any(|it| it == form)),
            },
            _ => false,
        };
        let is_disabled = |it: Element<'_>| has(it, "disabled") && (it == node || name(it) == "fieldset");
        if is_own && !is_disabled(node) && !node.ancestors().any(is_disabled) {
            controls.push(node);
        }
    }
    controls
}

fn text(node: Element<'_>) -> String {
    node.descendants().filter_map(|node| node.value().as_text()).map(|text| &**text).collect()
}

fn entries(control: Element<'_>, clicked: Option<Element<'_>>) -> Vec<(String, String)> {
    let Some(key) = attribute(control.value(), "name").filter(|key| !key.is_empty()) else {
        return Vec::new();
    };
    let value = |node: Element<'_>| attribute(node.value(), "value").map(str::to_owned);
    let values = match (name(control), &*input_type(control)) {
        ("textarea", _) => vec![text(control).replace('\n', "\r\n")],
        ("select", _) => {
            let options =
                || control.descendants().filter(|it| name(*it) == "option" && !has(*it, "disabled"));
            let mut chosen: Vec<_> = options().filter(|option| has(*option, "selected")).collect();
            if !has(control, "multiple") {
                chosen = chosen.pop().or_else(|| options().next()).into_iter().collect();
            }
            chosen.into_iter().map(|it| value(it).unwrap_or_else(|| collapse_whitespace(&text(it)))).collect()
        }
        (_, "checkbox" | "radio") if has(control, "checked") => vec![value(control).unwrap_or("on".into())],
        (_, "image") if clicked == Some(control) => {
            return ["x", "y"].map(|axis| (format!("{key}.{axis}"), "0".to_owned())).into();
        }
        (_, "submit") if clicked == Some(control) => vec![value(control).unwrap_or_default()],
        (_, "checkbox" | "radio" | "submit" | "image" | "button" | "reset" | "file") => Vec::new(),
        _ => vec![value(control).unwrap_or_default()],
    };
    values.into_iter().map(|value| (key.to_owned(), value)).collect()
}

/// Replaces a field's values in place.
pub(super) fn set(fields: &mut Vec<(String, String)>, name: &str, values: Vec<String>) {
    let at = fields.iter().position(|(own, _)| own == name).unwrap_or(fields.len());
    fields.retain(|(own, _)| own != name);
    fields.splice(at..at, values.into_iter().map(|value| (name.to_owned(), value)));
}

pub(super) fn encode(fields: &[(String, String)], encoding: &'static Encoding) -> String {
    let to_bytes: &dyn Fn(&str) -> Cow<'_, [u8]> = &|text| encoding.encode(text).0;
    form_urlencoded::Serializer::new(String::new())
        .encoding_override(Some(to_bytes))
        .extend_pairs(fields)
        .finish()
}
