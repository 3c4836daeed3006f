//! Fills the templates of a request with the values of an item or a page.

use dolomedes_document::{scan::resolve::MAX_URL, url::AsWritten as _};
use serde_json::{Map, Value};
use url::Url;

use super::form::{self, Form};
pub(crate) use super::parameter::Parameter;
use super::{MAX_CARRIED, MAX_HEADERS, Planned, Request};
use crate::template::{self, Template, Variables};
use crate::{Data, secrets};
use dolomedes_page::budget::Budget;
use dolomedes_page::size::json_size;

/// The values of one request while it is built. The limits on its body and headers are checked afterwards.
const MAX_VALUE_BYTES: usize = 4 << 20;

/// What a request is built from.
#[derive(Clone, Copy)]
pub(crate) struct Context<'c> {
    /// The page's URL, and the request that fetched it.
    pub url: &'c Url,
    pub request: &'c Request,
    /// What relative URLs are resolved against.
    pub base: &'c Url,
    pub variables: Variables<'c>,
    pub work: &'c Budget,
}

impl Context<'_> {
    fn require(&self, template: &Template, what: &str) -> Result<Value, String> {
        template.evaluate(&self.variables, self.work)?.ok_or_else(|| missing(what))
    }
}

fn missing(what: &str) -> String {
    format!("a value for {what} is missing; skip such items with `when`, or add `| default(...)`")
}

/// A URL whose values are percent-encoded, except for a URL or path at its start.
#[derive(Debug)]
pub struct UrlTemplate {
    pub head: Option<Template>,
    pub rest: Option<Template>,
}

impl UrlTemplate {
    /// `None` if it is just one value, and that is missing, like a link that the page lacks.
    pub(crate) fn render(&self, context: &Context<'_>) -> Result<Option<Url>, String> {
        let mut text = String::new();
        if let Some(head) = &self.head {
            text = match head.evaluate(&context.variables, context.work)?.filter(|value| value != "") {
                Some(value) => scalar(&value, "`url`")?,
                None if self.rest.is_none() => return Ok(None),
                None => return Err(missing("`url`")),
            };
            if self.rest.is_some() && !["http://", "https://", "/"].iter().any(|it| text.starts_with(it)) {
                text = template::encode(&text)?;
            }
        }
        if let Some(rest) = &self.rest {
            text += context.require(rest, "`url`")?.as_str().unwrap_or_default();
        }
        let url = context.base.join_as_written(text.trim()).ok().and_then(crawlable);
        let shown = &text[..text.floor_char_boundary(60)];
        url.map(Some).ok_or_else(|| format!("`{shown}` is not an http or https URL of at most 8 KiB"))
    }
}

pub(crate) fn crawlable(mut url: Url) -> Option<Url> {
    // The crawl drops a route unless it renders.
    let route = dolomedes_document::url::route::of(&url).map(str::to_owned);
    url.set_fragment(route.as_deref());
    (matches!(url.scheme(), "http" | "https") && url.as_str().len() <= MAX_URL).then_some(url)
}

fn scalar(value: &Value, what: &str) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(format!("a value for {what} is not a text or a number")),
    }
}

/// A JSON value whose strings are templates.
#[derive(Debug)]
pub enum Tree {
    Constant(Value),
    Template(Template),
    List(Vec<Tree>),
    Object(Vec<(String, Tree)>),
}

impl Tree {
    /// Charges each value to `room`.
    fn render(&self, context: &Context<'_>, what: &str, room: &Budget) -> Result<Value, String> {
        let leaf = match self {
            Self::Constant(value) => value.clone(),
            Self::Template(template) => context.require(template, what)?,
            Self::List(trees) => return trees.iter().map(|tree| tree.render(context, what, room)).collect(),
            Self::Object(members) => {
                let mut object = Map::new();
                for (name, tree) in members {
                    object.insert(name.clone(), tree.render(context, what, room)?);
                }
                return Ok(Value::Object(object));
            }
        };
        room.spend(json_size(&leaf))?;
        Ok(leaf)
    }
}

