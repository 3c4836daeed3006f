//! One parameter of a request, such as a page number or a cursor: in the query, a form or a JSON body.

use serde_json::{Map, Value};
use url::{Url, form_urlencoded};

use super::{Planned, Request, is_json};

#[derive(Debug)]
pub struct Parameter {
    /// In a JSON body, a path with dots.
    pub name: String,
    /// `None`: in the body if there is one, unless the query has it.
    pub in_body: Option<bool>,
}

impl Parameter {
    fn is_in(&self, query: Option<&str>) -> bool {
        form_urlencoded::parse(query.unwrap_or_default().as_bytes()).any(|(name, _)| name == self.name)
    }

    /// The path and query of the URL's route, if it has one and the URL's own query lacks the parameter.
    fn route<'u>(&self, url: &'u Url) -> Option<(&'u str, &'u str)> {
        let route = dolomedes_document::url::route::of(url).filter(|_| !self.is_in(url.query()))?;
        Some(route.split_once('?').unwrap_or((route, "")))
    }

    fn body<'r>(&self, url: &Url, request: &'r Request) -> Option<&'r str> {
        let in_query =
            || self.is_in(url.query()) || self.route(url).is_some_and(|(_, query)| self.is_in(Some(query)));
        request.body.as_deref().filter(|_| self.in_body.unwrap_or_else(|| !in_query()))
    }

    pub(crate) fn is_in_json(&self, url: &Url, request: &Request) -> bool {
        self.body(url, request).is_some_and(is_json)
    }

    pub(crate) fn get(&self, url: &Url, request: &Request) -> Option<Value> {
        let body = self.body(url, request);
        if let Some(json) = body.filter(|body| is_json(body)) {
            let pointer = format!("/{}", self.name.replace('.', "/"));
            return serde_json::from_str::<Value>(json).ok()?.pointer(&pointer).cloned();
        }
        let mut pairs = form_urlencoded::parse(
            body.or(self.route(url).map(|(_, query)| query)).or(url.query())?.as_bytes(),
        );
        pairs.find(|(name, _)| *name == self.name).map(|(_, value)| value.into())
    }

    /// The same request with another value.
    pub(crate) fn set(&self, url: &Url, request: &Request, value: Value) -> Result<Planned, String> {
        let mut next = Planned { url: url.clone(), priority: None, request: request.clone(), is_link: false };
        next.request.paging = None;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match self.body(url, request) {
            Some(json) if is_json(json) => next.request.body = Some(self.in_json(json, value)?),
            Some(form) => next.request.body = Some(self.in_pairs(form, &text)),
            None if self.in_body == Some(true) => return Err("the request has no body; remove `in`".into()),
            None => match self.route(url) {
                Some((path, query)) => {
                    next.url.set_fragment(Some(&format!("{path}?{}", self.in_pairs(query, &text))))
                }
                None => next.url.set_query(Some(&self.in_pairs(url.query().unwrap_or_default(), &text))),
            },
        }
        next.request.check_body()?;
        Ok(next)
    }

    /// Leaves the other pairs as they were written.
    fn in_pairs(&self, pairs: &str, value: &str) -> String {
        let is_other =
            |pair: &&str| form_urlencoded::parse(pair.as_bytes()).any(|(name, _)| name != self.name);
        let others = pairs.split('&').filter(is_other).collect::<Vec<_>>().join("&");
        form_urlencoded::Serializer::for_suffix(others, 0).append_pair(&self.name, value).finish()
    }

    fn in_json(&self, json: &str, value: Value) -> Result<String, String> {
        let mut body: Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let place = self.name.split('.').try_fold(&mut body, |outer, name| {
            if outer.is_null() {
                *outer = Map::new().into();
            }
            match outer {
                Value::Array(values) => values.get_mut(name.parse::<usize>().ok()?),
                _ => Some(outer.as_object_mut()?.entry(name).or_insert(Value::Null)),
            }
        });
        *place.ok_or_else(|| format!("the request's body has no place for `{}`", self.name))? = value;
        Ok(body.to_string())
    }
}
