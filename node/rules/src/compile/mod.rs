//! Validates a rule file and compiles its selectors.

mod call;
mod expect;
mod extract;
mod names;
mod rendering;
mod requests;
mod start;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use dolomedes_document::url::pattern::generalize;

pub(crate) use self::rendering::step;
use super::RuleError;
use super::body::{Reading, Syntax};
use super::bound::Bound;
use super::fields::THEN_MAKES_URL;
use super::render::reply_selector;
use super::rule::{Field, Filter, Link, Rule, RuleSet, Source};
use super::template::Template;
use super::yaml::{Result, Yaml};
use dolomedes_page::convert::{Conversion, Locale, Replacement, Type, Year, date_format};
use dolomedes_page::document::Format;
use dolomedes_page::json::Projection;
use dolomedes_page::pattern::Patterns;
use dolomedes_page::select::{
    Attribute, Css, EmbeddedJson, Header, Inside, JsonLd, JsonPath, Selector, skips_tbody, unfiltered,
};
use dolomedes_page::spelling::unknown;
use dolomedes_page::typed::{self, Extract};
use dolomedes_page::xpath::XPath;

/// The keys that say where a value comes from.
pub const SOURCE_KEYS: &[&str] =
    &["css", "xpath", "json", "json-ld", "reply", "header", "rel", "attr", "regex", "inside"];
const FIELD_KEYS: &[&str] = &[
    "type", "all", "required", "default", "trim", "locale", "format", "fields", "template", "then",
    "download", "replace", "year", "emit", "carried",
];
const RULE_KEYS: &[&str] = &[
    "name",
    "match",
    "each",
    "fields",
    "follow",
    "namespaces",
    "locale",
    "within",
    "when",
    "emit",
    "key",
    "paginate",
    "render",
    "steps",
    "expect",
    "read",
    "unzip",
    "keep-failed",
    "call",
    "callbacks",
    "extract",
];
/// Of one object and those around it. Each field's templates can name all fields above it.
const MAX_FIELDS: usize = 2_000 + PAGE_NAMES.len();
/// Each is copied for every item.
const MAX_KEY_FIELDS: usize = 64;
/// What every template of a rule sees. Those of `start` see the first two.
const PAGE_NAMES: [&str; 5] = ["today", "args", "url", "page_url", "carried"];

pub(super) fn rule_set(text: &str) -> Result<RuleSet> {
    let file = Yaml::parse(text)?;
    file.check_keys(&[
        "rules",
        "follow-only",
        "namespaces",
        "locale",
        "start",
        "sitemaps",
        "exclude",
        "args",
        "requests",
    ])?;
    let lines = text.trim_start_matches('\u{feff}').lines().map(|line| line.chars().collect()).collect();
    let mut scope = Scope { lines, ..Scope::default() }.nested(&file)?;
    let (_, bound) = Bound::split(text);
    scope.args = Rc::new(scope.args(&file, &bound)?);
    scope.files = Rc::new(bound.files);
    let mut excluded = Filter::default();
    for pattern in file.list_at("exclude")? {
        excluded.urls.push(pattern.compile(|text| scope.patterns.compile(&generalize(text)))?);
    }
    let names = PAGE_NAMES.map(str::to_owned);
    let mut start = scope.with_names(&names[..2]).starts(file.list_at("start")?)?;
    let mut rules: Vec<Rule> = Vec::new();
    let mut projection = Projection::default();
    let in_rules = scope.with_names(&names);
    let start_uses_today = std::mem::take(&mut scope.findings.borrow_mut().uses_today);
    for yaml in file.get("rules").ok_or_else(|| file.error("no rules; add a `rules:` list"))?.list()? {
        let rule = in_rules.nested(yaml)?.rule(yaml)?;
        if rules.iter().any(|other| other.name == rule.name) {
            return Err(yaml.error(format!("two rules are named `{}`; rename one", rule.name)));
        }
        rule.project(&mut projection);
        rules.push(rule);
    }
    let (mut findings, follow_only) = (scope.findings.take(), file.flag_at("follow-only")?.unwrap_or(false));
    names::resolve(&mut findings, &mut rules, &mut start, follow_only)?;
    let Findings { warnings, headers, uses_today, .. } = findings;
    Ok(RuleSet {
        requests: call::requests(file.list_at("requests")?, &rules)?,
        rules,
        start,
        warnings,
        follow_only,
        excluded,
        sitemaps: file.flag_at("sitemaps")?,
        headers,
        projection,
        args: Rc::unwrap_or_clone(scope.args),
        start_uses_today,
        uses_today,
    })
}

