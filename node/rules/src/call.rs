//! Rules with `call`, whose items and requests come from a function in another program. docs/python.md has the protocol.

use std::{collections::BTreeMap, fmt, sync::Arc};

use dolomedes_document::url::AsWritten as _;
use dolomedes_page::{
    document::{Node, Page},
    size::json_size,
};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::{Map, Value};
use url::Url;

use super::{
    Data, ListingPage, Planned, Request, RuleSet,
    evaluate::{Evaluator, Found},
    fields::{Members, Outcome},
    request::{MAX_CARRIED, MAX_HEADERS, form, is_settable_header, plan::crawlable},
    rule::Rule,
    template::Variables,
};

/// The handler of a `call` that names none.
pub const DEFAULT_HANDLER: &str = "default";
/// Of the items of a rule without `fields`. Further names are not checked for drift.
pub const MAX_COUNTED_FIELDS: usize = 200;

/// Ends a function that polls a page for ever.
const MAX_REPEAT: u32 = 100;
const MAX_WARNINGS: usize = 16;
/// The warning for a page that has made such a request.
const READ_TWICE: &str = "a link with carried values is also followed without them, so its items come twice; give it a \
                              callback of its own, or follow only what callbacks yield (`follow_only`)";

/// The function that a rule calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The name that the operator has given the program.
    pub handler: String,
    /// The name of the function in it.
    pub function: String,
}

impl Call {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (handler, function) = text.split_once('.').unwrap_or((DEFAULT_HANDLER, text));
        if !Self::is_name(handler) || !Self::is_name(function) {
            return Err("expected FUNCTION or HANDLER.FUNCTION, with letters, digits, `_` and `-`".into());
        }
        Ok(Self { handler: handler.to_owned(), function: function.to_owned() })
    }

    /// Whether a handler or function can have this name.
    pub fn is_name(text: &str) -> bool {
        !text.is_empty() && text.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-'))
    }
}

/// What a function has found on a page.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The rule that has called it.
    pub rule: String,
    /// In the order of their fields.
    pub items: Vec<Object>,
    /// The pages to fetch.
    pub requests: Vec<Asked>,
    /// What the run tells the user.
    pub warnings: Vec<String>,
}

/// A JSON object that remembers the order of its members.
#[derive(Clone, Debug)]
pub struct Object {
    names: Vec<String>,
    value: Value,
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = Object;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Object, A::Error> {
                let mut names = Vec::new();
                let mut members = Map::new();
                while let Some((name, value)) = entries.next_entry::<String, Value>()? {
                    if members.insert(name.clone(), value).is_none() {
                        names.push(name);
                    }
                }
                Ok(Object { names, value: members.into() })
            }
        }

        deserializer.deserialize_map(InOrder)
    }
}

/// A request as a function describes it. Its texts are not templates.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Asked {
    url: String,
    method: Option<String>,
    headers: BTreeMap<String, String>,
    body: Option<String>,
    form: Option<Vec<(String, String)>>,
    /// A function of the same handler.
    callback: Option<String>,
    carried: Map<String, Value>,
    priority: Option<u8>,
    /// Whether the URL was found on the page, and not built.
    link: bool,
    /// The function for its failure.
    errback: Option<String>,
    /// From 1, it makes this another request than one with another number or other carried values.
    repeat: u32,
    /// The URL of the page whose form it submits.
    form_page: Option<String>,
}

impl Asked {
    /// `None` for a link.
    pub fn built_url(&self) -> Option<String> {
        (!self.link).then(|| self.url.clone())
    }

