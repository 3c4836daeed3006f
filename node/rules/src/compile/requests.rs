//! Validates `follow` and `paginate`.

use dolomedes_page::spelling::unknown;

use super::{Scope, forbid, non_empty};
use crate::{
    request::{
        paginate::{Counter, Paginate},
        plan::{Parameter, Plan, Tree, UrlTemplate},
    },
    rule::{Link, Target},
    template::{Template, leading_expression},
    yaml::{Result, Yaml},
};

pub(super) const PLAN_KEYS: &[&str] = &["method", "headers", "form", "json", "rule", "priority"];
const METHODS: &[&str] = &["GET", "POST", "PUT", "PATCH"];
const RELATIONS: &[&str] = &["next", "prev", "previous"];
const MAX_PRIORITY: i64 = 9;

impl Scope {
    /// `fields` are the names that only an item has.
    pub(super) fn link(&self, yaml: &Yaml, fields: &[String]) -> Result<Link> {
        let is_built = yaml.get("url").or(yaml.get("submit")).is_some();
        let carry = yaml.list_at("carry")?.iter().map(|name| name.compile(|name| Ok(name.to_owned())));
        let carries_field = carry.collect::<Result<Vec<_>>>()?.iter().any(|name| fields.contains(name));
        let per_item = is_built || carries_field || yaml.get("when").is_some();
        let scope = self.with_names(if per_item { fields } else { &[] });
        let target = if is_built {
            let reason = "cannot be next to `url` or `submit`; make it a field, and use that in the URL";
            forbid(yaml, &["css", "xpath", "json-ld", "attr", "regex"], reason)?;
            yaml.check_keys(&[&["url", "submit", "when", "carry"], PLAN_KEYS].concat())?;
            match (yaml.get("url"), yaml.get("submit")) {
                (Some(url), None) => Target::Url(scope.url(url)?),
                (_, form) => {
                    forbid(yaml, &["url", "json"], "cannot be next to `submit`; remove one")?;
                    let form = form.unwrap_or(yaml);
                    Target::Submit(non_empty(self.sources(form, &[])?, form)?)
                }
            }
        } else {
            const OPTIONS: &[&str] =
                &["priority", "param", "in", "when", "method", "headers", "form", "rule", "carry"];
            let sources = non_empty(self.sources(yaml, OPTIONS)?, yaml)?;
            match parameter(yaml)? {
                Some(parameter) => {
                    forbid(
                        yaml,
                        &OPTIONS[4..],
                        "cannot be next to `param`, which repeats the page's request",
                    )?;
                    Target::Cursor(sources, parameter)
                }
                None => Target::Links(sources),
            }
        };
        let (plan, when) = (scope.plan(yaml, is_built)?, scope.condition(yaml)?);
        let is_field = |name: &String| name != "parent" && fields.contains(name);
        let used = when.iter().flat_map(|when| &when.usage.paths).filter_map(|path| path.first());
        let starts_at_item = used.chain(&plan.carry).any(is_field);
        Ok(Link { target, plan, when, per_item, starts_at_item })
    }

    pub(super) fn url(&self, yaml: &Yaml) -> Result<UrlTemplate> {
        let text = yaml.compile(|text| Ok(text.trim().to_owned()))?;
        let (head, rest) =
            leading_expression(&text).map_or((None, &*text), |(head, rest)| (Some(head), rest));
        let rest = Some(rest).filter(|rest| !rest.is_empty());
        Ok(UrlTemplate {
            head: head.map(|head| self.template(yaml, Template::expression(head))).transpose()?,
            rest: rest.map(|rest| self.template(yaml, Template::url(rest))).transpose()?,
        })
    }

    /// Without `json_is_body`, that key is a selector.
    pub(super) fn plan(&self, yaml: &Yaml, json_is_body: bool) -> Result<Plan> {
        let method = yaml.compile_at("method", |text| {
            let method = text.to_ascii_uppercase();
            METHODS.contains(&&*method).then_some(method).ok_or_else(|| unknown("method", text, METHODS))
        })?;
        let json = yaml.get("json").filter(|_| json_is_body);
        if let Some(json) = json {
            forbid(yaml, &["form"], "cannot be next to `json`; remove one")?;
            if method.as_deref() == Some("GET") || !(json.is_list() || json.json().is_object()) {
                return Err(
                    json.error("`json` is the body of a POST; write a mapping such as `{query: ...}`")
                );
            }
        }
        let mut headers = self.members(yaml, "headers")?.unwrap_or_default();
        for (name, _) in &mut headers {
            name.make_ascii_lowercase();
            if !crate::request::is_settable_header(name) {
                return Err(yaml.error(format!("the header `{name}` cannot be set; remove it")));
            }
        }
        let priority = yaml.integer_at("priority", 0..=MAX_PRIORITY)?;
        Ok(Plan {
            method,
            headers,
            form: self.members(yaml, "form")?,
            json: json.map(|json| self.tree(json, true)).transpose()?,
            rules: yaml.list_at("rule")?.iter().map(|name| self.rule_name(name)).collect::<Result<_>>()?,
            carry: yaml
                .list_at("carry")?
                .iter()
                .map(|name| self.carried_name(name))
                .collect::<Result<_>>()?,
            priority: priority.and_then(|priority| u8::try_from(priority).ok()),
        })
    }