/// Settings that rules and fields inherit.
#[derive(Clone, Default)]
struct Scope {
    namespaces: Rc<BTreeMap<String, String>>,
    locale: Option<Locale>,
    /// The variables of templates, and the fields of `parent`.
    names: Vec<String>,
    parent_names: Vec<String>,
    /// Those of the file.
    lines: Rc<[Vec<char>]>,
    args: Rc<serde_json::Value>,
    files: Rc<BTreeMap<String, String>>,
    /// Whether an enclosing selector gives JSON-LD.
    in_json_ld: bool,
    /// Whether fields describe the items of a function.
    selects_by_name: bool,
    /// The kind whose fields these may adjust.
    extract: Option<Extract>,
    patterns: Rc<Patterns>,
    findings: Rc<RefCell<Findings>>,
}

/// See the fields of [`RuleSet`].
#[derive(Default)]
struct Findings {
    warnings: Vec<String>,
    uses_today: bool,
    has_call: bool,
    headers: BTreeSet<String>,
    /// Names that are checked once the whole file is read, each with its position.
    rule_uses: Vec<(String, RuleError)>,
    carried_uses: Vec<(String, RuleError)>,
    carried: Vec<String>,
    /// Whether a template reads `carried` other than by a name.
    uses_all_carried: bool,
    /// The values of `reply` in the rule that is being compiled.
    replies: Vec<String>,
}

impl Scope {
    /// Warns of a likely mistake in a valid CSS or XPath selector.
    fn review(&self, yaml: &Yaml) -> Result<()> {
        let text = yaml.compile(|text| Ok(text.to_owned()))?;
        if skips_tbody(&text) {
            let warning = "in HTML, a row is in a `tbody` and never a child of its table; write `table tr` or `table//tr`";
            self.findings.borrow_mut().warnings.push(yaml.error(warning).to_string());
        }
        Ok(())
    }

    fn nested(&self, yaml: &Yaml) -> Result<Self> {
        let mut scope = self.clone();
        scope.locale = yaml.compile_at("locale", Locale::parse)?.or(self.locale);
        if let Some(namespaces) = yaml.get("namespaces") {
            if namespaces.entries().next().is_none() {
                return Err(namespaces.error("expected a mapping such as `{prefix: URI}`"));
            }
            for (prefix, uri) in namespaces.entries() {
                Rc::make_mut(&mut scope.namespaces)
                    .insert(prefix.to_owned(), uri.compile(|uri| Ok(uri.to_owned()))?);
            }
        }
        Ok(scope)
    }