    /// `handler` is that of its callback, if that is known.
    pub(super) fn plan(&self, rules: &[Rule], handler: Option<&str>) -> Result<Planned, String> {
        let mut url = Url::parse_as_written(&self.url)
            .ok()
            .and_then(crawlable)
            .ok_or("a request's URL is not an http or https URL of at most 8 KiB")?;
        if self.priority > Some(9) {
            return Err("a request's priority must be 0 to 9".into());
        }
        let has_body = self.body.is_some() || self.form.is_some();
        let method = self.method.as_deref().unwrap_or(if has_body { "POST" } else { "GET" });
        let method = method.to_ascii_uppercase();
        if !["GET", "POST", "PUT", "PATCH"].contains(&&*method) {
            return Err("a request's method must be GET, POST, PUT or PATCH".into());
        }
        if self.body.is_some() && (method == "GET" || self.form.is_some()) {
            return Err("a request with a body cannot be a GET or have a form".into());
        }
        let mut request = Request {
            method: (method != "GET").then_some(method),
            body: self.body.clone(),
            ..Request::default()
        };
        if let Some(fields) = &self.form {
            let fields = form::encode(fields, encoding_rs::UTF_8);
            if request.method.is_some() {
                request.body = Some(fields);
            } else {
                let kept = url.query().map_or_default(|query| format!("{query}&"));
                url.set_query(Some(&(kept + &fields)));
            }
        }
        request.check_size(self.form.is_some())?;
        if let Some(page) = &self.form_page {
            request.form_page = Url::parse_as_written(page)
                .ok()
                .and_then(crawlable)
                .ok_or("a request's `form_page` is not a URL")?
                .into();
        }
        request.headers = self.checked_headers()?;
        if !self.carried.is_empty() {
            request.carried = Value::from(self.carried.clone()).to_string();
        }
        if request.carried.len() > MAX_CARRIED {
            return Err("the carried values are larger than 16 KiB; carry fewer or shorter ones".into());
        }
        if self.repeat > MAX_REPEAT {
            return Err(format!("a request is repeated more than {MAX_REPEAT} times in a row"));
        }
        if self.repeat > 0 {
            request.repeat = self.repeat;
            request.after =
                format!("{} {:032x}", self.repeat, xxhash_rust::xxh3::xxh3_128(request.carried.as_bytes()));
        }

        let rule_of = |function: &String| {
            let is_it =
                |call: &Call| call.function == *function && handler.is_none_or(|it| it == call.handler);
            let rule = rules.iter().find(|rule| rule.call.as_ref().is_some_and(is_it));
            rule.ok_or_else(|| format!("no rule calls the callback `{function}`; add one"))
        };
        if let Some(function) = &self.errback {
            let rule = rule_of(function)?;
            if !rule.key.is_empty() {
                return Err(format!("the errback `{function}` cannot have a key; remove that"));
            }
            request.errback.clone_from(&rule.name);
        }
        if let Some(function) = &self.callback {
            let rule = rule_of(function)?;
            // Otherwise a link to the same URL would be fetched too.
            if rule.is_named || !request.is_plain() {
                request.rules.push(rule.name.clone());
            }
        }
        Ok(Planned { url, priority: self.priority, request, is_link: self.link })
    }

    /// The same for a first request.
    pub(super) fn plan_start(&self, rules: &[Rule]) -> Result<Planned, String> {
        let planned = self.plan(rules, None)?;
        if !planned.url.username().is_empty() || planned.url.password().is_some() {
            return Err("a rule file is no place for a login; use `basic-auth` in the middleware".into());
        }
        Ok(planned)
    }

    fn checked_headers(&self) -> Result<BTreeMap<String, String>, String> {
        let mut headers = BTreeMap::new();
        let mut bytes = 0;
        for (name, value) in &self.headers {
            let name = name.to_ascii_lowercase();
            if !is_settable_header(&name) || value.chars().any(char::is_control) {
                return Err(format!("the header `{name}` cannot be sent; remove it"));
            }
            bytes += name.len() + value.len();
            headers.insert(name, value.clone());
        }
        if bytes > MAX_HEADERS {
            return Err("the request's headers are larger than 4 KiB".into());
        }
        Ok(headers)
    }
}

impl RuleSet {
    /// The functions that its rules call.
    pub fn calls(&self) -> impl Iterator<Item = &Call> {
        self.rules.iter().filter_map(|rule| rule.call.as_ref())
    }

