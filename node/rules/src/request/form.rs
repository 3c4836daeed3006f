//! Reads an HTML form as a browser would submit it.

use std::borrow::Cow;

use dolomedes_page::{
    document::{Document, Format, Node, Page, Storage},
    html::attribute,
    select::{CssSelector, Flow, Selector as _},
};
use encoding_rs::Encoding;
use url::{Url, form_urlencoded};

use super::controls::{self, input_type, is_submit};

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
    pub(crate) is_multipart: bool,
    pub(crate) fields: Vec<(String, String)>,
    pub(crate) encoding: &'static Encoding,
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
        document.work.spend(selected.tree().nodes().len())?;
        let ranges = document.form_ranges(selected);
        let form = controls::form_of(selected, ranges).ok_or("`submit` must select a form or its button")?;
        let controls = controls::of(form, ranges);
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
        let fields = controls::entries(&controls, clicked, encoding.name(), &document.work)?;
        let password = controls.iter().find(|it| input_type(**it) == "password");
        Ok(Self {
            action: action.map_err(|_| "the form's `action` is not a URL")?,
            password: password.and_then(|it| attribute(it.value(), "name")).map(str::to_owned),
            is_post: setting("method").is_some_and(|method| method.eq_ignore_ascii_case("post")),
            is_multipart: setting("enctype").is_some_and(|it| it.eq_ignore_ascii_case("multipart/form-data")),
            fields,
            encoding,
        })
    }
}

/// Replaces a field's values in place.
pub(super) fn set(fields: &mut Vec<(String, String)>, name: &str, values: Vec<String>) {
    let at = fields.iter().position(|(own, _)| own == name).unwrap_or(fields.len());
    fields.retain(|(own, _)| own != name);
    fields.splice(at..at, values.into_iter().map(|value| (name.to_owned(), value)));
}

pub(crate) fn encode(fields: &[(String, String)], encoding: &'static Encoding) -> String {
    let to_bytes: &dyn Fn(&str) -> Cow<'_, [u8]> = &|text| encoding.encode(text).0;
    form_urlencoded::Serializer::new(String::new())
        .encoding_override(Some(to_bytes))
        .extend_pairs(fields)
        .finish()
}