    fn rule(&self, yaml: &Yaml) -> Result<Rule> {
        yaml.check_keys(RULE_KEYS)?;
        let name = yaml.string_at("name")?.ok_or_else(|| yaml.error("the rule has no name; add `name:`"))?;
        let extract = self.extract(yaml)?;
        let filter =
            yaml.get("match").map(|yaml| filter(yaml, &self.patterns)).transpose()?.unwrap_or_default();
        let (mut in_item, mut within, mut parent_fields) = (self.clone(), Vec::new(), Vec::new());
        if let Some(enclosing) = yaml.get("within") {
            within = self.sources(enclosing, &["fields"])?;
            parent_fields = self.fields(enclosing, "parent.", &within)?;
            in_item.in_json_ld = within.iter().any(|source| source.is_json_ld);
            in_item.parent_names = parent_fields.iter().map(|field| field.name.to_string()).collect();
            in_item.names.push("parent".into());
            if yaml.get("each").is_none() {
                return Err(enclosing.error("`within` says where `each` selects; add `each:`"));
            }
        }
        let each = yaml
            .get("each")
            .map(|each| non_empty(self.sources(each, &[])?, each))
            .transpose()?
            .unwrap_or_default();
        let call = self.call(yaml)?;
        let fields = match extract {
            Some(extract) => self.typed_fields(yaml, extract)?,
            None if call.is_some() => self.called_fields(yaml)?,
            None => in_item.fields(yaml, "", &each)?,
        };
        let names: Vec<String> = fields.iter().map(|field| field.name.to_string()).collect();
        let of_item = [&names, &in_item.names[self.names.len()..]].concat();
        let in_link = Self { names: self.names.clone(), ..in_item.clone() };
        let follow: Vec<_> =
            yaml.list_at("follow")?.iter().map(|link| in_link.link(link, &of_item)).collect::<Result<_>>()?;
        let selects = |field: &Field| {
            field.reads(Format::Html)
                || field.reads(Format::Json)
                || field.reads_headers()
                || field.template.is_some()
        };
        if call.is_none() && !fields.iter().any(selects) && (follow.is_empty() || !each.is_empty()) {
            return Err(yaml.error(format!("rule `{name}` extracts nothing; add `fields:` with a selector")));
        }
        let has_any_field = call.is_some() && fields.is_empty();
        if fields.is_empty() && call.is_none() {
            forbid(yaml, &["when", "key"], "applies to items; add `fields:`")?;
        }
        let emits = yaml.flag_at("emit")?.unwrap_or(true);
        if !emits {
            forbid(yaml, &["key"], "has no effect with `emit: false`; remove one")?;
            if fields.iter().any(|field| field.download) {
                return Err(yaml.error("`download` has no effect with `emit: false`; remove one"));
            }
        }
        let keeps_failed = yaml.flag_at("keep-failed")?.unwrap_or(false);
        if keeps_failed {
            forbid(yaml, &["each"], "selects nothing in a page that has failed; remove it or `keep-failed`")?;
        }
        let known: Vec<&str> = fields.iter().filter(|field| field.emits).map(|field| &*field.name).collect();
        let field = |name: &str| {
            (has_any_field || known.contains(&name))
                .then(|| name.to_owned())
                .ok_or_else(|| unknown("field", name, &known))
        };
        let mut key: Vec<String> = Vec::new();
        for name in yaml.list_at("key")? {
            key.push(name.compile(field)?);
            if key.len() > MAX_KEY_FIELDS {
                return Err(name.error(format!("the key has over {MAX_KEY_FIELDS} fields; remove some")));
            }
        }
        if extract.is_some() && emits && key.is_empty() {
            let remedy = "`id` is the key of these items; keep it, or name another in `key:`";
            key.push(field(typed::ID).map_err(|_| yaml.error(remedy))?);
        }
        let has_pages = yaml.get("paginate").is_some() || follow.iter().any(Link::is_cursor);
        let entries = yaml.get("each").or(yaml.list_at("follow")?.first()).filter(|_| has_pages);
        let mut rule = Rule {
            call,
            extract,
            reading: self.reading(yaml)?,
            keeps_failed,
            expect: self.expect(
                yaml,
                (!has_any_field).then_some(if emits { &known } else { &[] }),
                has_pages,
            )?,
            unfiltered: entries.and_then(|entries| self.unfiltered(entries)),
            name,
            filter,
            is_named: false,
            within,
            parent_fields,
            each,
            when: in_item.with_names(&names).condition(yaml)?,
            emits,
            key,
            fields,
            follow,
            paginate: yaml.get("paginate").map(|paginate| self.paginate(paginate)).transpose()?,
            rendering: self.rendering(yaml)?,
        };
        if let Some(extract) = extract {
            extract::relax(&mut rule.expect.bounds, yaml, extract);
        }
        if let Some(reading) = &rule.reading
            && !rule.reads(reading.syntax.format())
        {
            return Err(yaml.error(
                "no selector can read that format; use `json:`, or `xpath:` for XML and `css:` for HTML",
            ));
        }
        Ok(rule)
    }

    fn reading(&self, rule: &Yaml) -> Result<Option<Reading>> {
        let Some(syntax) = rule.compile_at("read", Syntax::parse)? else {
            return forbid(rule, &["unzip"], "needs the format of the files; add `read:`").map(|()| None);
        };
        Ok(Some(Reading { syntax, unzip: rule.compile_at("unzip", |names| self.patterns.compile(names))? }))
    }

    fn replacements(&self, field: &Yaml) -> Result<Vec<Replacement>> {
        let mut replacements = Vec::new();
        for yaml in field.list_at("replace")? {
            yaml.check_keys(&["regex", "with"])?;
            let regex = yaml.compile_at("regex", |text| self.patterns.compile(text))?;
            let regex = regex.ok_or_else(|| yaml.error("say what to replace; add `regex:`"))?;
            let with = match yaml.get("with").map(|with| self.as_written(with)) {
                None | Some(serde_json::Value::Null) => String::new(),
                Some(serde_json::Value::String(text)) => text,
                Some(other) => other.to_string(),
            };
            replacements.push(Replacement::new(regex, with).map_err(|cause| yaml.error(cause))?);
        }
        Ok(replacements)
    }