    /// Those for a page, each with the name of its rule.
    pub fn calls_for(&self, page: &Page<'_>, request: &Request) -> Vec<(&str, &Call)> {
        let mut calls = Vec::new();
        for rule in &self.rules {
            if let Some(call) = &rule.call
                && rule.applies(page, page.format(), request)
            {
                calls.push((rule.name.as_str(), call));
            }
        }
        calls
    }

    /// Reads a further entry of `requests`, as JSON.
    pub fn first_request(&self, json: &str) -> Result<Planned, String> {
        serde_json::from_str::<Asked>(json).map_err(|error| error.to_string())?.plan_start(&self.rules)
    }

    /// Fails if a request of the answer cannot be made.
    pub fn check_answer(&self, call: &Call, answer: &Answer) -> Result<(), String> {
        for asked in &answer.requests {
            asked.plan(&self.rules, Some(&call.handler))?;
        }
        Ok(())
    }
}

/// Whether the plain link to the same URL would reach the same rule.
fn runs_twice(set: &RuleSet, planned: &Planned) -> bool {
    let request = &planned.request;
    let is_named = set.rules.iter().any(|rule| rule.is_named && request.rules.contains(&rule.name));
    planned.is_link && request.method.is_none() && !request.carried.is_empty() && !is_named
}

impl<'a> Evaluator<'a> {
    /// Takes the answer to a rule's call.
    pub(super) fn take_answer(
        &self,
        set: &RuleSet,
        rule: &Rule,
        call: &Call,
        variables: &Variables<'_>,
        found: &mut Found,
    ) -> Result<(), String> {
        let answer = self.answers.iter().find(|answer| answer.rule == rule.name);
        let answer = answer.ok_or("its `call` works only in crawls, jobs, `extract` and `rules try`")?;
        // A function may read anything, so the same body can give other results.
        self.document.depends_on_headers.set(true);
        for warning in answer.warnings.iter().take(MAX_WARNINGS) {
            self.document.warn(warning);
        }
        for asked in &answer.requests {
            let planned = asked.plan(&set.rules, Some(&call.handler))?;
            if !set.follow_only && runs_twice(set, &planned) {
                self.document.warn(READ_TWICE);
            }
            found.requests.charge(planned, self.document)?;
        }
        for item in &answer.items {
            let mut outcome = Outcome::default();
            let mut members =
                self.object(&rule.fields, &Node::of_json(&item.value), variables, &mut outcome)?;
            for name in &item.names {
                if rule.fields.iter().any(|field| *field.name == **name) {
                    continue;
                }
                if !rule.fields.is_empty() {
                    outcome
                        .fail(name, "it is not among the rule's `fields`, so tables lack its column".into());
                }
                let value = item.value[name].clone();
                self.document.output.spend(name.len() + json_size(&value) + 8)?;
                members.push((Arc::from(name.as_str()), Data::Value(value)));
            }
            found.entries += 1;
            self.emit(rule, (found.entries - 1, members), outcome, true, found)?;
        }
        Ok(())
    }

    /// What the answer says about the page as a listing.
    pub(super) fn called_listing(&self, rule: &Rule, found: &Found) -> ListingPage {
        let has_requests = !found.requests.list.is_empty();
        let is_list = found.entries > 1 || found.entries == 0 && has_requests;
        self.opaque_listing_page(rule, is_list, found.entries > 0 || has_requests)
    }
}

impl Found {
    /// Counts the values of an item whose rule has no `fields`.
    pub(super) fn count_by_name(&mut self, members: &Members) {
        for (name, value) in members {
            let known = self.names.iter().position(|known| **known == **name);
            if known.is_none() && self.names.len() == MAX_COUNTED_FIELDS {
                continue;
            }
            let at = known.unwrap_or_else(|| {
                self.names.push(name.to_string());
                self.filled.push(0);
                self.names.len() - 1
            });
            let is_empty_list = matches!(value, Data::Value(Value::Array(values)) if values.is_empty());
            self.filled[at] += u32::from(value.is_filled() && !is_empty_list);
        }
    }
}