/// The keys of a `follow` or `start` entry other than its target.
#[derive(Debug, Default)]
pub struct Plan {
    pub method: Option<String>,
    pub headers: Vec<(String, Tree)>,
    /// A list repeats the field, and null removes it.
    pub form: Option<Vec<(String, Tree)>>,
    pub json: Option<Tree>,
    pub rules: Vec<String>,
    pub carry: Vec<String>,
    pub priority: Option<u8>,
}

impl Plan {
    /// The request for `url`. A submitted form gives the default method and fields.
    pub(crate) fn build(
        &self,
        mut url: Url,
        form: Option<Form>,
        context: &Context<'_>,
    ) -> Result<Planned, String> {
        let room = Budget::new(MAX_VALUE_BYTES, "the request's values are larger than 4 MiB");
        let has_body = self.json.is_some() || form.as_ref().map_or(self.form.is_some(), |form| form.is_post);
        let method = self.method.as_deref().unwrap_or(if has_body { "POST" } else { "GET" });
        let mut request = Request {
            method: (method != "GET").then(|| method.to_owned()),
            rules: self.rules.clone(),
            carried: self.carried(context)?,
            body: self
                .json
                .as_ref()
                .map(|it| it.render(context, "`json`", &room))
                .transpose()?
                .map(|it| it.to_string()),
            ..Request::default()
        };
        if let Some(form) = form.as_ref().filter(|_| request.method.is_some()) {
            request.form_page = context.url[..url::Position::AfterQuery].to_owned();
            request.is_multipart =
                form.is_multipart && !self.headers.iter().any(|(name, _)| name == "content-type");
        }
        if form.is_some() || self.form.is_some() {
            let kept_query = url.query().filter(|_| form.is_none()).map(|query| format!("{query}&"));
            let fields = self.fields(form, context, &room)?;
            match request.method {
                Some(_) => request.body = Some(fields),
                None => url.set_query(Some(&(kept_query.unwrap_or_default() + &fields))),
            }
        }
        for (name, tree) in &self.headers {
            let value = scalar(&tree.render(context, "`headers`", &room)?, "`headers`")?;
            if value.chars().any(char::is_control) {
                return Err(format!("the value of the header {name} has a control character"));
            }
            request.headers.insert(name.clone(), value);
        }
        if request.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_HEADERS {
            return Err("the request's headers are larger than 4 KiB".into());
        }
        // An archive masks a password only in this encoding.
        request.is_multipart &= request.body.as_deref().and_then(secrets::mask_body).is_none();
        request.check_body()?;
        let url = crawlable(url).ok_or("the request's URL is not an http or https URL of at most 8 KiB")?;
        Ok(Planned { url, priority: self.priority, request, is_link: false })
    }

    fn fields(&self, form: Option<Form>, context: &Context<'_>, room: &Budget) -> Result<String, String> {
        let (mut fields, encoding) =
            form.map_or((Vec::new(), encoding_rs::UTF_8), |it| (it.fields, it.encoding));
        for (name, tree) in self.form.iter().flatten() {
            let values = match tree.render(context, "`form`", room)? {
                Value::Null => Vec::new(),
                Value::Array(values) => values,
                value => vec![value],
            };
            // The name is sent once for each value.
            room.spend(name.len().saturating_mul(values.len()))?;
            let values = values.iter().map(|value| scalar(value, "`form`")).collect::<Result<Vec<_>, _>>()?;
            form::set(&mut fields, name, values);
        }
        Ok(form::encode(&fields, encoding))
    }

    /// A name is a field, or else a value that was carried to this page.
    fn carried(&self, context: &Context<'_>) -> Result<String, String> {
        if self.carry.is_empty() {
            return Ok(String::new());
        }
        let earlier = |name: &str| match context.variables.get("carried") {
            Some(Data::Value(carried)) => carried.get(name).cloned(),
            _ => None,
        };
        let value = |name: &str| context.variables.get_local(name).map(|data| serde_json::json!(data));
        let mut carried = Map::new();
        for name in &self.carry {
            carried.entry(name).or_insert_with(|| value(name).or_else(|| earlier(name)).into());
        }
        let text = Value::Object(carried).to_string();
        if text.len() > MAX_CARRIED {
            return Err("the carried values are larger than 16 KiB; carry fewer or shorter ones".into());
        }
        Ok(text)
    }
}