    /// A plain CSS or XPath selector without its last condition, if it has one.
    fn unfiltered(&self, yaml: &Yaml) -> Option<Box<dyn Selector>> {
        if yaml.get("json").is_some() {
            return None;
        }
        if let Ok(Some(css)) = yaml.string_at("css") {
            return Some(Box::new(Css::compile(unfiltered::css(&css)?).ok()?));
        }
        let xpath = yaml.string_at("xpath").ok()??;
        Some(Box::new(XPath::compile(unfiltered::xpath(&xpath)?, &self.namespaces, &self.patterns).ok()?))
    }

    /// The `fields` of a rule or field, which are evaluated on the matches of `context`.
    fn fields(&self, owner: &Yaml, prefix: &str, context: &[Source]) -> Result<Vec<Field>> {
        let Some(yaml) = owner.get("fields") else { return Ok(Vec::new()) };
        if yaml.entries().next().is_none() {
            return Err(yaml.error("expected a mapping such as `{title: {css: h1}}`"));
        }
        if context.iter().any(|source| source.regex.is_some()) {
            return Err(yaml.error("fields cannot select from the result of a `regex`; move it into a field"));
        }
        if context.iter().any(|source| source.selector.reads_headers()) {
            return Err(yaml.error("fields cannot select from a `header`; move it into a field"));
        }
        if self.names.len() + yaml.entries().count() > MAX_FIELDS {
            return Err(yaml.error("the rule has over 2,000 fields; split it into several rules"));
        }
        let mut scope = self.clone();
        scope.in_json_ld |= context.iter().any(|source| source.is_json_ld);
        let compile = |(name, yaml): (&str, &Yaml)| {
            let field = scope.nested(yaml)?.field(name, yaml, prefix)?;
            scope.names.push(name.to_owned());
            if context.is_empty()
                || field.sources.iter().all(|source| source.selector.reads_headers())
                || context.iter().any(|source| field.reads(source.selector.yields()))
            {
                Ok(field)
            } else if field.reads(Format::Json) {
                Err(yaml.error("the enclosing selector gives elements, not JSON; add `json: $` to it"))
            } else {
                Err(yaml.error("the enclosing selector gives JSON; use `json:` here"))
            }
        };
        yaml.entries().map(compile).collect()
    }

    fn field(&self, name: &str, yaml: &Yaml, prefix: &str) -> Result<Field> {
        let path = format!("{prefix}{name}");
        let mut sources = self.sources(yaml, FIELD_KEYS)?;
        let (mut usual_kind, mut is_list) = (None, false);
        if let Some(typed) = self.adjusted_field(&path, yaml) {
            (sources, usual_kind, is_list) = (typed.sources, typed.conversion.kind, typed.all);
        }
        if self.selects_by_name {
            forbid(
                yaml,
                &["css", "xpath", "json-ld", "reply"],
                "cannot select in a function's item; remove it",
            )?;
            if sources.is_empty() && yaml.get("template").or(yaml.get("carried")).is_none() {
                let path = JsonPath::compile(&format!("$[{}]", serde_json::json!(name)));
                let selector = Box::new(path.map_err(|cause| yaml.error(cause))?);
                sources.push(Source { selector, regex: None, is_json_ld: false });
            }
        }
        let fields = self.fields(yaml, &format!("{path}."), &sources)?;
        let default = yaml.get("default").map(Yaml::json);
        let all = yaml.flag_at("all")?.unwrap_or(is_list);
        let mut template =
            yaml.get("template").map(|it| self.template(it, Ok(it.compile(Template::value)?))).transpose()?;
        let carried = yaml.string_at("carried")?;
        if let Some(name) = &carried {
            forbid(yaml, &["template"], "cannot be next to `carried`; remove one")?;
            self.findings.borrow_mut().carried_uses.push((name.clone(), yaml.error("")));
            template = Some(
                self.template(yaml, Template::expression(&format!("carried[{}]", serde_json::json!(name))))?,
            );
        }
        if template.is_some() {
            let keys = [SOURCE_KEYS, &["first-of", "fields", "all", "trim", "then"]].concat();
            forbid(
                yaml,
                &keys,
                "cannot be next to `template` or `carried`; to change a selected value, use `then`",
            )?;
        }
        let then = self.with_names(&["value".to_owned()]).expression_at(yaml, "then")?;
        let is_page_url = |path: &String| {
            path == "page_url" || path == "url" && !self.names[PAGE_NAMES.len()..].contains(path)
        };
        let reads_page_url =
            template.iter().chain(&then).flat_map(|it| &it.usage.paths).flatten().any(is_page_url);
        let download = yaml.flag_at("download")?.unwrap_or(false);
        if all || (fields.is_empty() && default.is_none() && template.is_none()) {
            sources = non_empty(sources, yaml)?;
        }
        if !fields.is_empty() {
            forbid(
                yaml,
                &["type", "trim", "replace"],
                "has no effect next to `fields`; move it into a nested field",
            )?;
        }
        let kind = yaml.compile_at("type", Type::parse)?.or(usual_kind);
        if download
            && (kind.is_some_and(|kind| kind != Type::Url) || !prefix.is_empty() || !fields.is_empty())
        {
            return Err(yaml
                .error("`download` applies only to a rule's own fields of `type: url`; move or change it"));
        }
        let kind = kind.or(download.then_some(Type::Url));
        if kind != Some(Type::Date) {
            forbid(yaml, &["format", "year"], "applies only to dates; add `type: date`")?;
        }
        let year = yaml.compile_at("year", Year::parse)?;
        self.findings.borrow_mut().uses_today |= year.is_some();
        let emits = yaml.flag_at("emit")?.unwrap_or(true);
        if download && !emits {
            return Err(yaml.error("`download` has no effect with `emit: false`; remove one"));
        }
        if kind == Some(Type::Url) && yaml.string_at("then")?.is_some_and(|then| then.ends_with("last")) {
            self.findings.borrow_mut().warnings.push(yaml.error(THEN_MAKES_URL).to_string());
        }
        if yaml.get("locale").is_some() {
            sources.iter_mut().for_each(|source| source.is_json_ld = false);
        }
        Ok(Field {
            name: name.into(),
            path,
            sources,
            fields,
            template,
            then,
            reads_page_url,
            download,
            emits,
            carried,
            replacements: self.replacements(yaml)?,
            conversion: Conversion {
                kind,
                locale: self.locale,
                format: yaml.compile_at("format", date_format)?,
                year,
            },
            all,
            required: yaml.flag_at("required")?.unwrap_or(false),
            trim: yaml.flag_at("trim")?,
            default,
        })
    }