    fn members(&self, owner: &Yaml, key: &str) -> Result<Option<Vec<(String, Tree)>>> {
        let Some(yaml) = owner.get(key) else { return Ok(None) };
        match self.tree(yaml, false)? {
            Tree::Object(members) => Ok(Some(members)),
            _ => Err(yaml.error(format!("`{key}` must be a mapping such as `{{name: value}}`"))),
        }
    }

    /// The value, or its text if reading that as a number would change it, as with the postal code 01067.
    pub(super) fn as_written(&self, yaml: &Yaml) -> serde_json::Value {
        let value = yaml.json();
        let written = value.is_number().then(|| yaml.word_in(&self.lines)).flatten();
        let read = value.to_string();
        written.filter(|word| *word != read).map_or(value, Into::into)
    }

    fn tree(&self, yaml: &Yaml, is_json: bool) -> Result<Tree> {
        let written = self.as_written(yaml);
        // `1.10` is a number in JSON too.
        let is_number =
            is_json && written.as_str().is_some_and(|it| it.parse::<serde_json::Number>().is_ok());
        Ok(match if is_number { yaml.json() } else { written } {
            serde_json::Value::String(text) => Tree::Template(self.template(yaml, Template::value(&text))?),
            serde_json::Value::Array(values) if !values.is_empty() => {
                Tree::List(yaml.list()?.iter().map(|it| self.tree(it, is_json)).collect::<Result<_>>()?)
            }
            serde_json::Value::Object(_) => {
                let member = |(name, value): (&str, _)| Ok((name.to_owned(), self.tree(value, is_json)?));
                Tree::Object(yaml.entries().map(member).collect::<Result<_>>()?)
            }
            constant => Tree::Constant(constant),
        })
    }

    pub(super) fn paginate(&self, yaml: &Yaml) -> Result<Paginate> {
        yaml.check_keys(&["param", "url", "in", "start", "step", "max", "link", "total", "pages"])?;
        let relation = yaml.compile_at("link", |text| match text.trim().to_ascii_lowercase() {
            known if RELATIONS.contains(&&*known) => Ok(known),
            _ => Err(unknown("relation", text, RELATIONS)),
        })?;
        let counter = match (parameter(yaml)?, yaml.get("url"), relation) {
            (Some(parameter), None, None) => Counter::Parameter(parameter),
            (None, Some(url), None) => Counter::Url(self.with_names(&["page".to_owned()]).url(url)?),
            (None, None, Some(relation)) => {
                forbid(
                    yaml,
                    &["start", "step", "pages"],
                    "applies to page numbers, and `link` has none; remove it",
                )?;
                self.findings.borrow_mut().headers.insert("link".into());
                Counter::Link(relation)
            }
            _ => {
                return Err(
                    yaml.error("give either `param`, or `url` with `{{ page }}` in it, or `link: next`")
                );
            }
        };
        let pages = match yaml.get("pages") {
            Some(pages) => non_empty(self.sources(pages, &[])?, pages)?,
            None => Vec::new(),
        };
        const MAX: i64 = u32::MAX as i64;
        let (start, step) =
            (yaml.integer_at("start", 0..=MAX)?, yaml.integer_at("step", 1..=MAX)?.unwrap_or(1));
        if step > 1 && start.is_none() {
            return Err(yaml
                .error("with `step`, give the first page's number; for offsets that is usually `start: 0`"));
        }
        Ok(Paginate {
            counter,
            pages,
            ends_at_total: yaml.get("total").is_some(),
            start: start.unwrap_or(1),
            step,
            max: yaml.integer_at("max", 1..=MAX)?.and_then(|max| max.try_into().ok()),
        })
    }
}

fn parameter(yaml: &Yaml) -> Result<Option<Parameter>> {
    let in_body = yaml.compile_at("in", |text| match text {
        "query" | "body" => Ok(text == "body"),
        _ => Err(unknown("place", text, &["query", "body"])),
    })?;
    let name = yaml.string_at("param")?;
    if name.is_none() {
        forbid(yaml, &["in"], "says where `param` is; add that")?;
    }
    Ok(name.map(|name| Parameter { name, in_body }))
}