    /// The fallbacks of a list, or of a mapping that may also have the keys in `options`.
    fn sources(&self, yaml: &Yaml, options: &[&str]) -> Result<Vec<Source>> {
        let list = if yaml.is_list() {
            yaml
        } else {
            yaml.check_keys(&[SOURCE_KEYS, &["first-of"], options].concat())?;
            let Some(list) = yaml.get("first-of") else { return self.selectors(yaml) };
            forbid(yaml, SOURCE_KEYS, "cannot be next to `first-of`; move it into the list")?;
            list
        };
        let mut sources = Vec::new();
        for entry in list.list()? {
            forbid(entry, options, "applies to all fallbacks; put it next to a `first-of: [...]` list")?;
            entry.check_keys(SOURCE_KEYS)?;
            sources.extend(non_empty(self.selectors(entry)?, entry)?);
        }
        Ok(sources)
    }

    /// The selectors of one mapping, each combined with those of its `inside`.
    fn selectors(&self, yaml: &Yaml) -> Result<Vec<Source>> {
        let outer = self.own_selectors(yaml)?;
        let Some(inside) = yaml.get("inside") else { return Ok(outer) };
        inside.check_keys(&["css", "xpath", "json", "attr", "inside"])?;
        let inner = non_empty(self.selectors(inside)?, inside)?.into_iter().map(|source| source.selector);
        let inner: std::sync::Arc<[_]> = inner.collect();
        let combine = |Source { selector, regex, .. }| Source {
            selector: Box::new(Inside { outer: selector, inner: inner.clone() }),
            regex,
            is_json_ld: false,
        };
        Ok(non_empty(outer, yaml)?.into_iter().map(combine).collect())
    }

    /// CSS comes before XPath.
    fn own_selectors(&self, yaml: &Yaml) -> Result<Vec<Source>> {
        let mut selectors: Vec<Box<dyn Selector>> = Vec::new();
        for css in yaml.list_at("css")? {
            selectors.push(Box::new(css.compile(Css::compile)?));
            self.review(css)?;
        }
        for xpath in yaml.list_at("xpath")? {
            let compile = |text: &str| {
                XPath::compile(text, &self.namespaces, &self.patterns).map_err(|error| error.to_string())
            };
            selectors.push(Box::new(xpath.compile(compile)?));
            self.review(xpath)?;
        }
        let paths: Vec<_> = yaml
            .list_at("json")?
            .iter()
            .map(|path| path.compile(JsonPath::compile))
            .collect::<Result<_>>()?;
        let regex = yaml.compile_at("regex", |text| self.patterns.compile(text))?;
        let is_json_ld = self.in_json_ld || yaml.get("json-ld").is_some();
        let source = |selector: Box<dyn Selector>| Source { selector, regex: regex.clone(), is_json_ld };
        let relation = yaml.string_at("rel")?;
        if let Some(header) = yaml.compile_at("header", |name| Header::compile(name, relation.as_deref()))? {
            forbid(
                yaml,
                &["css", "xpath", "json", "json-ld", "reply", "attr"],
                "cannot be next to `header`; use `first-of` for a fallback",
            )?;
            self.findings.borrow_mut().headers.insert(header.name().to_owned());
            return Ok(vec![source(Box::new(header))]);
        }
        forbid(yaml, &["rel"], "selects a link in a header; add `header: Link`")?;
        if let Some(text) = yaml.string_at("reply")? {
            forbid(
                yaml,
                &["css", "xpath", "json-ld", "attr"],
                "cannot be next to `reply`; use `first-of` for a fallback",
            )?;
            if paths.is_empty() {
                return Err(yaml.error("`reply` gives JSON; add `json:`"));
            }
            let containers =
                Box::new(Css::compile(&reply_selector(&text)).map_err(|error| yaml.error(error))?);
            self.findings.borrow_mut().replies.push(text);
            return Ok(vec![source(Box::new(EmbeddedJson { containers, paths }))]);
        }
        if let Some(types) = yaml.get("json-ld") {
            forbid(
                yaml,
                &["css", "xpath", "attr"],
                "cannot be next to `json-ld`; use `first-of` for a fallback",
            )?;
            let name = |text: &str| Ok(text.rsplit(['/', ':', '#']).next().unwrap_or(text).to_owned());
            let types = types.list()?.iter().map(|it| it.compile(name)).collect::<Result<_>>()?;
            return Ok(vec![source(Box::new(JsonLd { types, paths }))]);
        }
        if selectors.is_empty() {
            forbid(yaml, &["attr"], "needs an element; add `css:` or `xpath:`")?;
            if paths.is_empty() {
                forbid(yaml, &["regex"], "needs a selector; add `css:`, `xpath:` or `json:`")?;
            }
            return Ok(paths.into_iter().map(|path| source(Box::new(path))).collect());
        }
        let attr = yaml.string_at("attr")?;
        let chain = |mut selector: Box<dyn Selector>| {
            if let Some(name) = &attr {
                selector = Box::new(Attribute { elements: selector, name: name.clone() });
            }
            if !paths.is_empty() {
                selector = Box::new(EmbeddedJson { containers: selector, paths: paths.clone() });
            }
            source(selector)
        };
        Ok(selectors.into_iter().map(chain).collect())
    }
}

fn non_empty(sources: Vec<Source>, yaml: &Yaml) -> Result<Vec<Source>> {
    if sources.is_empty() {
        Err(yaml.error("no selector; add `css:`, `xpath:` or `json:`"))
    } else {
        Ok(sources)
    }
}

fn forbid(yaml: &Yaml, keys: &[&str], reason: &str) -> Result<()> {
    match yaml.entries().find(|(key, _)| keys.contains(key)) {
        Some((key, value)) => Err(value.error(format!("`{key}` {reason}"))),
        None => Ok(()),
    }
}

fn filter(yaml: &Yaml, patterns: &Patterns) -> Result<Filter> {
    fn list<T>(
        yaml: &Yaml,
        key: &str,
        compile: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        yaml.list_at(key)?.iter().map(|value| value.compile(&compile)).collect()
    }
    yaml.check_keys(&["url", "host", "content-type"])?;
    Ok(Filter {
        urls: list(yaml, "url", |text| patterns.compile(&generalize(text)))?,
        hosts: list(yaml, "host", |text| match url::Host::parse(text) {
            Ok(host) if !text.contains('*') && !text.starts_with('.') => Ok(host.to_string()),
            _ => {
                Err("invalid host; write a name such as `example.com`, which includes its subdomains".into())
            }
        })?,
        content_types: list(yaml, "content-type", |text| {
            Ok(text.split(';').next().unwrap_or(text).trim().trim_matches('*').to_ascii_lowercase())
        })?,
    })
}
